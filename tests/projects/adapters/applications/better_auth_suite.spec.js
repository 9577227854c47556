/** All conformance suites of Better Auth. */

import * as suites from "@better-auth/test-utils/adapter";
import { connect } from "@dkv/client";
import { dkvAdapter } from "@dkv/client/better-auth";

const client = await connect();
const { execute } = await suites.testAdapter({
  adapter: () => dkvAdapter({ client, prefix: "suite/" }),
  runMigrations() {},
  tests: [
    suites.normalTestSuite(),
    suites.transactionsTestSuite(),
    suites.authFlowTestSuite(),
    suites.numberIdTestSuite(),
    suites.joinsTestSuite(),
    suites.uuidTestSuite(),
    suites.caseInsensitiveTestSuite(),
  ],
  onFinish: () => client.close(),
});
execute();

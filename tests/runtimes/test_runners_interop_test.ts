/** The package `@dkv/client` in the realms and under the fake timers of real test runners. */

import { ONE_NODE, TestCluster } from "../harness/cluster.ts";
import { ROOT, tempDir } from "../harness/needs.ts";
import { PackedProject } from "../harness/packed.ts";
import { programTest } from "../harness/programs.ts";

const JEST =
  "node_modules/jest/bin/jest.js jest.test --testTimeout=60000 --cacheDirectory=jest-cache";
const VITEST =
  "node_modules/vitest/vitest.mjs run vitest.spec --testTimeout=60000";
/** Runs Node with a timeout, so that a process that never exits fails the test. */
const NODE = "timeout 180 node";

/** `tests/projects/test_runners/package.json` pins the versions. */
const COMMANDS = {
  "Jest 30.5": `${NODE} ${JEST}`,
  "Jest 30.5, with fake timers before the import":
    `${NODE} ${JEST} --fakeTimers='{"enableGlobally":true}'`,
  "Vitest 5.1": `${NODE} ${VITEST}`,
  "Vitest 5.1, with fake timers before the import":
    `FAKE_BEFORE_IMPORT=1 ${NODE} ${VITEST}`,
  "node:test": `${NODE} node_runner.cjs`,
} as const;

programTest(
  ["bash", "node"],
  "test runners: foreign dates are dates, and fake timers don't affect the client",
  async (t) => {
    await using dir = await tempDir();
    const project = await PackedProject.create(t, dir);
    if (project === null) return;
    project.copy(`${ROOT}tests/projects/test_runners`);
    await project.installClient("--ignore-scripts", "--prefer-offline");
    await using cluster = await TestCluster.start(ONE_NODE);
    project.env = { DKV_ENDPOINTS: cluster.address("node1") };
    for (const [name, command] of Object.entries(COMMANDS)) {
      await t.step(name, async () => {
        await project.run("bash", "-c", command);
      });
    }
  },
);

/** The conformance suite of LangGraph, with its optional part. It skips no test for this name. */

import { connect } from "@dkv/client";
import { DkvSaver } from "@dkv/client/langgraph";
import * as suite from "@langchain/langgraph-checkpoint-validation";

const client = await connect();
const initializer = {
  checkpointerName: "dkv",
  createCheckpointer: () =>
    new DkvSaver({ client, prefix: `${crypto.randomUUID()}:` }),
  afterAll: () => client.close(),
};
suite.validate(initializer);
suite.deltaChannelHistoryTests(initializer);

/** Each library accepts its adapter. The test also compiles this as CommonJS. */

import { connect } from "@dkv/client";
import { dkvAdapter, dkvSecondaryStorage } from "@dkv/client/better-auth";
import { DkvSaver } from "@dkv/client/langgraph";
import { MessagesAnnotation, StateGraph } from "@langchain/langgraph";
import { betterAuth } from "better-auth";

const client = connect();
betterAuth({
  database: dkvAdapter({ client }),
  secondaryStorage: dkvSecondaryStorage({ client }),
});
new StateGraph(MessagesAnnotation).compile({
  checkpointer: new DkvSaver({ client }),
});
// @ts-expect-error: a key is text.
dkvSecondaryStorage({ client }).get(1);

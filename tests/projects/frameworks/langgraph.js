/**
 * A graph of LangGraph waits for a person, and another graph resumes it. The argument is a node's
 * address.
 */

import assert from "node:assert/strict";
import { connect } from "@dkv/client";
import { DkvSaver } from "@dkv/client/langgraph";
import {
  Annotation,
  Command,
  interrupt,
  START,
  StateGraph,
} from "@langchain/langgraph";

await using client = await connect(Deno.args[0], { timeoutMs: 60_000 });
const thread = { configurable: { thread_id: "1" } };
let drafts = 0;

/** Each graph has its own saver, so only the store connects two graphs. */
function newGraph() {
  return new StateGraph(
    Annotation.Root({ text: Annotation(), verdict: Annotation() }),
  )
    .addNode("draft", () => ({ text: `draft ${++drafts}` }))
    .addNode("review", () => ({ verdict: interrupt("Send it?") }))
    .addEdge(START, "draft")
    .addEdge("draft", "review")
    .compile({ checkpointer: new DkvSaver({ client }) });
}

await newGraph().invoke({ text: "" }, thread);
assert.deepEqual((await newGraph().getState(thread)).next, ["review"]);

const result = await newGraph().invoke(new Command({ resume: "yes" }), thread);
assert.deepEqual(result, { text: "draft 1", verdict: "yes" });
const history = await Array.fromAsync(newGraph().getStateHistory(thread));
assert.deepEqual(history.map(({ next }) => next), [
  [],
  ["review"],
  ["draft"],
  [START],
]);

await new DkvSaver({ client }).deleteThread("1");
assert.deepEqual((await newGraph().getState(thread)).values, {});

// The saver gets no `tx` from a program's transaction, and needs none.
await client.transaction(async () => {
  const inner = { configurable: { thread_id: "2" } };
  await newGraph().invoke({}, inner);
  assert.equal(
    (await Array.fromAsync(newGraph().getStateHistory(inner))).length,
    3,
  );
});
console.log("done");

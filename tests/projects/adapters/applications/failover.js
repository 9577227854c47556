/**
 * Signs up users and runs a graph, with default settings, until the key `stop` exists. The test
 * kills the leader meanwhile. No call may fail, and nothing may be lost or done twice.
 */

import { connect } from "@dkv/client";
import { DkvSaver } from "@dkv/client/langgraph";
import { Annotation, END, START, StateGraph } from "@langchain/langgraph";
import assert from "node:assert/strict";
import { startAuth, times } from "./application.js";

const client = await connect();
const isStopped = async () => await client.get("stop") !== null;
let users = 0, welcomed = 0, steps = 0;

const { api, adapter, signUp } = await startAuth(client, {
  databaseHooks: { user: { create: { after: () => void welcomed++ } } },
});
async function signUpMany() {
  while (!await isStopped()) {
    const name = `user${users++}`;
    const { headers } = await signUp(name);
    assert.equal((await api.getSession({ headers })).user.name, name);
    if (welcomed > 20 && steps > 5) console.log("running");
  }
}

const graph = new StateGraph(Annotation.Root({ count: Annotation() }))
  .addNode("step", () => ({ count: ++steps }))
  .addEdge(START, "step")
  .addConditionalEdges("step", async () => await isStopped() ? END : "step")
  .compile({ checkpointer: new DkvSaver({ client }) });
const thread = { configurable: { thread_id: "1" }, recursionLimit: 1e6 };

await Promise.all([
  graph.invoke({ count: 0 }, thread),
  ...times(8, signUpMany),
]);

assert.equal(welcomed, users);
for (const model of ["user", "account", "session"]) {
  assert.equal(await adapter.count({ model }), users);
}
const counts = [];
for await (const { values } of graph.getStateHistory(thread)) {
  counts.unshift(values.count);
}
assert.deepEqual(counts, [undefined, ...times(steps + 1, Number)]);
await client.close();

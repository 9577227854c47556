/** What the suite of LangGraph leaves out: real graphs, sizes, orders and shards. */

import { connect } from "@dkv/client";
import { DkvSaver } from "@dkv/client/langgraph";
import {
  Annotation,
  Command,
  DeltaChannel,
  interrupt,
  MessagesAnnotation,
  Send,
  START,
  StateGraph,
} from "@langchain/langgraph";
import { emptyCheckpoint, ERROR } from "@langchain/langgraph-checkpoint";
import { afterAll, beforeEach, expect, test } from "vitest";
import { times } from "./application.js";

const client = await connect(undefined, {
  database: "sharded",
  timeoutMs: 60_000,
});
const checkpointer = new DkvSaver({ client });
beforeEach(async () => void await client.deleteRange({ prefix: "langgraph:" }));
afterAll(() => client.close());

const threadOf = (thread_id) => ({ configurable: { thread_id } });
const thread = threadOf("ann");
const graphOf = (node, options) =>
  new StateGraph(MessagesAnnotation).addNode("node", node).addEdge(
    START,
    "node",
  ).compile(options);
const chat = graphOf(() => ({ messages: ["ok"] }), { checkpointer });
const save = (config, metadata = {}) =>
  checkpointer.put(config, emptyCheckpoint(), metadata, {});

async function textsOf(config, graph = chat) {
  const { values: { messages = [] } } = await graph.getState(config);
  return messages.map(({ content }) => content);
}

async function listedThreads(config, options) {
  const ids = [];
  for await (const tuple of checkpointer.list(config, options)) {
    ids.push(tuple.config.configurable.thread_id);
  }
  return ids;
}

test("two forks of a checkpoint keep their own messages", async () => {
  const say = async (text, config) => {
    await chat.invoke({ messages: [text] }, config);
    return (await chat.getState(thread)).config;
  };
  const root = await say("root", thread);
  const left = await say("left", root), right = await say("right", root);
  expect(await textsOf(left)).toEqual(["root", "ok", "left", "ok"]);
  expect(await textsOf(right)).toEqual(["root", "ok", "right", "ok"]);
});

test("two forks of a DeltaChannel keep their own values", async () => {
  const words = () =>
    new DeltaChannel((old, added) => [...old, ...added.flat()]);
  const graph = new StateGraph(Annotation.Root({ words }))
    .addNode("node", () => ({ words: ["ok"] }))
    .addEdge(START, "node").compile({ checkpointer });
  const say = async (word, config) => {
    await graph.invoke({ words: [word] }, config);
    return (await graph.getState(thread)).config;
  };
  const root = await say("root", thread);
  const forks = {
    left: await say("left", root),
    right: await say("right", root),
  };
  for (const [word, config] of Object.entries(forks)) {
    expect((await graph.getState(config)).values.words).toEqual([
      "root",
      "ok",
      word,
      "ok",
    ]);
  }
});

test("a chat has a photo of 1.2 MB and 40 answers of 50 KB", async () => {
  const photo = Buffer.alloc(1_200_000, "photo").toString("base64");
  const answers = times(40, () => "x".repeat(50_000));
  await chat.invoke({ messages: [photo] }, thread);
  await chat.invoke({ messages: answers }, thread);
  expect(await textsOf(thread)).toEqual([photo, "ok", ...answers, "ok"]);
});

test("a checkpoint beyond the limit writes nothing", async () => {
  const channel_values = { small: 1, large: new Uint8Array(9_000_000) };
  const checkpoint = { ...emptyCheckpoint(), channel_values };
  await expect(checkpointer.put(thread, checkpoint, {}, { small: 1, large: 1 }))
    .rejects.toMatchObject({ code: expect.stringMatching(/_TOO_LARGE$/) });
  expect(await client.count({ prefix: "langgraph:" })).toBe(0);
});

test("of 200 Sends, only the interrupted task runs again", async () => {
  let runs = 0;
  const graph = new StateGraph(MessagesAnnotation)
    .addNode("work", ({ n }) => {
      runs++;
      return { messages: [n === 7 ? interrupt("Which?") : `${n}`] };
    })
    .addConditionalEdges(
      START,
      () => times(200, (n) => new Send("work", { n })),
    )
    .compile({ checkpointer });
  await graph.invoke({ messages: [] }, thread);
  await graph.invoke(new Command({ resume: "7" }), thread);
  expect(await textsOf(thread, graph)).toEqual(times(200, String));
  expect(runs).toBe(201);
});

test("a subgraph resumes after each of two interrupts", async () => {
  const inner = graphOf(() => ({ messages: [interrupt(1), interrupt(2)] }));
  const graph = graphOf(inner, { checkpointer });
  await graph.invoke({ messages: [] }, thread);
  for (const resume of ["a", "b"]) {
    await graph.invoke(new Command({ resume }), thread);
  }
  expect(await textsOf(thread, graph)).toEqual(["a", "b"]);
});

test("pending writes sort by path and index, and only special writes are replaced", async () => {
  const config = await save(thread);
  const bytes = new Uint8Array([10, 0, 255]);
  await checkpointer.putWrites(config, times(12, (n) => ["n", n]), "a", "2");
  await checkpointer.putWrites(
    config,
    [["n", bytes], [ERROR, "old"]],
    "b",
    "1",
  );
  await checkpointer.putWrites(
    config,
    [["n", "late"], [ERROR, "new"]],
    "b",
    "1",
  );
  expect((await checkpointer.getTuple(config)).pendingWrites).toEqual([
    ["b", ERROR, "new"],
    ["b", "n", bytes],
    ...times(12, (n) => ["a", "n", n]),
  ]);
});

test("threads stay apart whatever their ids, and are listed newest first", async () => {
  const ids = ["a", "a/b", "a%2Fb", "a/checkpoint", "{a}", "", "ä", 7];
  for (const id of ids) {
    await save(threadOf(id), { user: { id, tags: [1, 2] } });
  }
  for (const id of ids) expect(await listedThreads(threadOf(id))).toEqual([id]);
  await checkpointer.deleteThread("a");
  expect(await listedThreads({})).toEqual(ids.slice(1).reverse());
  const filter = { user: { id: "a/b", tags: [2] } };
  expect(await listedThreads({}, { filter, limit: 1 })).toEqual(["a/b"]);
});

test("a history of several batches and namespaces equals its single checkpoints", async () => {
  const graph = graphOf(graphOf(() => ({ messages: ["ok"] })), {
    checkpointer,
  });
  for (const text of times(8, String)) {
    await graph.invoke({ messages: [text] }, thread);
  }
  await save({ configurable: { thread_id: "ann", checkpoint_ns: "!" } });
  const history = async (options) => {
    const tuples = [];
    for await (const tuple of checkpointer.list(thread, options)) {
      tuples.push(tuple);
    }
    return tuples;
  };
  const all = await history();
  expect(all).toHaveLength(49);
  expect(all).toEqual(
    await Promise.all(all.map(({ config }) => checkpointer.getTuple(config))),
  );
  expect(await history({ before: all[4].config, limit: 20 })).toEqual(
    all.slice(5, 25),
  );
  expect(await history({ filter: { source: "input" }, limit: 9 }))
    .toEqual(
      all.filter(({ metadata }) => metadata.source === "input").slice(0, 9),
    );
});

test("a thread of more than 10,000 keys is deleted", async () => {
  const config = await save(thread);
  for (const task of ["a", "b"]) {
    await checkpointer.putWrites(config, times(5250, (n) => ["n", n]), task);
  }
  expect(await client.count({ prefix: "langgraph:" })).toBe(10_501);
  await checkpointer.deleteThread("ann");
  expect(await client.count({ prefix: "langgraph:" })).toBe(0);
});

test("checkpoints sort first, so that a delete in batches leaves none without its values", async () => {
  await chat.invoke({ messages: ["hello"] }, thread);
  const kinds = new Set();
  for await (const { key } of client.list({ prefix: "langgraph:" })) {
    kinds.add(key.split("/")[1]);
  }
  expect([...kinds]).toEqual(["checkpoint", "value", "write"]);
});

/**
 * Tests what the client sends, when and how often, with fake nodes whose responses the test
 * chooses. The clock stands still unless a test advances it, so the client sends nothing again
 * merely because the machine is slow.
 */

import {
  assert,
  assertEquals,
  assertGreaterOrEqual,
  assertLess,
  assertRejects,
  assertStrictEquals,
  assertStringIncludes,
} from "@std/assert";
import {
  type Client,
  connect,
  OutcomeUnknownError,
} from "../../../client/client.ts";
import { DkvError, hasCode } from "../../../base/errors.ts";
import type { CallOptions } from "../../../client/calls/arguments.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { eventually } from "../../harness/cluster.ts";
import { needs, NODE_NEEDS } from "../../harness/needs.ts";
import { type FakeCall, serveFake } from "../fake_node.ts";
import { FakeTime } from "../fake_time.ts";

/** An operation as the node receives it. */
interface Operation {
  readonly id: number;
  readonly sequence: number;
  readonly timeoutMs: number;
  readonly after: number;
}

interface Message {
  readonly client: Uint8Array;
  readonly doneBelow: number;
  readonly givenUp?: number;
  readonly operations: readonly Operation[];
  readonly endsSession: boolean;
  readonly parallelGet?: number;
}

/** Returns the results to respond with; null for no response. */
type Behavior = (message: Message) => object[] | null;

const CLUSTER = { leader: "x", clusterId: "c", memberCount: 3 };

const done = ({ operations }: Message) =>
  operations.map(({ id }) => ({ id, put: { revision: 1, version: 1 } }));
const failing = (code: string) => ({ operations }: Message) =>
  operations.map(({ id }) => ({ id, error: { code, message: code } }));
const noResponse = () => null;

/** Like `Promise.all`, without an unhandled rejection if the test awaits the result only later. */
function all(promises: Promise<unknown>[]): Promise<unknown> {
  const every = Promise.all(promises);
  every.catch(() => {});
  return every;
}

/** A node that speaks the protocol and stores nothing. */
class FakeNode implements Disposable {
  readonly messages: Message[] = [];
  behave: Behavior = done;
  address = "";
  /** The node's id and the leader's id, as in the header of its responses. */
  nodeId = "";
  leader = "";
  /** If true, status queries get no response, and set `isQueried`. */
  holdStatus = false;
  isQueried = false;
  /** Makes the node seem far. */
  statusDelayMs = 0;
  isWitness = false;
  #server: Disposable | null = null;
  #call: FakeCall<Message> | null = null;

  static async start(behave: Behavior, role = "leader"): Promise<FakeNode> {
    const node = new FakeNode();
    const server = await serveFake<Message>((message, call) => {
      const { header } = node;
      if (call.getPath().endsWith("/Status")) {
        const respond = () =>
          call.write({ header, role, ...CLUSTER }, () => call.end());
        if (node.holdStatus) node.isQueried = true;
        else if (node.statusDelayMs === 0) respond();
        else setTimeout(respond, node.statusDelayMs);
        return;
      }
      node.#call = call;
      node.messages.push(message);
      if (message.endsSession) return;
      const results = node.behave(message);
      const { isWitness } = node;
      if (results !== null) call.write({ header, results, isWitness });
    });
    node.#server = server;
    return Object.assign(node, { behave, address: server.address });
  }

  get header(): object {
    return { revision: 1, nodeId: this.nodeId, leader: this.leader };
  }

  get operations(): Operation[] {
    return this.messages.flatMap(({ operations }) => operations);
  }

  /** Sends results that `behave` held back. */
  send(results: object[]): void {
    this.#call?.write({ results });
  }

  [Symbol.dispose](): void {
    this.#server?.[Symbol.dispose]();
  }
}

/**
 * Connects to nodes. The time passes while the client closes, because the client waits for its
 * pending operations then, and a test that has failed would hang.
 */
async function open(time: FakeTime, ...nodes: FakeNode[]): Promise<Client> {
  const kv = await connect(nodes.map(({ address }) => address));
  const close = () => time.advanceUntil(kv.close());
  return Object.assign(kv, { [Symbol.asyncDispose]: close });
}

function testInRealTime(name: string, fn: () => Promise<void>): void {
  needs(NODE_NEEDS, `pipeline: ${name}`, fn, {
    // grpc-js closes its connections a moment after `close` returns.
    sanitizeOps: false,
    sanitizeResources: false,
  });
}

function test(name: string, fn: (time: FakeTime) => Promise<void>): void {
  testInRealTime(name, async () => {
    using time = new FakeTime();
    await fn(time);
  });
}

test("operations issued together form one message", async (time) => {
  using node = await FakeNode.start(done);
  await using kv = await open(time, node);
  const puts = (count: number) =>
    Promise.all(Array.from({ length: count }, () => kv.put("a", "b")));
  await puts(100);
  await puts(3);
  assertEquals(node.messages.map(({ operations }) => operations.length), [
    100,
    3,
  ]);
  assertEquals(
    node.operations.map(({ sequence }) => sequence),
    Array.from({ length: 103 }, (_, at) => at + 1),
  );
  assertEquals(node.messages.map(({ doneBelow }) => doneBelow), [1, 101]);
  const [first] = node.messages;
  assertEquals(first?.client.length, 16);
});

test("closing the client ends its session, unless a write got no response", async (time) => {
  using node = await FakeNode.start(done);
  const ends = () =>
    node.messages.map(({ endsSession, operations }) =>
      endsSession ? "end" : operations.length
    );
  const kv = await open(time, node);
  await Promise.all([kv.put("a", "b"), kv.put("c", "d")]);
  await kv.close();
  await eventually("the session has ended", () => ends().length === 2);
  assertEquals(ends(), [2, "end"]);
  assertEquals(node.messages[1]!.client, node.messages[0]!.client);
  // These sessions must stay, or have never begun.
  node.messages.length = 0;
  const reader = await open(time, node);
  node.behave = mixed;
  await reader.get("a");
  await reader.close();
  const writer = await open(time, node);
  node.behave = noResponse;
  const abort = new AbortController();
  const lost = assertRejects(
    () => writer.put("a", "b", { signal: abort.signal }),
    OutcomeUnknownError,
  );
  await eventually("the put has arrived", () => ends().length === 2);
  abort.abort();
  await writer.close();
  await lost;
  node.behave = done;
  const last = await open(time, node);
  await last.put("a", "b");
  await last.close();
  await eventually("the last session has ended", () => ends().length === 4);
  assertEquals(ends(), [1, 1, 1, "end"]);
});

test("a large operation gets more time, and so do the operations behind it", async (time) => {
  using node = await FakeNode.start(done);
  await using kv = await open(time, node);
  await kv.put("before", "");
  await all([kv.put("large", new Uint8Array(2 << 20)), kv.put("behind", "")]);
  const [before, ...others] = node.operations.map((one) => one.timeoutMs);
  assertLess(before! + 500, Math.min(...others));
});

test("a large operation has half of its timeout for an attempt, but later operations don't", async (time) => {
  using node = await FakeNode.start(done);
  await using kv = await open(time, node);
  await kv.put("large", new Uint8Array(200_000), { timeoutMs: 20_000 });
  await kv.put("later", "", { timeoutMs: 20_000 });
  const seconds = node.operations.map(({ timeoutMs }) =>
    Math.round(timeoutMs / 1000)
  );
  assertEquals(seconds, [10, 1]);
});

test("a large write leaves a silent node after 3 to 4 seconds, however long its timeout", async (time) => {
  using silent = await FakeNode.start(noResponse);
  using other = await FakeNode.start(done, "follower");
  await using kv = await open(time, silent, other);
  const putAndWait = async (ms: number) => {
    silent.messages.length = 0;
    const put = kv.put("a", new Uint8Array(200_000), { timeoutMs: 60_000 });
    await eventually("the put has arrived", () => silent.messages.length > 0);
    await time.advance(ms);
    // The response comes too late if the client's check of its deadlines has given the node up.
    silent.send(done(silent.messages[0]!));
    await time.advanceUntil(put);
  };
  await putAndWait(3000);
  assertEquals(other.operations.length, 0);
  await putAndWait(4000);
  assertEquals(other.operations.length, 1);
});

test("messages are split at 128 KiB, and at most 2048 operations are in flight", async (time) => {
  using node = await FakeNode.start(noResponse);
  await using kv = await open(time, node);
  const puts = all(Array.from(
    { length: 5000 },
    () => kv.put("a", "x".repeat(1000)),
  ));
  await eventually(
    "2048 operations in flight",
    () => node.operations.length >= 2048,
  );
  assertGreaterOrEqual(node.messages.length, 15);
  // The client sends no more until there is a response.
  await kv.status();
  assertEquals(node.operations.length, 2048);
  const kept = node.messages.splice(0);
  node.behave = done;
  for (const message of kept) node.send(done(message));
  await puts;
  assertEquals(node.operations.length, 5000 - 2048);
});

test("more than 192 MiB of waiting operations are refused with OVERLOADED", async (time) => {
  using node = await FakeNode.start(noResponse);
  await using kv = await open(time, node);
  const value = new Uint8Array(1_400_000);
  const codes: string[] = [];
  const stop = new AbortController();
  const put = () =>
    kv.put("a", value, { signal: stop.signal }).catch((error: DkvError) =>
      codes.push(error.code)
    );
  // 143 of them fit into the limit.
  const puts = Array.from({ length: 160 }, put);
  await kv.status();
  const { length } = codes;
  assertEquals(codes, Array(length).fill("OVERLOADED"));
  assert(length > 5 && length < 20, `${length} were refused`);
  stop.abort();
  await Promise.all(puts);
});

test("operations that timed out while no node was reachable free their memory", async (time) => {
  const node = await FakeNode.start(noResponse);
  await using kv = await open(time, node);
  node[Symbol.dispose]();
  const value = new Uint8Array(1_400_000);
  const codes = new Set<string>();
  // The three rounds together exceed the limit.
  for (let round = 0; round < 3; round++) {
    const puts = Array.from(
      { length: 90 },
      () =>
        kv.put("a", value, { timeoutMs: 200 }).catch(({ code }: DkvError) =>
          codes.add(code)
        ),
    );
    await time.advanceUntil(Promise.all(puts));
  }
  assertEquals(codes.has("OVERLOADED"), false, [...codes].join());
});

// Only the real `setTimeout` has this limit.
testInRealTime(
  "timeouts longer than setTimeout supports don't expire at once",
  async () => {
    const node = await FakeNode.start(done);
    node[Symbol.dispose]();
    const stop = new AbortController();
    let ended = false;
    const away = connect(node.address, {
      timeoutMs: 2 ** 31,
      signal: stop.signal,
    }).catch((error) => {
      ended = true;
      throw error;
    });
    using other = await FakeNode.start(done);
    await using kv = await connect(other.address);
    await kv.put("a", "b");
    assertEquals(ended, false);
    stop.abort(new Error("enough"));
    await assertRejects(() => away, Error, "enough");
  },
);

test("a status query can be aborted", async (time) => {
  using node = await FakeNode.start(noResponse);
  await using kv = await open(time, node);
  const stopped = AbortSignal.abort(new Error("stopped"));
  for (const address of [undefined, node.address]) {
    await assertRejects(
      () => kv.status(address, { signal: stopped }),
      Error,
      "stopped",
    );
  }
  node.holdStatus = true;
  const stop = new AbortController();
  const status = kv.status(node.address, { signal: stop.signal });
  await eventually("the status query", () => node.isQueried);
  stop.abort(new Error("stopped midway"));
  await assertRejects(() => status, Error, "stopped midway");
});

test("a write without a response is sent again to another node", async (time) => {
  using silent = await FakeNode.start(noResponse);
  using other = await FakeNode.start(done, "follower");
  await using kv = await open(time, silent, other);
  const start = performance.now();
  assertEquals((await time.advanceUntil(kv.put("a", "b"))).version, 1);
  assertLess(performance.now() - start, 4000);
  const [first] = silent.messages;
  const [second] = other.messages;
  assert(first !== undefined && second !== undefined);
  assertEquals([...second.client], [...first.client]);
  assertEquals(second.operations[0]?.sequence, first.operations[0]?.sequence);
  // The second attempt has a longer timeout.
  const timeouts = [first, second].map(({ operations }) =>
    operations[0]?.timeoutMs ?? 0
  );
  assertLess(timeouts[0] ?? 0, timeouts[1] ?? 0);
});

for (
  const code of [
    "NO_LEADER",
    "SHUTTING_DOWN",
    "OUTCOME_UNKNOWN",
    "OVERLOADED",
    "DEADLINE_EXCEEDED",
  ]
) {
  test(`a write that failed with ${code} is sent again`, async (time) => {
    let attempts = 0;
    using node = await FakeNode.start((message) =>
      ++attempts <= 2 ? failing(code)(message) : done(message)
    );
    await using kv = await open(time, node);
    await time.advanceUntil(kv.put("a", "b"));
    assertEquals(node.operations.map(({ sequence }) => sequence), [1, 1, 1]);
  });
}

test("a write that failed with DISK_FULL is not sent again", async (time) => {
  using node = await FakeNode.start(failing("DISK_FULL"));
  await using kv = await open(time, node);
  const error = await assertRejects(() => kv.put("a", "b"), DkvError);
  assertEquals([error.code, node.operations.length], ["DISK_FULL", 1]);
});

test("an error after an attempt without a response leaves the outcome unknown", async (time) => {
  using silent = await FakeNode.start(noResponse);
  using other = await FakeNode.start(failing("DISK_FULL"), "follower");
  await using kv = await open(time, silent, other);
  const error = await assertRejects(
    () => time.advanceUntil(kv.put("a", "b")),
    OutcomeUnknownError,
  );
  assertEquals(error.code, "OUTCOME_UNKNOWN");
  assertEquals((error.cause as DkvError).code, "DISK_FULL");
});

test("a retry stops following a failed write, and tells the store if that write may still arrive", async (time) => {
  for (const [code, givenUp] of [["DISK_FULL", 0], ["INTERNAL", 1]] as const) {
    // The first write gets no response yet, so `doneBelow` stays at 1.
    const codes = [null, code, "OUT_OF_ORDER"];
    using node = await FakeNode.start(({ operations }) =>
      operations.length === 1
        ? [1, 3].map((id) => ({ id, put: { revision: 1, version: 1 } }))
        : operations.slice(1).map(({ id }) => ({
          id,
          error: { code: codes[id - 1], message: "" },
        }))
    );
    await using kv = await open(time, node);
    await time.advanceUntil(Promise.all([
      kv.put("other", "1"),
      assertRejects(() => kv.put("a", "2"), DkvError),
      kv.put("a", "3"),
    ]));
    assertEquals(node.operations.map(({ after }) => after), [0, 0, 2, 0]);
    assertEquals(node.messages.map((sent) => sent.givenUp ?? 0), [0, givenUp]);
  }
});

test("writes stay within 4000 sequence numbers of the oldest pending one", async (time) => {
  using node = await FakeNode.start((message) =>
    done(message).filter(({ id }) => id !== 1)
  );
  await using kv = await open(time, node);
  let completed = 0;
  const stuck = kv.put("stuck", "");
  const others = Array.from(
    { length: 6000 },
    () => kv.put("a", "b").then(() => completed++),
  );
  const everything = all([stuck, ...others]);
  await eventually("3999 results", () => completed === 3999);
  await kv.status();
  assertEquals(completed, 3999);
  assertEquals(Math.max(...node.messages.map(({ doneBelow }) => doneBelow)), 1);
  node.behave = done;
  node.send([{ id: 1, put: { revision: 1, version: 1 } }]);
  await everything;
});

test("a large value doesn't block the operations after it", async (time) => {
  using node = await FakeNode.start(noResponse);
  await using kv = await open(time, node);
  const small = (count: number) =>
    Array.from({ length: count }, () => kv.put("a", "small"));
  const respond = (some: readonly Operation[]) =>
    node.send(
      some.map(({ id }) => ({ id, put: { revision: 1, version: 1 } })),
    );
  const sent = () => node.operations.map(({ sequence }) => sequence);
  const sequences = (count: number) =>
    Array.from({ length: count }, (_, at) => at + 1);
  const before = small(3000);
  let isBigDone = false;
  const big = kv.put("b", new Uint8Array(1024 * 1024))
    .then(() => isBigDone = true);
  const after = small(500);
  const everything = all([...before, big, ...after]);
  await eventually("2048 operations in flight", () => sent().length === 2048);

  // 2047 of the operations before the big one are still in flight, so there is room for one more.
  respond(node.operations.slice(0, 953));
  await eventually("the big operation", () => sent().length === 3001);
  assertEquals(sent(), sequences(3001));
  respond(node.operations.slice(953, 1453));
  await eventually("the operations after it", () => sent().length === 3501);
  assertEquals(sent(), sequences(3501));

  const rest = node.operations.slice(1453);
  const isBig = ({ sequence }: Operation) => sequence === 3001;
  respond(rest.filter((operation) => !isBig(operation)));
  await Promise.all([...before, ...after]);
  assertEquals(isBigDone, false);
  respond(rest.filter(isBig));
  await everything;
});

/** Responds to puts and gets. */
const mixed = ({ operations }: Message) =>
  operations.map(({ id, sequence }) =>
    sequence > 0 ? { id, put: { revision: 1, version: 1 } } : { id, get: {} }
  );

test("equal gets behind a write each get the node's own answer", async (time) => {
  // Like a node whose quota has room for the put and one get.
  using node = await FakeNode.start((message) =>
    message.operations.at(-1)!.id <= 2 ? mixed(message) : [
      ...mixed(message).slice(0, 1),
      ...failing("QUOTA_EXCEEDED")(message).slice(1),
    ]
  );
  await using kv = await open(time, node);
  const get = () => kv.get("a").catch(({ code }: DkvError) => code);
  const [, ...results] = await Promise.all([kv.put("a", "b"), get(), get()]);
  assertEquals(results, [null, "QUOTA_EXCEEDED"]);
});

/** How many operations each node received. */
function counts(nodes: readonly FakeNode[]): number[] {
  return nodes.map(({ operations }) => operations.length);
}

type Three = [leader: FakeNode, FakeNode, FakeNode];

/**
 * A test with three fake nodes. The client has found all of them, and they have forgotten their
 * messages.
 */
function testThree(
  name: string,
  fn: (kv: Client, nodes: Three, time: FakeTime) => Promise<void>,
): void {
  test(name, async (time) => {
    using stack = new DisposableStack();
    const start = async (nodeId: string) => {
      const role = nodeId === "n1" ? "leader" : "follower";
      const node = stack.use(await FakeNode.start(mixed, role));
      return Object.assign(node, { nodeId, leader: "n1" });
    };
    const nodes: Three = [
      await start("n1"),
      await start("n2"),
      await start("n3"),
    ];
    await using kv = await open(time, ...nodes);
    await eventually("a read at each follower", async () => {
      await kv.get("a");
      return counts(nodes).slice(1).every((count) => count > 0);
    });
    for (const node of nodes) node.messages.length = 0;
    await fn(kv, nodes, time);
  });
}

test("reads avoid far followers, and only stale reads avoid a far leader", async (time) => {
  for (const delaysMs of [[0, 300], [600, 300]]) {
    using leader = await FakeNode.start(mixed);
    using follower = await FakeNode.start(mixed, "follower");
    const nodes = [leader, follower];
    nodes.forEach((node, at) =>
      Object.assign(node, {
        nodeId: `n${at}`,
        leader: "n0",
        statusDelayMs: delaysMs[at],
      })
    );
    await using kv = await time.advanceUntil(open(time, ...nodes));
    // The status of the farther node is still to come.
    await time.advance(300);
    await eventually("a write at the leader", async () => {
      await kv.put("a", "b");
      return leader.operations.length > 0;
    });
    for (const node of nodes) node.messages.length = 0;
    await kv.get("a");
    assertEquals(follower.operations.length, 0);
    await kv.get("a", { allowStale: true });
    assertEquals(follower.operations.length, delaysMs[0] === 0 ? 0 : 1);
  }
});

testThree(
  "reads are spread over the followers, writes go to the leader",
  async (kv, nodes) => {
    for (let at = 0; at < 30; at++) await kv.get("a");
    assertEquals(counts(nodes), [0, 15, 15]);
    for (let at = 0; at < 30; at++) await kv.put("a", "b");
    assertEquals(counts(nodes), [30, 15, 15]);
    // Operations issued together form one message, which goes to the leader if it contains a write.
    await Promise.all([kv.get("a"), kv.put("b", "b"), kv.get("c")]);
    assertEquals(counts(nodes), [33, 15, 15]);
    assertEquals(nodes[0].messages.at(-1)?.operations.length, 3);
  },
);

testThree(
  "a single get at the leader counts only if a follower confirms it",
  async (kv, [leader, ...followers], time) => {
    const got = (id: number, value: string) => {
      const entry = {
        key: new Uint8Array([97]),
        value: new TextEncoder().encode(value),
      };
      return { id, get: { entry } };
    };
    let statement: string | null = "b";
    leader.behave = ({ operations }) =>
      operations.map(({ id }) => ({
        ...got(id, "leader"),
        confirmedBy: "a b",
      }));
    for (const follower of followers) {
      follower.isWitness = true;
      follower.behave = ({ operations, parallelGet: id }) =>
        operations.length > 0
          ? operations.map(({ id }) => got(id, "follower"))
          : statement === null
          ? null
          : [{ id, statement: { value: statement } }];
    }
    const read = async () => (await kv.get("a"))?.text();
    await eventually("a parallel get", async () => await read() === "leader");
    for (statement of ["newer", null]) {
      leader.messages.length = 0;
      for (let at = 0; at < 3; at++) {
        assertEquals(await time.advanceUntil(read()), "follower");
      }
      assert(leader.messages.length > 0);
    }
  },
);

testThree(
  "a single query is a parallel get, too",
  async (kv, [leader, ...followers]) => {
    leader.behave = ({ operations }) =>
      operations.map(({ id }) => ({
        id,
        query: { count: 1 },
        confirmedBy: "a",
      }));
    for (const follower of followers) {
      follower.isWitness = true;
      follower.behave = ({ operations, parallelGet: id }) =>
        operations.length > 0
          ? operations.map(({ id }) => ({ id, query: { count: 2 } }))
          : [{ id, statement: { value: "a" } }];
    }
    const count = () =>
      new LowLevel(kv).indexes.count({ prefix: "", name: "n" });
    await eventually(
      "the leader's result counts",
      async () => await count() === 1,
    );
  },
);

testThree(
  "a get that waits for its witness keeps its own signal, timeout and stack",
  async (kv, [leader, ...followers], time) => {
    leader.behave = ({ operations }) =>
      operations.map(({ id }) => ({ id, get: {}, confirmedBy: "a" }));
    const stop = new AbortController();
    /** Returns the error of a get at the leader that no follower responds to. */
    async function unconfirmedGet(options: CallOptions): Promise<Error> {
      for (const follower of followers) {
        follower.isWitness = true;
        follower.behave = (message) =>
          message.operations.length > 0
            ? mixed(message)
            : [{ id: message.parallelGet, statement: { value: "a" } }];
      }
      leader.messages.length = 0;
      await eventually("parallel gets with both followers", async () => {
        await kv.get("a");
        return leader.messages.length >= 4;
      });
      for (const follower of followers) {
        follower.behave =
          () => (options.signal && stop.abort(new Error("stopped")), null);
      }
      return await kv.get("a", options).then(
        () => new Error("A result"),
        (error) => error,
      );
    }
    assertStrictEquals(
      await unconfirmedGet({ signal: stop.signal }),
      stop.signal.reason,
    );
    const late = await time.advanceUntil(unconfirmedGet({ timeoutMs: 100 }));
    assert(hasCode(late, "DEADLINE_EXCEEDED"), late.message);
    assertStringIncludes(late.stack!, "unconfirmedGet");
  },
);

testThree(
  "many reads that are issued together are divided among the followers",
  async (kv, nodes) => {
    await Promise.all(Array.from({ length: 256 }, (_, at) => kv.get(`${at}`)));
    assertEquals(counts(nodes), [0, 128, 128]);
  },
);

testThree(
  "writes go to the leader that a response names",
  async (kv, nodes) => {
    for (const node of nodes) node.leader = "n3";
    await kv.put("a", "b"); // The response names the new leader.
    for (const node of nodes) node.messages.length = 0;
    for (let at = 0; at < 5; at++) await kv.put("a", "b");
    assertEquals(counts(nodes), [0, 0, 5]);
  },
);

testThree(
  "reads avoid a node without a leader until it has one again",
  async (kv, nodes, time) => {
    const [, lagging] = nodes;
    lagging.behave = failing("NO_LEADER");
    await eventually("a read at the node without a leader", async () => {
      await time.advanceUntil(kv.get("a"));
      return lagging.operations.length > 0;
    });
    lagging.messages.length = 0;
    for (let at = 0; at < 30; at++) await kv.get("a");
    assertEquals(lagging.operations.length, 0);
    lagging.behave = mixed;
    // The client asks an avoided node for its status every two seconds.
    await time.advance(2000);
    await eventually("a read at the node after its recovery", async () => {
      await kv.get("a");
      return lagging.operations.length > 0;
    });
  },
);

test(
  "a lazy client's first get says why the search has accepted no node",
  async (time) => {
    for (const timeoutMs of [500, 2500]) {
      const notReady = "waiting for node2";
      using node = await serveFake<Message>((message, call) => {
        const header = { nodeId: "node1" };
        if (call.getPath().endsWith("/Status")) {
          call.write({ header, notReady }, () => call.end());
        } else call.write({ header, results: failing("NO_LEADER")(message) });
      });
      const kv = await connect(node.address, { lazy: true, timeoutMs });
      const error = await time.advanceUntil(kv.get("a").catch((end) => end));
      await time.advanceUntil(kv.close());
      assertEquals(error.code, "NO_LEADER");
      assertStringIncludes(error.message, notReady);
    }
  },
);

/**
 * The client's rule for overload, with each kind of call, against a fake node. The costly loads are
 * in `line_loads_e2e_test.ts`.
 */

import {
  assertEquals,
  assertGreater,
  assertLess,
  assertLessOrEqual,
  assertRejects,
} from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import { keysOf } from "../../../client/adapters/adapter_keys.ts";
import { KeyvDkv } from "../../../client/adapters/keyv.ts";
import { connect } from "../../../client/client.ts";
import { Kv } from "../../../client/denokv/kv.ts";
import { defaultSerializer } from "../../../client/denokv/serializer.ts";
import { requestsOf } from "../../../client/key_reader.ts";
import {
  type Call,
  codeOf,
  KINDS,
  LARGE_PUTS,
  page,
  PATIENT,
  put,
  test,
  testEach,
  testLastingOverload,
  testSteadyCallers,
  testTenTimesTheCapacity,
  testTwiceTheCapacity,
  TICK_MS,
  timeoutMs,
  transaction,
  update,
  UPDATES_OF_ONE_KEY,
} from "./overload_scene.ts";

testTwiceTheCapacity({ ...KINDS, "updates of one key": UPDATES_OF_ONE_KEY });

testTenTimesTheCapacity({ "pages": KINDS.pages, "puts": LARGE_PUTS });

testSteadyCallers(0.7);

testEach(
  "one stall of the store refuses no %",
  async (scene, { call, requests, capacity }) => {
    const callers = 2 * capacity;
    const run = async () => {
      await scene.pass(10);
      scene.perTick = 0;
      await scene.pass(11);
      scene.perTick = requests;
      await scene.pass(20);
    };
    assertEquals(await scene.loop(call, { callers, run }), { ok: callers });
  },
);

testEach(
  "during an overload of %, most of the excess fails without waiting",
  async (scene, { call, capacity }) => {
    const perTick = 2 * capacity;
    await scene.offer(call, { perTick, ticks: 60 });
    let atOnce = 0;
    const timed: Call = (kv, options) => {
      const startMs = performance.now();
      return call(kv, options).catch((error) => {
        if (performance.now() === startMs) atOnce++;
        throw error;
      });
    };
    const ends = await scene.offer(timed, { perTick, ticks: 20 });
    const { OVERLOADED: refused = 0 } = await scene.count(ends);
    assertGreater(atOnce, refused / 2);
  },
);

testEach(
  "a slow answer doesn't hold back a burst of % after the client has been idle",
  async (scene, { call }) => {
    scene.perTick = 0;
    const slow = await scene.offer(call, { perTick: 1, ticks: 1 });
    await scene.pass(10);
    scene.perTick = 1;
    assertEquals(await scene.count(slow), { ok: 1 });
    await scene.pass(5);
    scene.perTick = scene.received = 0;
    const perTick = call === page ? 100 : 2000;
    const burst = await scene.offer(call, { perTick, ticks: 1 });
    const { received } = scene;
    scene.perTick = Infinity;
    await scene.count(burst);
    assertEquals(received, perTick);
  },
);

testEach(
  "a burst of % that fits into its timeout succeeds, also beside a call that doesn't",
  async (scene, { call, requests, capacity }) => {
    scene.perTick = 2 * requests;
    const burst = { perTick: 20 * capacity, ticks: 1 };
    const first = await scene.offer(call, burst);
    const hasty = scene.start(call, { timeoutMs: 300 });
    const second = await scene.offer(call, burst);
    assertEquals(await scene.count([...first, ...second]), {
      ok: 40 * capacity,
    });
    // A transaction's own timeout also watches its function, and ends before the read's timeout.
    assertEquals(
      await hasty,
      call === transaction ? "DEADLINE_EXCEEDED" : "OVERLOADED",
    );
  },
  {
    "pages": [page, 15, 15],
    "puts": [put, 200, 200],
    "transactions": [transaction, 500, 250],
    "updates": [update, 300, 150],
  },
);

testEach(
  "refused % are never sent, and a burst without a timeout is never refused",
  async (scene, { call, requests, capacity }) => {
    const fixed = await scene.offer(call, { perTick: 40 * capacity, ticks: 1 });
    const perTick = 40 * capacity;
    const patient = await scene.offer(call, {
      perTick,
      ticks: 1,
      options: PATIENT,
    });
    const { OVERLOADED: refused = 0, ok = 0 } = await scene.count(fixed);
    assertGreater(refused, 0);
    assertEquals(await scene.count(patient), { ok: perTick });
    // A call may have been refused after its read, or have timed out after its last step.
    const steps = requests / capacity;
    const extra = scene.received - steps * (ok + perTick);
    const late = fixed.length - ok - refused;
    assertLessOrEqual(extra, (steps - 1) * refused + steps * late);
  },
  { ...KINDS, "puts": [put, 150, 150] },
);

testLastingOverload({
  // With all slots in use, the node would end these calls before it gets to them.
  "slow pages": [page, 5, 5],
  "puts": KINDS.puts,
  "transactions": KINDS.transactions,
  "updates of one key": UPDATES_OF_ONE_KEY,
});

test("a burst of tryLock that outlasts the timeout isn't refused halfway", async (scene) => {
  scene.perTick = 15;
  const tryLock: Call = (kv, { n }) => kv.tryLock(`${n}`, { ttlMs: 600_000 });
  const ends = await scene.offer(tryLock, { perTick: 700, ticks: 1 });
  assertEquals(await scene.count(ends), { ok: 700 });
});

test("the refusal behind an old line says what a script can do, and spares a longer timeout", async (scene) => {
  scene.perTick = 100;
  const burst = await scene.offer(put, {
    perTick: 7000,
    ticks: 1,
    options: PATIENT,
  });
  await scene.pass(timeoutMs / TICK_MS + 2);
  await assertRejects(
    () => scene.kv.put("a", ""),
    DkvError,
    "raise the client's timeoutMs",
  );
  const long = scene.start(put, { timeoutMs: 60_000 });
  assertEquals(await scene.count([...burst, long]), { ok: 7001 });
});

for (
  const [kind, call, bytesMin] of [
    ["pages", page, 5000],
    ["puts", put, 1500],
    ["transactions", transaction, 11_000],
    ["updates", update, 5000],
  ] as const
) {
  test(`the memory of waiting ${kind} is limited, and the admitted ones succeed`, async (scene) => {
    scene.perTick = 1000;
    const roomBytes = 1_000_000;
    const { connections } = requestsOf(scene.kv);
    const takenBytes = LIMITS.clientWaitingBytesMax - roomBytes;
    connections.waitingBytes += takenBytes;
    const ends = await scene.offer(call, {
      perTick: 1000,
      ticks: 1,
      options: PATIENT,
    });
    const counts = await scene.count(ends);
    connections.waitingBytes -= takenBytes;
    assertEquals(Object.keys(counts).sort(), ["OVERLOADED", "ok"]);
    assertLess(counts.ok!, roomBytes / bytesMin);
    assertGreater(counts.ok!, roomBytes / bytesMin / 2);
  });
}

testEach(
  "% that wait for a silent node all fail within one timeout",
  async (scene, { call, capacity }) => {
    const ends = await scene.offer(call, {
      perTick: 30 * capacity,
      ticks: 1,
      options: PATIENT,
    });
    await scene.pass(3);
    scene.isFrozen = true;
    let ended = 0;
    for (const end of ends) end.then(() => ended++);
    await scene.time.advance(timeoutMs + TICK_MS);
    assertEquals(ended, ends.length);
  },
);

test("a line that is full before any call is late becomes short, too", async (scene) => {
  scene.perTick = 100;
  const small = new Uint8Array(), large = new Uint8Array(1_000_000);
  // All small puts would fit into their timeout, but the large puts behind them fill the line.
  const ends = Array.from(
    { length: 4300 },
    (_, n) =>
      scene.kv.put(`${n}`, n < 4000 ? small : large, { timeoutMs: 8000 })
        .then(() => "ok", codeOf),
  );
  const counts = await scene.count(ends);
  assertEquals(Object.keys(counts).sort(), ["OVERLOADED", "ok"]);
  assertLess(counts.ok!, 4000);
});

test("a write doesn't make the store wait for a refused write of its key", async (scene) => {
  scene.perTick = 400;
  const ahead = await scene.offer(put, { perTick: 4000, ticks: 1 });
  const refused = scene.kv.put("a", "", { timeoutMs: 200 }).catch(codeOf);
  const next = scene.kv.put("a", "").then(() => "ok");
  await scene.count([...ahead, next]);
  assertEquals(await refused, "OVERLOADED");
  assertEquals(scene.followed.at(-1), 0);
});

test("calls that wait for their turn on a key are refused in time", async (scene) => {
  scene.perTick = 1;
  const inTurn: Call = (kv) =>
    requestsOf(kv).inTurn(
      { targets: ["a"], timeoutMs },
      (requests, deadline) =>
        requests.run({ type: "put", key: "a", value: "", ...deadline.left() }),
    );
  const ends = await scene.offer(inTurn, { perTick: 2, ticks: 100 });
  const counts = await scene.count(ends);
  assertEquals(Object.keys(counts).sort(), ["OVERLOADED", "ok"]);
  assertLess(counts.OVERLOADED!, 130);
});

test("each call of an adapter has the client's timeout as a fixed limit", async (scene) => {
  const { kv } = scene;
  const keys = await keysOf(kv, { prefix: "adapter/" })();
  const records = keys.collection<number>("record/");
  // These calls keep both lines moving for longer than the timeout.
  scene.perTick = 200;
  const puts = await scene.offer(put, {
    options: PATIENT,
    perTick: 12_000,
    ticks: 1,
  });
  const pages = await scene.offer((kv) => kv.page(), {
    perTick: 1500,
    ticks: 1,
  });
  const denoKv = new Kv(kv, {
    name: "default",
    serializer: defaultSerializer(),
    concurrency: 1,
  });
  const calls = {
    denoKvGet: denoKv.get(["a"]),
    denoKvSet: denoKv.set(["b"], ""),
    denoKvList: Array.fromAsync(denoKv.list({ prefix: ["c"] })),
    keyv: new KeyvDkv({ client: kv }).set("a", ""),
    get: keys.get("a"),
    getMany: keys.getMany(["b", "c"]),
    ttl: keys.ttl("d"),
    atomic: keys.atomic().put("e", "").commit(),
    update: keys.update("f", () => ""),
    transaction: keys.transaction((tx) => tx.get("g")),
    deleteMany: keys.deleteMany(["h", "i"]),
    deleteRange: keys.deleteRange({ prefix: "j", partial: true }),
    list: Array.fromAsync(keys.prefix("k", { partial: true }).list()),
    count: keys.count(),
    record: records.get("l"),
  };
  const waiting = new Set(Object.keys(calls));
  for (const [name, call] of Object.entries(calls)) {
    call.catch(() => waiting.delete(name));
  }
  const ownTimeout = keys.put("m", "", { timeoutMs: 60_000 }).then(
    () => "ok",
    codeOf,
  );
  for (let ms = 0; ms <= timeoutMs + TICK_MS; ms += TICK_MS) await scene.tick();
  assertEquals([...waiting], []);
  scene.perTick = Infinity;
  assertEquals(await scene.count([...puts, ...pages, ownTimeout]), {
    ok: 13_501,
  });
});

test("a node that answers other calls is not called unreachable", async (scene) => {
  const ends = await scene.offer(page, { perTick: 1, ticks: 1 });
  assertEquals(await scene.count(ends), { DEADLINE_EXCEEDED: 1 });
});

test("a node that has stopped answering during a call is called unreachable", async (scene) => {
  const [end] = await scene.offer(page, { perTick: 1, ticks: 1 });
  scene.isFrozen = true;
  assertEquals(await scene.time.advanceUntil(end!), "UNREACHABLE");
});

test("a node that is slow to check a password is not called unreachable", async ({ time, address }) => {
  const login = { user: "ann", password: "secret", timeoutMs: 1000 };
  const end = connect(address, login).catch(codeOf);
  assertEquals(await time.advanceUntil(end), "DEADLINE_EXCEEDED");
});

testEach(
  "a burst of functions that each await two % isn't refused",
  async (scene, { call, capacity }) => {
    const twice: Call = async (kv, options) => {
      await call(kv, options);
      await call(kv, options);
    };
    const length = 3 * capacity * timeoutMs / TICK_MS;
    const ends = Array.from({ length }, () => scene.start(twice, PATIENT));
    assertEquals(await scene.count(ends), { ok: length });
  },
  {
    pages: [page, 5, 5],
    // Most of these must wait, because the bytes in flight are limited.
    puts: [(kv, { n }) => kv.put(`${n}`, new Uint8Array(50_000)), 5, 5],
  },
);

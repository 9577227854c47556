/** Calls that wait inside the client, on a link that is too slow to finish them in one timeout. */

import { assert, assertEquals, assertGreater } from "@std/assert";
import { getEventListeners } from "node:events";
import {
  setImmediate as nextIteration,
  setTimeout as delay,
} from "node:timers/promises";
import { z } from "zod";
import { LowLevel } from "../../../client/low_level.ts";
import { type Client, connect, type Tx } from "../../../mod.ts";
import {
  clusterTest,
  ONE_NODE,
  PATIENT,
  type TestCluster,
} from "../../harness/cluster.ts";
import { Proxy } from "../../harness/proxy.ts";
import { untilCandidates } from "../helpers.ts";

const TIMEOUT_MS = 2500;
const BYTES_PER_MS = 500;
const LATENCY_MS = 10;
const LONG = "x".repeat(300);

async function slowClient(cluster: TestCluster, stack: AsyncDisposableStack) {
  const proxy = stack.use(new Proxy(cluster.addresses[0]!));
  proxy.before(
    "forward",
    ({ length }) => delay(LATENCY_MS + length / BYTES_PER_MS),
  );
  const options = { timeoutMs: TIMEOUT_MS, followMembers: false };
  return { proxy, kv: stack.use(await connect(proxy.address, options)) };
}

function times<Result>(length: number, call: (at: number) => Result): Result[] {
  return Array.from({ length }, (_, at) => call(at));
}

function increment(kv: Client, key: string): Promise<unknown> {
  return kv.transaction(async (tx) => {
    tx.put(key, `${Number((await tx.get(key))?.text() ?? 0) + 1}`);
  });
}

/** Blocks the event loop, as a long computation would. */
function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

async function errorsOf(calls: Promise<unknown>[]): Promise<string[]> {
  const outcomes = await Promise.allSettled(calls);
  return outcomes.flatMap((one) => "reason" in one ? `${one.reason}` : []);
}

const BURSTS: Record<string, (kv: Client) => Promise<unknown>[]> = {
  "puts, and then other calls": (kv) => [
    ...times(6000, (at) => kv.put(`put/${at}`, LONG)),
    kv.getMany(["put/1", "put/5999"]),
    kv.update("put/2", () => "updated"),
    increment(kv, "last"),
    kv.lease({ ttlMs: 60_000 }),
    kv.count({ prefix: "none/" }),
    kv.deleteRange({ prefix: "none/" }),
  ],
  "puts that all wait in the socket": (kv) =>
    times(600, (at) => kv.put(`large/${at}`, LONG.repeat(10))),
  "transactions on one key": (kv) => times(150, () => increment(kv, "busy")),
  "transactions on many keys": (kv) =>
    times(1500, (at) => increment(kv, LONG + at)),
  "counts": (kv) =>
    times(2500, (at) => kv.count({ prefix: LONG + at, partial: true })),
  "leases, and then a put": (kv) => [
    ...times(9000, () => new LowLevel(kv).grant({ ttlMs: 600_000 })),
    Promise.resolve().then(() => kv.put("behind", "")),
  ],
  "counts, and then a tryLock": (kv) => [
    ...times(6000, (at) => kv.count({ prefix: LONG + at, partial: true })),
    kv.tryLock("try", { ttlMs: TIMEOUT_MS }),
  ],
  "records with a unique index": (kv) => {
    const Note = z.object({ id: z.int(), text: z.string() });
    const notes = kv.collection("note/", Note, {
      indexes: { id: { unique: true } },
    });
    return times(4000, (id) => notes.put(`${id}`, { id, text: LONG }));
  },
};

for (const [name, burst] of Object.entries(BURSTS)) {
  clusterTest(
    `line: ${name} outlast the timeout, and keep a lock`,
    ONE_NODE,
    async (cluster) => {
      await using stack = new AsyncDisposableStack();
      const { kv } = await slowClient(cluster, stack);
      await using lock = await kv.lock("lock", { ttlMs: 2 * TIMEOUT_MS });
      const startMs = performance.now();
      assertEquals((await errorsOf(burst(kv))).slice(0, 3), []);
      assertGreater(
        performance.now() - startMs,
        TIMEOUT_MS,
        "nothing had to wait",
      );
      assertEquals(lock.signal.reason, undefined);
    },
  );
}

for (const [transport, scheme] of [["a socket", ""], ["fetch", "http://"]]) {
  clusterTest(
    `line: over ${transport}, calls outlast the timeout while large responses arrive`,
    ONE_NODE,
    async (cluster) => {
      await using direct = await connect(cluster.addresses);
      await direct.put("report/1", "x".repeat(60_000));
      await using proxy = new Proxy(cluster.addresses[0]!);
      // All connections share one link.
      let link = Promise.resolve();
      proxy.before(
        "back",
        ({ length }) => link = link.then(() => delay(length / BYTES_PER_MS)),
      );
      await using kv = await connect(scheme + proxy.address, {
        timeoutMs: TIMEOUT_MS,
        followMembers: false,
      });
      const startMs = performance.now();
      const calls = [
        ...times(25, () => kv.page({ prefix: "report/" })),
        ...times(10, () => kv.get("report/1")),
        kv.count(),
        kv.put("beside", ""),
      ];
      assertEquals(await errorsOf(calls), []);
      assertGreater(
        performance.now() - startMs,
        TIMEOUT_MS,
        "nothing had to wait",
      );
    },
  );
}

clusterTest(
  "line: a call's own timeout, and the store's silence, end the wait",
  ONE_NODE,
  async (cluster) => {
    await using stack = new AsyncDisposableStack();
    const { kv, proxy } = await slowClient(cluster, stack);
    const puts = times(6000, (at) => kv.put(`${at}`, LONG));
    const putErrors = errorsOf(puts);
    const hasty = kv.put("hasty", "", { timeoutMs: 1000 });
    assertEquals(
      (await hasty.catch((error) => error)).code,
      "OVERLOADED",
    );
    proxy.pause();
    const calls = Object.values(BURSTS).flatMap((burst) => burst(kv));
    const errors = errorsOf([putErrors, ...calls]);
    // The errors of these calls can block the event loop past the first delay. After such a pause,
    // the client skips one check of its deadlines, so a second delay waits for the next check.
    const late = delay(1.7 * TIMEOUT_MS, undefined, { ref: false })
      .then(() => delay(0.1 * TIMEOUT_MS, [], { ref: false }));
    assertGreater((await Promise.race([errors, late])).length, 0);
    proxy.resume();
  },
);

clusterTest(
  "line: a Promise.all of 100,000 puts succeeds",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses);
    assertEquals(
      await errorsOf(times(100_000, (at) => kv.put(`${at}`, ""))),
      [],
    );
    assertEquals(await kv.count(), 100_000);
  },
);

clusterTest(
  "line: the time in which a program makes its calls doesn't count",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, {
      timeoutMs: TIMEOUT_MS,
    });
    const errors = errorsOf([
      increment(kv, "a"),
      kv.getMany(["b", "c"]),
      kv.update("d", () => ""),
      kv.count(),
    ]);
    block(TIMEOUT_MS);
    assertEquals(await errors, []);
  },
);

clusterTest(
  "line: a waiter that gives up leaves the queue of its lock at once",
  ONE_NODE,
  async (cluster) => {
    await using stack = new AsyncDisposableStack();
    const { kv } = await slowClient(cluster, stack);
    const other = stack.use(await connect(cluster.addresses));
    const held = await other.lock("lock");
    const stop = new AbortController();
    const waiting = errorsOf([kv.lock("lock", { signal: stop.signal })]);
    await untilCandidates(other, "lock", 2);
    const counts = errorsOf(BURSTS["counts"]!(kv));
    stop.abort();
    await Promise.all([waiting, held.release()]);
    assert(await other.tryLock("lock"));
    await counts;
  },
);

clusterTest(
  "line: a function that keeps reading blocks no other transaction",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, {
      timeoutMs: TIMEOUT_MS,
    });
    /** A transaction that has a conflict, and calls `again` in its later runs. */
    const contend = (again: (tx: Tx) => Promise<void>) => {
      let runs = 0;
      return kv.transaction(async (tx) => {
        await tx.get("busy");
        tx.put("busy", "");
        await (runs++ === 0
          ? kv.outsideTransaction(() => kv.put("busy", ""))
          : again(tx));
      });
    };
    let other: Promise<void> | undefined;
    let isDone = false;
    await contend(async (tx) => {
      other ??= kv.outsideTransaction(() => contend(() => Promise.resolve()))
        .then(() => void (isDone = true));
      for (let at = 0; !isDone; at++) {
        // Without the pause, a fast machine would exceed the limit on a transaction's reads.
        await delay(1);
        await tx.get(`flag/${at}`);
      }
    });
    await other;
  },
);

clusterTest(
  "line: many calls share one listener of their signal",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses);
    const { signal } = new AbortController();
    const calls = times(50, (at) => [
      kv.put(`${at}`, "", { signal }),
      kv.transaction((tx) => tx.get(`${at}`), { signal }),
    ]);
    assertEquals(getEventListeners(signal, "abort").length, 1);
    await Promise.all(calls.flat());
  },
);

clusterTest(
  "line: a response that arrives while the program is busy counts",
  { nodes: 1 },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, {
      timeoutMs: TIMEOUT_MS,
    });
    await kv.put("first", "");
    cluster.freeze("node1");
    const errors = errorsOf([kv.put("second", "")]);
    // The second iteration begins after the request has left.
    await nextIteration();
    await nextIteration();
    cluster.thaw("node1");
    block(TIMEOUT_MS);
    assertEquals(await errors, []);
  },
);

clusterTest(
  "connections: calls succeed after a NAT has dropped the connections to all nodes",
  { inProcess: true, settings: PATIENT },
  async (cluster) => {
    await using stack = new AsyncDisposableStack();
    const proxies = cluster.addresses.map((to) => stack.use(new Proxy(to)));
    await using kv = await connect(proxies.map(({ address }) => address), {
      followMembers: false,
    });
    const calls = [
      () => kv.put("key", ""),
      () => kv.get("key"),
      () => kv.count(),
    ];
    for (const call of calls) {
      for (const usual of [...calls, ...calls]) await usual();
      for (const proxy of proxies) proxy.forget();
      assert(await call());
    }
  },
);

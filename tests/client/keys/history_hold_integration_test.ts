import {
  assert,
  assertEquals,
  assertGreater,
  assertRejects,
} from "@std/assert";
import { DkvError, hasCode } from "../../../base/errors.ts";
import { ALL_KEYS } from "../../../client/databases/every_shard.ts";
import { History } from "../../../client/history.ts";
import { HistoryHold } from "../../../client/keys/history_hold.ts";
import { requestsOf } from "../../../client/key_reader.ts";
import { type Client, connect, type Keyspace } from "../../../mod.ts";
import {
  clusterTest,
  eventually,
  eventuallyMatches,
  ONE_NODE,
} from "../../harness/cluster.ts";
import { runOn } from "../../harness/dkv.ts";
import { Proxy } from "../../harness/proxy.ts";

const SHORT = { ...ONE_NODE, settings: { historyMs: 1000 } };
const THREE = { inProcess: true, proxied: true };
const STALE = { prefix: "user/", allowStale: true };
/** More than the first call of a list or a query returns. */
const RECORDS = 1100;

function fill(kv: Keyspace, prefix: string): Promise<unknown> {
  return Promise.all(
    Array.from(
      { length: RECORDS },
      (_, n) => kv.put(prefix + n, '{"plan":"free"}'),
    ),
  );
}

/** Makes the next stale read begin at a node. On a busy machine, another node may seem nearer. */
async function prefer(kv: Client, nodeId: string): Promise<void> {
  const { endpoints } = requestsOf(kv).shards.all[0]!;
  await eventually(`the client uses ${nodeId}`, () => {
    endpoints.follow(nodeId);
    return endpoints.current?.nodeId === nodeId;
  });
  endpoints.current!.connection.roundTripMs = 0;
}

/** Waits until the shard of a key has compacted all writes so far. */
async function untilCompacted(kv: Keyspace, key: string): Promise<void> {
  const { revision } = await kv.put(key, "");
  await kv.put(key, "");
  await eventually(
    "the compaction",
    () =>
      kv.get(key, { revision }).then(
        () => false,
        (error) => hasCode(error, "REVISION_COMPACTED"),
      ),
  );
}

/**
 * Yields the values of the iterator that `open` returns. `open` first makes many writes, which can
 * take longer than `historyMs` on a busy machine. So a second hold, `guard`, keeps the revision
 * `since` from being compacted.
 *
 * Before it yields a value, this function waits for one compaction in the database `clock`, so that
 * the iterator has time to take its own hold. The function then releases `guard`.
 */
async function* guarded(
  { kv, clock }: { kv: Keyspace; clock: Keyspace },
  open: (since: number) => Promise<AsyncIterableIterator<unknown>>,
): AsyncGenerator<unknown> {
  const { revision } = await kv.put("mark", "");
  const requests = requestsOf(kv);
  const { endpoints } = requests.shards.at(requests.shardHashOf("mark"));
  const state = { range: ALL_KEYS, revision, isPast: true };
  const guard = new HistoryHold(endpoints, state);
  await guard.confirm({});
  const values = await open(revision);
  try {
    const first = await values.next();
    await untilCompacted(clock, "mark");
    guard.release();
    yield first.value;
    yield* values;
  } finally {
    await values.return?.();
  }
}

clusterTest(
  "history hold: slow iterators keep their revisions through a split, until they end",
  SHORT,
  async (cluster) => {
    await using admin = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const indexes = { plan: {} };
    const kinds = {
      list: (kv: Keyspace) => kv.list({ prefix: "user/" }),
      query: (kv: Keyspace) =>
        kv.collection("user/", undefined, { indexes }).by("plan").list({
          equals: "free",
        }),
      versions: (kv: Keyspace) =>
        guarded({ kv, clock: admin }, async () => {
          await Promise.all(
            Array.from({ length: RECORDS }, () => kv.put("hot", "")),
          );
          return new History(kv).versions("hot");
        }),
      diff: (kv: Keyspace) =>
        guarded({ kv, clock: admin }, async (since) => {
          await kv.deleteRange({ prefix: "user/" });
          return (await new History(kv).diff({ prefix: "user/", since }))
            .list();
        }),
    };
    // Each kind has its own database, where no other hold can help.
    await Promise.all(
      Object.entries(kinds).map(async ([database, open]) => {
        await admin.databases.create(database, { shards: 1 });
        await using kv = await connect(cluster.addresses, {
          database,
          timeoutMs: 30_000,
        });
        const ann = kv.prefix("ann/");
        await fill(ann, "user/");
        const slow: AsyncIterableIterator<unknown> = open(ann);
        await slow.next();
        await admin.databases.split(database, { shards: 2 });
        await ann.put("mark", "");
        // `default` is the clock: after these rounds, a hold without renewals has lapsed.
        for (let round = 0; round < 5; round++) {
          await untilCompacted(admin, "mark");
        }
        assertEquals(
          (await Array.fromAsync(slow)).length,
          RECORDS - 1,
          database,
        );
        await fill(ann, "user/");
        const broken = open(ann);
        for await (const _ of broken) break;
        await untilCompacted(ann, "mark");
        assert((await broken.next()).done);
      }),
    );
  },
);

clusterTest(
  "history hold: the held history is reported, and gives way to a full quota",
  SHORT,
  async (cluster) => {
    await using admin = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await admin.databases.create("small", { quota: { bytes: 2_000_000 } });
    await using kv = await connect(cluster.addresses, { database: "small" });
    const history = async () =>
      (await admin.databases.list()).databases.at(-1)!.history!;
    await fill(kv, "user/");
    assertEquals((await history()).bytes, 0);
    const entries = kv.list({ prefix: "user/" });
    await entries.next();
    const write = () => kv.put("large", new Uint8Array(500_000));
    for (let count = 0; count < 3; count++) await write();
    await eventually(
      "a longer history",
      async () => (await history()).reachMs > 3000,
    );
    assertEquals(Math.round((await history()).bytes / 1000), 1000);
    assertGreater(
      await cluster.metric("node1", 'dkv_history_seconds{database="small"}'),
      3,
    );
    await assertRejects(write, DkvError, "quota");
    await eventually("no history", async () => (await history()).bytes === 0);
    await assertRejects(() => Array.fromAsync(entries), DkvError, "compacted");
  },
);

clusterTest(
  "history hold: the status names the oldest hold and the space of finished jobs, while they last",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const status = async () => (await runOn(cluster, "status")).out;
    await fill(kv, "user/");
    const entries = kv.list({ prefix: "user/" });
    await entries.next();
    const queue = kv.queue("mail");
    await queue.enqueue("x".repeat(3 * 2 ** 20));
    await queue.cancelAll();
    await eventuallyMatches(
      status,
      /default: .*hold.* anonymous at 127\.0\.0\.1\ndefault: .*jobs take 3\S* MiB/,
    );
    await entries.return();
    await eventually("no hold", async () => !/hold/.test(await status()));
  },
);

clusterTest(
  "history hold: a list that a transaction has left open ends its hold",
  SHORT,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await fill(kv, "user/");
    const open = await kv.transaction(async (tx) => {
      const entries = tx.list({ prefix: "user/", limit: 1 });
      await entries.next();
      return entries;
    });
    await untilCompacted(kv, "mark");
    // Until here, no garbage collection could end the hold.
    await open.return();
  },
);

clusterTest(
  "history hold: a node without a majority accepts the hold of a stale read",
  { nodes: 2, inProcess: true },
  async (cluster) => {
    await using kv = await cluster.connectTo("node1");
    await cluster.stop("node2");
    const { endpoints } = requestsOf(kv).shards.all[0]!;
    const state = { range: ALL_KEYS, revision: 1, isPast: false };
    const hold = new HistoryHold(endpoints, { ...state, allowStale: true });
    const node = await endpoints.find(), { avoidedMs } = node;
    await hold.renew();
    hold.stop();
    // Otherwise, the next stale read would have to wait for a search.
    assertEquals(node.avoidedMs, avoidedMs);
  },
);

clusterTest(
  "history hold: a stale list at a node that is cut off keeps its revision",
  { ...THREE, settings: SHORT.settings },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await fill(kv, "user/");
    const cutOff = await cluster.leader();
    const { revision } = await kv.put("mark", "");
    await prefer(kv, cutOff);
    cluster.isolate(cutOff);
    const entries = kv.list(STALE);
    await entries.next();
    const leader = await cluster.leader(cutOff);
    await using writer = await cluster.connectTo(leader);
    for (let count = 0; count < 2; count++) await writer.put("mark", "");
    // A new leader first compacts when these writes are older than `historyMs`.
    await eventually(
      "the compaction",
      async () => (await cluster.status(leader)).compactRevision >= revision,
    );
    cluster.reconnect(cutOff);
    await cluster.agreed();
    assertEquals((await Array.fromAsync(entries)).length, RECORDS - 1);
  },
);

clusterTest(
  "history hold: stale iterators stay at their node when a hold moves the client",
  THREE,
  async (cluster) => {
    const cutOff = await cluster.leader();
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await fill(kv, "user/");
    const byPlan = kv.collection("user/", undefined, { indexes: { plan: {} } })
      .by("plan");
    await byPlan.count({ equals: "free" });
    await prefer(kv, cutOff);
    const iterators: AsyncIterableIterator<unknown>[] = [
      kv.list(STALE),
      byPlan.list({ equals: "free", allowStale: true }),
    ];
    for (const iterator of iterators) await iterator.next();
    cluster.isolate(cutOff);
    const leader = await cluster.leader(cutOff);
    // The hold of a linearizable read needs a node with a leader.
    const { endpoints } = requestsOf(kv).shards.all[0]!;
    const state = { range: ALL_KEYS, revision: 1, isPast: false };
    const hold = new HistoryHold(endpoints, state);
    await hold.renew();
    hold.stop();
    // After this compaction, only the node that is cut off has the revision.
    const { revision } = await kv.put("mark", "");
    await cluster.call(leader, "KeyValue.Compact", { revision });
    for (const iterator of iterators) {
      assertEquals((await Array.fromAsync(iterator)).length, RECORDS - 1);
    }
  },
);

clusterTest(
  "history hold: a stale list outlasts a slow hold, and the loss of its node",
  THREE,
  async (cluster) => {
    const leader = await cluster.leader();
    const [behind = ""] = await cluster.followers();
    await using proxy = new Proxy(cluster.address(leader));
    await using kv = await connect([proxy.address, cluster.address(behind)], {
      timeoutMs: 30_000,
      followMembers: false,
    });
    cluster.isolate(behind);
    await fill(kv, "user/");
    await prefer(kv, leader);
    const entries = kv.list(STALE);
    await entries.next();

    const { endpoints } = requestsOf(kv).shards.all[0]!;
    const nodeOf = (id: string) =>
      endpoints.all.find(({ nodeId }) => nodeId === id)!;
    const state = { range: ALL_KEYS, revision: 1, isPast: false };
    const hold = new HistoryHold(endpoints, { ...state, allowStale: true });
    proxy.pause();
    await hold.renew();
    hold.stop();
    proxy.resume();
    assertEquals(endpoints.current?.nodeId, leader);

    await eventually(
      "a node without a leader",
      async () => (await cluster.status(behind)).leader === "",
    );
    await cluster.stop(leader);
    const { avoidedMs } = nodeOf(behind);
    let hasEnded = false;
    const rest = Array.fromAsync(entries).finally(() => hasEnded = true);
    rest.catch(() => {});
    await eventually(
      "a refusal by the node that lacks the revision",
      () => hasEnded || nodeOf(behind).avoidedMs > avoidedMs,
    );
    cluster.reconnect(behind);
    assertEquals((await rest).length, RECORDS - 1);
  },
);

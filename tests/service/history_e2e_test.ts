/** Browsing and the history on real nodes, against a model that remembers every state. */

import {
  assert,
  assertEquals,
  assertLess,
  assertMatch,
  assertRejects,
} from "@std/assert";
import { fromLatin1, toLatin1 } from "../../base/encoding/latin1.ts";
import { Admin } from "../../client/admin.ts";
import { encodeKey } from "../../proto/formats/denokv_key.ts";
import { rawCalls } from "../harness/raw_calls.ts";
import { Random } from "../sim/random.ts";
import {
  HISTORY_METHODS,
  KEY_VALUE_METHODS,
} from "../../proto/generated/kvstore_client.ts";
import {
  type Client,
  connect,
  DkvError,
  unchecked,
} from "../../client/client.ts";
import { CommandLine } from "../cli/command_line.ts";
import { untilCandidates } from "../client/helpers.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../harness/cluster.ts";
import { runOn } from "../harness/dkv.ts";
import { bytes } from "../harness/load.ts";
import { ROOT } from "../harness/needs.ts";
import { Proxy } from "../harness/proxy.ts";
import { SMALL_REQUESTS } from "../harness/limits.ts";

type State = ReadonlyMap<string, string>;
type WireEntry = { key: Uint8Array; value: Uint8Array } | null;
type User = { email: string };
type Paged = { next: Uint8Array };

const NONE = new Uint8Array(0);

async function pagesOf<Page>(
  get: (next: Uint8Array) => Promise<Page & Paged>,
): Promise<Page[]> {
  const pages = [await get(NONE)];
  while (pages.at(-1)!.next.length > 0) {
    pages.push(await get(pages.at(-1)!.next));
  }
  return pages;
}

async function stateOf(kv: Client): Promise<State> {
  return new Map(
    await Array.fromAsync(
      kv.list(),
      (entry) => [toLatin1(entry.keyBytes), entry.text()],
    ),
  );
}

/**
 * Returns the state at each revision. Each write is its own log entry, so the timeline has several
 * blocks.
 */
async function randomWrites(kv: Client, random: Random): Promise<State[]> {
  const states: State[] = [new Map(), new Map()];
  const keyOf = () =>
    ["", "a/", "a/b/", "a\xff/", "\xff"][random.below(5)]! + random.below(300);
  while (states.length < 700) {
    const state = new Map(states.at(-1));
    const keys = new Set(Array.from({ length: 1 + random.below(8) }, keyOf));
    const write = kv.atomic();
    for (const key of keys) {
      if (state.delete(key) && random.below(2) === 0) {
        write.delete(fromLatin1(key));
      } else {
        write.put(
          fromLatin1(key),
          state.set(key, "v".repeat(random.below(3))).get(key)!,
        );
      }
    }
    const { revision } = await write.commit();
    if (revision !== undefined) states[revision] = state;
  }
  return states;
}

async function checkTree(
  kv: Client,
  state: State,
  query: { prefix: string; search: string },
): Promise<void> {
  const { prefix, search } = query;
  const wanted = new Map<string, number>();
  for (const key of [...state.keys()].sort()) {
    if (!key.startsWith(prefix) || !key.includes(search, prefix.length)) {
      continue;
    }
    const end = search === "" ? key.indexOf("/", prefix.length) + 1 : 0;
    const name = key.slice(0, end || key.length);
    wanted.set(name, (wanted.get(name) ?? 0) + 1);
  }
  const request = { prefix: fromLatin1(prefix), search: bytes(search) };
  const pages = await pagesOf((
    start,
  ) =>
    rawCalls(kv).call(KEY_VALUE_METHODS.Browse, {
      ...request,
      start,
      allowStale: false,
    })
  );
  assertEquals(
    pages.flatMap(({ nodes }) => nodes).map((
      { key, keys },
    ) => [toLatin1(key), keys]),
    [...wanted],
  );
}

async function checkDiff(
  kv: Client,
  states: State[],
  [fromRevision, toRevision]: [number, number],
): Promise<void> {
  const [a, b] = [states[fromRevision]!, states[toRevision]!];
  const wanted = [...new Set([...a.keys(), ...b.keys()])].sort()
    .map((key) => [key, a.get(key), b.get(key)]).filter(([, from, to]) =>
      from !== to
    );
  const [pages, counts] = await Promise.all(
    [false, true].map((countOnly) =>
      pagesOf((start) =>
        rawCalls(kv).call(HISTORY_METHODS.Diff, {
          range: { start, end: NONE },
          fromRevision,
          toRevision,
          countOnly,
        })
      )
    ),
  );
  const text = (entry: WireEntry) => entry ? toLatin1(entry.value) : undefined;
  const found = pages!.flatMap(({ differences }) => differences)
    .map(({ from, to }) => [toLatin1((from ?? to)!.key), text(from), text(to)]);
  assertEquals(found, wanted);
  assertEquals(
    counts!.reduce((sum, { deleted }) => sum + deleted, 0),
    wanted.filter(([, , to]) => to === undefined).length,
  );
}

/**
 * The number of keys that have changed from a time until now, each counted once per part of that
 * period.
 */
async function densitySince(kv: Client, fromMs: number): Promise<number> {
  const range = { start: NONE, end: NONE };
  const period = { range, fromMs, untilMs: (await kv.status()).timeMs + 1 };
  const { keys } = await rawCalls(kv).call(HISTORY_METHODS.Density, period);
  return keys.reduce((sum, count) => sum + count);
}

/** Each version has the value of its revision, and its time leads back to it. */
async function checkVersions(
  kv: Client,
  states: State[],
  key: string,
): Promise<void> {
  const { versions } = await rawCalls(kv).call(HISTORY_METHODS.Versions, {
    key: fromLatin1(key),
    revision: 0,
  });
  const changes = [...states.keys()].filter((at) =>
    states[at]!.get(key) !== states[at - 1]?.get(key)
  );
  assertEquals(
    changes.filter((at) => !versions.some(({ revision }) => revision === at)),
    [],
  );
  const range = { start: fromLatin1(key), end: fromLatin1(`${key}\0`) };
  const lastChange = async (revision: number) =>
    (await rawCalls(kv).call(HISTORY_METHODS.LastChange, {
      range,
      revision,
    })).revision;
  assertEquals(
    await Promise.all(
      [0, ...versions.map(({ revision }) => revision - 1)].map(lastChange),
    ),
    [...versions.map(({ revision }) => revision), 0],
  );
  if (versions.length === 0) return;
  // With parts of a whole number of milliseconds, each time is in exactly one part.
  const fromMs = versions.at(-1)!.timeMs - 1;
  const partMs = Math.ceil((versions[0]!.timeMs - fromMs) / 60);
  const period = { range, fromMs, untilMs: fromMs + 60 * partMs };
  const parts = versions.map(({ timeMs }) =>
    Math.ceil((timeMs - fromMs) / partMs) - 1
  );
  assertEquals(
    (await rawCalls(kv).call(HISTORY_METHODS.Density, period)).keys,
    Array.from({ length: 60 }, (_, at) => Number(parts.includes(at))),
  );
  for (const { revision, timeMs, entry } of versions) {
    assertEquals(
      entry ? toLatin1(entry.value) : undefined,
      states[revision]!.get(key),
    );
    const locate = (timeMs: number) =>
      rawCalls(kv).call(HISTORY_METHODS.Locate, { timeMs });
    assertLess(revision - 1, (await locate(timeMs)).revision);
    if (revision > 100) {
      assertLess((await locate(timeMs - 1)).revision, revision);
    }
  }
}

clusterTest(
  "history: the tree, versions, differences and reverts match a model",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const random = new Random(20261226);
    const states = await randomWrites(kv, random);
    const last = states.length - 1;
    for (const prefix of ["", "a", "a/", "a/b/", "a\xff", "\xff", "z"]) {
      for (const search of ["", "1"]) {
        await checkTree(kv, states[last]!, { prefix, search });
      }
    }
    for (let round = 0; round < 20; round++) {
      await checkDiff(kv, states, [
        1 + random.below(last),
        1 + random.below(last),
      ]);
      await checkVersions(kv, states, `a/${round}`);
    }
    const period = ["--revision", "200", "--until", await momentOf(kv)];
    const { code } = await runOn(cluster, "revert", "--prefix=", ...period);
    assertEquals(code, 0);
    assertEquals(await stateOf(kv), states[200]);
    assertEquals(
      (await runOn(cluster, "diff", "--prefix=", "--revision", "200")).code,
      1,
    );
  },
);

clusterTest(
  "history: a revert leaves later changes, locks and ended TTLs alone",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const large = new Uint8Array(1_000_000);
    await Promise.all([
      kv.put("large1", large),
      kv.put("large2", large),
      kv.put("later", "old"),
      kv.put("deleted again", "old"),
    ]);
    await kv.put("session", "s", { ttlMs: 3_600_000 });
    const { lease } = (await kv.get("session"))!;
    const ended = await kv.lease({ ttlMs: 60_000 });
    await kv.put("released", "", { lease: ended.id });
    const { revision: fromRevision } = await kv.put("code", "4711", {
      ttlMs: 100,
    });
    await ended.revoke();
    await eventually(
      "the code has expired",
      async () => await kv.get("code") === null,
    );
    await kv.deleteRange({ prefix: "" });
    await using held = await kv.lease({ ttlMs: 60_000 });
    await kv.put("held", "", { lease: held.id });
    await using _lock = await kv.lock("job");
    const { revision: toRevision } = await kv.put("new", "n");
    await kv.put("later", "newer");
    await kv.put("deleted again", "newer");
    await kv.delete("deleted again");
    const revert = async (dryRun = false) => {
      const pages = await pagesOf((start) =>
        rawCalls(kv).call(HISTORY_METHODS.Revert, {
          range: { start, end: NONE },
          fromRevision,
          toRevision,
          dryRun,
        })
      );
      return (["reverted", "conflicts", "skipped"] as const).map((name) =>
        pages.reduce((sum, page) => sum + page[name], 0)
      );
    };
    for (const counts of [[4, 2, 3], [0, 2, 3]]) {
      assertEquals([await revert(true), await revert()], [counts, counts]);
    }
    const keys = await Array.fromAsync(
      kv.list({ keysOnly: true }),
      ({ key }) => key.split("/")[0],
    );
    assertEquals(await kv.tryLock("job"), null);
    assertEquals(keys, ["held", "large1", "large2", "later", "session"]);
    assertEquals(
      [(await kv.get("later"))?.text(), (await kv.get("session"))?.lease],
      ["newer", lease],
    );
  },
);

clusterTest(
  "history: diff and revert treat every change of a TTL as a change, except a renewal",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const dkv = new CommandLine(cluster);
    const hourMs = 3_600_000;
    const users = kv.collection("user/", unchecked<User>(), {
      indexes: { email: { unique: true } },
    });
    await using lease = await kv.lease({ ttlMs: hourMs });
    const undone: Record<string, (key: string) => Promise<unknown>> = {
      "put with a shorter TTL": (key) => kv.put(key, "v", { ttlMs: 60_000 }),
      "put with a longer TTL": (key) => kv.put(key, "v", { ttlMs: 9 * hourMs }),
      "put without a TTL": (key) => kv.put(key, "v"),
      "shortened": (key) => kv.expire(key, 60_000),
      "shortened, and gone": (key) => kv.expire(key, 1),
      "shortened, and renewed": (key) =>
        Promise.all([kv.expire(key, 60_000), kv.expire(key, 120_000)]),
      "removed": (key) => kv.expire(key, null),
    };
    for (const key of [...Object.keys(undone), "renewed", "leased"]) {
      await kv.put(key, "v", { ttlMs: hourMs });
      await kv.expire(key, 2 * hourMs);
    }
    await users.put("ann", { email: "a@b.c" }, { ttlMs: hourMs });
    const { revision } = await kv.put("added", "v");
    const expiries = async () =>
      new Map(
        await Array.fromAsync(kv.list(), ({ key, lease }) => [key, lease]),
      );
    const wanted = await expiries();

    for (const [key, change] of Object.entries(undone)) await change(key);
    await users.expire("ann", 60_000);
    await kv.expire("added", 60_000);
    await kv.expire("renewed", 3 * hourMs);
    await kv.put("leased", "v", { lease: lease.id });
    await eventually(
      "the expiry",
      async () => !await kv.get("shortened, and gone"),
    );
    wanted.set("renewed", (await kv.get("renewed"))!.lease);
    wanted.set("leased", lease.id);
    // A read of the past has the renewed deadline, not the deadline of the put.
    const past = await kv.get("removed", { revision });
    assertEquals(past?.lease, wanted.get("removed"));

    const period = `--revision ${revision}`;
    await dkv.prints(
      `diff added ${period}`,
      /^changed\tadded\tv \(does not expire\) -> v \(expires \S+Z\)\n$/,
    );
    await dkv.exits(`diff renewed ${period}`, 1, /Nothing has changed/);
    const skipped = "1 left alone because of a lease, a TTL or their size\n";
    // Besides the keys of `undone`: "added", and the record of ann.
    const count = Object.keys(undone).length + 2;
    const revert = async () =>
      `revert --prefix= ${period} --until ${await momentOf(kv)}`;
    await dkv.prints(await revert(), `${count} keys reverted; ${skipped}`);
    assertEquals(await expiries(), wanted);
    await dkv.prints(await revert(), `0 keys reverted; ${skipped}`);
  },
);

/** Lets the node's clock jump away and back, in each direction, and looks up times around that. */
async function checkTimesAroundJumps(
  cluster: TestCluster,
  kv: Client,
): Promise<void> {
  /** Writes, and returns the revision and a true time at which it is current. */
  const write = async () => {
    const { revision } = await kv.put("config", "");
    const timeMs = Date.now();
    await eventually("a later millisecond", () => Date.now() > timeMs);
    return { revision, timeMs };
  };
  const locate = async ({ timeMs }: { timeMs: number }) =>
    (await rawCalls(kv).call(HISTORY_METHODS.Locate, { timeMs })).revision;
  const jump = async (signal: Deno.Signal) => {
    const offsetMs = async () => (await kv.status()).timeMs - Date.now();
    const oldMs = await offsetMs();
    cluster.node("node1").kill(signal);
    await eventually(
      "the jump",
      async () => Math.abs(await offsetMs() - oldMs) > 60_000,
    );
  };
  const before = await write();
  await write();
  for (
    const [away, back] of [
      ["SIGUSR2", "SIGWINCH"],
      ["SIGWINCH", "SIGUSR2"],
    ] as const
  ) {
    await jump(away);
    const during = await write();
    await write();
    const error = await assertRejects(
      () => locate(during),
      DkvError,
      "revision",
    );
    assertEquals(error.code, "TIME_AMBIGUOUS");
    // An age counts from the time of the cluster, from which the clock of the command differs.
    assertEquals(
      (await runOn(cluster, "get", "config", "--at", "1ms")).code,
      0,
    );
    await jump(back);
    const after = await write();
    await write();
    assertEquals(
      [await locate(before), await locate(after)],
      [before.revision, after.revision],
    );
    assertLess(0, await densitySince(kv, before.timeMs));
  }
}

clusterTest(
  "history: a revert respects renewals, and jumps of the clock give no wrong past",
  {
    nodes: 1,
    settings: { clockHoldMs: 0 },
    program: `${ROOT}tests/events/jumping_clock_node.ts`,
  },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const hourMs = 3_600_000;
    const brief = { ttlMs: 1000 };
    await Promise.all([
      ...["deleted", "renamed", "overwritten"].map((key) =>
        kv.put(key, "old", brief)
      ),
      kv.expire("deleted", hourMs),
      kv.put("ended", "old", brief),
      kv.rename("renamed", "new name"),
      kv.expire("new name", hourMs),
      kv.put("overwritten", "new", { keepTtl: true }),
      kv.expire("overwritten", hourMs),
    ]);
    await eventually("the first TTLs end", async () => !await kv.get("ended"));
    const { revision: beforeRename } =
      (await rawCalls(kv).call(HISTORY_METHODS.Versions, {
        key: bytes("renamed"),
        revision: 0,
      })).versions[0]!;
    const { revision: toRevision } = await kv.delete("deleted");
    await cluster.stop("node1");
    await cluster.restart("node1");
    await rawCalls(kv).call(HISTORY_METHODS.Revert, {
      range: { start: NONE, end: NONE },
      fromRevision: beforeRename - 1,
      toRevision: toRevision!,
    });
    assertEquals(
      [...await stateOf(kv)],
      ["deleted", "overwritten", "renamed"].map((key) => [key, "old"]),
    );

    await checkTimesAroundJumps(cluster, kv);
  },
);

clusterTest(
  "history: a quiet database knows the moment before its first change in a long time",
  { ...ONE_NODE, settings: { historyMs: 4000 } },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const startMs = Date.now();
    await kv.put("a", "0");
    const { revision } = await kv.put("a", "1");
    // A restart writes the timeline's buffer to its table, from which old blocks are removed.
    await cluster.stop("node1");
    await cluster.restart("node1");
    const restartedMs = Date.now();
    await eventually(
      "the history's end",
      () => Date.now() > restartedMs + 5000,
    );
    const timeMs = Date.now() - 100;
    await kv.delete("a");
    assertEquals(
      (await rawCalls(kv).call(HISTORY_METHODS.Locate, { timeMs }))
        .revision,
      revision,
    );
    const error = await assertRejects(
      () =>
        rawCalls(kv).call(HISTORY_METHODS.Locate, { timeMs: startMs - 1000 }),
      DkvError,
    );
    assertEquals(error.code, "REVISION_COMPACTED");
    assertEquals(await densitySince(kv, timeMs), 1);
    await new Admin(kv).compact((await kv.put("b", "")).revision);
    await kv.put("c", "");
    assertEquals(await densitySince(kv, startMs), 1);
  },
);

clusterTest(
  "history: the commands work on each shard, from a node of any role",
  { inProcess: true },
  async (cluster) => {
    await using admin = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await admin.databases.create("events", { shards: 3, replicas: 1 });
    await using kv = await connect(cluster.addresses, {
      database: "events",
      timeoutMs: 30_000,
    });
    const dkv = (...args: string[]) =>
      runOn(cluster, ...args, "--database", "events", "--timeout", "30s");
    const keys = Array.from("abcdef", (name) => `${name}/1`);
    for (const key of keys) await kv.put(key, "old");
    // Starting a command takes far longer than the clocks of the nodes differ.
    assertEquals(
      (await dkv("browse")).out.match(/\w\/$/gm)?.sort(),
      keys.map((key) => key.slice(0, 2)),
    );
    const at = new Date().toJSON();
    assertEquals((await dkv("history", "c/1")).out.split("\t").at(-1), "old\n");
    await kv.deleteRange({ prefix: "" });
    assertEquals((await dkv("get", "c/1", "--at", at)).out, "old");
    assertEquals((await dkv("list", "d/", "--at", at)).out, "d/1\told\n");
    assertEquals((await dkv("list", "--at", at)).code, 2);
    assert(
      (await dkv("revert", "--prefix=", "--at", "1d")).err.includes(
        "REVISION_COMPACTED",
      ),
    );
    assertEquals(
      (await dkv(
        "revert",
        "--prefix=",
        "--at",
        at,
        "--until",
        await momentOf(kv),
      )).out,
      "6 keys reverted\n",
    );
    assertEquals([...(await stateOf(kv)).keys()], keys);
  },
);

clusterTest(
  "history: unusual keys neither mislead nor block the commands",
  { ...ONE_NODE, takesLongKeys: true, settings: SMALL_REQUESTS },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const dkv = async (...args: string[]) =>
      (await runOn(cluster, ...args)).out;
    for (const parts of [["a"], ["a", 1], ["a\0b", 1]]) {
      await kv.put(
        Uint8Array.of(...bytes("denokv/x/"), ...encodeKey(parts)),
        "v",
      );
    }
    assertEquals(
      (await dkv("browse", "denokv/x/")).match(/\d+(?= +1 B)|\[.*/g),
      [
        "1",
        '["a"]',
        "1",
        '["a"]',
        "1",
        '["a\\u0000b"]',
      ],
    );
    assertMatch(
      await dkv("del", "--prefix", 'denokv/x/["a"]'),
      /^1 key deleted/,
    );
    // Only an old cluster takes this key. A transaction has it twice,
    // which is more than a request may have.
    const huge = `k${"a".repeat(1_000_000)}`;
    await kv.put(huge, "v");
    const { revision } = await kv.put("kept", "v");
    const { next, nodes } = await rawCalls(kv).call(KEY_VALUE_METHODS.Browse, {
      prefix: NONE,
      start: NONE,
      search: bytes("a".repeat(3000)),
      allowStale: false,
    });
    assertEquals([next, nodes], [NONE, []]);
    await kv.deleteRange({ prefix: "ka", partial: true });
    await kv.put("kept", "v", { ttlMs: 3_600_000 });
    const revert = [
      "revert",
      "--prefix=k",
      "--partial",
      `--revision=${revision}`,
      `--until=${await momentOf(kv)}`,
    ];
    assertMatch(
      await dkv(...revert, "--dry-run"),
      /^1 key would be reverted; 1 left alone/,
    );
    assertMatch(await dkv(...revert), /^1 key reverted; 1 left alone/);
    assertEquals(await kv.ttl("kept"), Infinity);
  },
);

clusterTest(
  "history: locks, events, --search, --until and --limit print what the help says",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const json = async (...args: string[]) => {
      const { out } = await runOn(
        cluster,
        ...args,
        "--json",
        "--timeout",
        "30s",
      );
      return out.split("\n").filter(Boolean).map((line) => JSON.parse(line));
    };
    assertEquals((await runOn(cluster, "locks")).code, 1);
    const held = await kv.lock("jobs/a");
    const waiting = kv.lock("jobs/a");
    await untilCandidates(kv, "jobs/a", 2);
    assertEquals(
      (await json("locks", "jobs/")).map(({ name, state }) => [name, state]),
      [["jobs/a", "holds"], ["jobs/a", "waits"]],
    );
    await held.release();
    await (await waiting).release();
    assert(
      (await json("events")).some(({ text }) =>
        text.startsWith("became leader")
      ),
    );
    const { revision } = await kv.put("deep/er/key", "1");
    await kv.put("deep/er/key", "2");
    assertEquals(
      (await json("browse", "--search", "r/k")).map(({ key }) => key),
      ["deep/er/key"],
    );
    const [newest, ...older] = await json(
      "history",
      "deep/er/key",
      "--limit",
      "1",
    );
    assertEquals([newest.value, older], ["2", []]);
    await kv.put("deep/er/key", "3");
    const span = [
      "deep/er/key",
      "--revision",
      `${revision}`,
      "--until",
      newest.time,
    ];
    assertEquals(
      (await json("diff", ...span)).map((
        { from, to },
      ) => [from.value, to.value]),
      [["1", "2"]],
    );
    assertEquals(await json("revert", ...span), [{
      reverted: 0,
      deleted: 0,
      conflicts: 1,
      skipped: 0,
    }]);
  },
);

clusterTest(
  "history: a jump of a single node's clock expires nothing, and times are refused meanwhile",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await kv.put("session", "", { ttlMs: 3_600_000 });
    const { now } = Date;
    Date.now = () => now() + 5 * 3_600_000;
    try {
      await kv.put("during", "");
      const locate = () =>
        rawCalls(kv).call(HISTORY_METHODS.Locate, { timeMs: now() });
      assert(await kv.get("session"));
      const { code } = await assertRejects(locate, DkvError);
      assertEquals(code, "TIME_AMBIGUOUS");
    } finally {
      Date.now = now;
    }
  },
);

/** A time after all writes so far, and before all later writes. */
async function momentOf(kv: Client): Promise<string> {
  const momentMs = (await kv.status()).timeMs + 100;
  await eventually(
    "the moment has passed",
    async () => (await kv.status()).timeMs > momentMs + 100,
  );
  return new Date(momentMs).toJSON();
}

clusterTest(
  "history: a revert leaves alone what is written while it runs, also in later and in new shards",
  ONE_NODE,
  async (cluster) => {
    await using admin = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await admin.databases.create("shop", { shards: 2 });
    await using kv = await connect(cluster.addresses, {
      database: "shop",
      timeoutMs: 30_000,
    });
    const carts = Array.from({ length: 400 }, (_, n) => `u${100 + n}/cart`);
    await Promise.all(carts.map((key) => kv.put(key, "old")));
    const moment = await momentOf(kv);
    await kv.deleteRange({ prefix: "" });

    const written = carts.slice(-20).flatMap((key) => [key, `${key}2`]);
    const interfere = async () => {
      await Promise.all(written.map((key) => kv.put(key, "new")));
      await admin.databases.split("shop", { shards: 4 });
      proxy.drop(); // The command sends its first page again, to a shard that has split.
    };
    let interference: Promise<void> | undefined;
    await using proxy = new Proxy(cluster.address("node1"));
    proxy.before("back", async () => {
      if (await kv.count() > 0) await (interference ??= interfere());
    });
    const env = { DKV_ENDPOINTS: proxy.address, DKV_DATABASE: "shop" };
    const { code, out, err } = await new CommandLine(cluster, { env })
      .run(
        `revert --prefix u --partial --at ${moment} --until ${await momentOf(
          kv,
        )} --timeout 30s --json`,
      );
    const state = await stateOf(kv);
    assertEquals(written.filter((key) => state.get(key) !== "new"), []);
    assertEquals(
      [code, state.size, JSON.parse(out)],
      [1, 420, { reverted: 380, deleted: 0, conflicts: 20, skipped: 0 }],
      err,
    );
  },
);

clusterTest(
  "history: a revert leaves alone what is written before it has reached each shard",
  ONE_NODE,
  async (cluster) => {
    await using admin = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await admin.databases.create("shop", { shards: 2 });
    await using kv = await connect(cluster.addresses, {
      database: "shop",
      timeoutMs: 30_000,
    });
    const carts = Array.from({ length: 20 }, (_, n) => `u${n}/cart`);
    await Promise.all(carts.map((key) => kv.put(key, "old")));
    const moment = await momentOf(kv);
    await kv.deleteRange({ prefix: "" });

    const orders = carts.map((key) => key.replace("cart", "order"));
    let writes: Promise<unknown> | undefined;
    await using proxy = new Proxy(cluster.address("node1"));
    proxy.before("forward", async (chunk) => {
      if (!new TextDecoder().decode(chunk).includes("History/Locate")) return;
      await (writes ??= Promise.all(orders.map((key) => kv.put(key, "new"))));
    });
    const env = { DKV_ENDPOINTS: proxy.address, DKV_DATABASE: "shop" };
    const [{ reverted }] = await new CommandLine(cluster, { env })
      .json(
        `revert --prefix u --partial --at ${moment} --until ${await momentOf(
          kv,
        )} --timeout 30s`,
      );
    assertEquals([reverted, await kv.count()], [20, 40]);
  },
);

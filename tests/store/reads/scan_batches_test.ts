/** Compares scans that use the remembered batches with scans that read every record. */

import { assert, assertEquals, assertGreater, assertLess } from "@std/assert";
import { toLatin1 } from "../../../base/encoding/latin1.ts";
import { KIB, LIMITS, MIB } from "../../../base/limits.ts";
import { allSteps, type Steps } from "../../../base/resources/scheduler.ts";
import { INITIAL_WIDTH } from "../../../proto/formats/shard_layout.ts";
import type {
  Index,
  ScanRequest,
  ScanResponse,
} from "../../../proto/generated/kvstore.ts";
import { EMPTY_STATE, Store } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { prefixRange } from "../../../store/indexes/layout.ts";
import { IndexMemory } from "../../../store/lsm/memory.ts";
import { rangeOf } from "../../../store/range.ts";
import { scanRecords } from "../../../store/reads/scan.ts";
import { View, type ViewOptions } from "../../../store/reads/view.ts";
import { isRefusal } from "../../../store/rows.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { forEachSeed } from "../../harness/seed.ts";
import { Random } from "../../sim/random.ts";
import { FakeRows } from "../fake_rows.ts";
import {
  ALL,
  applyEntry,
  compact,
  del,
  delRange,
  outcome,
  put,
  raiseVersion,
  restoreSteps,
} from "../requests.ts";

const RECORDS = prefixRange("t");
const INDEXES = [["n"], ["status", "-n"], ["tags", "n"]].map((
  fields,
): Index => ({
  prefix: "t",
  name: fields.join(),
  fields,
  unique: false,
}));
const STATUSES = ['"new"', '"open"', '"done"'];
const CUT = INITIAL_WIDTH / 2;

/** Each key is its own shard key. Some keys aren't UTF-8. */
const keyOf = (n: number) =>
  `t${`${n}`.padStart(4, "0")}${n % 9 ? "" : "\xe9"}`;

/** A view for which the node remembers nothing. */
class ColdView extends View {
  override get batches(): null {
    return null;
  }
}

/** A replica, and its log. */
class World {
  readonly memory: IndexMemory;
  rows!: FakeRows;
  store!: Store;
  nowMs = 1000;
  #log: [Request[], number][] = [];

  constructor(bytesMax = 4 * MIB) {
    this.memory = new IndexMemory(bytesMax);
    this.#open();
  }

  apply(...requests: Request[]): string[] {
    this.#log.push([requests, this.nowMs]);
    const { results } = applyEntry(this.store, requests, this.nowMs, {
      type: "trusted",
    });
    return results.map(({ result }) => outcome(result));
  }

  index(indexes = INDEXES): void {
    this.apply({ type: "createIndexes", indexes, tracksDoubts: true });
    while (this.store.indexWork.isUnfinished) {
      this.apply({ type: "advanceIndexes", tracksDoubts: true });
    }
  }

  compact(revision = this.store.revision): void {
    this.apply(compact(revision));
    while (this.store.compactor.removeCompacted(500));
  }

  /** Replaces the file by another replica's copy, which has removed all compacted rows. */
  takeSnapshot(): void {
    this.rows.pages.share.release();
    this.#open();
    while (this.store.compactor.removeCompacted(500));
  }

  /** Restores what another store has into this store's file. */
  restore(source: World, between: () => void): void {
    this.apply(delRange(ALL), ...INDEXES.map(dropOf));
    while (this.store.indexWork.isUnfinished) {
      this.apply({ type: "advanceIndexes" });
    }
    const revision = this.store.revision + source.store.revision;
    for (const step of restoreSteps(source, { id: `${revision}`, revision })) {
      assertEquals(this.apply({ type: "restore", step }), ["ok"]);
      between();
    }
  }

  view(options: ViewOptions = {}, Class = View): View {
    return new Class(() => this.store, options);
  }

  /** How many values a whole scan reads. */
  readsOf(request: Partial<ScanRequest>): number {
    const before = this.rows.valuesRead;
    allSteps(allCalls(requestOf(request), () => this.view()));
    return this.rows.valuesRead - before;
  }

  #open(): void {
    const log = this.#log, range = { base: 1, start: 0, end: INITIAL_WIDTH };
    this.rows = new FakeRows(this.memory);
    this.store = new Store(this.rows, {
      state: EMPTY_STATE,
      limits: LIMITS,
      initialShard: { range, shardsMin: 1 },
    });
    raiseVersion(this.store, 16);
    this.#log = [];
    for (const [requests, nowMs] of log) {
      this.nowMs = nowMs;
      this.apply(...requests);
    }
  }
}

function dropOf(index: Index): Request {
  return { type: "dropIndex", index };
}

function requestOf(parts: Partial<ScanRequest>): ScanRequest {
  return {
    ...parts.query ? {} : { keys: RECORDS },
    reverse: false,
    cursor: "",
    conditions: [],
    limit: 0,
    ignored: [],
    revision: 0,
    allowStale: false,
    ...parts,
  };
}

/** The calls of a scan up to its limit, as a client makes them. */
function* allCalls(
  request: ScanRequest,
  viewOf: () => View,
): Steps<ScanResponse[]> {
  const responses: ScanResponse[] = [];
  for (let { cursor, limit } = request;; yield) {
    const step = yield* scanRecords({ ...request, cursor, limit }, viewOf());
    responses.push(step);
    cursor = step.cursor;
    const isFull = limit > 0 && (limit -= step.entries.length) === 0;
    if (!step.more || isFull) return responses;
  }
}

/** What doesn't depend on where the calls end. */
function answerOf(responses: readonly ScanResponse[]) {
  const counts: Record<string, number> = {};
  for (const { group, count } of responses.flatMap(({ totals }) => totals)) {
    counts[group] = (counts[group] ?? 0) + count;
  }
  return {
    entries: responses.flatMap(({ entries }) => entries).map((entry) =>
      `${entry.key} ${entry.modRevision} ${entry.lease} ${
        toLatin1(entry.value)
      }`
    ),
    positions: responses.flatMap(({ positions }) => positions),
    counts,
    scanned: responses.reduce((sum, { scanned }) => sum + scanned, 0),
    cursor: responses.at(-1)!.cursor,
  };
}

function randomPut(
  random: Random,
  { n, hasTtl }: { n: number; hasTtl: boolean },
): Request {
  const record = {
    // Most updates leave the entries of the indexes as they are.
    n: random.chance(900) ? n * 7 % 500 : random.below(500),
    status: JSON.parse(STATUSES[random.chance(900) ? n % 3 : random.below(3)]!),
    tags: random.sample(["a", "b", "c"], 2),
    owner: random.pick(["ann", "bob", "\n", 7, null, undefined, { id: [1.5] }]),
    minutes: random.below(300),
    $v: random.chance(10) ? 1 : undefined,
    body: random.chance(3) ? "x".repeat(90 * KIB) : undefined,
  };
  const text = random.chance(5)
    ? random.pick(["text", "{broken", "[]"])
    : JSON.stringify(record);
  return { ...put(keyOf(n), text), ...hasTtl && { ttlMs: 5000 } };
}

/** The `topic` decides the order, so that consecutive scans meet each other's batches. */
function randomScan(
  random: Random,
  { keys, topic }: { keys: number; topic: number },
): ScanRequest {
  const [low, high] = [random.below(keys), random.below(keys)]
    .sort((a, b) => a - b) as [number, number];
  const isPart = random.chance(300);
  const range = isPart && { start: `${low % 250}`, end: `${250 + high % 250}` };
  const alternatives = STATUSES.slice(1).map((text) => ({ equals: [text] }));
  const selections: Partial<ScanRequest>[] = [
    { keys: isPart ? { start: keyOf(low), end: keyOf(high) } : RECORDS },
    { query: { index: INDEXES[0]!, equals: [], ...range } },
    { query: { index: INDEXES[1]!, equals: [STATUSES[0]!], ...range } },
    { query: { index: INDEXES[1]!, equals: [], anyOf: { alternatives } } },
    { query: { index: INDEXES[2]!, equals: isPart ? [] : ['"a"'] } },
  ];
  const ann = { field: "owner", anyOf: { equals: ['"ann"'] } };
  const conditions = random.pick([
    [],
    [ann],
    [{ field: "minutes", lt: "30" }],
    [{ field: "minutes", gte: "100" }, { field: "body", contains: '"x"' }],
  ]).map((condition) => ({ ...condition, isNegated: random.chance(200) }));
  // With a group for each number, the counts show every outdated field.
  const totals = random.pick([
    undefined,
    undefined,
    {},
    { groupBy: "minutes" },
  ]);
  return requestOf({
    ...selections[topic % selections.length],
    conditions,
    totals,
    reverse: topic % 2 === 1,
    limit: totals ? 0 : random.pick([0, 0, 3, 70]),
    form: random.pick([undefined, {
      upgrades: 0,
      hasDefaults: true,
      optionalPaths: [],
    }]),
    ignored: random.chance(200) ? [low, high + 1].map(keyOf).map(rangeOf) : [],
  });
}

/** Changes the store in a way that keeps the revisions from `kept` on readable. */
function change(
  world: World,
  { random, keys, kept }: { random: Random; keys: number; kept: number },
): void {
  const n = random.below(keys), kind = random.below(100);
  const puts = (count: number, nOf: (at: number) => number) =>
    Array.from(
      { length: count },
      (_, at) => randomPut(random, { n: nOf(at), hasTtl: random.chance(20) }),
    );
  if (kind < 55) world.apply(...puts(2, () => random.below(keys)));
  else if (kind < 75) world.apply(del(keyOf(n)));
  else if (kind < 79) world.apply(...puts(150, (at) => (n + at) % keys));
  else if (kind < 82) {
    world.apply(delRange({ start: keyOf(n), end: keyOf(n + 150) }));
  } else if (kind < 88) world.compact(kept);
  else if (kind < 91) {
    world.nowMs += 3000;
    world.apply({ type: "expire" });
  } else if (kind < 92) world.takeSnapshot();
  else if (kind < 94) {
    world.memory.isTight = true;
    world.memory.shrinkCache();
    world.memory.isTight = false;
    world.memory.shrinkCache();
  } else world.apply({ type: "trimShard", shardsMin: 2 });
}

function filledWorld(random: Random, keys: number, bytesMax?: number): World {
  const world = new World(bytesMax);
  world.index();
  for (let n = 0; n < keys; n++) {
    if (random.chance(200)) continue;
    world.apply(randomPut(random, { n, hasTtl: random.chance(3) }));
  }
  return world;
}

/** Runs a random scan with and without the cache. Returns how many values totals have read. */
function compare(
  world: World,
  { random, keys, topic }: { random: Random; keys: number; topic: number },
): { cold: number; warm: number } {
  const { store } = world, request = randomScan(random, { keys, topic });
  const oldest = Math.max(store.compactRevision, store.revision - 30, 1);
  const revision = random.chance(300)
    ? random.between(oldest, store.revision)
    : store.revision;
  const untilMs = world.nowMs + 10_000;
  const caller = { type: "anonymous", knownShards: 2 } as const;
  const options = {
    revision,
    expired: random.chance(150) ? { untilMs, finalUntilMs: untilMs } : null,
    filter: store.ownership
      .filterFor({ type: "read", range: ALL }, caller, revision),
  };
  const reads = { cold: 0, warm: 0 };
  const run = (kind: keyof typeof reads, pause: () => void) => {
    const Class = kind === "cold" ? ColdView : View;
    const steps = allCalls(request, () => world.view(options, Class));
    try {
      for (;; pause()) {
        const before = world.rows.valuesRead, step = steps.next();
        reads[kind] += world.rows.valuesRead - before;
        if (step.done) return answerOf(step.value);
      }
    } catch (error) {
      if (isRefusal(error)) return error.code;
      throw error;
    }
  };
  const expected = run("cold", () => {});
  const found = run("warm", () => {
    if (!random.chance(40)) return;
    change(world, { random, keys, kept: revision });
    // Another scan remembers batches of a later revision meanwhile.
    if (random.chance(300)) world.readsOf(request);
  });
  assertEquals(found, expected);
  assert(world.memory.batches.bytes <= world.memory.bytesMax / 2);
  // Matches are read in any case.
  return request.totals ? reads : { cold: 0, warm: 0 };
}

Deno.test("scan batches: remembered batches give the answers of the records", () => {
  using _ = smallerLimits({ scanRecordsMax: 300 });
  const keys = 600, reads = { cold: 0, warm: 0 };
  forEachSeed([1, 2], (seed) => {
    const random = new Random(seed);
    // The small budget has room for about one order.
    const world = filledWorld(random, keys, seed === 2 ? 80 * KIB : 4 * MIB);
    for (let round = 0; round < 170; round++) {
      if (round === 70) {
        world.restore(filledWorld(random, keys), () => {
          if (random.chance(10)) world.readsOf({ totals: { of: "minutes" } });
        });
      } else if (round === 140) {
        const split = { cut: CUT, child: 1, group: "g2", founders: [] };
        assertEquals(world.apply({ type: "split", ...split }), ["ok"]);
      } else if (random.chance(500)) {
        change(world, { random, keys, kept: world.store.revision - 5 });
      }
      // An index belongs to one shard key, so only scans by keys can meet foreign records.
      const topic = round < 130 ? seed + Math.floor(round / 12) : 0;
      const { cold, warm } = compare(world, { random, keys, topic });
      reads.cold += cold;
      reads.warm += warm;
    }
  });
  assertLess(reads.warm, 0.8 * reads.cold);
});

const SUM = { totals: { of: "minutes" } };
const SUM_BY_INDEX = { ...SUM, query: { index: INDEXES[0]!, equals: [] } };

function plainWorld(count: number, bytesMax?: number): World {
  const world = new World(bytesMax);
  world.index(INDEXES.slice(0, 1));
  world.apply(...Array.from({ length: count }, (_, n) => plainPut(n)));
  // Otherwise, the first scan would also read the definition.
  world.view().readyIndex(INDEXES[0]!);
  return world;
}

function plainPut(n: number, fields = {}): Request {
  return put(keyOf(n), JSON.stringify({ n, minutes: 1, ...fields }));
}

function recordsOf(world: World, request: Partial<ScanRequest>) {
  return answerOf(allSteps(allCalls(requestOf(request), () => world.view())));
}

Deno.test("scan batches: a repeated scan reads only the new versions, also beside other scans", () => {
  const world = plainWorld(1000);
  const scans = [SUM, SUM_BY_INDEX, { totals: { of: "n" } }];
  const reads = () => scans.map((scan) => world.readsOf(scan));
  assertEquals(reads(), [1000, 1000, 1000]);
  assertEquals(reads(), [0, 0, 0]);
  world.apply(plainPut(5), plainPut(700), plainPut(1000), del(keyOf(300)));
  assertEquals(reads(), [3, 3, 0]);
  world.compact();
  const part = { ...SUM, keys: { start: keyOf(77), end: keyOf(555) } };
  assertEquals([...reads(), world.readsOf(part)], [0, 0, 0, 0]);
});

Deno.test("scan batches: an index notices more changed records than it lists", () => {
  const world = plainWorld(4500), groups = { groupBy: "minutes" };
  const scan = { ...SUM_BY_INDEX, totals: groups };
  assertEquals(recordsOf(world, scan).counts, { 1: 4500 });
  world.apply(
    ...Array.from({ length: 4500 }, (_, n) => plainPut(n, { minutes: 2 })),
  );
  assertEquals(recordsOf(world, scan).counts, { 2: 4500 });
});

Deno.test("scan batches: a scan that exceeds the cache keeps its first batches", () => {
  const world = plainWorld(3000, 80 * KIB);
  assertEquals(world.readsOf(SUM), 3000);
  const reads = world.readsOf(SUM);
  assertGreater(reads, 0);
  assertLess(reads, 2400);
  assertEquals(world.readsOf(SUM), reads);
  world.readsOf(SUM_BY_INDEX);
  assertEquals(world.readsOf(SUM), 3000, "Another scan takes the room");
});

Deno.test("scan batches: a compaction leaves nothing of a deleted record", () => {
  const world = plainWorld(400), { batches } = world.rows.pages.share;
  const byOwner = { totals: { groupBy: "owner" } };
  const order = { id: JSON.stringify([false, [""]]), reverse: false };
  const remembered = () => {
    let text = "";
    for (let next = batches.after(order, ""); next;) {
      const { from, to, ranks, fields: { columns } } = next;
      const arrays = [ranks, ...columns.map(({ texts }) => texts)];
      text += from + to + arrays.map(toLatin1).join();
      next = batches.after(order, to);
    }
    return text;
  };
  // The record is the last of its batch, so the bounds have its key.
  world.apply(plainPut(191, { owner: "secret" }));
  world.readsOf(byOwner);
  assert(/t0191.*secret/s.test(remembered()));
  world.apply(del(keyOf(191)));
  world.readsOf({ ...byOwner, keys: { start: keyOf(200), end: null } });
  world.compact();
  assert(/^(?!.*(191|secret)).+/s.test(remembered()), remembered());
  world.readsOf(SUM_BY_INDEX);
  world.apply(delRange(RECORDS));
  world.compact();
  assertEquals(world.memory.batches.bytes, 0);
});

Deno.test("scan batches: fields above the limit go to the client, also when remembered", () => {
  const world = plainWorld(1);
  world.apply(plainPut(0, { body: "x".repeat(LIMITS.scanFieldBytesMax / 2) }));
  const lacking = { field: "body", contains: '"y"', isNegated: false };
  for (const [uses, sent] of [[2, 1], [1, 0], [2, 1]]) {
    const conditions = Array(uses).fill(lacking);
    assertEquals(recordsOf(world, { conditions }).entries.length, sent);
  }
});

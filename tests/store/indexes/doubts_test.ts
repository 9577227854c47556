/**
 * Compares the doubts of indexes, and the answers that rest on them, with a scan of the records.
 */

import { assert, assertEquals, assertGreater } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { UNMETERED } from "../../../base/resources/work.ts";
import { kindOf } from "../../../proto/formats/index_doubt.ts";
import { EVERY_TENANT } from "../../../proto/formats/tenant.ts";
import type { Index, IndexCheck } from "../../../proto/generated/kvstore.ts";
import { EMPTY_STATE } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { rangesWithId } from "../../../store/indexes/layout.ts";
import { queryIndex } from "../../../store/reads/index_query.ts";
import { scanRecords } from "../../../store/reads/scan.ts";
import { View } from "../../../store/reads/view.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { loadStore } from "../../harness/store.ts";
import { Random } from "../../sim/random.ts";
import { FakeRows } from "../fake_rows.ts";
import { listPage } from "../list_page.ts";
import {
  ALL,
  applyOne,
  compact,
  del,
  indexQuery,
  LIST,
  outcome,
  put,
  raiseVersion,
  restoreSteps,
} from "../requests.ts";

const TENANTS = ["a/", "a-b/"];
const KEYS = TENANTS.flatMap((tenant) =>
  [..."12345"].map((key) => `${tenant}m/${key}`)
);

const indexOf = (tenant: string): Index => ({
  prefix: `${tenant}m/`,
  name: "f",
  fields: ["p.f"],
  unique: false,
  where: [{ field: "on", equals: "true" }],
});

type Gaps = Parameters<typeof kindOf>[1];

/** Values, each with its gaps in {@linkcode indexOf}. */
const FORMS: readonly [object, Gaps][] = [
  [{ p: { f: 1 }, on: true }, []],
  [{ p: { f: null }, on: true }, []],
  [{ p: null, on: true }, []],
  [{ p: [], on: true }, []],
  [{ p: [{ f: 1 }, null, 7], on: true }, []],
  [{ on: false }, []],
  [{ on: [false, null] }, []],
  [{ on: true }, [[0, 0]]],
  [{ p: {}, on: true }, [[0, 1]]],
  [{ p: [{ f: 1 }, [{ g: 2 }]], on: [true] }, [[0, 1]]],
  [{ p: { f: 1 } }, [[1, 0]]],
  [{ a: 1, b: 2, long: 1e17 }, [[0, 0], [1, 0]]],
];
const KINDS = [0, 1, 2].flatMap((version) =>
  FORMS.map(([, gaps]) => kindOf(version, gaps))
);

const ADVANCE: Request = { type: "advanceIndexes", tracksDoubts: true };
const NO_CHECK: IndexCheck = { upgrades: 0, revisions: [], harmlessKinds: [] };

class World {
  #rows = new FakeRows();
  store = loadStore(this.#rows, EMPTY_STATE, LIMITS);
  /** A client's checks before this revision don't count. */
  restoreRevision = 0;

  constructor() {
    raiseVersion(this.store, 15);
  }

  apply(request: Request): string {
    return outcome(applyOne(this.store, request));
  }

  write(random: Random): void {
    const key = random.pick(KEYS), form = random.between(0, FORMS.length - 1);
    const version = random.pick([{}, { $v: 1 }, { $v: 2 }, { $v: "x" }]);
    const text = JSON.stringify({ ...FORMS[form]![0], form, ...version });
    const write = random.pick([
      del(key),
      put(key, "text"),
      put(key, text),
      put(key, text),
      put(key, text),
    ]);
    assertEquals(this.apply(write), "ok");
  }

  restore(): void {
    const source = { rows: this.#rows, store: this.store };
    const revision = this.restoreRevision = this.store.revision + 1;
    this.#rows = new FakeRows();
    this.store = loadStore(this.#rows, EMPTY_STATE, LIMITS);
    raiseVersion(this.store, 15);
    for (const step of restoreSteps(source, { id: "copy", revision })) {
      this.apply({ type: "restore", step });
    }
  }

  finishWork(): void {
    const work = this.store.indexWork;
    while (work.isUnfinished || work.lacksDoubts) this.apply(ADVANCE);
  }

  /** The numbers of entries, doubts and marks in the whole store. */
  countKeys(): number[] {
    return rangesWithId().map((range) =>
      this.store.keys.countIfCurrent(range, this.store.keys.pointOf(0))!
    );
  }

  /** The keys and kinds that a client has to check, by a scan. It ignores marks. */
  unchecked(index: Index, check: IndexCheck, revision: number): string[] {
    const checked = Math.max(
      0,
      ...check.revisions.filter((at) =>
        at <= revision && at >= this.restoreRevision
      ),
    );
    const { entries } = listPage(this.store, ALL, { ...LIST, revision });
    return entries.flatMap(({ key, value, modRevision }) => {
      const text = new TextDecoder().decode(value);
      if (!key.startsWith(index.prefix) || text === "text") return [];
      const { form, $v = 0 } = JSON.parse(text), gaps = FORMS[form]![1];
      const isSkipped = $v > check.upgrades && !check.doubtsNewer;
      if ($v === "x" || isSkipped || modRevision <= checked) return [];
      const kind = kindOf($v, gaps);
      const hasGaps = gaps.length > 0 && !check.harmlessKinds.includes(kind);
      return hasGaps || $v < check.upgrades ? [`${key} ${kind}`] : [];
    });
  }

  query(index: Index, options: Parameters<typeof indexQuery>[1] = {}) {
    const view = new View(() => this.store, { revision: options.revision });
    return allSteps(queryIndex(indexQuery(index, options), view, UNMETERED));
  }

  /** The same as {@linkcode unchecked}, by the store, in pages. */
  listed(index: Index, check: IndexCheck, revision = 0): string[] {
    const found: string[] = [];
    for (let cursor = "";;) {
      const page = { check, revision, cursor, limit: 2, listDoubts: true };
      const { entries, doubts } = this.query(index, page);
      found.push(
        ...entries.map(({ key }, at) => `${key} ${doubts!.kinds[at]}`),
      );
      if (!doubts!.remain) return found.sort();
      cursor = doubts!.cursor;
    }
  }

  /** The outcome of a write that requires an index. */
  putChecked(index: Index, check: IndexCheck): string {
    const requiredIndexes = [{ ...index, check }];
    return this.apply({ ...put(`${index.prefix}text`), requiredIndexes });
  }
}

/** Returns true if the client has records to check. */
function compareWithScan(
  world: World,
  { random, since }: { random: Random; since: number },
): boolean {
  const index = indexOf(random.pick(TENANTS)), now = world.store.revision;
  const revision = random.pick([now, random.between(since, now)]);
  const check = {
    upgrades: random.between(0, 2),
    revisions: random.sample([1, since, now - 3, now], random.between(0, 2)),
    harmlessKinds: KINDS.filter(() => random.chance(300)),
    doubtsNewer: random.chance(500),
  };
  const expected = world.unchecked(index, check, revision);
  assertEquals(world.listed(index, check, revision), expected.sort());
  if (expected.length === 0) return false;
  assert(world.query(index, { check, revision }).doubts!.remain);
  if (revision === now) {
    assertEquals(world.putChecked(index, check), "INDEX_UNCHECKED");
  }
  return true;
}

/** Returns how often a client has had records to check. */
function runStory(seed: number): number {
  const random = new Random(seed), world = new World();
  const indexes = (random.chance(500) ? [EVERY_TENANT] : TENANTS).map(indexOf);
  const tracksDoubts = random.chance(500);
  for (let left = 10; left > 0; left--) world.write(random);
  world.apply({ type: "createIndexes", indexes, tracksDoubts });
  while (world.store.indexWork.hasBuilds) {
    world.write(random);
    world.apply({ type: "advanceIndexes" });
  }
  let since = world.store.revision, doubted = 0;
  for (let left = 60; left > 0; left--) {
    const upgrades = random.between(0, 2), index = random.pick(indexes);
    if (random.chance(150)) world.apply(ADVANCE);
    else if (random.chance(100)) {
      const note = { index, upgrades, revision: 0 };
      assertEquals(world.apply({ type: "noteCheck", ...note }), "ok");
    } else if (random.chance(30)) {
      world.restore();
      since = world.store.revision;
    } else if (random.chance(40)) {
      world.apply(compact(since = world.store.revision));
    } else world.write(random);
    if (compareWithScan(world, { random, since })) doubted++;
  }
  // A doubt that was added twice, or deleted although it was missing, would leave a wrong count.
  if (random.chance(500)) { for (const key of KEYS) world.apply(del(key)); }
  else for (const index of indexes) world.apply({ type: "dropIndex", index });
  world.finishWork();
  assertEquals(world.countKeys(), [0, 0, 0], `seed ${seed}`);
  return doubted;
}

Deno.test("doubts: the store names exactly the unchecked records, with and without its doubts", () => {
  using _ = smallerLimits({
    indexBuildStepRecords: 2,
    indexDeleteStepEntries: 2,
  });
  let doubted = 0;
  for (let seed = 1; seed <= 40; seed++) doubted += runStory(seed);
  assertGreater(doubted, 500);
});

/** A declaration that knows of one upgrade, and one older record in each tenant. */
function worldWithOlderRecords(): World {
  const world = new World(), index = indexOf(EVERY_TENANT);
  world.apply({ type: "createIndexes", indexes: [index], tracksDoubts: true });
  for (const tenant of TENANTS) {
    world.apply(put(`${tenant}m/1`, '{"on":false}'));
  }
  world.apply({ type: "noteCheck", index, upgrades: 1, revision: 0 });
  return world;
}

Deno.test("doubts: a mark holds for one tenant, one number of upgrades, and from its revision on", () => {
  const world = worldWithOlderRecords(), { revision } = world.store;
  const [index, other] = TENANTS.map(indexOf) as [Index, Index];
  const check = { ...NO_CHECK, upgrades: 1 };
  const note = { type: "noteCheck", index, upgrades: 1 } as const;
  assertEquals(
    world.apply({ ...note, revision: revision + 1 }),
    "REVISION_FUTURE",
  );
  assertEquals(world.apply({ ...note, revision }), "ok");
  assertEquals(world.query(index, { check }).doubts!.remain, false);
  assertEquals(world.putChecked(index, check), "ok");
  assertEquals(world.putChecked(other, check), "INDEX_UNCHECKED");
  assertEquals(world.listed(index, check, revision).length, 1);
  assertEquals(world.listed(index, { ...check, upgrades: 2 }).length, 1);
  world.apply(put("a/m/2", '{"on":false}'));
  assertEquals(world.listed(index, check), [`a/m/2 ${kindOf(0, [])}`]);
});

Deno.test("doubts: a client that needs a proof ignores other marks, which never replace a proof", () => {
  const world = worldWithOlderRecords(), index = indexOf("a/");
  const check = { ...NO_CHECK, upgrades: 1, needsProof: true };
  const note = (revision: number, isProved?: true) =>
    world.apply({ type: "noteCheck", index, upgrades: 1, revision, isProved });
  const unchecked = () => world.listed(index, check).length;
  const first = world.store.revision;
  world.apply(put("a/m/2", '{"on":false}'));
  note(world.store.revision);
  assertEquals(unchecked(), 2);
  assertEquals(world.putChecked(index, check), "INDEX_UNCHECKED");
  note(first, true);
  assertEquals(unchecked(), 1);
  note(world.store.revision);
  assertEquals(unchecked(), 1);
  note(world.store.revision, true);
  assertEquals(world.putChecked(index, check), "ok");
});

Deno.test("doubts: a comparison with a check refuses a write while a doubt is unchecked", () => {
  const world = worldWithOlderRecords();
  const commit = (count: number, check?: IndexCheck) => {
    const range = { index: indexOf("a/"), equals: [] };
    const { revision } = world.store, all = { cursor: "", last: "" };
    const queried = { range, reverse: false, ...all, count, revision, check };
    const compares = [{ key: "", relation: "equal", queried } as const];
    const then = [put("closed", "")];
    return world.apply({ type: "transact", compares, then, else: [] });
  };
  const check = { ...NO_CHECK, upgrades: 1 }, { revision } = world.store;
  assertEquals(commit(0, check), "INDEX_UNCHECKED");
  assertEquals([commit(1, check), world.store.revision], ["ok", revision]);
  assertEquals(commit(0, { ...check, revisions: [revision] }), "ok");
  assertEquals([commit(0), world.store.revision], ["ok", revision + 2]);
});

Deno.test("doubts: a tenant can't make all tenants track more versions", () => {
  const world = worldWithOlderRecords(), index = indexOf("a/");
  world.apply({ type: "noteCheck", index, upgrades: 2, revision: 0 });
  const check = { ...NO_CHECK, upgrades: 2 };
  const { doubts } = world.query(index, { check, listDoubts: true });
  assertEquals(doubts!.unawareIndex?.prefix, indexOf(EVERY_TENANT).prefix);
});

Deno.test("doubts: an erased tenant leaves neither doubts nor its mark", () => {
  const world = worldWithOlderRecords(), { revision } = world.store;
  world.apply({
    type: "noteCheck",
    index: indexOf("a/"),
    upgrades: 1,
    revision,
  });
  assertEquals(world.countKeys(), [0, 2, 1]);
  for (let left = 5; left > 0; left--) {
    assertEquals(world.apply({ type: "eraseTenant", tenant: "a" }), "ok");
  }
  assertEquals(world.countKeys(), [0, 1, 0]);
});

Deno.test("doubts: a write notices the first doubt of an index that had none", () => {
  const world = new World(), index = indexOf("a/");
  world.apply({ type: "createIndexes", indexes: [index], tracksDoubts: true });
  assertEquals(world.putChecked(index, NO_CHECK), "ok");
  world.apply(put("a/m/1", "{}"));
  assertEquals(world.putChecked(index, NO_CHECK), "INDEX_UNCHECKED");
});

Deno.test("doubts: a delete takes only the named records that haven't changed", () => {
  const world = new World(), index = indexOf("a/");
  world.apply({ type: "createIndexes", indexes: [index], tracksDoubts: true });
  const keys = ["a/m/1", "a/m/2", "a/m/3"], value = '{"on":true}';
  for (const key of keys) world.apply(put(key, value));
  const only = { keys: keys.slice(0, 2), revision: world.store.revision };
  world.apply(put("a/m/2", value));
  const range = { index, equals: ["null"] };
  assertEquals(world.apply({ type: "deleteMatches", range, only }), "ok");
  assertEquals(world.query(index).entries.map(({ key }) => key), keys.slice(1));
});

Deno.test("doubts: an older index adds up an array of equal values, before and after it tracks", () => {
  const world = new World(), index = { ...indexOf("a/"), where: [] };
  world.apply({ type: "createIndexes", indexes: [index], tracksDoubts: false });
  world.apply(put("a/m/1", '{"p":{"f":5}}'));
  world.apply(put("a/m/2", '{"p":[{"f":5},{"f":5}]}'));
  const { range: query, ...read } = indexQuery(index);
  const scan = {
    ...read,
    query,
    conditions: [],
    ignored: [],
    totals: { of: "p.f" },
  };
  const sum = () =>
    allSteps(scanRecords(scan, new View(() => world.store, {}))).totals[0]!
      .integerSum;
  assertEquals(sum(), "15");
  world.finishWork();
  assertEquals(sum(), "15");
});

/** Compares each tenant's inherited index with a scan of that tenant's records. */

import { assert, assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { EVERY_TENANT } from "../../../proto/formats/tenant.ts";
import type { Index } from "../../../proto/generated/kvstore.ts";
import { EMPTY_STATE } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { prefixRange } from "../../../store/indexes/layout.ts";
import { ANONYMOUS } from "../../../store/users/caller.ts";
import { View } from "../../../store/reads/view.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { Random } from "../../sim/random.ts";
import { FakeRows } from "../fake_rows.ts";
import { listPage } from "../list_page.ts";
import {
  ALL,
  del,
  delRange,
  indexQuery,
  LIST,
  outcome,
  put,
  restoreSteps,
  transact,
} from "../requests.ts";
import { answerOf } from "./index_model.ts";
import { duplicatesOf, type Records, rowsOf, scan } from "./index_scan.ts";
import { loadStore } from "../../harness/store.ts";

/** "a-b/" sorts before "a/", although "a" sorts before "a-b". */
const TENANTS = ["a/", "a-b/", "x{a}/"];
const KEYS = [
  ...["a", "/m/1", "m/1"],
  ...TENANTS.flatMap((tenant) =>
    ["l", "m/", "m/1", "m/2", "m/3", "n"].map((key) => tenant + key)
  ),
];
const VALUES = [1, 1, 2, 3, 4, 5, null, [1, 2], [6, 7], {}];

const indexOf = (tenant: string): Index => ({
  prefix: `${tenant}m/`,
  name: "n",
  fields: ["n"],
  unique: true,
});
const DECLARED = indexOf(EVERY_TENANT);
const ADVANCE: Request = { type: "advanceIndexes" };
const create = (index: Index): Request => ({
  type: "createIndexes",
  indexes: [index],
});
const drop = (index: Index): Request => ({ type: "dropIndex", index });
const record = (key: string, n: unknown) => put(key, JSON.stringify({ n }));

/** The keys of the records that an index must refuse. */
function faultsOf(index: Index, records: Records): string[] {
  return [...records.values()].filter((entry) =>
    rowsOf(index, entry) === null ||
    duplicatesOf(entry, { index, records }).length > 0
  ).map(({ key }) => key);
}

/** The records of {@linkcode faultsOf} that didn't have the values at fault before a write. */
function newFaultsOf(
  index: Index,
  { before, after }: { before: Records; after: Records },
): string[] {
  const valuesOf = (entry: { value: Uint8Array }): unknown[] =>
    [JSON.parse(new TextDecoder().decode(entry.value)).n].flat();
  return faultsOf(index, after).filter((key) => {
    const [old, entry] = [before.get(key), after.get(key)!];
    if (old === undefined) return true;
    if (rowsOf(index, entry) === null) return rowsOf(index, old) !== null;
    const added = valuesOf(entry).filter((n) => !valuesOf(old).includes(n));
    const { value } = record(key, added);
    return duplicatesOf({ ...entry, value }, { index, records: after }).length >
      0;
  });
}

class World {
  #rows = new FakeRows();
  store = loadStore(this.#rows, EMPTY_STATE, LIMITS);
  /** False for the log entries of cluster version 14. */
  toleratesOldFaults = true;

  apply(request: Request): string {
    const { store, toleratesOldFaults } = this;
    const commands = [{
      origin: 1,
      id: 0,
      caller: ANONYMOUS,
      writeId: null,
      request,
    }];
    const batch = { timeMs: 0, commands, toleratesOldFaults };
    const entry = { index: store.appliedIndex + 1, term: 1, batch };
    return outcome(allSteps(store.applyInSteps(entry))[0]!.result);
  }

  records(revision = this.store.revision) {
    const { entries } = listPage(this.store, ALL, { ...LIST, revision });
    return new Map(entries.map((entry) => [entry.key, entry]));
  }

  infoOf(index: Index, revision = this.store.revision) {
    const { indexes } = this.store;
    const view = new View(() => this.store, { revision });
    return allSteps(view.indexInfo(indexes.find(index, revision)));
  }

  restore(): void {
    const source = { rows: this.#rows, store: this.store };
    const revision = this.store.revision + 1;
    this.#rows = new FakeRows();
    this.store = loadStore(this.#rows, EMPTY_STATE, LIMITS);
    for (const step of restoreSteps(source, { id: "copy", revision })) {
      this.apply({ type: "restore", step });
    }
  }

  /** Makes a random write. After the build, exactly the writes that add a fault are refused. */
  write(random: Random, { isBuilt }: { isBuilt: boolean }): void {
    const operations = random.sample(KEYS, random.between(1, 3))
      .map((key) => ({
        ...record(key, random.pick(VALUES)),
        isDelete: random.chance(150),
      }));
    const [before, after] = [this.records(), this.records()];
    for (const { key, value, isDelete } of operations) {
      const meta = { createRevision: 0, modRevision: 0, version: 0, lease: 0n };
      if (isDelete) after.delete(key);
      else after.set(key, { key, value, ...meta });
    }
    const request = transact(
      ...operations.map((write) => write.isDelete ? del(write.key) : write),
    );
    const isRefused = this.apply(request) !== "ok";
    const faults = TENANTS.map(indexOf).flatMap((index) =>
      this.toleratesOldFaults
        ? newFaultsOf(index, { before, after })
        : faultsOf(index, after)
    );
    const addsFault = operations.some(({ key }) => faults.includes(key));
    // An unfinished build doesn't know all duplicates yet.
    assertEquals(isRefused, addsFault && (isBuilt || isRefused));
  }

  /** Checks a tenant's index after the build. Returns the code of its error, or "ready". */
  check(
    index: Index,
    revision: number,
    records = this.records(revision),
  ): string {
    const rows = scan(index, records);
    const faults = faultsOf(index, records);
    const { entries, error } = this.infoOf(index, revision);
    const answer = answerOf(
      indexQuery(index),
      new View(() => this.store, { revision }),
    );
    assertEquals(entries, rows.length);
    if (typeof answer === "string") {
      const { key, otherKey = key } = error!.violation!;
      assert(faults.includes(key) && faults.includes(otherKey), error!.message);
      return answer;
    }
    assertEquals(faults, []);
    assertEquals(answer.entries.map(({ key }) => key), [
      ...new Set(rows.map(({ record }) => record.key)),
    ]);
    return "ready";
  }
}

Deno.test("inherited indexes: each equals a scan, and has failed only while its own records are at fault", () => {
  const seen = new Set<string>();
  for (let seed = 1; seed <= 30; seed++) {
    const random = new Random(seed, "tenants");
    using _limits = smallerLimits({
      indexBuildStepRecords: random.pick([1, 3, 100]),
    });
    const world = new World();
    world.toleratesOldFaults = seed % 3 > 0;
    for (const key of KEYS) world.apply(record(key, random.pick(VALUES)));
    world.apply(create(DECLARED));
    while (world.store.indexWork.hasBuilds) {
      assertEquals(world.infoOf(indexOf("a/")).progress, 0);
      world.write(random, { isBuilt: false });
      if (random.chance(100)) world.restore();
      world.apply(ADVANCE);
    }
    if (random.chance(300)) world.restore();
    for (let writes = 0; writes < 40; writes++) {
      const before = world.store.revision;
      world.write(random, { isBuilt: true });
      const [past, now] = [world.records(before), world.records()];
      for (const index of TENANTS.map(indexOf)) {
        seen.add(
          `${world.check(index, before, past)} to ${
            world.check(index, world.store.revision, now)
          }`,
        );
      }
      assertEquals(
        world.store.usage.contents.indexes?.entries,
        TENANTS.flatMap((tenant) => scan(indexOf(tenant), now))
          .length,
      );
    }
    for (const tenant of TENANTS) world.apply(delRange(prefixRange(tenant)));
    assertEquals(world.store.usage.contents.indexes, {
      ready: 1,
      building: 0,
      failed: 0,
      entries: 0,
    });
  }
  assert(
    seen.has("UNIQUE_VIOLATION to ready") &&
      seen.has("INDEX_VALUE_INVALID to ready"),
  );
});

Deno.test("inherited indexes: a write that requires an index follows the flaws of its tenant, whatever earlier writes have found", () => {
  const world = new World();
  const refusedTenants = () =>
    TENANTS.filter((tenant) => {
      const requiredIndexes = [indexOf(tenant)];
      const write = { ...record(`${tenant}m/9`, 9), requiredIndexes };
      return world.apply(write) === "INDEX_NOT_READY";
    });
  world.apply(create(DECLARED));
  assertEquals(refusedTenants(), []);
  world.apply(drop(DECLARED));
  assertEquals(refusedTenants(), TENANTS);
  world.apply(record("a/m/1", 9));
  world.apply(record("x{a}/m/1", {}));
  world.apply(create(DECLARED)); // The new index has the same id.
  assertEquals(refusedTenants(), ["a/", "x{a}/"]);
  world.apply(del("a/m/1"));
  assertEquals(refusedTenants(), ["x{a}/"]);
  world.restore();
  assertEquals(refusedTenants(), ["x{a}/"]);
  world.apply(del("x{a}/m/1"));
  assertEquals(refusedTenants(), []);
});

Deno.test("inherited indexes: a tenant's own index serves until it is dropped, and has its own limits", () => {
  using _limits = smallerLimits({
    indexesMax: 1,
    indexesPerKeyMax: 1,
    indexBuildStepRecords: 1,
  });
  const world = new World();
  const write = (tenant: string) =>
    world.apply({
      ...record(`${tenant}m/9`, 1),
      requiredIndexes: [indexOf(tenant)],
    });
  world.apply(create(indexOf("a/")));
  for (const key of ["a/m/1", "b/m/1"]) world.apply(record(key, 1));
  world.apply(create(DECLARED));
  assertEquals(
    [write("a/"), write("b/")],
    ["UNIQUE_VIOLATION", "INDEX_NOT_READY"],
  );
  world.apply(ADVANCE);
  world.apply(drop(indexOf("a/")));
  world.apply(create(indexOf("a/")));
  assertEquals(world.apply(drop(indexOf("a/"))), "INDEX_INVALID");
  assertEquals(
    [write("a/"), write("b/")],
    ["UNIQUE_VIOLATION", "UNIQUE_VIOLATION"],
  );
  assertEquals(
    world.apply(create({ ...DECLARED, name: "other" })),
    "INDEX_LIMIT",
  );
  assertThrows(
    () => world.store.indexes.findReady(DECLARED, world.store.revision),
    DkvError,
    "one tenant",
  );
});

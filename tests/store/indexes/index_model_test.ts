/**
 * Compares the indexes of a store with scans of their records, after random commands, and after
 * reloads, compactions and restores in the middle of builds.
 */

import { assertEquals, assertGreater } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { EMPTY_STATE, type Rows } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { query } from "../../../store/operations/read_only_transaction.ts";
import { View } from "../../../store/reads/view.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { forEachSeed, SEED } from "../../harness/seed.ts";
import { anyWrite } from "../../sim/denokv_writes.ts";
import { Random } from "../../sim/random.ts";
import { CachedFiles } from "../cached_rows.ts";
import { FakeRows } from "../fake_rows.ts";
import {
  applyEntry,
  compact,
  del,
  grant,
  put,
  restoreSteps,
  transact,
} from "../requests.ts";
import { answerOf, IndexModel } from "./index_model.ts";
import { IndexWorker } from "./index_worker.ts";
import { assertKeyIndex, loadStore } from "../../harness/store.ts";
import { tinyMemory } from "../fake_page_rows.ts";

const ACTIONS = 250;
const DELETES = 20;
const LEASE = 1n;
const ADVANCE: Request = { type: "advanceIndexes" };

/** One random history of a store. */
class Run {
  #rows: Rows;
  /** Without these files, the rows are in memory. */
  readonly #files: CachedFiles | undefined;
  readonly indexes: IndexModel;
  readonly #model: IndexModel["model"];
  readonly #random: Random;
  readonly #worker: IndexWorker;

  constructor(random: Random, files?: CachedFiles) {
    this.#files = files;
    this.#rows = files?.open() ?? new FakeRows();
    this.indexes = new IndexModel(this.#rows);
    this.#model = this.indexes.model;
    this.#random = random;
    this.#worker = new IndexWorker(random);
  }

  act(): void {
    const random = this.#random;
    const model = this.#model;
    const kind = random.below(100);
    model.wallTimeMs += random.between(1, 50);
    model.tick(model.wallTimeMs);
    model.expireKeys();
    this.indexes.followTime();
    if (kind < 48) this.#write(this.#worker.nextWrite(model.now, LEASE));
    else if (kind < 50) this.#revert();
    else if (kind < 55) this.#write(this.#worker.nextViewWrite());
    else if (kind < 75) this.#query();
    else if (kind < 86) this.#write(ADVANCE);
    else if (kind < 88) this.#write(anyWrite(random, model.wallTimeMs));
    else if (kind < 92) this.#write(grant(LEASE, 2000));
    else if (kind < 93) this.#write({ type: "revoke", lease: LEASE });
    else if (kind < 95) this.#write(compact(this.#pastRevision()));
    else if (kind < 97) {
      this.indexes.store.compactor.removeCompacted(random.between(1, 200));
    } else if (kind < 99) this.#reload();
    else this.#restore();
    if (random.chance(300)) this.indexes.checkStore(this.indexes.store);
  }

  /** Ends all builds, and checks every revision that the store still has. */
  finish(): void {
    const { indexes, indexes: { store } } = this;
    while (store.indexWork.hasBuilds || store.indexWork.hasDiscarded) {
      this.#write(ADVANCE);
    }
    assertEquals(indexes.hasWork, false, "Builds or entries are left");
    assertKeyIndex(store);
    for (let at = store.compactRevision || 1; at <= store.revision; at++) {
      indexes.checkStore(store, at);
    }
  }

  #write(request: Request): void {
    this.#model.expireKeys();
    this.indexes.followTime();
    // A transaction without writes evaluates its comparisons in a view, instead of in the log.
    for (const compare of request.type === "transact" ? request.compares : []) {
      const view = new View(() => this.indexes.store);
      const { succeeded } = allSteps(query(
        { ...transact(), compares: [compare] },
        { view, responseBytesMax: Infinity },
      ));
      assertEquals(succeeded, this.indexes.isUnchanged(compare.queried!));
    }
    this.indexes.apply(request);
  }

  /** Call it late in a run: with few records left, builds would hardly ever fail. */
  deleteMatches(): void {
    const { range } = this.#worker.nextQuery();
    this.#write({ type: "deleteMatches", range, all: true });
  }

  /** Gives all keys the values of a past revision, in one transaction, as a revert does. */
  #revert(): void {
    const past = this.#model.at(this.#pastRevision());
    const added = [...this.#model.now.keys()].filter((key) => !past.has(key));
    const puts = past.values().map(({ key, value }) => ({
      ...put(key),
      value,
    }));
    this.#write(transact(...puts, ...added.map(del)));
  }

  #pastRevision(): number {
    const { compactRevision, revision } = this.#model;
    return this.#random.between(compactRevision || 1, revision);
  }

  /** Reads a view of the current or of a past revision, or reads in a transaction in the log. */
  #query(): void {
    const { indexes, indexes: { store } } = this;
    const request = this.#worker.nextQuery();
    const kind = this.#random.below(4);
    const revision = kind === 0 ? this.#pastRevision() : store.revision;
    let answer = answerOf(request, new View(() => store, { revision }));
    if (kind === 1) {
      const read = transact({ type: "query", ...request });
      const { result } = applyEntry(store, [read], store.timeMs).results[0]!;
      const [first] = result.type === "transact" ? result.results : [];
      if (first?.type === "query") answer = first;
      else answer = result.type === "error" ? result.code : result.type;
    }
    indexes.checkAnswer(request, { answer, revision });
    this.#worker.answered(request, answer);
  }

  #reload(): void {
    const { state } = this.indexes.store;
    this.indexes.store = loadStore(this.#rows, state, LIMITS);
  }

  /** Continues with a restored copy of the store, which has no history. */
  #restore(): void {
    const source = { rows: this.#rows, store: this.indexes.store };
    const revision = source.store.revision + 1;
    this.#rows = this.#files?.open() ?? new FakeRows(tinyMemory());
    this.indexes.store = loadStore(this.#rows, EMPTY_STATE, LIMITS);
    for (const step of restoreSteps(source, { id: "copy", revision })) {
      const request = { type: "restore", step } as const;
      applyEntry(this.indexes.store, [request], source.store.timeMs);
      if (this.#random.chance(10)) this.#reload();
    }
    this.#model.apply({ type: "compact", revision, raise: true });
  }
}

/** Returns what has happened in the run. */
function runSeed(seed: number, files?: CachedFiles): Iterable<string> {
  const random = new Random(seed, "indexes");
  using _limits = smallerLimits({
    indexBuildStepRecords: random.pick([1, 2, 4, 100]),
    indexDeleteStepEntries: random.pick([1, 4, 100]),
    indexQueryRecordsSeenMax: seed % 2 === 0 ? 2 : 100,
  });
  const run = new Run(random, files);
  for (let count = 0; count < ACTIONS; count++) run.act();
  for (let count = 0; count < DELETES; count++) {
    run.deleteMatches();
    run.act();
  }
  run.finish();
  return run.indexes.counts.keys();
}

Deno.test("indexes: each equals a scan of its records, and refuses exactly the wrong writes", () => {
  // The fixed seeds reach all of `wanted`, so that the check below can't fail by chance.
  const seen = new Set<string>();
  forEachSeed([7, 10, 11, 12], (seed) => {
    for (const what of runSeed(seed)) seen.add(what);
  });
  const wanted = [
    ...["new to ready", "new to failed", "building to ready"],
    ...["building to failed", "failed to building", "failed to ready"],
    ...["errors UNIQUE_VIOLATION", "errors INDEX_VALUE_INVALID"],
    ...["required missing", "required building"],
    ...["required failed", "required ready"],
    ...["comparisons true", "comparisons false", "deletes by a query"],
  ];
  assertEquals(wanted.filter((what) => !seen.has(what)), []);
});

Deno.test("indexes: they follow the model on SQLite, with a tiny cache of values", () => {
  using files = new CachedFiles(2000);
  runSeed(SEED, files);
  assertGreater(files.hits, 0);
});

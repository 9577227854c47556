/**
 * Random programs use a queue with all its controls, while the disks fill up, leaders change, the
 * clock wavers, replicas restart and backups are restored. `queue_model.ts` checks every entry.
 */

import { assertEquals } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { type AppliedEntry, EMPTY_STATE, Store } from "../../../store.ts";
import { ANONYMOUS } from "../../../store/caller.ts";
import type { Request } from "../../../store/command.ts";
import { checkRequest } from "../../../store/operations/table.ts";
import type { Rows } from "../../../store/rows.ts";
import { SEED } from "../../harness/seed.ts";
import { Random } from "../../sim/random.ts";
import { FakeRows } from "../fake_rows.ts";
import { outcome, restoreSteps } from "../requests.ts";
import { QueueModel } from "./queue_model.ts";
import { QueueWorker } from "./queue_worker.ts";

const START_MS = 3_600_000;
const ENTRIES = 250;

/** What the runs must cover together, by the names under which the models count it. */
const COVERED = [
  ...["completed", "retried", "postponed", "gave up", "timed out", "dead"],
  ...["cancel", "drop", "retry", "duplicate", "unblocked", "not held"],
  ...["unstarted", "stopped", "lost", "crashed", "isolated", "prefetched"],
  ...["held by pause", "held by rate", "defaulted", "progress"],
  ...["kept", "aged", "trimmed", "kept when full", "progress when full"],
  ...["ready", "running", "dead", "completed"].map((at) => `rerun when ${at}`),
  ...["succeeded", "occurred", "overdue", "run now", "restored"],
];

/** One run: the model with its store, and a second replica that sometimes restarts. */
class Run {
  readonly model = new QueueModel();
  readonly #random: Random;
  readonly #workers: QueueWorker[];
  readonly #newRows: () => Rows;
  #rows: Rows;
  #replica: Store;
  #term = 1;
  #timeMs = 0;
  #wallTimeMs = START_MS;
  #isFull = false;

  constructor(seed: number, newRows: () => Rows) {
    const random = this.#random = new Random(seed, "queues");
    this.#workers = Array.from(
      { length: random.between(2, 4) },
      (_, at) => new QueueWorker(random, at + 1),
    );
    this.#newRows = newRows;
    this.#rows = newRows();
    this.#replica = Store.load(this.#rows, EMPTY_STATE, LIMITS);
  }

  step(): void {
    const random = this.#random;
    this.#timeMs += random.chance(10) ? 900 : random.pick([0, 10, 100]);
    // The time of day also goes back.
    this.#wallTimeMs = START_MS + this.#timeMs - (random.chance(100) ? 300 : 0);
    if (random.chance(10)) this.#term++;
    if (random.chance(this.#isFull ? 100 : 20)) this.#isFull = !this.#isFull;
    const requests = Array.from(
      { length: random.below(4) },
      () => random.pick(this.#workers).next(this.model.store),
    );
    for (const request of requests) checkRequest(request, LIMITS);
    if (random.chance(200)) requests.push(this.#planOverdue());
    const entry = this.#entry(this.model.store, requests);
    const { events } = this.model.apply(entry);
    const changes = events.map((event) => `${event.modRevision} ${event.key}`);
    assertEquals(new Set(changes).size, changes.length, "One change per key");
    this.#replica.apply(entry);
    assertEquals(this.#replica.state.hash, this.model.store.state.hash);
    if (random.chance(50)) {
      this.#replica = Store.load(this.#rows, this.#replica.state, LIMITS);
    }
    if (random.chance(6)) this.#restore();
  }

  /** What a leader proposes for the schedules that have waited for room. */
  #planOverdue(): Request {
    const occurrences = Iterator.from(this.model.store.cronTimers()).toArray()
      .flatMap((timer) => timer?.overdueMs ? timer : []);
    return { type: "planSchedules", occurrences };
  }

  /** Restores a backup into two new replicas, which replace the old replicas. */
  #restore(): void {
    const revision = this.model.store.revision + 1000;
    const requests = restoreSteps(this.model, { id: "restore", revision })
      .map((step) => ({ type: "restore", step } as const));
    const rows = new FakeRows();
    const store = Store.load(rows, EMPTY_STATE, LIMITS);
    const entry = this.#entry(store, requests);
    for (const { result } of store.apply(entry).results) {
      assertEquals(outcome(result), "ok");
    }
    this.model.restored({ store, rows });
    this.#rows = this.#newRows();
    this.#replica = Store.load(this.#rows, EMPTY_STATE, LIMITS);
    this.#replica.apply(entry);
  }

  #entry(store: Store, requests: readonly Request[]): AppliedEntry {
    const commands = requests.map((request, id) => (
      { origin: 1, id, caller: ANONYMOUS, writeId: null, request }
    ));
    const batch = {
      timeMs: this.#timeMs,
      wallTimeMs: this.#wallTimeMs,
      isFull: this.#isFull,
      commands,
    };
    return { index: store.appliedIndex + 1, term: this.#term, batch };
  }
}

/** Returns the names of what has happened. */
function run(seed: number, newRows: () => Rows): Iterable<string> {
  const run = new Run(seed, newRows);
  for (let step = 1; step <= ENTRIES; step++) {
    try {
      run.step();
    } catch (cause) {
      throw new Error(`Seed ${seed} fails in step ${step}`, { cause });
    }
  }
  return run.model.counts.keys();
}

Deno.test("queues: all controls follow the model, with full disks, restarts and restores", () => {
  // Fixed seeds, so that every run of this test finds the same faults. The next test varies them.
  const missing = new Set(COVERED);
  for (let seed = 1; seed <= 10 || missing.size > 0 && seed <= 50; seed++) {
    for (const what of run(seed, () => new FakeRows())) missing.delete(what);
  }
  assertEquals([...missing], []);
});

Deno.test("queues: a replica on SQLite makes the same choices as a replica in memory", () => {
  using files = new DisposableStack();
  const newRows = () =>
    files.adopt(new SqliteRows({ path: ":memory:" }), (rows) => rows.close());
  for (let seed = SEED; seed < SEED + 3; seed++) run(seed, newRows);
});

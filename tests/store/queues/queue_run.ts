/**
 * Random programs use a queue with all its controls, while quotas change, the disks fill up,
 * leaders change, the clock wavers, replicas restart and backups are restored. `queue_model.ts`
 * checks every entry, and `quota_model.ts` every request.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import { hasVersion17 } from "../../../base/version.ts";
import type { RestoreStep } from "../../../proto/generated/entry.ts";
import { type AppliedEntry, EMPTY_STATE, type Store } from "../../../store.ts";
import { ANONYMOUS } from "../../../store/users/caller.ts";
import { UNLIMITED } from "../../../store/catalogue/catalogue.ts";
import type { Request } from "../../../store/command.ts";
import { checkRequest } from "../../../store/operations/table.ts";
import type { Rows } from "../../../store/rows.ts";
import { Random } from "../../sim/random.ts";
import { FakeRows } from "../fake_rows.ts";
import { outcome, restoreSteps } from "../requests.ts";
import { QueueModel } from "./queue_model.ts";
import { QueueWorker } from "./queue_worker.ts";
import { drawQuota, QuotaModel } from "./quota_model.ts";
import { applyAtOnce, loadStore } from "../../harness/store.ts";

const START_MS = 3_600_000;

export interface QueueRunOptions {
  /** Creates the rows of the second replica. */
  readonly newRows: () => Rows;
  /** A model that has followed another log. The run must then begin with `restore`. */
  readonly model?: QueueModel;
}

/** One run: the model with its store, and a second replica that sometimes restarts. */
export class QueueRun {
  readonly model: QueueModel;
  readonly #random: Random;
  readonly #workers: QueueWorker[];
  readonly #newRows: () => Rows;
  readonly #admission: QuotaModel;
  /** The Unix time at which the log time was 0. */
  readonly #startMs: number;
  #quota = UNLIMITED;
  #rows: Rows;
  #replica: Store;
  #term: number;
  #timeMs: number;
  #wallTimeMs: number;
  #isDiskFull = false;
  /** The cluster version of the next log entries. It may only rise. */
  clusterVersion: number;

  constructor(
    seed: number,
    { newRows, model = new QueueModel() }: QueueRunOptions,
  ) {
    this.model = model;
    this.clusterVersion = model.store.clusterVersion || 13;
    this.#term = model.store.state.appliedTerm || 1;
    this.#timeMs = model.store.timeMs;
    this.#wallTimeMs = model.store.wallTimeMs || START_MS;
    this.#startMs = this.#wallTimeMs - this.#timeMs;
    this.#admission = new QuotaModel({
      store: () => model.store,
      quota: () => this.#quota,
      count: (what) => model.count(what),
    });
    const random = this.#random = new Random(seed, "queues");
    this.#workers = Array.from(
      { length: random.between(2, 4) },
      (_, at) => new QueueWorker(random, at + 1),
    );
    this.#newRows = newRows;
    this.#rows = newRows();
    this.#replica = loadStore(this.#rows, EMPTY_STATE, LIMITS);
  }

  step(): void {
    const random = this.#random;
    this.#timeMs += random.chance(10) ? 900 : random.pick([0, 10, 100]);
    // The time of day also goes back.
    this.#wallTimeMs = this.#startMs + this.#timeMs -
      (random.chance(100) ? 300 : 0);
    if (random.chance(30)) this.#term++;
    if (random.chance(this.#isDiskFull ? 100 : 20)) {
      this.#isDiskFull = !this.#isDiskFull;
    }
    if (random.chance(this.#quota === UNLIMITED ? 30 : 60)) {
      this.#quota = drawQuota(random, this.model.store);
    }
    const sent = Array.from(
      { length: random.below(4) },
      () => random.pick(this.#workers).next(this.model.store),
    );
    for (const request of sent) checkRequest(request, LIMITS);
    const releases = sent.map((request) => this.#admission.admit(request));
    const requests = sent.filter((_, at) => releases[at] !== null);
    if (random.chance(200)) requests.push(this.#planOverdue());
    const entry = this.#entry(this.model.store, requests);
    const { events } = this.model.apply(entry);
    for (const release of releases) release?.();
    const changes = events.map((event) => `${event.modRevision} ${event.key}`);
    assertEquals(new Set(changes).size, changes.length, "One change per key");
    applyAtOnce(this.#replica, entry);
    assertEquals(this.#replica.state.hash, this.model.store.state.hash);
    if (random.chance(50)) {
      this.#replica = loadStore(this.#rows, this.#replica.state, LIMITS);
    }
    if (random.chance(6)) {
      const revision = this.model.store.revision + 1000;
      this.restore(restoreSteps(this.model, { id: "restore", revision }));
    }
  }

  /** What a leader proposes for the schedules that have waited for room. */
  #planOverdue(): Request {
    const occurrences = Iterator.from(this.model.store.timers.cronTimers())
      .toArray()
      .flatMap((timer) => timer?.overdueMs ? timer : []);
    return { type: "planSchedules", occurrences };
  }

  /** Restores a backup of the present state into two new replicas, which replace the old ones. */
  restore(steps: readonly RestoreStep[]): void {
    const requests = steps.map((step) => ({ type: "restore", step } as const));
    const rows = new FakeRows();
    const store = loadStore(rows, EMPTY_STATE, LIMITS);
    const entry = this.#entry(store, requests);
    for (const { result } of applyAtOnce(store, entry).results) {
      assertEquals(outcome(result), "ok");
    }
    this.model.restored({ store, rows });
    this.#rows = this.#newRows();
    this.#replica = loadStore(this.#rows, EMPTY_STATE, LIMITS);
    applyAtOnce(this.#replica, entry);
  }

  #entry(store: Store, requests: readonly Request[]): AppliedEntry {
    const commands = requests.map((request, id) => (
      { origin: 1, id, caller: ANONYMOUS, writeId: null, request }
    ));
    const batch = {
      timeMs: this.#timeMs,
      wallTimeMs: this.#wallTimeMs,
      isFull: this.#isDiskFull || this.#admission.isUsedUp,
      clusterVersion: this.clusterVersion,
      cancelsEveryState: hasVersion17(this),
      commands,
    };
    return { index: store.appliedIndex + 1, term: this.#term, batch };
  }
}

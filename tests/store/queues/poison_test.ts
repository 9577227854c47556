/** A message that crashes every worker that starts it, among messages that are harmless. */

import { assert, assertEquals } from "@std/assert";
import type { QueueMessage } from "../../../proto/generated/kvstore.ts";
import type { Request } from "../../../store/command.ts";
import { emptyStore } from "../fake_rows.ts";
import { applyEntry, enqueue, raiseVersion, transact } from "../requests.ts";

const queue = "queue:jobs/";
const TICK_MS = 500;
const LEASE_TTL_MS = 3000;
/** Four losses until a message is always isolated, ten crashes until it is dead, and some slack. */
const CRASHES_PER_POISON_MAX = 16;

interface Fleet {
  readonly workers: number;
  readonly concurrency: number;
  readonly prefetch: number;
  /** How long a harmless job takes, give or take a half. */
  readonly jobMs: number;
  /** The TTL of the workers' leases. Default: `LEASE_TTL_MS`. */
  readonly ttlMs?: number;
  /** How long a poisonous job runs before it crashes its worker. Default: 0. */
  readonly crashAfterMs?: number;
  /** The number of poisonous messages. Every fifth of the first messages is one. Default: 1. */
  readonly poisons?: number;
}

/** One worker process. After a crash it starts again at once, with a new lease. */
interface Worker {
  lease: bigint;
  /** When the jobs that it has started will end, by their deliveries. */
  readonly endsMs: Map<number, number>;
}

/**
 * A store, and workers that take its messages while a sender keeps the queue from running empty.
 */
class Run {
  readonly store = emptyStore().store;
  crashes = 0;
  /** The longest time for which a message was ready although every worker could have started it. */
  heldUpMsMax = 0;
  #heldUpMs = 0;
  readonly #fleet: Fleet;
  readonly #workers: Worker[];
  #nowMs = 1_000_000;
  #lastLease = 0n;

  constructor(fleet: Fleet) {
    this.#fleet = fleet;
    this.#workers = Array.from({ length: fleet.workers }, () => ({
      lease: 0n,
      endsMs: new Map(),
    }));
    const defaults = { backoff: { pausesMs: [] } };
    const settings = { rateLimit: null, keep: null, defaults };
    this.#apply([
      transact({ type: "configureQueue", queue, ...settings }),
      ...this.#workers.map((worker) => this.#start(worker)),
      ...Array.from({ length: 5 * (fleet.poisons ?? 1) }, (_, at) => {
        const id = at % 5 === 1 ? `poison ${at}` : "";
        return transact(enqueue(queue, { id }));
      }),
    ]);
  }

  get status() {
    return this.store.queues.status(queue, this.#nowMs);
  }

  /** Lets some time pass, in which the workers do one log entry's worth of work. */
  tick({ isSending }: { isSending: boolean }): void {
    this.#nowMs += TICK_MS;
    const requests = this.#workers.flatMap((worker) => this.#work(worker));
    const { workers, concurrency } = this.#fleet;
    const missing = isSending ? workers * concurrency - this.status.ready : 0;
    for (let count = 0; count < missing; count++) {
      requests.push(transact(enqueue(queue)));
    }
    this.#apply(requests);
    this.#heldUpMs = this.#isHeldUp() ? this.#heldUpMs + TICK_MS : 0;
    this.heldUpMsMax = Math.max(this.heldUpMsMax, this.#heldUpMs);
  }

  /**
   * True if a message is ready, although each worker has a free handler, and runs no message that
   * was lost twice. Such a message may have its worker to itself.
   */
  #isHeldUp(): boolean {
    return this.status.ready > 0 && this.#workers.every(({ lease }) => {
      const held = this.#heldBy(lease);
      return held.length < this.#fleet.concurrency &&
        held.every(({ attempt }) => attempt <= 2);
    });
  }

  #heldBy(lease: bigint): QueueMessage[] {
    const range = { after: 0, bytesMax: Infinity };
    return this.store.queues.deliveries(queue, lease, range).messages;
  }

  #work(worker: Worker): Request[] {
    const { lease, endsMs } = worker;
    const { concurrency, jobMs, crashAfterMs = 0 } = this.#fleet;
    const requests: Request[] = [{ type: "keepAlive", lease }];
    for (const message of this.#heldBy(lease)) {
      const { id, delivery } = message;
      const isPoison = id.startsWith("poison");
      if (!endsMs.has(delivery) && endsMs.size < concurrency) {
        const runMs = isPoison
          ? crashAfterMs
          : jobMs * (0.5 + delivery % 7 / 6);
        endsMs.set(delivery, this.#nowMs + runMs);
      }
      if ((endsMs.get(delivery) ?? Infinity) > this.#nowMs) continue;
      if (isPoison) {
        this.crashes++;
        const sentThrough = this.store.queues.sequence;
        const stream = { queue, lease, stream: 1, sentThrough };
        requests.push({ type: "pauseListener", ...stream });
        return [...requests, this.#start(worker)];
      }
      endsMs.delete(delivery);
      requests.push(completion(lease, message));
    }
    return requests;
  }

  #start(worker: Worker): Request {
    const lease = worker.lease = ++this.#lastLease;
    worker.endsMs.clear();
    const { concurrency, prefetch } = this.#fleet;
    const limits = {
      ttlMs: this.#fleet.ttlMs ?? LEASE_TTL_MS,
      concurrency,
      prefetch,
    };
    const request = { queue, lease, holder: "", ...limits };
    return { type: "listen", request, stream: 1 };
  }

  #apply(requests: readonly Request[]): void {
    applyEntry(this.store, requests, this.#nowMs);
  }
}

function completion(lease: bigint, { id, delivery }: QueueMessage): Request {
  return transact({ type: "finish", queue, lease, id, delivery, errors: [] });
}

const FLEETS: readonly Fleet[] = [
  { workers: 1, concurrency: 5, prefetch: 0, jobMs: 500 },
  { workers: 1, concurrency: 1, prefetch: 5, jobMs: 500 },
  { workers: 4, concurrency: 3, prefetch: 0, jobMs: 1000 },
  // No listener becomes empty within the usual wait.
  { workers: 1, concurrency: 8, prefetch: 0, jobMs: 3000, ttlMs: 13_000 },
  { workers: 3, concurrency: 8, prefetch: 0, jobMs: 10_000 },
  { workers: 1, concurrency: 8, prefetch: 0, jobMs: 20_000 },
  { workers: 1, concurrency: 3, prefetch: 5, jobMs: 10_000 },
  // Harmless suspects start beside poisonous jobs that haven't crashed their worker yet.
  {
    workers: 1,
    concurrency: 8,
    prefetch: 0,
    jobMs: 10_000,
    crashAfterMs: 6000,
    poisons: 6,
  },
];

Deno.test("poison: a message that crashes its workers becomes the only dead letter", () => {
  // The cluster version rises at the start, among the first crashes, or never.
  const runs = [0, 3, Infinity].flatMap((raisedAtCrashes) =>
    FLEETS.map((fleet) => ({ ...fleet, raisedAtCrashes }))
  );
  for (const fleet of runs) {
    const run = new Run(fleet);
    const { poisons = 1 } = fleet;
    for (let tick = 0; tick < 5000 && run.status.dead < poisons; tick++) {
      if (
        run.crashes >= fleet.raisedAtCrashes && run.store.clusterVersion < 14
      ) {
        raiseVersion(run.store, 14);
      }
      run.tick({ isSending: true });
    }
    const what = `${JSON.stringify(fleet)} after ${run.crashes} crashes`;
    assertEquals(run.status.dead, poisons, what);
    assert(run.crashes <= poisons * CRASHES_PER_POISON_MAX, what);
    for (let tick = 0; tick < 2000; tick++) {
      if (run.status.ready + run.status.running === 0) break;
      run.tick({ isSending: false });
    }
    const { dead, enqueuedTotal, completedTotal } = run.status;
    const harmless = enqueuedTotal - poisons;
    assertEquals([dead, completedTotal], [poisons, harmless], what);
    assert(run.heldUpMsMax <= 2000, `${what}: ${run.heldUpMsMax} ms`);
  }
});

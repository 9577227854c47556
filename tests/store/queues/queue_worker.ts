/**
 * The requests of a program that uses the queue of `queue_model.ts` at random: it enqueues,
 * listens, reports, finishes, stops and crashes, and it changes the queue's settings and schedule.
 *
 * @module
 */

import type * as api from "../../../proto/generated/kvstore.ts";
import type { Store } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import type { Random } from "../../sim/random.ts";
import { atomic, enqueue, transact } from "../requests.ts";
import {
  COMPLETED,
  CRON_QUEUE,
  messagesIn,
  QUEUE as queue,
  SCHEDULE,
} from "./queue_model.ts";

const IDS = ["a", "b", "c", "d"];
/** The text is longer than what the store keeps of it on a full disk. */
const ERRORS = [{ name: "Error", message: "no".repeat(100), stack: "" }];
/** A value of this size tends to crash the worker that holds it. */
const POISON_BYTES = 13;

export class QueueWorker {
  readonly #random: Random;
  #lease: bigint;
  #stream = 0;
  /** Deliveries that it has seen. They may have ended since. */
  #seen: api.QueueMessage[] = [];

  /** `number` differs between workers. */
  constructor(random: Random, number: number) {
    this.#random = random;
    this.#lease = BigInt(number * 1_000_000);
  }

  /** `store` is the state of its node, which may be stale; undefined if the node is down. */
  next(store: Store | undefined): Request {
    const random = this.#random;
    const lease = this.#lease;
    if (store !== undefined && random.chance(800)) {
      this.#seen = messagesIn(store, "running")
        .filter(({ holder }) => holder === `${lease}`);
    }
    const isPoisoned = random.chance(500) &&
      this.#seen.some(({ value }) => value.length === POISON_BYTES);
    const kind = isPoisoned ? 1 : random.below(44);
    if (kind === 0) this.#lease++; // A crash, after which the old lease expires.
    if (kind === 1) return { type: "revoke", lease };
    if (kind === 2) {
      const stream = this.#stream - random.below(2);
      const sentThrough = this.#seen[0]?.delivery ?? 0;
      return { type: "pauseListener", queue, lease, stream, sentThrough };
    }
    if (kind === 3) {
      const startedDeliveries = this.#seen.slice(random.below(2)).map((
        { delivery },
      ) => delivery);
      const leave = random.chance(500);
      const stop = { queue, lease, startedDeliveries, leave };
      return transact({ type: "stopListening", ...stop });
    }
    if (kind === 4) return transact(this.#schedule());
    if (kind < 8) return transact(this.#configure());
    if (kind < 16) return this.#listen();
    const works = kind < 36 && this.#seen.length > 0;
    const others = Array.from(
      { length: random.below(2) + (works ? 0 : 1) },
      () => random.chance(700) ? this.#enqueue() : this.#change(),
    );
    const [first] = others;
    // Half of the single enqueues are commands of their own, and the others are transactions.
    const isCommand = !works && others.length === 1 && kind % 2 === 0;
    if (isCommand && first?.type === "enqueue") return first;
    return transact(...works ? this.#work() : [], ...others);
  }

  #listen(): Request {
    const request = {
      queue,
      lease: this.#lease,
      ttlMs: this.#random.pick([0, 1000, 3000, 3000]),
      concurrency: this.#random.between(1, 3),
      prefetch: this.#random.pick([0, 0, 2]),
      holder: `${this.#lease}`,
    };
    return { type: "listen", request, stream: ++this.#stream };
  }

  /** Reports, completes or fails a message. */
  #work(): api.Operation[] {
    const random = this.#random;
    const { id, delivery } = random.pick(this.#seen);
    const held = { queue, lease: this.#lease, id, delivery };
    if (random.chance(200)) {
      const progress = random.chance(800) ? { progress: this.#bytes(3) } : {};
      return [{ type: "report", ...held, ...progress }];
    }
    if (random.chance(300)) {
      const how = random.pick([
        {},
        {},
        { giveUp: true },
        { retryAfterMs: random.pick([0, 150]) },
      ]);
      return [{ type: "finish", ...held, errors: ERRORS, ...how }];
    }
    if (random.chance(100)) {
      return [{ type: "finish", ...held, errors: [], isUnstarted: true }];
    }
    const result = random.chance(500) ? { result: this.#bytes(500) } : {};
    return [
      { type: "finish", ...held, errors: [], ...result },
      atomic(COMPLETED, "1"),
    ];
  }

  #enqueue(): api.Operation {
    const random = this.#random;
    if (random.chance(500)) return this.#message();
    return {
      ...this.#message(),
      // Often names a running message, which an id chosen at random would seldom do.
      id: random.pick([...IDS, ...this.#seen.map(({ id }) => id)]),
      ...random.pick([{}, { keepIdMs: 0 }, { keepIdMs: 500 }]),
      rerun: random.chance(500),
    };
  }

  /** A message without an id. Each option may be absent, so that the queue's default applies. */
  #message(): api.Operation & { type: "enqueue" } {
    const random = this.#random;
    const { priority: _, ...message } = enqueue(queue, {
      value: this.#bytes(
        random.chance(100)
          ? random.pick([3000, POISON_BYTES])
          : random.below(5),
      ),
      delayMs: random.pick([0, 0, 0, 100, 700]),
      orderingKey: random.pick(["", "", "k", "kk"]),
      backoff: random.chance(200)
        ? null
        : { pausesMs: random.pick([[], [0], [200, 100]]) },
    });
    return {
      ...message,
      ...random.chance(500) && { priority: random.pick([0, -1, 1_000_000]) },
      ...random.chance(300) && { timeoutMs: random.pick([0, 1, 100]) },
    };
  }

  #bytes(length: number): Uint8Array {
    return new Uint8Array(length).fill(this.#random.below(256));
  }

  #change(): api.Operation {
    const random = this.#random;
    const change = { type: "changeMessages", queue, allThrough: 0 } as const;
    if (random.chance(150)) {
      return { ...change, action: "runSchedule", id: SCHEDULE };
    }
    if (random.chance(100)) {
      return { ...change, action: "clear", id: random.pick(IDS) };
    }
    if (random.chance(300)) {
      return { ...change, action: "promote", id: random.pick(IDS) };
    }
    const action = random.pick(["cancel", "drop", "retry"] as const);
    return random.chance(action === "cancel" ? 100 : 500)
      ? { ...change, action, id: "", allThrough: 2 ** 50 }
      : {
        ...change,
        action,
        id: random.pick([...IDS, ...this.#seen.map(({ id }) => id)]),
      };
  }

  /** Changes some settings. Pauses and rate limits are seldom, or few jobs would run. */
  #configure(): api.Operation {
    const random = this.#random;
    const sometimes = <Setting>(settings: readonly Setting[]) =>
      random.chance(400) ? random.pick(settings) : null;
    return {
      type: "configureQueue",
      queue,
      ...random.chance(700) && { isPaused: random.chance(150) },
      rateLimit: sometimes([
        { count: 0, perMs: 0 },
        { count: 0, perMs: 0 },
        { count: 1, perMs: 100 },
        { count: 3, perMs: 1000 },
      ]),
      defaults: sometimes<api.MessageDefaults>([
        { backoff: null },
        { backoff: { pausesMs: [50] }, keepIdMs: 300 },
        { backoff: null, priority: 5, timeoutMs: 10 },
      ]),
      keep: sometimes([
        { ageMs: 0, bytes: 0 },
        { ageMs: 400, bytes: 100_000 },
        { ageMs: 5000, bytes: 2000 },
      ]),
    };
  }

  /** The model doesn't follow cron expressions, but all replicas must agree on them. */
  #schedule(): api.Operation {
    const random = this.#random;
    const schedule = {
      type: "schedule",
      name: SCHEDULE,
      timeZone: "",
    } as const;
    if (random.chance(300)) {
      const cron = random.pick(["", "* * * * * *"]);
      const message = enqueue(CRON_QUEUE);
      return { ...schedule, message, cron, everyMs: 0, pileUp: true };
    }
    return {
      ...schedule,
      message: { ...this.#message(), delayMs: 0 },
      cron: "",
      everyMs: random.pick([0, 700, 700, 1100]),
      pileUp: random.chance(300),
    };
  }
}

/**
 * The requests of a program that uses the queue of `queue_model.ts` at random: it enqueues,
 * listens, finishes, stops and crashes.
 *
 * @module
 */

import type * as api from "../../../proto/generated/kvstore.ts";
import type { Store } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import type { Operation } from "../../../proto/generated/kvstore.ts";
import type { Random } from "../../sim/random.ts";
import { COMPLETED, messagesIn, QUEUE as queue } from "./queue_model.ts";
import { atomic, enqueue, transact } from "../requests.ts";

const IDS = ["a", "b", "c", "d"];
const ERRORS = [{ name: "Error", message: "no", stack: "" }];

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
    if (store !== undefined && random.chance(800)) {
      this.#seen = messagesIn(store, "running")
        .filter(({ holder }) => holder === `${this.#lease}`);
    }
    const lease = this.#lease;
    const kind = random.below(40);
    if (kind === 0) this.#lease++; // A crash.
    if (kind === 1) return { type: "revoke", lease };
    if (kind === 2) {
      const stream = this.#stream - random.below(2);
      const sentThrough = this.#seen[0]?.delivery ?? 0;
      return { type: "pauseListener", queue, lease, stream, sentThrough };
    }
    if (kind === 3) {
      const started = this.#seen.slice(random.below(2)).map(({ id }) => id);
      const leave = random.chance(500);
      return transact({ type: "stopListening", queue, lease, started, leave });
    }
    if (kind === 4) return transact(this.#schedule());
    if (kind < 12) return this.#listen();
    const finishes = kind < 32 && this.#seen.length > 0;
    const others = Array.from(
      { length: random.below(2) + (finishes ? 0 : 1) },
      () => random.chance(700) ? this.#enqueue() : this.#change(),
    );
    return transact(...finishes ? this.#finish() : [], ...others);
  }

  #listen(): Request {
    const request = {
      queue,
      lease: this.#lease,
      ttlMs: this.#random.pick([0, 1000, 3000, 3000]),
      concurrency: this.#random.between(1, 3),
      holder: `${this.#lease}`,
    };
    return { type: "listen", request, stream: ++this.#stream };
  }

  #finish(): Operation[] {
    const { id, delivery } = this.#random.pick(this.#seen);
    const lease = this.#lease;
    const finish = { type: "finish", queue, lease, id, delivery } as const;
    return this.#random.chance(300)
      ? [{ ...finish, errors: ERRORS }]
      : [{ ...finish, errors: [] }, atomic(COMPLETED, "1")];
  }

  #enqueue(): Operation {
    const random = this.#random;
    return enqueue(queue, {
      value: new Uint8Array(random.chance(50) ? 3000 : random.below(5)),
      id: random.chance(300) ? random.pick(IDS) : "",
      keepIdMs: random.pick([0, 500]),
      delayMs: random.pick([0, 0, 0, 100, 700]),
      priority: random.pick([0, 0, 0, -1, 1_000_000]),
      orderKey: random.pick(["", "", "k", "kk"]),
      backoff: { pausesMs: random.pick([[], [0], [200, 100]]) },
    });
  }

  #change(): Operation {
    const random = this.#random;
    const action = random.pick(["cancel", "drop", "retry"] as const);
    const isAll = random.chance(action === "cancel" ? 100 : 500);
    return {
      type: "changeMessages",
      queue,
      action,
      id: isAll ? "" : random.pick(IDS),
      allThrough: isAll ? 2 ** 50 : 0,
    };
  }

  /** The model doesn't follow schedules, but all replicas must agree on them. */
  #schedule(): Operation {
    const timing = this.#random.pick([
      { everyMs: 0, cron: "" },
      { everyMs: 700, cron: "" },
      { everyMs: 0, cron: "* * * * * *" },
    ]);
    const message = enqueue("queue:recurring/");
    const rest = { name: "tick", timeZone: "", pileUp: true };
    return { type: "schedule", message, ...timing, ...rest };
  }
}

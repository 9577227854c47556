/**
 * Compares what a call of the client library costs in a small and in a large database. It counts,
 * and never measures time. The nodes must run in this process, or their visits aren't seen.
 *
 *     using meter = new Meter(); // Before the clients connect.
 *     await meter.compare({ small: () => countIn(small), large: () => countIn(large) });
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { encode, Reader } from "../../../base/protobuf.ts";
import type { ClientCall } from "../../../client/transport/channel.ts";
import { SocketChannel } from "../../../client/transport/socket_channel.ts";
import { readPipelineRequest } from "../../../proto/generated/kvstore.ts";
import { Mvcc } from "../../../store/mvcc.ts";
import { newSortedSet, type SortedSet } from "../../../store/queues/head.ts";
import { countDuring, observe, wrap } from "../../costs/counters.ts";

export interface Cost {
  /** Each operation in a pipeline counts, because their batches depend on timing. */
  requests: number;
  /** The size of the messages that the clients have received. */
  bytes: number;
  /** The rows, keys, queues and messages that the nodes have looked at. */
  visits: number;
}

/** The same call in two databases. Both must be repeatable, and return equal answers. */
export interface Comparison {
  small(): Promise<unknown>;
  large(): Promise<unknown>;
  /** The counts that must grow. All others must not. Default: none. */
  readonly grows?: readonly (keyof Cost)[] | undefined;
}

const KINDS = ["requests", "bytes", "visits"] as const;
/**
 * Retries on a busy machine, races and work in the background change the counts of single rounds.
 * Real growth shows in every round, so one round with the expected counts is enough.
 */
const ROUNDS_MAX = 12;

/** Sees the calls that begin while it exists, so create it before the clients connect. */
export class Meter implements Disposable {
  readonly #spies = new DisposableStack();
  #cost: Cost = { requests: 0, bytes: 0, visits: 0 };

  constructor() {
    this.#spyOnCalls();
    this.#spyOnVisits();
  }

  /** Makes a call once. The cost includes all that this process does meanwhile. */
  async measure(
    call: () => Promise<unknown>,
  ): Promise<{ answer: unknown; cost: Cost }> {
    const cost = this.#cost = { requests: 0, bytes: 0, visits: 0 };
    let answer: unknown;
    const { total } = await countDuring(async () => {
      answer = await call();
    });
    const visits = cost.visits + total.rows + total.lookups + total.visits;
    return { answer, cost: { ...cost, visits } };
  }

  /** Throws unless the answers are equal, and exactly the expected counts grow. */
  async compare(comparison: Comparison): Promise<void> {
    const { grows = [] } = comparison;
    // A first call may also open a connection, or check the indexes of its collection.
    assertEquals(
      await comparison.large(),
      await comparison.small(),
      "The answers differ",
    );
    for (let round = 1;; round++) {
      const inSmall = await this.measure(comparison.small);
      const inLarge = await this.measure(comparison.large);
      assertEquals(inLarge.answer, inSmall.answer, "The answers differ");
      const small = inSmall.cost, large = inLarge.cost;
      const allowed = allowedAfter(small);
      const grown = KINDS.filter((kind) => large[kind] > allowed[kind]);
      if (
        KINDS.every((kind) => grown.includes(kind) === grows.includes(kind))
      ) return;
      const costs = JSON.stringify({ small, large });
      assert(
        round < ROUNDS_MAX,
        `Grown: [${grown}], expected: [${grows}]. ${costs}`,
      );
    }
  }

  [Symbol.dispose](): void {
    this.#spies.dispose();
  }

  #spyOnCalls(): void {
    this.#spies.use(
      wrap(
        SocketChannel.prototype,
        "call",
        (open, [method, handlers, settings]) => {
          const call: ClientCall = open(method, {
            onMessage: (message) => {
              this.#cost.bytes += message.length;
              handlers.onMessage(message);
            },
            onHeartbeat: () => handlers.onHeartbeat?.(),
            onEnd: (error) => handlers.onEnd(error),
          }, settings);
          if (method.path.endsWith("/Pipeline")) {
            wrap(call, "queue", (queue, [write]) => {
              // `write` also marks the operations as sent, so it must run only once.
              const message = encode(write, null);
              const request = readPipelineRequest(
                new Reader(message),
              );
              this.#cost.requests += request.operations.length;
              queue((writer) => writer.raw(message), message.length);
            });
          } else observe(call, "send", () => this.#cost.requests++);
          return call;
        },
      ),
    );
  }

  /** Adds the visits that bypass the rows and the order of keys: in queues, and of leased keys. */
  #spyOnVisits(): void {
    const count = () => this.#cost.visits++;
    const sets: SortedSet<unknown> = Object.getPrototypeOf(
      newSortedSet(() => 0),
    );
    const spies = [
      observe(sets, "nextHigherKey", count),
      observe(sets, "nextLowerKey", count),
      observe(sets, "getPairOrNextHigher", count),
      observe(sets, "entries", (_, entries) => observe(entries, "next", count)),
      observe(Mvcc.prototype, "leasedAfter", (_, page) => page.forEach(count)),
    ];
    for (const spy of spies) this.#spies.use(spy);
  }
}

/** Higher revisions take more bytes, and a search may look at a few more neighbours. */
function allowedAfter(small: Cost): Cost {
  return {
    requests: small.requests,
    bytes: 1.25 * small.bytes + 16,
    visits: 1.25 * small.visits + 16,
  };
}

/**
 * Compares what a call of the client library costs in a small and in a large database. It counts,
 * and never compares times. The nodes must run in this process, or their visits aren't seen.
 *
 *     using meter = new Meter(); // Before the clients connect.
 *     await meter.compare({ small: () => countIn(small), large: () => countIn(large) });
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { SYSTEM_CLOCK } from "../../../base/time/clock.ts";
import { encode, Reader } from "../../../base/encoding/protobuf.ts";
import type { ClientCall } from "../../../client/transport/channel.ts";
import { HistoryHold } from "../../../client/keys/history_hold.ts";
import { Endpoints } from "../../../client/transport/endpoints.ts";
import { LogPositions } from "../../../client/transport/log_positions.ts";
import { PendingOperation } from "../../../client/transport/pending_operation.ts";
import { SocketChannel } from "../../../client/transport/socket_channel.ts";
import { readPipelineRequest } from "../../../proto/generated/kvstore.ts";
import { FileBatches } from "../../../store/batch_cache.ts";
import { IndexLifecycle } from "../../../store/indexes/lifecycle.ts";
import { Run } from "../../../store/lsm/run.ts";
import { Mvcc } from "../../../store/versions/mvcc.ts";
import { newSortedSet, type SortedSet } from "../../../store/queues/head.ts";
import { countDuring, Counts, observe, wrap } from "../../costs/counters.ts";

export interface Cost {
  /** Each operation in a pipeline counts, because their batches depend on timing. */
  requests: number;
  /** The size of the messages that the clients have received. */
  bytes: number;
  /** The rows, keys, queues and messages that the nodes have looked at. */
  visits: number;
  /** The deleted keys that walks of runs have passed. */
  tombstones: number;
  /** The pages of runs that the nodes have read, also from the cache. */
  pages: number;
}

/** The same call in two databases. Both must be repeatable, and return equal answers. */
export interface Comparison {
  small(): Promise<unknown>;
  large(): Promise<unknown>;
  /**
   * The counts that must grow. All others must not, except that more visits may meet more
   * tombstones, and that both may take more pages. Default: none.
   */
  readonly grows?: readonly (keyof Cost)[] | undefined;
  /** How many more visits the large database may take, without counting as growth. Default: 0. */
  readonly extraVisits?: number | undefined;
}

const NO_COST: Cost = {
  requests: 0,
  bytes: 0,
  visits: 0,
  tombstones: 0,
  pages: 0,
};
const KINDS = Object.keys(NO_COST) as (keyof Cost)[];
/** The counts of the nodes' work. The other counts are taken at the clients. */
const NODE_KINDS = ["visits", "tombstones", "pages"] as const;
/** So long that no client sends a request again only because the machine is busy. */
const ATTEMPT_MS = 60_000;

/** Sees the calls that begin while it exists, so create it before the clients connect. */
export class Meter implements Disposable {
  readonly #spies = new DisposableStack();
  #cost = { ...NO_COST };
  #counts = new Counts();
  /** True while a client asks for the log index, as it does after some time without writes. */
  #isRefreshing = false;

  constructor() {
    this.#spyOnCalls();
    this.#spyOnVisits();
    this.#spyOnTombstones();
    this.#ignoreTimers();
    this.#ignorePagesOfRecounts();
    this.#removeClientTiming();
    // Each scan counts as a first one, although the comparison repeats its calls.
    this.#spies.use(wrap(FileBatches.prototype, "after", () => undefined));
  }

  /** The cost includes all that this process does meanwhile, except on timers. */
  async measure(
    call: () => Promise<unknown>,
  ): Promise<{ answer: unknown; cost: Cost }> {
    this.#cost = { ...NO_COST };
    let answer: unknown;
    await countDuring(async (counts) => {
      this.#counts = counts;
      answer = await call();
    });
    return { answer, cost: this.#total };
  }

  /**
   * Throws unless the answers are equal, and exactly the expected counts grow. Returns the cost in
   * the large database.
   */
  async compare(comparison: Comparison): Promise<Cost> {
    const { grows = [], extraVisits = 0 } = comparison;
    // A first call may also open a connection, or check the indexes of its collection.
    assertEquals(
      await comparison.large(),
      await comparison.small(),
      "The answers differ",
    );
    const inSmall = await this.measure(comparison.small);
    const inLarge = await this.measure(comparison.large);
    assertEquals(inLarge.answer, inSmall.answer, "The answers differ");
    const small = inSmall.cost, large = inLarge.cost;
    const allowed = allowedAfter(small, extraVisits);
    if (grows.includes("visits")) {
      allowed.tombstones = allowed.pages = Infinity;
    } else if (grows.includes("tombstones")) {
      allowed.pages += large.tombstones;
    }
    const grown = KINDS.filter((kind) => large[kind] > allowed[kind]);
    const costs = JSON.stringify({ small, large });
    assert(
      KINDS.every((kind) => grown.includes(kind) === grows.includes(kind)),
      `Grown: [${grown}], expected: [${grows}]. ${costs}`,
    );
    return large;
  }

  [Symbol.dispose](): void {
    this.#spies.dispose();
  }

  get #total(): Cost {
    const { rows, lookups, visits, pages } = this.#counts.total;
    return {
      ...this.#cost,
      visits: this.#cost.visits + rows + lookups + visits,
      pages: this.#cost.pages + pages,
    };
  }

  /** Takes back the work of the nodes' ticks. */
  #ignoreTimers(): void {
    const uncounted = (run: () => void) => () => {
      const before = this.#total;
      run();
      const after = this.#total;
      for (const kind of NODE_KINDS) {
        this.#cost[kind] -= after[kind] - before[kind];
      }
    };
    this.#spies.use(
      wrap(
        SYSTEM_CLOCK,
        "after",
        (after, [delayMs, run]) => after(delayMs, uncounted(run)),
      ),
    );
  }

  /**
   * After each log entry, also one of the node's own, the next status or tick counts the entries of
   * the indexes again. So timing decides who reads those pages. The visits still count.
   */
  #ignorePagesOfRecounts(): void {
    this.#spies.use(
      wrap(IndexLifecycle.prototype, "countsOf", (count, args) => {
        const before = this.#total.pages;
        const counts = count(...args);
        this.#cost.pages -= this.#total.pages - before;
        return counts;
      }),
    );
  }

  /** Keeps the requests that depend on the clients' clocks out of the counts. */
  #removeClientTiming(): void {
    const spies = [
      wrap(Endpoints.prototype, "followMembers", () => {}),
      wrap(HistoryHold.prototype, "renew", () => Promise.resolve()),
      wrap(
        Endpoints.prototype,
        "retry",
        (retry, [attempt, options]) =>
          retry(attempt, { ...options, firstAttemptMs: ATTEMPT_MS }),
      ),
      // Only with `usesFetch` does the extra time also apply while the node is silent.
      wrap(
        PendingOperation.prototype,
        "writeAttempt",
        (write, [writer, nowMs]) =>
          write(writer, nowMs, { extraMs: ATTEMPT_MS, usesFetch: true }),
      ),
      wrap(LogPositions.prototype, "refresh", (refresh, args) => {
        this.#isRefreshing = true;
        const refreshed = refresh(...args);
        this.#isRefreshing = false;
        return refreshed;
      }),
    ];
    for (const spy of spies) this.#spies.use(spy);
  }

  #spyOnCalls(): void {
    this.#spies.use(
      wrap(
        SocketChannel.prototype,
        "call",
        (open, [method, handlers, settings]) => {
          if (this.#isRefreshing) return open(method, handlers, settings);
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

  #spyOnTombstones(): void {
    this.#spies.use(
      wrap(
        Run.prototype,
        "iterate",
        (iterate, args) =>
          iterate(...args).map((item) => {
            if (!item.exists) this.#cost.tombstones++;
            return item;
          }),
      ),
    );
  }
}

/**
 * Higher revisions take more bytes, a search may look at a few more neighbours, and larger runs are
 * higher trees.
 */
function allowedAfter(small: Cost, extraVisits: number): Cost {
  return {
    requests: small.requests,
    bytes: 1.25 * small.bytes + 16,
    visits: 1.25 * small.visits + 16 + extraVisits,
    tombstones: 1.25 * small.tombstones + 16,
    pages: 2 * small.pages + 16 + extraVisits,
  };
}

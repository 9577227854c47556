/**
 * Queues that are declared for every tenant (`proto/formats/tenant.ts`). Each tenant's queue stays
 * an ordinary queue. The declaration is a queue without messages: its settings are the defaults of
 * the tenants' queues, and its listeners get the messages that no tenant's own listener takes.
 *
 * A new declaration, and a change of its settings, concern queues that no command names. So a
 * "sweep" visits all queues of the store, a part in each log entry, and treats the declaration's
 * queues as changed.
 *
 * @see docs/decisions.md#one-declaration-covers-every-tenant
 * @module
 */

import type { ConfigureQueueRequest } from "../../proto/generated/kvstore.ts";
import type { Ownership } from "../ownership.ts";
import { assign, type Assignment, type HandOutInput } from "./hand_out.ts";
import { baseOf, KIND, type QueueWriter } from "./keys.ts";
import type { MessageIndex, QueueIndex } from "./message_index.ts";
import { advanceWindow, countDeliveries, reopensAtMs } from "./rate_window.ts";
import type { StoredQueueSettings } from "./settings.ts";
import { TenantBacklog } from "./tenant_backlog.ts";

/** How many queues a sweep looks at in one log entry. Later commands wait meanwhile. */
const SWEPT_PER_ENTRY_MAX = 2000;
/** Sorts before the name of every queue. */
const SWEEP_START = "\0";

/**
 * Begins a sweep, or lets another sweep follow the running sweep. If each change began at the first
 * queue again, frequent changes would keep the sweep from ever reaching the last queues.
 */
function requestSweep({ state }: QueueIndex): void {
  state.sweepStart ||= SWEEP_START;
  state.sweepsAgain = state.sweepStart !== SWEEP_START;
}

/** What {@linkcode Declarations} needs from the store and the other parts of the queues. */
export interface DeclarationsNeeds {
  readonly index: MessageIndex;
  readonly writer: QueueWriter;
  readonly settings: StoredQueueSettings;
  readonly ownership: Pick<Ownership, "currentFilter">;
}

export class Declarations {
  readonly #index: MessageIndex;
  readonly #writer: QueueWriter;
  readonly #settings: StoredQueueSettings;
  readonly #ownership: DeclarationsNeeds["ownership"];

  constructor(parts: DeclarationsNeeds) {
    this.#index = parts.index;
    this.#writer = parts.writer;
    this.#settings = parts.settings;
    this.#ownership = parts.ownership;
  }

  /**
   * Writes the key that keeps a declaration in the store while it has no listeners and no settings.
   * Returns false if that key exists.
   */
  declare(declaration: QueueIndex): boolean {
    const key = baseOf(declaration.queue) + KIND.declared;
    if (this.#writer.mvcc.find(key) !== undefined) return false;
    this.#writer.put(key);
    requestSweep(declaration);
    return true;
  }

  /** Changes the settings of a declaration, or removes it. False if all stays as it is. */
  configure(declaration: QueueIndex, request: ConfigureQueueRequest): boolean {
    const key = baseOf(declaration.queue) + KIND.declared;
    const changes = request.undeclare
      ? [this.#writer.delete(key), this.#settings.remove(declaration)]
      : [this.declare(declaration), this.#settings.configure(request)];
    if (!changes.includes(true)) return false;
    // A pause or new defaults need no sweep: they make no queue hand out or discard a message.
    const { undeclare, isPaused, rateLimit, keep } = request;
    if (undeclare || isPaused === false || rateLimit || keep) {
      requestSweep(declaration);
    }
    return true;
  }

  /** Advances the sweep of a declaration, and returns the tenants' queues that it has passed. */
  sweep({ queue: path, state }: QueueIndex): QueueIndex[] {
    if (state.sweepStart === "") return [];
    const { heads } = this.#index;
    const names = heads.names(state.sweepStart).take(SWEPT_PER_ENTRY_MAX + 1)
      .toArray();
    state.sweepStart = names.length > SWEPT_PER_ENTRY_MAX ? names.pop()! : "";
    if (state.sweepStart === "" && state.sweepsAgain) {
      state.sweepStart = SWEEP_START;
      state.sweepsAgain = false;
    }
    return names.map((name) => heads.queue(name)!)
      .filter(({ declaration }) => declaration === path);
  }

  /**
   * Decides whether a tenant's queue waits in line for the declaration's listeners
   * (`tenant_lines.ts`), or waits for its rate limit. Call it after the queue's own listeners were
   * served in the Raft term `term`, and then save the queue's state.
   */
  lineUp(queue: QueueIndex, term: number): void {
    const { state } = queue;
    const hasWork = queue.count("ready") > 0 &&
      this.#index.heads.declarationOf(queue) !== undefined;
    const waits = hasWork && this.#allowanceOf(queue, term) > 0;
    // The line is sorted by `lineRunning`, and then by `lineTurn`, which tells since when the queue
    // waits. A queue that waits already keeps its turn. The turn 0 means that it isn't in line.
    state.lineTurn = waits ? state.lineTurn || this.#index.nextSequence() : 0;
    state.lineRunning = waits ? queue.count("running") : 0;
  }

  /**
   * How many messages of a tenant the declaration's listeners may get now. If the rate limit allows
   * none, it sets the queue's timer. A pause of the declaration doesn't count here, so that the
   * tenants keep their places in line.
   */
  #allowanceOf(queue: QueueIndex, term: number): number {
    if (this.isForeign(queue) || this.#settings.ownOf(queue).isPaused) return 0;
    const { rateLimit } = this.#settings.of(queue);
    if (rateLimit === null) return Infinity;
    const { nowMs } = this.#writer;
    const allowed = advanceWindow(queue.state, rateLimit, { nowMs, term });
    if (allowed === 0) {
      queue.state.wakeAtMs = reopensAtMs(queue.state, rateLimit);
    }
    return allowed;
  }

  /** True for a queue, or a message, that a split has given to another shard. */
  isForeign({ queue }: Pick<QueueIndex, "queue">): boolean {
    return this.#ownership.currentFilter?.(queue) === false;
  }

  /**
   * Like `planHandOut`, for the listeners of a declaration. After the assignments, the caller must
   * also treat the `visited` queues as changed.
   */
  planHandOut(
    declaration: QueueIndex,
    input: HandOutInput,
  ): { assignments: Assignment[]; visited: Iterable<QueueIndex> } {
    const { nowMs, term } = input;
    const { state } = declaration;
    const backlog = new TenantBacklog(declaration, {
      index: this.#index,
      allowanceOf: (queue) => this.#allowanceOf(queue, term),
    });
    const assignments = assign(declaration, { input, backlog });
    for (const [queue, { taken: count }] of backlog.visited) {
      const { rateLimit } = this.#settings.of(queue);
      if (rateLimit) countDeliveries(queue.state, rateLimit, { nowMs, count });
    }
    // An unfinished search or sweep sets the declaration's timer to now, so that the work goes on
    // even if no command arrives.
    if (backlog.isCutShort || state.sweepStart !== "") state.wakeAtMs = nowMs;
    return { assignments, visited: backlog.visited.keys() };
  }
}

/**
 * The ready messages of all tenants of a declaration, for one hand-out: the assignment of messages
 * to listeners at the end of a log entry.
 *
 * The tenants' queues wait in a _line_ (`tenant_lines.ts`), sorted by two fields of their state:
 * first by `lineRunning`, the number of their running messages, and then by `lineTurn`, which is
 * usually the store's sequence when they began to wait. `file` moves a queue to the place that
 * these fields name, and `unfile` takes the queue out of the line until its next `file`.
 *
 * 1. `declarations.ts` creates the backlog, and passes it to `hand_out.ts`.
 * 2. `hand_out.ts` chooses a listener, and calls `peek` to see the next message for it.
 * 3. If it assigns that message, it calls `take`, and the tenant lines up again. But the message
 *    may be a _suspect_, which may be what crashes its listeners, and so waits to run alone. If the
 *    suspect can't run yet, `hand_out.ts` calls `skipSuspects` instead. Then it repeats from 2.
 * 4. Afterwards, the `visited` queues count as changed, and `declarations.ts` decides for each
 *    whether it stays in the line or returns to it. If the search `isCutShort`, the declaration's
 *    timer is set to now, so that another hand-out goes on.
 *
 * So the work grows with the messages that are handed out, and with the tenants whose suspects must
 * wait, but not with all tenants.
 *
 * @module
 */

import type { Key } from "../range.ts";
import { type Backlog, QueueBacklog, type SuspectWait } from "./backlog.ts";
import { type Head, isSuspect } from "./head.ts";
import type { ListenerLoad, ListenerLoads } from "./listener_loads.ts";
import type { MessageIndex, QueueIndex } from "./message_index.ts";

/**
 * One hand-out drops at most this many tenants from the line that may get no message any more.
 * After a split, half of the line belongs to another shard.
 */
const DROPS_MAX = 1000;
/**
 * A hand-out passes the same tenants again for each message (see `peek`), and can't pause, so it
 * ends after this many passes. But it first gives one message, or each later hand-out would end at
 * the same tenant.
 */
const PASSES_MAX = 20_000;

/** What {@linkcode TenantBacklog} needs from the other parts of the queues. */
export interface TenantBacklogNeeds {
  readonly index: Pick<
    MessageIndex,
    "lines" | "nextSequence" | "clusterVersion"
  >;
  /** How many messages of a tenant's queue may be handed out now. */
  readonly allowanceOf: (queue: QueueIndex) => number;
}

export class TenantBacklog implements Backlog {
  /** The number of tenants in line when the hand-out began, which stands in for the messages. */
  readonly size: number;
  /**
   * The queues that were first in line. Their places have changed: save their states afterwards.
   */
  readonly visited = new Map<QueueIndex, QueueBacklog>();
  readonly #declaration: Key;
  readonly #index: TenantBacklogNeeds["index"];
  readonly #allowanceOf: TenantBacklogNeeds["allowanceOf"];
  /** What the suspects wait for, once this hand-out skips them; null until then. */
  #suspectWait: SuspectWait | null = null;
  readonly #listeners: ListenerLoads;
  /**
   * How many messages this hand-out has assigned so far, by listener and queue. It counts only for
   * listeners that have a limit per tenant.
   */
  readonly #planned = new Map<string, number>();
  /** The queue of the message that `peek` returned last. */
  #peeked: QueueIndex | undefined;
  #hasTaken = false;
  #drops = 0;
  #passes = 0;

  constructor(
    declaration: QueueIndex,
    { index, allowanceOf }: TenantBacklogNeeds,
  ) {
    this.size = index.lines.lengthOf(declaration.queue);
    this.#declaration = declaration.queue;
    this.#listeners = declaration.listeners;
    this.#index = index;
    this.#allowanceOf = allowanceOf;
  }

  /** True if the search has stopped early, and must go on in the next log entry. */
  get isCutShort(): boolean {
    return this.#drops === DROPS_MAX ||
      (this.#hasTaken && this.#passes >= PASSES_MAX);
  }

  get hasSuspects(): boolean {
    const next = this.#index.lines.first(this.#declaration)?.first("ready");
    return this.#suspectWait !== null ||
      (next !== undefined && isSuspect(next, this.#index));
  }

  /**
   * Searches the line from its front. For each tenant, the first rule that applies decides:
   *
   * 1. The listener holds its limit of the tenant's messages: the search _passes_ the tenant, which
   *    keeps its place for other listeners.
   * 2. The tenant has a next message within its allowance, and that message needn't wait as a
   *    suspect: the search returns the message.
   * 3. Otherwise, the tenant leaves the line for the rest of this hand-out. That counts as a _drop_
   *    if the tenant had no ready message or no allowance from the start.
   *
   * After `skipSuspects`, the kind of wait decides about the messages behind a suspect. The wait
   * for another suspect, "isolation", takes as long as a job, so the tenant's other messages go on.
   * The wait for a listener to become empty, "drain", is brief. The tenant then falls under rule 3
   * but keeps its turn, or other tenants would fill that listener again.
   */
  peek(listener: ListenerLoad): Head | undefined {
    const { lines } = this.#index;
    let passed: QueueIndex | undefined;
    while (!this.isCutShort) {
      const queue = passed
        ? lines.after(passed)
        : lines.first(this.#declaration);
      if (queue === undefined) break;
      if (this.#holdsEnough(listener, queue)) {
        passed = queue;
        this.#passes++;
        continue;
      }
      this.#peeked = queue;
      const backlog = this.visited.get(queue) ?? this.#visit(queue);
      if (this.#suspectWait === "isolation") {
        backlog.skipSuspects();
        // A tenant with only suspects would otherwise be in the way of every later hand-out.
        queue.state.lineTurn = this.#index.nextSequence();
      }
      const head = backlog.peek();
      if (
        head && (this.#suspectWait === null || !isSuspect(head, this.#index))
      ) return head;
      lines.unfile(queue);
    }
    return undefined;
  }

  /** True if a listener has reached `tenantCredits`, its limit for the messages of one tenant. */
  #holdsEnough(listener: ListenerLoad, { queue }: QueueIndex): boolean {
    const { name, tenantCredits } = listener;
    if (tenantCredits === Infinity) return false;
    const planned = this.#planned.get(name + queue) ?? 0;
    return this.#listeners.heldOfTenant(listener, queue) + planned >=
      tenantCredits;
  }

  take({ name, tenantCredits }: ListenerLoad): void {
    const { lines } = this.#index;
    const queue = this.#peeked!;
    if (tenantCredits !== Infinity) {
      const key = name + queue.queue;
      this.#planned.set(key, (this.#planned.get(key) ?? 0) + 1);
    }
    this.#hasTaken = true;
    this.visited.get(queue)!.take();
    queue.state.lineTurn = this.#index.nextSequence();
    queue.state.lineRunning++;
    lines.file(queue);
  }

  skipSuspects(wait: SuspectWait): void {
    this.#suspectWait = wait;
  }

  #visit(queue: QueueIndex): QueueBacklog {
    const backlog = new QueueBacklog(
      queue,
      this.#allowanceOf(queue),
      this.#index,
    );
    this.visited.set(queue, backlog);
    if (backlog.size === 0) this.#drops++;
    return backlog;
  }
}

/**
 * The ready messages of all tenants of a declaration, for one hand-out. `hand_out.ts` calls `peek`
 * to see the next message for a listener, and `take` once it has assigned that message.
 *
 * The tenants' queues wait in a _line_ (`tenant_lines.ts`), sorted by two fields of their state:
 * first by `lineRunning`, the number of their running messages, and then by `lineTurn`, which is
 * usually the store's sequence when they began to wait. `file` moves a queue to the place that
 * these fields name, and `unfile` takes the queue out of the line until its next `file`.
 *
 * The first tenant in line gives one message, and lines up again. So the work grows with the
 * messages that are handed out, and with the tenants whose suspects must wait, but not with all
 * tenants.
 *
 * A _suspect_ is a message that may be what crashes its listeners, and so waits to run alone
 * (`hand_out.ts`).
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
 * A hand-out _passes_ a tenant if the listener already holds its limit of that tenant's messages.
 * It passes the same tenants again for each message, and can't pause, so it ends after this many
 * passes. But it first gives one message, or each later hand-out would end at the same tenant.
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
      // "isolation", the wait for another suspect, takes as long as a job, so the tenant's other
      // messages go on. "drain", the wait for a listener to become empty, is brief. The tenant then
      // keeps its turn, or other tenants would fill that listener again.
      if (this.#suspectWait === "isolation") {
        backlog.skipSuspects();
        // A tenant with only suspects would otherwise be in the way of every later hand-out.
        queue.state.lineTurn = this.#index.nextSequence();
      }
      const head = backlog.peek();
      if (
        head && (this.#suspectWait === null || !isSuspect(head, this.#index))
      ) return head;
      // The tenant has no message for this hand-out. Its queue is in `visited`, so the caller
      // decides afterwards whether the queue returns to the line.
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

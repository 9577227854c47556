/**
 * Decides which ready messages go to which listeners at the end of a log entry. It looks only at
 * their heads (`head.ts`). Messages go in the order of their priorities, and then of their turns.
 * Each message goes to the listener that holds the fewest.
 *
 * Free handlers are served before any listener prefetches. A paused queue hands out nothing, and a
 * queue with a rate limit no more than that allows (`rate_window.ts`).
 *
 * A _suspect_ is a message whose listeners were lost four times: their leases ended while they held
 * it. So it may be what crashes them. When its turn comes, it is _isolated_, and runs alone on an
 * empty listener: if that listener is lost too, the store knows which message to blame. At most
 * half of the listeners do so at once, while the others skip the suspects.
 *
 * The work grows with the messages that are handed out, not with the backlog or the listeners.
 *
 * @see docs/decisions.md#the-store-hands-out-the-messages-of-queues
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { QueueSettings } from "../../proto/generated/kvstore.ts";
import { type Backlog, QueueBacklog } from "./backlog.ts";
import { type Head, isSuspect, suspicionOf } from "./head.ts";
import type {
  ListenerLimits,
  ListenerLoad,
  ListenerLoads,
  Room,
} from "./listener_loads.ts";
import type { QueueIndex } from "./queue_index.ts";
import { advanceWindow, countDeliveries, reopensAtMs } from "./rate_window.ts";

/** How long a listener gets no messages, so that it becomes empty and can run a suspect alone. */
const DRAIN_MS = 2000;
/** A job is quick if it completes within this time after its hand-out. */
const QUICK_JOB_MS = 50;
/**
 * After a quick job has completed, its queue's next jobs are expected to be quick for this long.
 */
const QUICK_FOR_MS = 100;
/**
 * While jobs are quick, the messages of one log entry are divided among this many listeners, and
 * among more only if these lack room. Spreading them over all listeners would be slower: each
 * listener's batch costs a response, a request and another response, which take as long as several
 * quick jobs.
 */
const QUICK_BATCHES = 2;
/**
 * A plan ends at this many messages, and the next log entry goes on. A hundred listeners can have
 * room for a million messages, and planning can't pause.
 */
const ASSIGNMENTS_MAX = LIMITS.listenerConcurrencyMax;

export interface HandOutInput {
  /**
   * The queue's listeners, sorted by name. Pass the same array until a listener changes, and then a
   * new array. Each new array costs time in proportion to its length.
   */
  readonly listeners: readonly ListenerLimits[];
  readonly settings: QueueSettings;
  /** The Unix time of the log entry. */
  readonly nowMs: number;
  /** The Raft term of the log entry. */
  readonly term: number;
  /** The store's cluster version, which decides which messages are suspects. */
  readonly clusterVersion: number;
  /**
   * Chooses among equally busy listeners. It must vary between entries, but not between replicas.
   */
  readonly rotation: number;
}

/** A message and the listener that gets it. */
export interface Assignment {
  readonly head: Head;
  /** The name of the listener. */
  readonly holder: string;
  /** True for an isolated suspect: its listener gets no further message while the suspect runs. */
  readonly isAlone: boolean;
}

/**
 * Notes in `queue.state` whether the queue's jobs are quick. Call it when a running message
 * completes, before its head changes.
 */
export function noteCompletion(
  queue: QueueIndex,
  head: Head,
  nowMs: number,
): void {
  const isQuick = nowMs - head.deliveredAtMs < QUICK_JOB_MS;
  queue.state.quickUntilMs = isQuick ? nowMs + QUICK_FOR_MS : 0;
}

/**
 * True during the `spanMs` before the Unix time `endMs`. An end that is further away was set before
 * the clocks were set back, and doesn't count.
 */
function isWithin(
  endMs: number,
  { nowMs, spanMs }: { nowMs: number; spanMs: number },
): boolean {
  return nowMs < endMs && endMs - nowMs <= spanMs;
}

/**
 * Chooses the messages to hand out, and their listeners. It changes no message: the caller must
 * carry out all assignments, and save `queue.state`. If messages are held back until a certain
 * time, that time is in `queue.state.wakeAtMs`, and the caller must call again then.
 */
export function planHandOut(
  queue: QueueIndex,
  input: HandOutInput,
): Assignment[] {
  const { state } = queue;
  const { settings: { rateLimit }, nowMs } = input;
  const ready = queue.count("ready");
  const allowed = rateLimit ? advanceWindow(state, rateLimit, input) : Infinity;
  const isServed = ready > 0 && input.listeners.length > 0;
  const backlog = isServed ? new QueueBacklog(queue, allowed, input) : null;
  const assignments = assign(queue, { input, backlog });
  if (rateLimit && isServed && canHandOut(queue, input)) {
    countDeliveries(state, rateLimit, { nowMs, count: assignments.length });
    if (assignments.length === allowed && ready > allowed) {
      // Nothing can be handed out before then, so an earlier time would be of no use.
      state.wakeAtMs = reopensAtMs(state, rateLimit);
    }
  }
  return assignments;
}

/** Divides a backlog among the listeners of a queue or a declaration. Null is an empty backlog. */
export function assign(
  queue: QueueIndex,
  { input, backlog }: { input: HandOutInput; backlog: Backlog | null },
): Assignment[] {
  queue.state.wakeAtMs = 0;
  if (backlog !== null) {
    queue.listeners.refresh(input.listeners);
    if (canHandOut(queue, input)) {
      return new Plan(queue, { input, backlog }).assign();
    }
  }
  queue.state.drainingSinceMs = 0;
  return [];
}

function canHandOut(queue: QueueIndex, { settings }: HandOutInput): boolean {
  return !settings.isPaused && queue.listeners.size > 0;
}

function canIsolateNow(
  listeners: ListenerLoads,
  listener: ListenerLoad,
): boolean {
  const isolatingMax = Math.max(1, Math.floor(listeners.size / 2));
  return listener.held === 0 && listeners.isolating < isolatingMax;
}

/** False if a listener would get no suspect before the run of another suspect ends. */
export function acceptsSuspect(
  listeners: ListenerLoads,
  listener: ListenerLoad,
): boolean {
  return listeners.isolating === 0 || canIsolateNow(listeners, listener);
}

/** One hand-out to the listeners of one queue or declaration, while it is being planned. */
class Plan {
  readonly #queue: QueueIndex;
  readonly #input: HandOutInput;
  readonly #nowMs: number;
  /** Of equally busy listeners, the listener with this rank is served first. */
  readonly #firstRank: number;
  readonly #assignments: Assignment[] = [];
  readonly #backlog: Backlog;

  constructor(
    queue: QueueIndex,
    { input, backlog }: { input: HandOutInput; backlog: Backlog },
  ) {
    const { nowMs, rotation } = input;
    this.#queue = queue;
    this.#input = input;
    this.#backlog = backlog;
    this.#nowMs = nowMs;
    // Scrambles the rotation. If it grew in steps of the number of listeners, the same listener
    // would always be first.
    this.#firstRank = (Math.imul(rotation, 0x9e3779b1) >>> 16) %
      queue.listeners.size;
  }

  /**
   * Each round takes the least busy listener with room, and gives it a batch of the next messages,
   * or decides about a suspect. A batch is one message, unless jobs are quick. The plan ends when
   * no listener has room, when the backlog offers no further message, or at `ASSIGNMENTS_MAX`.
   */
  assign(): Assignment[] {
    const { state, listeners } = this.#queue;
    const backlog = this.#backlog;
    const nowMs = this.#nowMs;
    const areJobsQuick = isWithin(state.quickUntilMs, {
      nowMs,
      spanMs: QUICK_FOR_MS,
    });
    const batchSize = areJobsQuick
      ? Math.ceil(backlog.size / QUICK_BATCHES)
      : 1;
    while (true) {
      const listener = listeners.leastBusy("handler", this.#firstRank) ??
        listeners.leastBusy("prefetch", this.#firstRank);
      if (listener === undefined) break;
      const head = backlog.peek(listener);
      if (head === undefined) {
        if (listener.tenantCredits === Infinity) break;
        // This listener may hold only `tenantCredits` messages of one tenant. Other listeners may
        // take the tenants that it has passed, so the plan goes on without this listener.
        listeners.setAside(listener);
        continue;
      }
      if (this.#assignments.length >= ASSIGNMENTS_MAX) {
        state.wakeAtMs = nowMs;
        break;
      }
      if (isSuspect(head, this.#input)) this.#placeSuspect(listener, head);
      else this.#assignBatch(listener, batchSize);
    }
    if (!backlog.hasSuspects) state.drainingSinceMs = 0;
    return this.#assignments;
  }

  /** Gives a listener the next messages, at most `countMax`, and stops before a suspect. */
  #assignBatch(listener: ListenerLoad, countMax: number): void {
    const { name: holder, held, credits, prefetch } = listener;
    const room: Room = held < credits ? "handler" : "prefetch";
    const free = credits + (room === "prefetch" ? prefetch : 0) - held;
    let count = 0;
    for (; count < countMax && count < free; count++) {
      const head = this.#backlog.peek(listener);
      if (head === undefined || isSuspect(head, this.#input)) break;
      this.#assignments.push({ head, holder, isAlone: false });
      this.#backlog.take(listener);
    }
    this.#queue.listeners.plan(listener, count);
  }

  /**
   * Assigns the suspect whose turn has come, or else skips all suspects for the rest of this plan.
   * `listener` is the least busy listener with room. The first rule that applies decides:
   *
   * 1. If the least busy listener is empty, and one more listener may isolate, it gets the suspect.
   * 2. If a listener already isolates a suspect, the suspects wait, and other messages pass them.
   * 3. For two seconds, the suspects wait likewise, and the least busy listener "drains": it gets
   *    nothing, so that it can become empty.
   * 4. After that, the suspect gets a free handler as soon as there is one, and runs beside the
   *    messages that the listener still holds. That listener gets nothing new while the suspect
   *    runs, and the suspect is blamed if the listener is lost (`listeners.ts`). In a busy queue
   *    with long jobs, a message that crashes its listeners would otherwise never be blamed, and
   *    would crash them for ever.
   *
   * Before cluster version 14, a message with two or three losses is an "early suspect". It follows
   * the first three rules, but runs like any message after the two seconds.
   */
  #placeSuspect(listener: ListenerLoad, head: Head): void {
    const { state, listeners } = this.#queue;
    if (canIsolateNow(listeners, listener)) {
      state.drainingSinceMs = 0;
      return this.#assignSuspect(listener, { head, isAlone: true });
    }
    if (listeners.isolating > 0) {
      // A listener that isolates a suspect can take the next suspect afterwards.
      return this.#backlog.skipSuspects("isolation");
    }
    // The start of the wait lies in the future if the clocks were set back.
    if (state.drainingSinceMs === 0 || state.drainingSinceMs > this.#nowMs) {
      state.drainingSinceMs = this.#nowMs;
    }
    const endMs = state.drainingSinceMs + DRAIN_MS;
    const isAlone = suspicionOf(head) === "full";
    if (this.#nowMs < endMs) state.wakeAtMs = endMs;
    else if (!isAlone || listener.held < listener.credits) {
      // An isolated suspect needs a free handler, or it could be blamed before it has started. The
      // wait for that handler holds nothing up, because all handlers are busy meanwhile.
      return this.#assignSuspect(listener, { head, isAlone });
    }
    this.#backlog.skipSuspects("drain");
    // Ignores the rotation, or equally busy listeners would take turns and none would become empty.
    listeners.setAside(
      listeners.leastBusy("handler", 0) ?? listeners.leastBusy("prefetch", 0)!,
    );
  }

  #assignSuspect(
    listener: ListenerLoad,
    { head, isAlone }: Omit<Assignment, "holder">,
  ): void {
    this.#assignments.push({ head, holder: listener.name, isAlone });
    this.#backlog.take(listener);
    if (isAlone) this.#queue.listeners.planAlone(listener);
    else this.#queue.listeners.plan(listener, 1);
  }
}

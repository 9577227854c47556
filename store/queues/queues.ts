/**
 * The queues of a store. This module connects their parts, runs their timers, and hands out
 * messages. In a log entry, `runTimers` comes first, then the commands, and then `endEntry`. The
 * lease of a listener can end before the timers, or in a command: see `followExpiries`.
 *
 * Messages have tables and an index of their own (`message_index.ts`), so a job takes no revision
 * and leaves no history. Listeners, schedules and settings change rarely, and are keys (`keys.ts`).
 * A queue is in the index for as long as it has a message, a key, or a delivery that counts against
 * the rate limit of its declaration.
 *
 * A declaration is a queue without messages. Its listeners get the messages that the tenants' own
 * listeners don't take (`tenant_lines.ts`), and `declarations.ts` defines its sweeps.
 *
 * @module
 */

import { MIB } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK } from "../../base/resources/work.ts";
import { EVERY_TENANT, isDeclaration } from "../../proto/formats/tenant.ts";
import type {
  ChangeMessagesRequest,
  ConfigureQueueRequest,
  QueueChangeResponse,
} from "../../proto/generated/kvstore.ts";
import type { Keys } from "../keys.ts";
import type { LogEntryRules } from "../entry_rules.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import type { Ownership } from "../ownership.ts";
import { isSteps, type MaybeSteps } from "../budgets/maybe_steps.ts";
import type { Key } from "../range.ts";
import type { StoreState } from "../rows.ts";
import { Capacities } from "./capacities.ts";
import { changeMessages, PAGE_MESSAGES, PAGE_WORK } from "./change_messages.ts";
import { type MessageObserver, QueueChanges } from "./changes.ts";
import { Declarations } from "./declarations.ts";
import { type Assignment, type HandOutInput, planHandOut } from "./hand_out.ts";
import { KeptMessages } from "./kept_messages.ts";
import {
  baseOf,
  baseOfKey,
  basesIn,
  firstKeys,
  KIND,
  queueOf,
  QueueWriter,
  rangeWith,
} from "./keys.ts";
import { Listeners } from "./listeners.ts";
import { type MessageIndex, QueueIndex, workOn } from "./message_index.ts";
import { Messages } from "./messages.ts";
import { clearWindow, emptiesAtMs } from "./rate_window.ts";
import { Schedules, type SchedulesNeeds } from "./schedules.ts";
import { setsAny, StoredQueueSettings } from "./settings.ts";
import { TOPIC, Topics } from "./topics.ts";

/**
 * How many delays and other timers end with one log entry; the rest end with the next entries. If a
 * million messages became due in one entry, all later commands would wait for many seconds.
 */
const TIMERS_PER_ENTRY_MAX = 5000;
/**
 * The same for the occurrences of schedules, and the size of their messages. The schedules of all
 * tenants are often due at the same moment.
 */
const OCCURRENCES_PER_ENTRY_MAX = { count: 100, bytes: 4 * MIB } as const;

/** The price of opening a queue, mostly for the memory of its index. */
const NEW_QUEUE_WORK = 12;

/** One operation of a transaction. What `change` returns is copied into `result`. */
export interface QueueChange {
  readonly result: object;
  readonly change: (queues: Queues) => MaybeSteps<object>;
}

/** What {@linkcode Queues} needs from the store. */
export interface QueuesNeeds {
  readonly mvcc: Mvcc;
  readonly keys: Keys;
  readonly messageIndex: MessageIndex;
  readonly state: Pick<StoreState, "wallTimeMs">;
  readonly ownership: Pick<Ownership, "currentFilter">;
  readonly rules: Pick<LogEntryRules, "isFull" | "cancelsEveryState">;
  readonly closedTenants: SchedulesNeeds["closedTenants"];
}

/** The log entry that is being applied. */
interface Entry {
  readonly index: number;
  readonly term: number;
}

export class Queues {
  /** Writes the keys of queues. Its `begin` chooses the revision of the changes that follow. */
  readonly writer: QueueWriter;
  readonly messages: Messages;
  readonly listeners: Listeners;
  readonly schedules: Schedules;
  readonly topics = new Topics();
  readonly #keys: Keys;
  readonly #index: MessageIndex;
  readonly #settings: StoredQueueSettings;
  /**
   * The queues that {@linkcode endEntry} will serve. Its `open` adds a queue to the index if
   * necessary, and notes it as changed, so that call has an effect even if its result isn't used.
   */
  readonly #changes: QueueChanges;
  readonly #kept: KeptMessages;
  readonly #declarations: Declarations;
  readonly #capacities: Capacities;
  readonly #rules: QueuesNeeds["rules"];

  constructor(store: QueuesNeeds, observer?: MessageObserver) {
    const { stepBudget } = this.#keys = store.keys;
    this.#rules = store.rules;
    const index = this.#index = store.messageIndex;
    const writer = this.writer = new QueueWriter(store);
    const settings = this.#settings = new StoredQueueSettings({
      index,
      writer,
    });
    const parts = {
      index,
      writer,
      settings,
      stepBudget,
      ownership: store.ownership,
      topics: this.topics,
    };
    const changes = this.#changes = new QueueChanges(index, observer);
    const kept = this.#kept = new KeptMessages(parts);
    const messages = this.messages = new Messages({ ...parts, changes, kept });
    const declarations = this.#declarations = new Declarations(parts);
    this.#capacities = new Capacities(parts);
    this.listeners = new Listeners({
      ...parts,
      capacities: this.#capacities,
      keys: store.keys,
      changes,
      messages,
      declarations,
    });
    const { closedTenants } = store;
    this.schedules = new Schedules({
      ...parts,
      changes,
      messages,
      closedTenants,
    });
  }

  /**
   * Makes the changes of one transaction, whose keys get `revision`. Messages have no history in
   * which readers could skip these changes during a pause, so readers wait for the last change.
   */
  *changeTogether(
    changes: readonly QueueChange[],
    revision: number,
  ): Steps<void> {
    const keys = this.#keys;
    this.writer.begin(revision);
    this.#index.isInTransaction = true;
    for (const { result, change } of changes) {
      if (keys.stepBudget.meter(WORK.lookup)) yield;
      const work = change(this);
      Object.assign(result, isSteps(work) ? yield* work : work);
      if (keys.hasUpkeep) yield* keys.finishUpkeep();
    }
    this.#index.isInTransaction = false;
  }

  /** The work of adding a message, a schedule or a setting to a queue. */
  workToChange(queue: Key): number {
    return this.#index.heads.queue(queue) ? WORK.message : NEW_QUEUE_WORK;
  }

  /** The most work of a request that cancels, drops or clears messages. */
  workToRemove({ queue, id }: ChangeMessagesRequest): number {
    if (id === "") return PAGE_WORK;
    const heads = this.#index.heads.queue(queue);
    const rerun = heads?.rerunOf(id), head = rerun ?? heads?.find(id);
    // A cancel also marks the running message for which a rerun waits.
    const marking = rerun && this.#rules.cancelsEveryState ? WORK.message : 0;
    return head === undefined ? WORK.lookup : workOn(head) + marking;
  }

  /** True if a full disk or quota must refuse a request for {@linkcode configure}. */
  needsRoomFor(request: ConfigureQueueRequest): boolean {
    const queue = this.#index.heads.queue(request.queue);
    if (queue !== undefined && !this.#isUnused(queue)) {
      return setsAny(request) && this.#settings.wouldChange(queue, request);
    }
    // Pausing or declaring ever new names would add keys without a limit.
    return request.isPaused || setsAny(request) ||
      (isDeclaration(request.queue) && !request.undeclare);
  }

  /** Cancels, promotes, drops, retries or clears messages, or lets a schedule occur now. */
  change(
    request: ChangeMessagesRequest,
    rules: Pick<LogEntryRules, "cancelsEveryState"> = this.#rules,
  ): QueueChangeResponse {
    const queue = this.#index.heads.queue(request.queue);
    if (queue === undefined) return { count: 0 };
    if (request.action !== "runSchedule") {
      if (request.id === "") {
        this.#keys.stepBudget.spend(PAGE_MESSAGES * WORK.visit);
      }
      return changeMessages(request, { queue, messages: this.messages, rules });
    }
    return { count: Number(this.schedules.runNow(queue.queue, request.id)) };
  }

  /** Changes the settings of a queue. Returns false if they stay as they are. */
  configure(request: ConfigureQueueRequest): boolean {
    const queue = this.#changes.open(request.queue);
    return isDeclaration(request.queue)
      ? this.#declarations.configure(queue, request)
      : this.#settings.configure(request);
  }

  /**
   * Removes a small part of a queue, and returns the number of removed things; 0 if at most
   * listeners are left. Schedules go first, because they would add messages. Settings go last, so
   * that a paused queue hands out nothing meanwhile.
   */
  empty(name: Key): number {
    const queue = this.#changes.open(name);
    const base = baseOf(name);
    this.writer.begin();
    const schedules = rangeWith(base + KIND.schedule);
    const [schedule] = firstKeys(this.writer.mvcc, schedules, 1);
    if (schedule !== undefined) {
      return Number(
        this.schedules.remove(base, schedule.key.slice(base.length + 1)),
      );
    }
    const all = { queue: name, id: "", allThrough: Number.MAX_SAFE_INTEGER };
    // Waiting messages go before running messages. Otherwise, each step would make room in the
    // listeners, which would get further jobs, and run them even after the queue is gone.
    for (const action of ["cancel", "clear"] as const) {
      const { count } = this.change(
        { ...all, action },
        { cancelsEveryState: false },
      );
      if (count > 0) return count;
    }
    clearWindow(queue.state);
    return Number(this.#settings.remove(queue));
  }

  /**
   * Like {@linkcode empty}, for a queue that belongs to another shard. Its listeners go, too, but
   * after the messages, because a running message must have a listener.
   */
  discard(name: Key): number {
    const count = this.empty(name);
    if (count > 0) return count;
    const queue = this.#changes.open(name);
    const { length: listeners } = this.listeners.limits(queue);
    this.listeners.removeAll(queue);
    return listeners;
  }

  /**
   * Reacts to the keys of queues that have lost their lease: a lost listener gives back its
   * messages. Call it before the next command, which would otherwise find messages that are held by
   * no listener.
   */
  *followExpiries(): Steps<void> {
    if (!this.#keys.hasEndedBookkeeping) return;
    this.writer.begin();
    for (const { key } of this.#keys.takeEndedBookkeeping()) {
      if (this.#keys.stepBudget.meter(WORK.row)) yield;
      const base = baseOfKey(key);
      const kind = key[base.length];
      if (kind === KIND.listener) {
        const name = key.slice(base.length + 1);
        yield* this.listeners.lose(queueOf(base), name);
      }
    }
  }

  /** The Unix time at which {@linkcode runTimers} next has work; Infinity if never. */
  get nextDueMs(): number {
    return Math.min(this.#index.heads.nextDueMs, this.writer.mvcc.nextTimerMs);
  }

  /** True if {@linkcode runTimers} has work to do in the current log entry. */
  get isTimerDue(): boolean {
    return this.nextDueMs <= this.writer.nowMs;
  }

  /**
   * Makes delayed messages ready, discards completed messages whose time is over, and wakes the
   * queues that were held back until now. Then it lets the due schedules occur. For such waits, as
   * at a rate limit, a queue has a timer of its own, `state.wakeAtMs`. The time 0 means that this
   * timer isn't set.
   */
  *runTimers(): Steps<void> {
    const index = this.#index;
    const { stepBudget } = this.#keys;
    const { nowMs } = this.writer;
    for (let count = 0; count < TIMERS_PER_ENTRY_MAX; count++) {
      const due = index.heads.firstDue(nowMs);
      if (due === undefined) break;
      if (stepBudget.meter(WORK.row)) yield;
      const queue = this.#changes.open(due.queue);
      if (due instanceof QueueIndex) {
        queue.state.wakeAtMs = 0;
        index.saveState(queue);
        yield* this.#kept.trim(queue);
      } else if (due.state === "delayed") this.messages.becomeDue(queue, due);
      else this.#kept.expire(queue, due);
    }
    yield* this.#runSchedules();
  }

  /** Lets the schedules occur that have been due for the longest time. */
  *#runSchedules(): Steps<void> {
    const { mvcc, nowMs } = this.writer;
    const max = OCCURRENCES_PER_ENTRY_MAX;
    let bytes = 0;
    this.writer.begin();
    for (let count = 0; count < max.count && bytes < max.bytes; count++) {
      if (mvcc.nextTimerMs > nowMs) break;
      if (this.#keys.stepBudget.meter(WORK.row)) yield;
      bytes += this.schedules.occur(mvcc.nextTimer);
    }
  }

  /**
   * Call when the clocks have jumped. A queue that is held back until a time of day then computes
   * that time again, or it would stand still for as long as the clocks were set back.
   */
  clocksJumped(): void {
    for (const { queue } of this.#index.heads.waitingQueues()) {
      this.#changes.open(queue);
    }
  }

  /**
   * Call in the log entry that raises the cluster version to 14. An _early suspect_ is a message
   * whose listeners were lost two or three times. Before version 14, it may have to wait for a
   * listener without other jobs (`hand_out.ts`). From then on it is an ordinary message, but
   * without this call, it would wait until something changes its queue. Only queues with listeners
   * are served, so the writes don't grow with the number of tenants.
   */
  *releaseEarlySuspects(): Steps<void> {
    const { heads } = this.#index;
    for (const name of heads.names("")) {
      if (this.#keys.stepBudget.meter(WORK.lookup)) yield;
      const queue = heads.queue(name)!;
      const mayHaveAny = queue.hasEarlySuspects || isDeclaration(name);
      if (mayHaveAny && this.listeners.limits(queue).length > 0) {
        this.#changes.open(name);
      }
    }
  }

  /** Call at a split. Both successors would otherwise report the totals of each declaration. */
  resetDeclaredTotals(): void {
    for (const name of this.#index.heads.names(EVERY_TENANT)) {
      if (!isDeclaration(name)) return;
      const { state } = this.#changes.open(name);
      state.enqueued = state.completed = state.failed = 0;
    }
  }

  /** True if {@linkcode endEntry} has work to do. */
  get hasChanged(): boolean {
    return !this.#changes.isEmpty;
  }

  /**
   * Call after the last command of a log entry. It _serves_ each queue that has changed: it
   * discards the completed messages beyond the queue's bounds, and hands ready messages to
   * listeners. During a restore it does neither, because a part of the queue may not be loaded yet.
   */
  *endEntry(entry: Entry & { isRestoring: boolean }): Steps<void> {
    const { nowMs } = this.writer;
    let declarations: Set<QueueIndex> | undefined;
    for (const queue of entry.isRestoring ? [] : this.#changes.queues()) {
      const declaration = isDeclaration(queue.queue)
        ? queue
        : this.#index.heads.declarationOf(queue);
      if (declaration !== undefined) {
        (declarations ??= new Set()).add(declaration);
      }
      if (this.#keys.stepBudget.meter(WORK.row)) yield;
      if (this.#kept.trimAtMs(queue) <= nowMs) yield* this.#kept.trim(queue);
      if (queue === declaration) continue;
      if (this.#kept.hasExcessResults(queue)) {
        yield* this.#kept.trimResults(queue);
      }
      yield* this.#serve(queue, entry);
    }
    // Declarations come last, when all their tenants have lined up.
    for (const declaration of declarations ?? []) {
      if (this.#kept.hasExcessResults(declaration)) {
        const trimmed = yield* this.#kept.trimResults(declaration);
        yield* this.#serveEach(trimmed, entry);
      }
      yield* this.#serveTenants(declaration, entry);
    }
    this.#changes.clear();
  }

  /** Hands messages to the queue's own listeners, and leaves the rest to its declaration. */
  *#serve(queue: QueueIndex, entry: Entry): Steps<void> {
    const input = this.#inputOf(queue, entry);
    // Only the window of a rate limit sets `state.term` (`rate_window.ts`).
    const hasLostLimit = !input.settings.rateLimit && queue.state.term !== 0;
    if (hasLostLimit) clearWindow(queue.state);
    yield* this.#deliver(queue, planHandOut(queue, input));
    this.#declarations.lineUp(queue, entry.term);
    this.#saveOrClose(queue);
  }

  /**
   * Serves the next queues of a sweep, which may line up. Then it hands messages of the queues in
   * line to the declaration's listeners, and serves the queues that this hand-out has visited.
   */
  *#serveTenants(declaration: QueueIndex, entry: Entry): Steps<void> {
    const swept = this.#declarations.sweep(declaration)
      .filter((queue) => !this.#onlyWaitsInLine(queue));
    yield* this.#serveEach(swept, entry);
    const { assignments, visited } = this.#declarations
      .planHandOut(declaration, this.#inputOf(declaration, entry));
    yield* this.#deliver(declaration, assignments);
    yield* this.#serveEach(visited, entry);
    yield* this.#capacities.noteExhaustion(declaration);
    this.#saveOrClose(declaration);
  }

  /**
   * True if new settings of the declaration can't affect a tenant's queue before its turn comes.
   * The queue is in line, keeps no completed messages, and has no listeners of its own. Serving
   * such queues would write the row of every waiting tenant again at each `resume`.
   */
  #onlyWaitsInLine(queue: QueueIndex): boolean {
    return queue.state.lineTurn !== 0 && queue.keptBytes === 0 &&
      this.listeners.limits(queue).length === 0;
  }

  *#serveEach(queues: Iterable<QueueIndex>, entry: Entry): Steps<void> {
    for (const queue of queues) {
      if (this.#keys.stepBudget.meter(WORK.row)) yield;
      yield* this.#serve(queue, entry);
    }
  }

  /**
   * Saves a queue's state, with a timer for any trimming that is left. It _closes_ an unused queue
   * instead, which removes it from the index, unless a sweep or a rate limit still needs that
   * state.
   */
  #saveOrClose(queue: QueueIndex): void {
    const { state } = queue;
    const trimAtMs = this.#kept.hasExcessResults(queue)
      ? this.writer.nowMs
      : this.#kept.trimAtMs(queue);
    if (trimAtMs < (state.wakeAtMs || Infinity)) state.wakeAtMs = trimAtMs;
    // A declaration stays until its sweep has ended: `sweepStart` says where the sweep continues.
    if (state.sweepStart === "" && this.#isUnused(queue)) {
      // If the queue forgot its recent deliveries, a tenant could evade the declaration's rate
      // limit by enqueueing one message at a time.
      const { rateLimit } = this.#settings.of(queue);
      const remembers = rateLimit && !this.#declarations.isForeign(queue);
      state.wakeAtMs = remembers ? emptiesAtMs(state, rateLimit) : 0;
      if (state.wakeAtMs === 0) return this.#index.close(queue);
    }
    this.#index.saveState(queue);
  }

  #inputOf(queue: QueueIndex, entry: Entry): HandOutInput {
    return {
      listeners: this.listeners.limits(queue),
      settings: this.#settings.of(queue),
      nowMs: this.writer.nowMs,
      term: entry.term,
      clusterVersion: this.#index.clusterVersion,
      rotation: entry.index,
    };
  }

  /** Carries out the assignments to the listeners of a queue or a declaration. */
  *#deliver(
    queue: QueueIndex,
    assignments: readonly Assignment[],
  ): Steps<void> {
    let signalled = "";
    for (const assignment of assignments) {
      // Each delivery counts its own work, so the meter only has to say when to pause.
      if (this.#keys.stepBudget.meter(0)) yield;
      this.messages.deliver(queue, assignment);
      if (assignment.holder === signalled) continue;
      signalled = assignment.holder;
      this.topics.add(TOPIC.delivered(queue.queue, signalled));
    }
  }

  /** True if a queue has neither messages nor keys. */
  #isUnused(queue: QueueIndex): boolean {
    return queue.isEmpty && this.listeners.limits(queue).length === 0 &&
      this.writer.mvcc.count(rangeWith(baseOf(queue.queue)), 0) === 0;
  }

  /**
   * Removes all listeners and makes their messages ready again. Call it at the end of a restore:
   * the restored listeners were connected to the old cluster, and would never finish their
   * messages.
   */
  *restored(): Steps<void> {
    const { stepBudget } = this.#keys;
    this.schedules.unplanned.load();
    for (const base of basesIn(() => this.writer.mvcc)) {
      if (stepBudget.meter(WORK.row)) yield;
      this.#index.open(queueOf(base));
    }
    this.writer.begin();
    for (const name of this.#index.heads.names("")) {
      if (stepBudget.meter(WORK.row)) yield;
      const queue = this.#changes.open(name);
      this.messages.endRestoredDeliveries(queue);
      this.listeners.removeAll(queue);
    }
  }
}

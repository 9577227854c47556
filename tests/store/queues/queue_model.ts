/**
 * What a queue must do. The model follows the log next to a store, and compares all results and all
 * messages with that store after each entry. This module follows commands, leases and listeners;
 * the other models in this folder know the messages, the hand-out and a schedule.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import type { MessageRow } from "../../../proto/generated/entry.ts";
import type * as api from "../../../proto/generated/kvstore.ts";
import { type Applied, applyAtOnce, loadStore } from "../../harness/store.ts";
import {
  type AppliedEntry,
  EMPTY_STATE,
  type Result,
  type Store,
} from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { baseOf, KIND } from "../../../store/queues/keys.ts";
import { FakeRows } from "../fake_rows.ts";
import { dueLeases, leasesEndedByEntry } from "../deadlines/lease_ends.ts";
import { outcome } from "../requests.ts";
import { HandOutModel, type ListenerRoom } from "./hand_out_model.ts";
import {
  type Delivery,
  type Message,
  MessageModel,
  type Situation,
} from "./message_model.ts";
import { MessageReplay } from "./message_replay.ts";
import { ScheduleModel } from "./schedule_model.ts";

/** The model ignores other queues. */
export const QUEUE = "app/queue:jobs/";
/** The only schedule that the queue may have. It must have an interval. */
export const SCHEDULE = "tick";
/** Each completion adds 1 to this key, in its transaction. */
export const COMPLETED = "completed";
/** A queue that only has a cron schedule. The model knows it only as a user of the quota. */
export const CRON_QUEUE = "queue:recurring/";
/** What an unfinished message counts as in a quota of keys. */
export const KEYS_PER_MESSAGE = 2;

interface Listener extends ListenerRoom {
  readonly stream: number;
  /** The deliveries that it has held since before its current stream. */
  readonly earlier: ReadonlySet<number>;
}

/** Sessions return these without applying the write. */
const NOT_APPLIED = [
  "OVERLOADED",
  "SEQUENCE_STALE",
  "SESSION_EXPIRED",
  "OUT_OF_ORDER",
];
const STATES = [
  "ready",
  "blocked",
  "delayed",
  "running",
  "dead",
  "completed",
] as const;
const NO_SETTINGS: api.QueueSettings = {
  isPaused: false,
  rateLimit: null,
  defaults: null,
  keep: null,
};
const TIMER = baseOf(QUEUE) + KIND.timer + SCHEDULE;

/** The messages of a state, in the store's order. */
export function messagesIn(
  store: Store,
  state: api.QueueMessageState,
  queue: string = QUEUE,
): api.QueueMessage[] {
  const messages: api.QueueMessage[] = [];
  let start = "";
  do {
    const page = store.queues.messages({
      queue,
      state,
      start,
      limit: 7,
      seesDeclaration: true,
    });
    messages.push(...page.messages);
    start = page.next;
  } while (start !== "");
  return messages;
}

export class QueueModel {
  /** The store that is compared with the model, and its rows. A restore replaces both. */
  rows: FakeRows = new FakeRows();
  store: Store = loadStore(this.rows, EMPTY_STATE, LIMITS);
  /** How often each kind of event has happened. */
  readonly counts = new Map<string, number>();
  readonly #situation = {
    nowMs: 0,
    isFull: false as boolean,
    cancelsEveryState: false as boolean,
    clusterVersion: 0,
    settings: NO_SETTINGS,
    isKept: (id: string): boolean =>
      this.store.queues.message(QUEUE, id)?.state === "completed",
    count: (what: string): void => this.count(what),
  } satisfies Situation;
  readonly #listeners = new Map<bigint, Listener>();
  readonly #leases = new Map<bigint, { ttlMs: number; deadlineMs: number }>();
  readonly #writes = new Set<string>();
  readonly #messages = new MessageModel(this.#situation);
  readonly #schedule = new ScheduleModel(this.#situation, this.#messages);
  readonly #handOut = new HandOutModel(
    this.#situation,
    this.#messages,
    this.#listeners,
  );
  #replay = new MessageReplay(this.rows.messages);

  /** Adds an event to `counts`. */
  count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  }

  /** Applies an entry to the store and to the model. Throws if they differ. */
  apply(entry: AppliedEntry): Applied {
    const lastTimeMs = this.store.timeMs;
    const applied = applyAtOnce(this.store, entry);
    const { timeMs, wallTimeMs: nowMs, clusterVersion } = this.store;
    const isFull = entry.batch?.isFull ?? false;
    Object.assign(this.#situation, { nowMs, isFull, clusterVersion });
    this.#situation.cancelsEveryState = entry.batch?.cancelsEveryState ?? false;
    const isExpiryPaused = entry.batch?.isExpiryPaused ?? false;
    const times = { lastTimeMs, timeMs, isExpiryPaused };
    this.#endLeases(leasesEndedByEntry(this.#leases, times));
    if (entry.batch !== null) {
      this.#messages.passTime();
      this.#schedule.passTime();
    }
    for (const [at, command] of entry.batch?.commands.entries() ?? []) {
      const { result } = applied.results[at]!;
      const { writeId: id, request } = command;
      const name = `${id?.client} ${id?.sequence}`;
      if (result.type === "error" && NOT_APPLIED.includes(result.code)) {
        continue;
      }
      if (request.type === "expire" && !isExpiryPaused) {
        const late = dueLeases(this.#leases, timeMs);
        if (late.length > 0) this.count("leases ended late");
        this.#endLeases(late);
      }
      if (id !== null && this.#writes.has(name)) continue;
      this.#writes.add(name);
      this.#command(request, result);
    }
    const stored = this.rows.messages.all();
    this.#replay.follow(entry.index, stored);
    this.#endEntry(entry.term, stored);
    return applied;
  }

  /**
   * Continues with a store into which a backup of the present store was restored, at the present
   * time. Throws unless that store has the same messages, with the running messages ready again.
   */
  restored({ store, rows }: { store: Store; rows: FakeRows }): void {
    this.store = store;
    this.rows = rows;
    this.#replay = new MessageReplay(rows.messages);
    for (const message of this.#messages.inState("running")) {
      this.#situation.count("restored");
      this.#messages.release(message, "unstarted");
    }
    this.#listeners.clear();
    this.#forgetHistory();
    this.#endEntry(store.state.appliedTerm, rows.messages.all());
  }

  #endEntry(term: number, stored: readonly MessageRow[]): void {
    const { queues } = this.store;
    this.#messages.trim(queues.status(QUEUE, 0).completed);
    this.#handOut.follow(this.#newDeliveries(stored), term);
    if (this.#isUnused) this.#forgetHistory();
    const timer = Iterator.from(this.store.timers.cronTimers())
      .find((timer) => timer?.timer === TIMER);
    this.#schedule.timerRevision = timer?.revision ?? null;
    this.#compareMessages();
    this.#compareQueue();
    this.#compareQuotaKeys();
  }

  /** True if the queue doesn't exist, because it has nothing to store. */
  get #isUnused(): boolean {
    return this.#messages.isEmpty && this.#listeners.size === 0 &&
      !this.#schedule.exists && isSame(this.#situation.settings, NO_SETTINGS);
  }

  #forgetHistory(): void {
    const totals = { enqueuedTotal: 0, completedTotal: 0, failedTotal: 0 };
    this.#messages.totals = totals;
    this.#handOut.rate.reset();
  }

  // ---------------------------------------------------------------- commands

  #command(request: Request, result: Result): void {
    switch (request.type) {
      case "revoke":
        return this.#endLease(request.lease);
      case "listen":
        return this.#listen(request.request, request.stream, result);
      case "pauseListener":
        return this.#endStream(request);
      case "planSchedules":
        return request.occurrences.filter(({ timer }) => timer === TIMER)
          .forEach(({ revision }) => this.#schedule.plan(revision));
      case "transact":
        return this.#transact(request.then, result);
      case "enqueue":
        assert(result.type === "enqueue", JSON.stringify(result));
        this.#situation.count("enqueue command");
        return this.#enqueue(request, result);
    }
  }

  #enqueue(request: api.EnqueueRequest, result: api.EnqueueResponse): void {
    assertEquals(result.isNew, this.#messages.enqueue(request, result.id));
  }

  #transact(operations: readonly api.Operation[], result: Result): void {
    const isStale = operations.some((operation) =>
      (operation.type === "finish" || operation.type === "report") &&
      this.#held(operation) === undefined
    );
    if (isStale) {
      assertEquals(outcome(result), "MESSAGE_NOT_HELD");
      return this.#situation.count("not held");
    }
    const usesCancelled = operations.some((operation) =>
      (operation.type === "finish" || operation.type === "report") &&
      this.#held(operation)!.isCancelled
    );
    if (usesCancelled && operations.some(({ type }) => type !== "finish")) {
      assertEquals(outcome(result), "MESSAGE_NOT_HELD");
      return this.#situation.count("commit of a cancelled job");
    }
    const needsRoom = operations.some((operation) =>
      (operation.type === "changeMessages" &&
        operation.action === "runSchedule") ||
      (operation.type === "configureQueue" && this.#needsRoom(operation))
    );
    if (needsRoom && this.#situation.isFull) {
      return assertEquals(outcome(result), "QUOTA_EXCEEDED");
    }
    assert(result.type === "transact", JSON.stringify(result));
    for (const [at, operation] of operations.entries()) {
      const got = result.results[at]!;
      if (operation.type === "enqueue" && got.type === "enqueue") {
        this.#enqueue(operation, got);
      }
      const count = this.#operate(operation);
      if (count === null) continue;
      assertEquals(got, { type: operation.type, count } as object);
    }
  }

  /** Returns the `count` that the operation's result must have; null if the model doesn't know. */
  #operate(operation: api.Operation): number | null {
    switch (operation.type) {
      case "finish":
        this.#finish(this.#held(operation)!, operation);
        return 1;
      case "report":
        this.#messages.report(this.#held(operation)!, operation.progress);
        return 1;
      case "changeMessages":
        return operation.action === "runSchedule"
          ? Number(this.#schedule.runNow(operation.id))
          : this.#messages.change(operation);
      case "stopListening":
        return this.#stopListening(operation);
      case "configureQueue":
        return Number(this.#configure(operation));
      case "schedule":
        if (operation.message.queue === QUEUE) {
          this.#schedule.declare(operation);
        }
        return null;
      default:
        return null;
    }
  }

  #held(name: api.ReportRequest): Message | undefined {
    return this.#messages.heldBy(name.lease).find(({ id, delivery }) =>
      id === name.id && delivery!.number === name.delivery
    );
  }

  #finish(message: Message, request: api.FinishRequest): void {
    if (request.errors.length > 0) return this.#messages.fail(message, request);
    if (request.isUnstarted) {
      this.#situation.count("given back");
      return this.#takeBack(message);
    }
    if (!message.isCancelled) {
      this.#situation.count(COMPLETED);
      this.#handOut.completed(message);
    }
    this.#messages.complete(message, request.result);
  }

  #takeBack(message: Message): void {
    this.#handOut.rate.giveBack(message.delivery!.atMs);
    this.#messages.release(message, "unstarted");
  }

  /** A pause of a queue in use, a removal of settings and a repetition need no room. */
  #needsRoom(request: api.ConfigureQueueRequest): boolean {
    if (request.isPaused && this.#isUnused) return true;
    const { rateLimit, defaults, keep } = request;
    const setsAny = [rateLimit, defaults, keep]
      .some((setting) => Object.values(setting ?? {}).some(Boolean));
    return setsAny &&
      !isSame(this.#situation.settings, this.#settingsAfter(request));
  }

  #settingsAfter(request: api.ConfigureQueueRequest): api.QueueSettings {
    const old = this.#situation.settings;
    /** An absent setting stays, and an empty setting is removed. */
    const merge = <Setting extends object>(
      given: Setting | null,
      current: Setting | null,
    ) =>
      given === null
        ? current
        : Object.values(given).some(Boolean)
        ? given
        : null;
    return {
      isPaused: request.isPaused ?? old.isPaused,
      rateLimit: merge(request.rateLimit, old.rateLimit),
      defaults: merge(request.defaults, old.defaults),
      keep: merge(request.keep, old.keep),
    };
  }

  #configure(request: api.ConfigureQueueRequest): boolean {
    const old = this.#situation.settings;
    const settings = this.#situation.settings = this.#settingsAfter(request);
    if (!isSame(old.rateLimit, settings.rateLimit)) this.#handOut.rate.reset();
    return !isSame(old, settings);
  }

  // ---------------------------------------------------------------- listeners

  #listen(request: api.ListenRequest, stream: number, result: Result): void {
    const { lease, concurrency, prefetch = 0 } = request;
    const { timeMs } = this.store;
    const ttlMs = this.#leases.get(lease)?.ttlMs ?? request.ttlMs;
    const isRefused = ttlMs === 0 ||
      dueLeases(this.#leases, timeMs).includes(lease);
    assertEquals(result.type, isRefused ? "error" : "done");
    if (isRefused) return;
    this.#leases.set(lease, { ttlMs, deadlineMs: timeMs + ttlMs });
    this.#setListener(lease, { concurrency, prefetch, stream });
  }

  #setListener(lease: bigint, listener: Omit<Listener, "earlier">): void {
    const earlier = this.#messages.heldBy(lease)
      .map(({ delivery }) => delivery!.number);
    this.#listeners.set(lease, { ...listener, earlier: new Set(earlier) });
  }

  #endStream(request: Request & { type: "pauseListener" }): void {
    const { lease, stream, sentThrough } = request;
    const listener = this.#listeners.get(lease);
    if (listener?.stream !== stream) return;
    for (const message of this.#messages.heldBy(lease)) {
      const { number } = message.delivery!;
      const isSent = number <= sentThrough || listener.earlier.has(number);
      if (!isSent) this.#takeBack(message);
    }
    this.#setListener(lease, { concurrency: 0, prefetch: 0, stream });
  }

  #stopListening(request: api.StopListeningRequest): number {
    const { lease, startedDeliveries: started, leave } = request;
    const { stream } = this.#listeners.get(lease) ?? {};
    if (stream === undefined) return 0;
    const released = this.#messages.heldBy(lease)
      .filter(({ delivery }) => leave || !started.includes(delivery!.number));
    for (const message of released) {
      const isStarted = started.includes(message.delivery!.number);
      if (isStarted) this.#messages.release(message, "stopped");
      else this.#takeBack(message);
    }
    if (leave) this.#listeners.delete(lease);
    else this.#setListener(lease, { concurrency: 0, prefetch: 0, stream });
    return released.length;
  }

  #endLeases(leases: readonly bigint[]): void {
    for (const lease of leases) this.#endLease(lease);
  }

  #endLease(lease: bigint): void {
    const held = this.#messages.heldBy(lease);
    const suspects = held.filter(this.#handOut.isSuspect).length;
    for (const message of held) {
      const isBlamed = held.length === 1 ||
        (message.delivery!.isAlone && suspects === 1);
      this.#messages.release(message, isBlamed ? "crashed" : "lost");
    }
    this.#leases.delete(lease);
    this.#listeners.delete(lease);
  }

  // ---------------------------------------------------------------- comparisons

  /** The deliveries that the store has begun in this entry, in their order. */
  #newDeliveries(stored: readonly MessageRow[]): [Message, Delivery][] {
    const { nowMs: atMs } = this.#situation;
    const alone = stored.filter(({ head }) => head.isAlone)
      .map(({ head }) => head.delivery);
    return messagesIn(this.store, "running").flatMap((running) => {
      const { id, holder, delivery: number } = running;
      const message = this.#messages.find(id);
      if (message?.delivery?.number === number) return [];
      assert(message?.state === "ready", `${id} is ${message?.state}`);
      const isAlone = alone.includes(number);
      return [[message, {
        number,
        lease: BigInt(holder),
        isAlone,
        atMs,
      }]];
    });
  }

  #compareMessages(): void {
    for (const state of STATES) {
      const expected = this.#messages.inState(state);
      const actual = messagesIn(this.store, state).map((message, at) =>
        describe({
          ...message,
          isCancelled: message.isCancelled ?? false,
          attempts: message.attempt - 1,
          dueMs: message.dueAtMs,
          timeoutMs: message.timeoutMs ?? 0,
          errorLength: expected[at]?.errorLength === null
            ? null
            : message.errors[0]?.message.length ?? 0,
        })
      );
      assertEquals(actual, expected.map(describe), `The ${state} messages`);
    }
  }

  /**
   * Messages count in addition to the real keys, which include listeners, settings and schedules. A
   * completed message counts as one key, even if only its id is kept, but not if only its result
   * is.
   */
  #compareQuotaKeys(): void {
    const { store } = this;
    const count = (...states: Message["state"][]) =>
      states.flatMap((state) => this.#messages.inState(state)).length;
    const unfinished = count("ready", "blocked", "delayed", "running", "dead") +
      store.queues.status(CRON_QUEUE, 0).ready;
    const results = this.#messages.inState("completed").filter((
      { isResultOnly },
    ) => isResultOnly);
    assertEquals(
      store.usage.quotaKeys,
      KEYS_PER_MESSAGE * unfinished + count("completed", "idOnly") -
        results.length +
        store.keys.size,
      "The keys that count for a quota",
    );
  }

  #compareQueue(): void {
    const { queues } = this.store;
    const status = queues.status(QUEUE, 0);
    const counts = STATES
      .map((state) => [state, this.#messages.inState(state).length]);
    assertEquals(status, {
      ...status,
      ...Object.fromEntries(counts),
      ...this.#messages.totals,
      isPaused: this.#situation.settings.isPaused,
      listeners: this.#listeners.size,
    });
    assert(
      isSame(queues.settings(QUEUE), this.#situation.settings),
      "Settings",
    );
    const counter = this.store.keys.get(COMPLETED, 0)?.value;
    assertEquals(
      Number(new TextDecoder().decode(counter)),
      this.counts.get(COMPLETED) ?? 0,
      "The writes of a handler happen once",
    );
  }
}

/** The fields of a message that clients see. */
type Visible = Pick<
  Message,
  | "id"
  | "value"
  | "attempts"
  | "priority"
  | "orderingKey"
  | "dueMs"
  | "timeoutMs"
  | "errorLength"
  | "progress"
  | "result"
  | "isCancelled"
>;

/** One line for each message is quicker to compare than objects, and shows differences better. */
function describe(message: Visible): string {
  const { id, attempts, priority, orderingKey, dueMs, timeoutMs } = message;
  const data = [message.value, message.progress, message.result]
    .map((bytes) => `${bytes?.length}x${bytes?.[0]}`);
  return `${id}: attempts ${attempts}, priority ${priority}, key ${orderingKey}, due ${dueMs}, ` +
    `timeout ${timeoutMs}, error ${message.errorLength}, value, progress and result ${data}` +
    (message.isCancelled ? ", cancelled" : "");
}

/** Compares settings, in which a field may be absent or undefined. */
function isSame(a: unknown, b: unknown): boolean {
  const sorted = (_name: string, value: unknown) =>
    value?.constructor === Object
      ? Object.fromEntries(Object.entries(value).sort())
      : value;
  return JSON.stringify(a, sorted) === JSON.stringify(b, sorted);
}

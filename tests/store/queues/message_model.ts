/**
 * What happens to the messages of one queue, written with a plain array and without regard for
 * speed. `queue_model.ts` tells this model about commands and about the time.
 *
 * @module
 */

import { assert } from "@std/assert";
import type * as api from "../../../proto/generated/kvstore.ts";

export interface Message {
  readonly id: string;
  value: Uint8Array;
  readonly pausesMs: readonly number[];
  readonly priority: number;
  readonly orderingKey: string;
  readonly timeoutMs: number;
  /** Null if nobody has chosen it, until the message is completed in a queue without `keep`. */
  keepIdMs: number | null;
  /** Counts the enqueues. */
  readonly number: number;
  /** `idOnly` is a completed message that no reader sees, and whose id is still taken. */
  state: api.QueueMessageState | "idOnly";
  /** True while it is blocked behind the running message with its id. */
  isRerun: boolean;
  /** True if it was cancelled while it ran. */
  isCancelled?: boolean;
  /** For a dead or completed message: when it ended. */
  dueMs: number;
  /** Its turn among the messages of its ordering key. */
  arrival: number;
  /** Its turn among the messages of its state. */
  turn: number;
  attempts: number;
  failures: number;
  losses: number;
  crashes: number;
  /**
   * The size of the text of the last error; 0 if there is none, and null for the store's errors.
   */
  errorLength: number | null;
  progress?: Uint8Array | undefined;
  result?: Uint8Array | undefined;
  /** True if it was completed with a result in a queue without `keep`. */
  isResultOnly?: boolean;
  /** The last delivery; null before the first. */
  delivery: Delivery | null;
}

export interface Delivery {
  readonly number: number;
  readonly lease: bigint;
  readonly isAlone: boolean;
  /** When it began, as Unix time. */
  readonly atMs: number;
}

/** The log entry that is being applied, and the queue's settings. */
export interface Situation {
  readonly nowMs: number;
  readonly isFull: boolean;
  readonly cancelsEveryState: boolean;
  readonly clusterVersion: number;
  readonly settings: api.QueueSettings;
  /** True if the store shows a completed message with this id after the entry. */
  isKept(id: string): boolean;
  /** Counts an event by its name, so that a test can check which cases its run has covered. */
  count(what: string): void;
}

/** Why a listener no longer holds a message that it hasn't finished. */
export type Release = "unstarted" | "stopped" | "lost" | "crashed";

const DEFAULT_PAUSES_MS = [100, 1000, 5000, 30_000, 60_000];
const WAITING = ["blocked", "delayed", "ready"] as const;
/** The least and the most that a kept message weighs besides its value, result and progress. */
const KEPT_OVERHEAD_BYTES = { min: 300, max: 400 } as const;

type Order = (a: Message, b: Message) => number;
const byTurn: Order = (a, b) => a.turn - b.turn;
const ORDERS: Record<Message["state"], Order> = {
  ready: (a, b) => b.priority - a.priority || byTurn(a, b),
  delayed: (a, b) => a.dueMs - b.dueMs || byTurn(a, b),
  blocked: (a, b) =>
    Number(a.isRerun) - Number(b.isRerun) ||
    a.orderingKey.localeCompare(b.orderingKey) || a.arrival - b.arrival,
  running: (a, b) => a.delivery!.number - b.delivery!.number,
  dead: byTurn,
  completed: byTurn,
  idOnly: byTurn,
};

export function isWaiting({ state }: Message): boolean {
  return WAITING.some((waiting) => waiting === state);
}

export class MessageModel {
  totals = { enqueuedTotal: 0, completedTotal: 0, failedTotal: 0 };
  readonly #situation: Situation;
  #messages: Message[] = [];
  #turns = 0;

  constructor(situation: Situation) {
    this.#situation = situation;
  }

  get isEmpty(): boolean {
    return this.#messages.length === 0;
  }

  /** The messages in a state, in the order in which the store must list them. */
  inState(state: Message["state"]): Message[] {
    return this.#messages.filter((message) => message.state === state)
      .sort(ORDERS[state]);
  }

  heldBy(lease: bigint): Message[] {
    return this.inState("running")
      .filter(({ delivery }) => delivery!.lease === lease);
  }

  /** The message with an id, or with `isRerun`, its rerun. */
  find(id: string, { isRerun = false } = {}): Message | undefined {
    return this.#messages.find((message) =>
      message.id === id && message.isRerun === isRerun
    );
  }

  // ---------------------------------------------------------------- time

  /** Lets delays end, and completed messages expire. */
  passTime(): void {
    const { nowMs } = this.#situation;
    for (const message of this.inState("delayed")) {
      if (message.dueMs > nowMs) break;
      message.state = "ready";
      message.turn = ++this.#turns;
    }
    this.#discardOld();
    for (const message of this.inState("completed")) {
      if (message.isResultOnly && message.dueMs + 3_600_000 <= nowMs) {
        this.#discard(message);
      }
    }
    for (const message of this.inState("idOnly")) this.#discard(message);
  }

  /**
   * Applies the bounds of `keep` at the end of an entry. The exact weight of a message is the
   * store's matter, so the model only checks that the store's `completedCount` is plausible.
   */
  trim(completedCount: number): void {
    this.#discardOld();
    const bytesMax = this.#situation.settings.keep?.bytes ?? 0;
    const kept = this.#keptWhole();
    const results = this.inState("completed").length - kept.length;
    const keptCount = completedCount - results;
    const weigh = (count: number, overheadBytes: number) =>
      kept.slice(kept.length - count).reduce(
        (sum, { value, result, progress }) =>
          sum + overheadBytes + value.length + (result?.length ?? 0) +
          (progress?.length ?? 0),
        0,
      );
    if (keptCount > kept.length) return; // The comparison of the lists will fail.
    assert(weigh(keptCount, KEPT_OVERHEAD_BYTES.min) <= bytesMax, "Too many");
    if (keptCount === kept.length) return;
    assert(weigh(keptCount + 1, KEPT_OVERHEAD_BYTES.max) > bytesMax, "Too few");
    for (const message of kept.slice(0, kept.length - keptCount)) {
      this.#situation.count("trimmed");
      this.#discard(message);
    }
  }

  /**
   * Discards the messages that are older than `keep` allows. If the clock has gone back, such a
   * message can stand behind a younger message, and the store may then discard it later.
   */
  #discardOld(): void {
    const { nowMs, settings: { keep } } = this.#situation;
    if (keep === null) return;
    let isBehindYounger = false;
    for (const message of this.#keptWhole()) {
      if (message.dueMs + keep.ageMs > nowMs) isBehindYounger = true;
      else if (!isBehindYounger || !this.#situation.isKept(message.id)) {
        this.#situation.count("aged");
        this.#discard(message);
      }
    }
  }

  #keptWhole(): Message[] {
    return this.inState("completed").filter(({ isResultOnly }) =>
      !isResultOnly
    );
  }

  /** Keeps only the id of a completed message, and only while that id is taken. */
  #discard(message: Message): void {
    message.state = "idOnly";
    if (!this.#isIdTaken(message)) this.#delete(message);
  }

  #isIdTaken({ state, keepIdMs, dueMs, isCancelled }: Message): boolean {
    if (isCancelled) return false;
    if (state !== "completed" && state !== "idOnly") return true;
    if (keepIdMs === null) return state === "completed";
    return keepIdMs > 0 && dueMs + keepIdMs > this.#situation.nowMs;
  }

  // ---------------------------------------------------------------- waiting messages

  /** `id` is the id that the store has returned. Returns false for a duplicate. */
  enqueue(request: api.EnqueueRequest, id: string): boolean {
    const situation = this.#situation;
    const old = this.find(id, { isRerun: true }) ?? this.find(id);
    assert(!old || request.id === id, "The store has chosen an id twice");
    if (old && !request.rerun && this.#isIdTaken(old)) {
      situation.count("duplicate");
      return false;
    }
    if (old?.isCancelled) situation.count("id of a cancelled job");
    if (old && request.rerun) situation.count(`rerun when ${old.state}`);
    this.totals.enqueuedTotal++;
    const message = this.#newMessage(request, id);
    message.isRerun = old?.state === "running" || old?.isRerun === true;
    if (old && old.state !== "running") this.#delete(old);
    if (old && isWaiting(old) && old.orderingKey === message.orderingKey) {
      if (old.state !== "blocked") this.#wait(message);
      const { turn } = old.state === message.state ? old : message;
      const staysReady = old.state === "ready" && request.delayMs === 0;
      const { dueMs } = staysReady ? old : message;
      this.#messages.push({ ...message, turn, arrival: old.arrival, dueMs });
      return true;
    }
    if (old) this.#unblock(old.orderingKey);
    this.#messages.push(message);
    if (!message.isRerun) this.#enter(message);
    return true;
  }

  #newMessage(request: api.EnqueueRequest, id: string): Message {
    const { nowMs, settings: { defaults } } = this.#situation;
    const number = ++this.#turns;
    const backoff = request.backoff ?? defaults?.backoff;
    const keepIdMs = request.keepIdMs ?? defaults?.keepIdMs ?? null;
    if (request.priority === undefined && defaults?.priority) {
      this.#situation.count("defaulted");
    }
    return {
      id,
      value: request.value,
      pausesMs: backoff?.pausesMs ?? DEFAULT_PAUSES_MS,
      priority: request.priority ?? defaults?.priority ?? 0,
      orderingKey: request.orderingKey,
      timeoutMs: request.timeoutMs ?? defaults?.timeoutMs ?? 0,
      keepIdMs: request.id === "" ? 0 : keepIdMs,
      number,
      state: "blocked",
      isRerun: false,
      dueMs: nowMs + request.delayMs,
      arrival: number,
      turn: number,
      attempts: 0,
      failures: 0,
      losses: 0,
      crashes: 0,
      errorLength: 0,
      delivery: null,
    };
  }

  /** Applies any action. A request for all messages must name a future sequence. */
  change({ action, id }: api.ChangeMessagesRequest): number {
    const named = this.find(id, { isRerun: true }) ?? this.find(id);
    if (action === "clear") return this.#clear(named);
    if (action === "promote") return this.#promote(named);
    if (action === "cancel" && this.#situation.cancelsEveryState) {
      const cancelled = id === ""
        ? [...WAITING, "running" as const].flatMap((state) =>
          this.inState(state)
        )
        : [named, this.find(id)].filter((message) => !!message);
      const count =
        [...new Set(cancelled)].slice(0, 256).filter((message) =>
          this.#cancel(message)
        ).length;
      return id === "" ? count : Math.min(count, 1);
    }
    const chosen = (action === "cancel" ? WAITING : ["dead"] as const)
      .flatMap((state) => this.inState(state))
      .filter((message) => id === "" || message === named)
      .slice(0, 256);
    for (const message of chosen) {
      this.#situation.count(action);
      if (action === "retry") {
        this.#retry(message);
        continue;
      }
      this.#delete(message);
      this.#unblock(message.orderingKey);
    }
    return chosen.length;
  }

  /** Returns false if the message had already ended, or was cancelled. */
  #cancel(message: Message): boolean {
    const { state, isCancelled } = message;
    this.#situation.count(`cancel when ${state}`);
    if (state === "running") message.isCancelled = true;
    else if (state === "completed") message.keepIdMs = 0;
    else this.#clear(message);
    return !isCancelled && state !== "completed" && state !== "idOnly";
  }

  /**
   * Removes one message, whatever its state is. `clear_integration_test.ts` clears whole queues.
   */
  #clear(message: Message | undefined): number {
    if (message === undefined) return 0;
    this.#delete(message);
    this.#unblock(message.orderingKey);
    return 1;
  }

  #promote(message: Message | undefined): number {
    const { nowMs } = this.#situation;
    if (message?.state !== "delayed" && message?.state !== "blocked") return 0;
    if (message.state === "blocked" && message.dueMs <= nowMs) return 0;
    this.#situation.count(`promoted when ${message.state}`);
    message.dueMs = Math.min(message.dueMs, nowMs);
    if (message.state === "delayed") {
      message.state = "ready";
      message.turn = ++this.#turns;
    }
    return 1;
  }

  #retry(message: Message): void {
    message.attempts =
      message.failures =
      message.losses =
      message.crashes =
        0;
    message.turn = message.arrival = ++this.#turns;
    message.dueMs = this.#situation.nowMs;
    this.#enter(message);
  }

  /** Lets a message wait for its ordering key, its time and a listener. */
  #enter(message: Message): void {
    message.state = "blocked";
    if (message.orderingKey === "") this.#wait(message);
    else this.#unblock(message.orderingKey);
  }

  #wait(message: Message): void {
    message.state = message.dueMs > this.#situation.nowMs ? "delayed" : "ready";
  }

  /**
   * Gives an ordering key to the message that has waited longest, unless another message has the
   * key, or an earlier rerun will need it.
   */
  #unblock(orderingKey: string): void {
    const first = (state: Message["state"]) =>
      this.inState(state).find((message) =>
        message.orderingKey === orderingKey && !message.isRerun
      );
    const next = first("blocked");
    if (!next || first("ready") || first("delayed") || first("running")) return;
    const isEarlier = ({ isRerun, orderingKey: key, arrival }: Message) =>
      isRerun && key === orderingKey && arrival < next.arrival;
    if (this.#messages.some(isEarlier)) return;
    this.#wait(next);
    if (next.arrival < this.#turns) this.#situation.count("unblocked");
  }

  #delete(message: Message): void {
    this.#messages = this.#messages.filter((other) => other !== message);
  }

  // ---------------------------------------------------------------- running messages

  report(message: Message, progress: Uint8Array | undefined): void {
    if (progress === undefined) return;
    this.#situation.count("progress");
    message.progress = progress;
  }

  complete(message: Message, result: Uint8Array | undefined): void {
    const { nowMs, settings: { keep } } = this.#situation;
    if (!message.isCancelled) this.totals.completedTotal++;
    if (this.#giveWay(message)) return;
    message.state = "completed";
    message.turn = ++this.#turns;
    message.dueMs = nowMs;
    message.result = result;
    if (keep === null) message.keepIdMs ??= 3_600_000;
    message.errorLength = 0;
    const bytes = message.value.length + (result?.length ?? 0) +
      (message.progress?.length ?? 0) + KEPT_OVERHEAD_BYTES.min;
    if (keep === null && result !== undefined) {
      message.isResultOnly = true;
      message.value = new Uint8Array(0);
      this.#situation.count("result kept");
    } else if (keep === null || bytes > keep.bytes) this.#discard(message);
    else this.#situation.count("kept");
    this.#unblock(message.orderingKey);
  }

  fail(message: Message, request: Partial<api.FinishRequest>): void {
    const { giveUp, retryAfterMs, errors } = request;
    const { nowMs, isFull } = this.#situation;
    if (!message.isCancelled) this.totals.failedTotal++;
    if (this.#giveWay(message)) return;
    const length = errors?.[0]?.message.length ?? 0;
    message.errorLength = isFull ? Math.min(length, 160) : length;
    message.attempts++;
    message.losses = 0;
    const pauseMs = retryAfterMs ?? message.pausesMs[message.failures++];
    if (giveUp) this.#situation.count("gave up");
    if (giveUp || pauseMs === undefined) return this.#die(message);
    this.#situation.count(retryAfterMs === undefined ? "retried" : "postponed");
    message.dueMs = nowMs + pauseMs;
    message.turn = ++this.#turns;
    this.#wait(message);
  }

  /** Returns a running message to its place. */
  release(message: Message, reason: Release): void {
    this.#situation.count(reason);
    if (this.#giveWay(message)) return;
    message.state = "ready";
    if (reason === "unstarted") return;
    message.attempts++;
    if (reason === "stopped") return;
    message.losses++;
    message.errorLength = null;
    if (reason === "crashed" && ++message.crashes >= 10) this.#die(message);
  }

  #die(message: Message): void {
    this.#situation.count("dead");
    message.state = "dead";
    message.turn = ++this.#turns;
    message.dueMs = this.#situation.nowMs;
    this.#unblock(message.orderingKey);
  }

  /**
   * Replaces a message whose delivery has ended by its rerun, or removes it if it is cancelled.
   * False if the message stays.
   */
  #giveWay(message: Message): boolean {
    const rerun = this.find(message.id, { isRerun: true });
    if (message.isCancelled) this.#situation.count("ended after its cancel");
    if (rerun === undefined) {
      return !!message.isCancelled && this.#clear(message) > 0;
    }
    this.#situation.count("succeeded");
    this.#delete(message);
    rerun.isRerun = false;
    this.#enter(rerun);
    this.#unblock(message.orderingKey);
    return true;
  }
}

/**
 * What a queue must do, written with plain arrays and without regard for speed. The model follows
 * the log next to a store, and compares all results and all messages with it after each entry. Only
 * the choice among listeners is left to the store.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import { MESSAGE_STATES } from "../../../proto/formats/queue_path.ts";
import type * as api from "../../../proto/generated/kvstore.ts";
import {
  type Applied,
  type AppliedEntry,
  EMPTY_STATE,
  type Result,
  Store,
} from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import type { Operation } from "../../../proto/generated/kvstore.ts";
import { FakeRows } from "../fake_rows.ts";

/** The model ignores other queues. */
export const QUEUE = "app/queue:jobs/";
/** Each completion adds 1 to this key, in its transaction. */
export const COMPLETED = "completed";

interface Message extends api.EnqueueRequest {
  state: api.QueueMessageState;
  dueMs: number;
  /** Its turn among the messages of its order key. */
  arrival: number;
  /** Its turn among the messages of its state. */
  turn: number;
  attempts: number;
  failures: number;
  crashes: number;
  losses: number;
  lease: bigint;
  delivery: number;
}

interface Listener {
  concurrency: number;
  stream: number;
  /** The messages that it has held since before its current stream. */
  earlier: Set<number>;
}

/** Sessions return these without applying the write. */
const NOT_APPLIED = [
  "OVERLOADED",
  "SEQUENCE_STALE",
  "SESSION_EXPIRED",
  "OUT_OF_ORDER",
];

/** The messages of a state, in the store's order. */
export function messagesIn(
  store: Store,
  state: api.QueueMessageState,
  queue: string = QUEUE,
): api.QueueMessage[] {
  const messages: api.QueueMessage[] = [];
  let start = "";
  do {
    const request = { queue, state, start, limit: 7 };
    const page = store.queues.messages(request);
    messages.push(...page.messages);
    start = page.next;
  } while (start !== "");
  return messages;
}

export class QueueModel {
  readonly store = Store.load(new FakeRows(), EMPTY_STATE, LIMITS);
  /** What has happened how often. */
  readonly counts = new Map<string, number>();
  #messages: Message[] = [];
  readonly #listeners = new Map<bigint, Listener>();
  readonly #leases = new Map<bigint, { ttlMs: number; endMs: number }>();
  /** Until when the ids of completed messages are taken. */
  readonly #keptIds = new Map<string, number>();
  readonly #writes = new Set<string>();
  #turns = 0;

  /** Applies an entry to the store and to the model. Throws if they differ. */
  apply(entry: AppliedEntry): Applied {
    const applied = this.store.apply(entry);
    const ended = [...this.#leases]
      .filter(([, { endMs }]) => endMs <= this.store.timeMs)
      .sort(([a, x], [b, y]) => x.endMs - y.endMs || Number(a - b));
    for (const [lease] of ended) this.#endLease(lease);
    if (entry.batch !== null) this.#passTime();
    for (const [at, command] of entry.batch?.commands.entries() ?? []) {
      const { result } = applied.results[at]!;
      const { writeId: id, request } = command;
      const name = `${id?.client} ${id?.sequence}`;
      if (result.type === "error" && NOT_APPLIED.includes(result.code)) {
        continue;
      }
      if (id !== null && this.#writes.has(name)) continue;
      this.#writes.add(name);
      this.#command(request, result);
    }
    this.#followDeliveries();
    this.#compare();
    return applied;
  }

  get #nowMs(): number {
    return this.store.wallTimeMs;
  }

  #count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  }

  #inState(state: api.QueueMessageState): Message[] {
    const rank = (one: Message) =>
      state === "delayed"
        ? one.dueMs
        : state !== "ready"
        ? 0
        : -(one.priority ?? 0);
    return this.#messages.filter((one) => one.state === state)
      .sort((a, b) => rank(a) - rank(b) || a.turn - b.turn);
  }

  #heldBy(lease: bigint): Message[] {
    return this.#inState("running").filter((one) => one.lease === lease);
  }

  #passTime(): void {
    const due = this.#inState("delayed")
      .filter(({ dueMs }) => dueMs <= this.#nowMs);
    for (const one of due) this.#wait(one, ++this.#turns);
    for (const [id, endMs] of this.#keptIds) {
      if (endMs <= this.#nowMs) this.#keptIds.delete(id);
    }
  }

  #wait(message: Message, turn: number): void {
    message.state = message.dueMs > this.#nowMs ? "delayed" : "ready";
    message.turn = turn;
  }

  #enter(message: Message): void {
    const isBlocked = message.orderKey !== "" &&
      this.#messages.some((one) =>
        one !== message && one.orderKey === message.orderKey &&
        one.state !== "dead"
      );
    message.arrival = ++this.#turns;
    this.#wait(message, message.arrival);
    if (isBlocked) message.state = "blocked";
  }

  /** Removes a message, or makes it dead. */
  #end(message: Message, how: "removed" | "dead"): void {
    const hadKey = message.state !== "blocked" && message.state !== "dead";
    if (how === "removed") {
      this.#messages = this.#messages.filter((one) => one !== message);
    }
    Object.assign(message, { state: "dead", turn: ++this.#turns });
    const next = this.#inState("blocked")
      .find(({ orderKey }) => orderKey === message.orderKey);
    if (!hadKey || next === undefined) return;
    this.#wait(next, next.arrival);
    this.#count("unblocked");
  }

  #endLease(lease: bigint): void {
    const held = this.#heldBy(lease);
    for (const one of held) {
      one.state = "ready";
      one.losses++;
      one.attempts++;
      this.#count(held.length === 1 ? "guilty" : "suspect");
      if (held.length === 1 && ++one.crashes === 10) this.#end(one, "dead");
    }
    this.#leases.delete(lease);
    this.#listeners.delete(lease);
  }

  #command(request: Request, result: Result): void {
    if (request.type === "revoke") this.#endLease(request.lease);
    if (request.type === "listen") {
      const { request: { lease, concurrency }, stream } = request;
      const ttlMs = this.#leases.get(lease)?.ttlMs ?? request.request.ttlMs;
      assertEquals(result.type, ttlMs === 0 ? "error" : "done");
      if (ttlMs === 0) return;
      this.#leases.set(lease, { ttlMs, endMs: this.store.timeMs + ttlMs });
      const earlier = new Set(this.#heldBy(lease).map((one) => one.delivery));
      this.#listeners.set(lease, { concurrency, stream, earlier });
    }
    if (request.type === "pauseListener") {
      const { lease, stream, sentThrough } = request;
      const listener = this.#listeners.get(lease);
      if (listener?.stream !== stream) return;
      for (const one of this.#heldBy(lease)) {
        const isSent = one.delivery <= sentThrough ||
          listener.earlier.has(one.delivery);
        if (!isSent) one.state = "ready";
      }
      this.#stop(lease);
    }
    if (request.type === "transact") this.#transact(request.then, result);
  }

  #stop(lease: bigint): void {
    const earlier = new Set(this.#heldBy(lease).map((one) => one.delivery));
    Object.assign(this.#listeners.get(lease)!, { concurrency: 0, earlier });
  }

  #held({ id, lease, delivery }: api.FinishRequest): Message | undefined {
    return this.#heldBy(lease)
      .find((one) => one.id === id && one.delivery === delivery);
  }

  #transact(operations: readonly Operation[], result: Result): void {
    if (operations.some((one) => one.type === "finish" && !this.#held(one))) {
      assertEquals(result.type === "error" && result.code, "MESSAGE_NOT_HELD");
      return this.#count("not held");
    }
    assert(result.type === "transact", JSON.stringify(result));
    for (const [at, one] of operations.entries()) {
      const got = result.results[at]!;
      if (one.type === "enqueue" && got.type === "enqueue") {
        assertEquals(got.isNew, this.#enqueue(one, got.id));
      }
      const count = one.type === "finish"
        ? this.#finish(one)
        : one.type === "changeMessages"
        ? this.#change(one)
        : one.type === "stopListening"
        ? this.#stopListening(one)
        : null;
      if (count !== null) {
        assertEquals(got, { type: one.type, count } as object);
      }
    }
  }

  #enqueue(request: api.EnqueueRequest, id: string): boolean {
    if (this.#keptIds.has(id) || this.#messages.some((one) => one.id === id)) {
      assertEquals(id, request.id, "The store has chosen an id twice");
      this.#count("duplicate");
      return false;
    }
    const message: Message = {
      ...request,
      id,
      keepIdMs: request.id === "" ? 0 : request.keepIdMs,
      state: "ready",
      dueMs: this.#nowMs + request.delayMs,
      ...{ arrival: 0, turn: 0, lease: 0n, delivery: 0 },
      ...{ attempts: 0, failures: 0, crashes: 0, losses: 0 },
    };
    this.#messages.push(message);
    this.#enter(message);
    return true;
  }

  #finish(request: api.FinishRequest): number {
    const message = this.#held(request);
    if (message === undefined) return 0;
    if (request.errors.length === 0) {
      const { id, keepIdMs = 3_600_000 } = message;
      if (keepIdMs > 0) this.#keptIds.set(id, this.#nowMs + keepIdMs);
      this.#end(message, "removed");
      this.#count(COMPLETED);
      return 1;
    }
    const pauseMs = message.backoff!.pausesMs[message.failures++];
    message.attempts++;
    message.losses = 0;
    message.dueMs = this.#nowMs + (pauseMs ?? 0);
    if (pauseMs === undefined) this.#end(message, "dead");
    else this.#wait(message, ++this.#turns);
    this.#count(pauseMs === undefined ? "dead" : "retried");
    return 1;
  }

  /** A request for all messages must name a future revision. */
  #change({ action, id }: api.ChangeMessagesRequest): number {
    const states = action === "cancel"
      ? ["blocked", "delayed", "ready"] as const
      : ["dead"] as const;
    const chosen = states.flatMap((state) => this.#inState(state))
      .filter((one) => id === "" || one.id === id);
    for (const one of chosen) {
      this.#count(action);
      if (action !== "retry") {
        this.#end(one, "removed");
        continue;
      }
      Object.assign(one, { attempts: 0, failures: 0, crashes: 0 });
      Object.assign(one, { losses: 0, dueMs: this.#nowMs });
      this.#enter(one);
    }
    return chosen.length;
  }

  #stopListening({ lease, started, leave }: api.StopListeningRequest): number {
    if (!this.#listeners.has(lease)) return 0;
    const released = this.#heldBy(lease)
      .filter(({ id }) => leave || !started.includes(id));
    for (const one of released) {
      one.state = "ready";
      if (started.includes(one.id)) one.attempts++;
      this.#count("released");
    }
    this.#stop(lease);
    if (leave) this.#listeners.delete(lease);
    return released.length;
  }

  /**
   * Learns which listeners the store has chosen, and checks that it has handed out the right
   * messages.
   */
  #followDeliveries(): void {
    const ready = this.#inState("ready");
    for (const { id, holder, delivery } of messagesIn(this.store, "running")) {
      const message = this.#messages.find((one) => one.id === id)!;
      if (message.state === "running") continue;
      assertEquals(message.state, "ready", `${id} is handed out`);
      const lease = BigInt(holder);
      const { concurrency } = this.#listeners.get(lease)!;
      assert(this.#heldBy(lease).length < concurrency, `${lease} has no room`);
      Object.assign(message, { state: "running", lease, delivery });
    }
    // Suspects may wait for an empty listener, so other messages may overtake them.
    const unsuspected = ready.filter(({ losses }) => losses < 2);
    const left = unsuspected.filter(({ state }) => state === "ready");
    const last = unsuspected.slice(unsuspected.length - left.length);
    assertEquals(left, last, "overtaken");
    const withRoom = [...this.#listeners].filter(([lease, { concurrency }]) => {
      const held = this.#heldBy(lease);
      return held.length < concurrency &&
        held.every(({ losses }) => losses < 2);
    });
    // One listener may be emptying itself for a suspect.
    const allowed = unsuspected.length < ready.length ? 1 : 0;
    assert(
      left.length === 0 || withRoom.length <= allowed,
      "A message waits in vain",
    );
  }

  #compare(): void {
    for (const state of MESSAGE_STATES) {
      const lines = [
        messagesIn(this.store, state).map(({ id, attempt, value }) =>
          `${id} ${attempt} ${value.length}`
        ),
        this.#inState(state).map(({ id, attempts, value }) =>
          `${id} ${attempts + 1} ${value.length}`
        ),
      ];
      if (state === "running" || state === "blocked") {
        for (const some of lines) some.sort();
      }
      assertEquals(lines[0], lines[1], `The messages that are ${state}`);
    }
    const counter = this.store.get(COMPLETED, 0)?.value;
    assertEquals(
      Number(new TextDecoder().decode(counter)),
      this.counts.get(COMPLETED) ?? 0,
      "The writes of a handler happen once",
    );
  }
}

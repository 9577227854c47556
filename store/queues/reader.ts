/**
 * Reads the queues of a store, for everything outside the store. Each method reads in one step, so
 * its result is consistent. Don't keep a reader between two steps: a snapshot replaces the store.
 *
 * `keys.ts` describes the keys of queues, and `message_index.ts` the index of messages.
 * `queue_groups.ts` adds up the counts of the tenants' queues that one declaration covers.
 *
 * While a long log entry is paused, `keys` hides its unfinished command, and the index of messages
 * doesn't. The index is consistent anyway, because no step ends in the middle of a message's
 * change. But a running message may then name a listener whose key is gone. A reader that must not
 * see a part of a transaction waits while {@linkcode QueueReader.isInTransaction}.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import { deadlineOf } from "../../proto/formats/deadline.ts";
import {
  declarationOf,
  EVERY_TENANT,
  isDeclaration,
  tenantPrefixOf,
} from "../../proto/formats/tenant.ts";
import {
  readScheduleTimer,
  readStoredListener,
  type ScheduleTimer,
  type StoredListener,
} from "../../proto/generated/entry.ts";
import type * as api from "../../proto/generated/kvstore.ts";
import type { Ownership } from "../ownership.ts";
import { type Key, keyAfter } from "../range.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import { capacityOf } from "./capacities.ts";
import { type Head, isCancelled } from "./head.ts";
import {
  baseOf,
  basesIn,
  firstKeys,
  KIND,
  listenerOf,
  NO_QUEUE,
  queueOf,
  rangeWith,
  readStored,
  scheduleKey,
} from "./keys.ts";
import type { MessageIndex } from "./message_index.ts";
import {
  countsOf,
  type OtherQueues,
  type QueueGroups,
} from "./queue_groups.ts";
import { readSchedule } from "./schedules.ts";
import { inherit, readOwnSettings, readSettings } from "./settings.ts";
import { type NumberedMessage, readMessage } from "./whole_message.ts";

/** The most messages in a page, and the most listeners and schedules in a list. */
export const ITEMS_MAX = 1000;
/** A declaration names this many tenants with dead letters, and as many with a backlog. */
const BACKLOGS_MAX = 50;
/** The most bytes that the numbers and the tags of a QueueMessage take in a response. */
const FIELD_BYTES_MAX = 160;
/** The most bytes that the `holder` of a listener takes in UTF-8. */
const HOLDER_BYTES_MAX = 3 * LIMITS.messageIdBytesMax;

export interface QueueReaderParts {
  /** The keys after the last complete command. Listeners, schedules and settings are keys. */
  readonly keys: Pick<Mvcc, "count" | "find" | "read" | "visit">;
  readonly ownership: Pick<Ownership, "shard" | "currentFilter">;
  readonly index: Pick<
    MessageIndex,
    "body" | "heads" | "note" | "sequence" | "isInTransaction"
  >;
}

/** What the caller may know besides the queue that it reads. */
export interface Viewer {
  /** True if the caller may know the listeners of the queue's declaration. Default: false. */
  readonly seesDeclaration?: boolean;
}

/** A schedule. Until the leader has computed its `nextAtMs`, that is 0, and `unplanned` is set. */
export interface StoredSchedule extends api.QueueSchedule {
  readonly unplanned: ScheduleTimer | null;
}

export class QueueReader {
  readonly #keys: QueueReaderParts["keys"];
  readonly #index: QueueReaderParts["index"];
  readonly #ownership: QueueReaderParts["ownership"];

  constructor({ keys, index, ownership }: QueueReaderParts) {
    this.#ownership = ownership;
    this.#keys = keys;
    this.#index = index;
  }

  /** True while a transaction has paused between its changes of queues. */
  get isInTransaction(): boolean {
    return this.#index.isInTransaction;
  }

  /** The most that a new message copies from the settings of its queue. */
  settingsBytes(queue: Key): number {
    const valueBytesOf = (key: Key) => this.#keys.find(key)?.valueBytes ?? 0;
    const declaration = declarationOf(queue);
    return valueBytesOf(baseOf(queue) + KIND.settings) +
      (declaration === null
        ? 0
        : valueBytesOf(baseOf(declaration) + KIND.settings));
  }

  /**
   * Marks the present moment. A later request passes this number as `all_through`, to change all
   * messages up to that moment, and no newer messages.
   */
  get sequence(): number {
    return this.#index.sequence;
  }

  /**
   * The names of the queues that begin with `prefix`, from the queue `start` on. A queue may have
   * only messages, or only keys such as a schedule, so the names come from both places.
   */
  *names(
    { prefix = "", start = "" }: { prefix?: Key; start?: Key } = {},
  ): Generator<Key> {
    for (let from = start > prefix ? start : prefix;;) {
      const [withMessages] = this.#index.heads.names(from);
      const [base] = basesIn(() => this.#keys, { prefix, start: from });
      const [name] = [withMessages, base && queueOf(base)].sort();
      if (name === undefined || !name.startsWith(prefix)) return;
      yield name;
      // The next possible name: no name has a zero byte after a slash.
      from = `${name}\x01`;
    }
  }

  /** Like {@linkcode names}, without foreign queues and the queues that a declaration covers. */
  *ungroupedNames(
    { prefix = "", start = "" }: { prefix?: Key; start?: Key } = {},
  ): Generator<Key> {
    let name = this.#groups.firstUngrouped(start > prefix ? start : prefix);
    while (name?.startsWith(prefix)) {
      yield name;
      name = this.#groups.firstUngrouped(`${name}\x01`);
    }
  }

  /**
   * Adds up all of {@linkcode ungroupedNames} but the `listed` names; null if there are no more.
   */
  others(listed: readonly Key[], waitingMax: number): OtherQueues | null {
    const queues = listed.map((name) => this.#index.heads.queue(name)!);
    return this.#groups.others(queues, waitingMax);
  }

  /**
   * Like {@linkcode names}, for the owned queues with dead letters that a declaration would cover.
   */
  *namesWithDead(
    declaration: Key,
    { prefix = "", start = "" }: { prefix?: Key; start?: Key } = {},
  ): Generator<Key> {
    let name = this.#groups.firstWithDead(
      declaration,
      start > prefix ? start : prefix,
    );
    while (name?.startsWith(prefix)) {
      yield name;
      name = this.#groups.firstWithDead(declaration, `${name}\x01`);
    }
  }

  /**
   * Makes one step of adding up the queues of declarations, and returns true after the last step.
   * Until then, `ungroupedNames`, `others`, `namesWithDead`, `backlogs` and the status of a
   * declaration lag behind.
   */
  advanceGroups(): boolean {
    return this.#index.heads.groups.advance(this.#ownership);
  }

  /** True while a change of a declaration hasn't reached the queues of all tenants. */
  get isSweeping(): boolean {
    const { heads } = this.#index;
    for (const name of heads.names(EVERY_TENANT)) {
      if (!isDeclaration(name)) break;
      if (heads.queue(name)!.state.sweepStart !== "") return true;
    }
    return false;
  }

  get #groups(): QueueGroups {
    return this.#index.heads.groups;
  }

  /** See `backlogs` in the message GetQueueResponse. */
  backlogs(queue: Key, nowMs: number): api.QueueStatus[] {
    if (!isDeclaration(queue)) return [];
    const names = this.#groups.of(queue)?.backlogs(BACKLOGS_MAX) ?? [];
    return names.map((name) => this.status(name, nowMs));
  }

  /**
   * Counts the messages in each state, for a declaration in all its tenants. `nowMs` is the Unix
   * time, for the age of the backlog.
   */
  status(queue: Key, nowMs: number): api.QueueStatus {
    const index = this.#index.heads.queue(queue);
    const listeners = rangeWith(baseOf(queue) + KIND.listener);
    const group = isDeclaration(queue) ? this.#groups.of(queue) : undefined;
    const readySinceMs = (group ?? index)?.readySinceMs ?? Infinity;
    const isDeclared = index &&
      this.#index.heads.declarationOf(index) !== undefined;
    const declaration = declarationOf(queue);
    const isPauseInherited = declaration !== null &&
      this.ownSettings(declaration).isPaused;
    return {
      queue,
      ...group ? { ...group.counts, tenants: group.tenants } : countsOf(index),
      ...isDeclared && { isDeclared },
      ...isPauseInherited && { isPauseInherited },
      ageMs: Math.max(0, Math.round(nowMs - readySinceMs)),
      isPaused: this.settings(queue).isPaused,
      listeners: this.#keys.count(listeners, 0),
      enqueuedTotal: index?.state.enqueued ?? 0,
      completedTotal: index?.state.completed ?? 0,
      failedTotal: index?.state.failed ?? 0,
    };
  }

  /** Like {@linkcode status}, with the fields that only a list of queues has. */
  listedStatus(queue: Key, nowMs: number): api.QueueStatus {
    const base = baseOf(queue);
    return {
      ...this.status(queue, nowMs),
      schedules: this.#keys.count(rangeWith(base + KIND.schedule), 0),
      hasOwnSettings: this.#keys.find(base + KIND.settings) !== undefined,
    };
  }

  settings(queue: Key): api.QueueSettings {
    return readSettings(this.#keys, queue);
  }

  /** Like {@linkcode settings}, without the inherited settings. */
  ownSettings(queue: Key): api.QueueSettings {
    return readOwnSettings(this.#keys, queue);
  }

  listeners(queue: Key): api.QueueListener[] {
    const index = this.#index.heads.queue(queue);
    const range = rangeWith(baseOf(queue) + KIND.listener);
    return firstKeys(this.#keys, range, ITEMS_MAX).map(({ key }) => {
      const name = key.slice(range.start.length);
      const { holder, concurrency, prefetch } = this.#listener(queue, name)!;
      const running = index?.listeners.heldBy(name).size ?? 0;
      return { holder, concurrency, prefetch, running };
    });
  }

  /**
   * The first schedules whose names sort after `after`. Each is stored with its message, so one
   * call reads only a part of them. The result is empty after the last schedule.
   */
  schedules(queue: Key, after = ""): StoredSchedule[] {
    const keys = this.#keys;
    const base = baseOf(queue);
    const timers = rangeWith(base + KIND.timer);
    const rest = { ...timers, start: keyAfter(timers.start + after) };
    const schedules: StoredSchedule[] = [];
    let bytes = 0;
    for (const { key, lease } of firstKeys(keys, rest, ITEMS_MAX)) {
      if (bytes >= LIMITS.queuePageBytesMax) break;
      const name = key.slice(timers.start.length);
      bytes += keys.find(scheduleKey(queue, name))!.valueBytes;
      const { everyMs, cron, timeZone } = readSchedule(keys, base, name)!;
      // A timer has no deadline while its occurrence waits for room in the quota or on the disks,
      // or until the leader has computed the time of a cron expression. In the second case,
      // `overdueMs` is 0.
      const timer = lease === 0n
        ? readStored(keys, key, readScheduleTimer)!
        : null;
      const nextAtMs = timer?.overdueMs ?? deadlineOf(lease);
      const unplanned = keys.find(NO_QUEUE + key) ? timer : null;
      schedules.push({ name, everyMs, cron, timeZone, nextAtMs, unplanned });
    }
    return schedules;
  }

  /**
   * One page of the messages in a state. Whole values count towards the size of the page even if
   * the request cuts them, because the store reads them whole. A larger message gets its own page.
   */
  messages(
    request: api.ListMessagesRequest & Viewer,
  ): Pick<api.ListMessagesResponse, "messages" | "next"> {
    const { queue, state, start, limit, valueBytesMax, newestFirst } = request;
    const messages: api.QueueMessage[] = [];
    const index = this.#index.heads.queue(queue);
    if (index === undefined) return { messages, next: "" };
    const count = Math.min(limit || Infinity, ITEMS_MAX);
    let bytes = 0;
    const heads = newestFirst && (state === "dead" || state === "completed")
      ? index.newestFirst(state, start)
      : index.inOrder(state, start);
    for (const head of heads) {
      bytes += responseBytesOf(head) + HOLDER_BYTES_MAX;
      const isFull = messages.length > 0 && bytes > LIMITS.queuePageBytesMax;
      if (messages.length === count || isFull) {
        return { messages, next: index.cursorOf(head) };
      }
      const message = this.#read(head, request);
      messages.push({
        ...message,
        value: message.value.subarray(0, valueBytesMax),
        result: message.result?.subarray(0, valueBytesMax),
      });
    }
    return { messages, next: "" };
  }

  /** Null if the queue has no message with this id, or keeps only the id. */
  message(
    queue: Key,
    id: string,
    viewer: Viewer = {},
  ): api.QueueMessage | null {
    const head = this.#index.heads.queue(queue)?.find(id);
    if (head === undefined) return null;
    // Such a head only stays so that an enqueue with its id still counts as a duplicate.
    if (head.state === "completed" && head.keptUntilMs === 0) return null;
    return this.#read(head, viewer);
  }

  /** See `successor` in the message GetMessageResponse. */
  successor(queue: Key, id: string): api.QueueMessage | undefined {
    const index = this.#index.heads.queue(queue);
    const rerun = index?.find(id)?.hasCancel ? index.rerunOf(id) : undefined;
    return rerun && this.#read(rerun);
  }

  /** The number of the last enqueued message with this id; 0 if the queue has none. */
  newestNumber(queue: Key, id: string): number {
    const index = this.#index.heads.queue(queue);
    return (index?.rerunOf(id) ?? index?.find(id))?.number ?? 0;
  }

  /**
   * The first message with this id and a number from `since` on, even if only its id is kept. It
   * skips a cancelled message, which can have no result.
   */
  messageSince(
    queue: Key,
    { id, since }: { id: string; since: number },
  ): NumberedMessage | undefined {
    const index = this.#index.heads.queue(queue);
    const head = [index?.find(id), index?.rerunOf(id)]
      .find((head) =>
        head !== undefined && head.number >= since && !isCancelled(head)
      );
    return head && { number: head.number, message: this.#read(head) };
  }

  /** The id of the stream that serves the listener with this lease; null without that listener. */
  streamOf(queue: Key, lease: bigint): number | null {
    return this.#listener(queue, listenerOf(lease))?.stream ?? null;
  }

  /** See `exhausted` in the message ListenResponse. */
  exhaustedCapacity(queue: Key, lease: bigint): api.Capacity | undefined {
    const index = this.#index.heads.queue(queue);
    const stored = index && capacityOf(index, listenerOf(lease));
    return stored?.isExhausted ? stored.capacity : undefined;
  }

  /**
   * The messages that the listener with this lease holds, and whose `delivery` is above `after`,
   * the oldest delivery first. Together they take at most `bytesMax` in a response, unless the
   * first message alone is larger. `cancelled` has the deliveries of all cancelled messages that
   * the listener holds, whatever `after` is.
   */
  deliveries(
    queue: Key,
    lease: bigint,
    { after, bytesMax }: { after: number; bytesMax: number },
  ): {
    messages: api.QueueMessage[];
    origins: api.MessageOrigin[];
    cancelled: number[];
    hasMore: boolean;
    rateLimit: api.RateLimit | null;
  } {
    const held =
      this.#index.heads.queue(queue)?.listeners.heldBy(listenerOf(lease)) ??
        [];
    const heads: Head[] = [];
    const cancelled: number[] = [];
    for (const head of held) {
      if (isCancelled(head)) cancelled.push(head.delivery);
      // With `hasSucceeded`, the job is completed, and is only held while its code still runs.
      if (head.delivery > after && !head.hasSucceeded) heads.push(head);
    }
    heads.sort((a, b) => a.delivery - b.delivery);
    const messages: api.QueueMessage[] = [];
    const origins: api.MessageOrigin[] = [];
    const settings = this.settings(queue);
    let bytes = 0;
    for (const head of heads) {
      bytes += responseBytesOf(head);
      if (head.hasSharedHolder) bytes += head.queue.length;
      if (bytes > bytesMax && messages.length > 0) break;
      const message = readMessage(this.#index, head);
      // A message runs alone if it may be what crashes its listeners. The presence of `crashes`
      // tells the client so, which then holds other such messages back for a limited time.
      messages.push(
        head.isAlone ? { ...message, crashes: head.crashes } : message,
      );
      if (head.hasSharedHolder) origins.push(this.#originOf(head, settings));
    }
    const hasMore = messages.length < heads.length;
    // For a declaration, each message's origin has the rate limit of the message's tenant instead.
    const rateLimit = origins.length > 0 ? null : settings.rateLimit;
    return { messages, origins, cancelled, hasMore, rateLimit };
  }

  #originOf({ queue }: Head, declared: api.QueueSettings): api.MessageOrigin {
    const { rateLimit } = inherit(readOwnSettings(this.#keys, queue), declared);
    return { prefix: tenantPrefixOf(queue), rateLimit };
  }

  #listener(queue: Key, name: string): StoredListener | null {
    const key = baseOf(queue) + KIND.listener + name;
    return readStored(this.#keys, key, readStoredListener);
  }

  /** How the listener of a running message has described itself; empty for other messages. */
  #holderOf(head: Head, { seesDeclaration }: Viewer): string {
    const { queue, state, holder, hasSharedHolder } = head;
    if (state !== "running" || (hasSharedHolder && !seesDeclaration)) return "";
    const holding = hasSharedHolder ? declarationOf(queue)! : queue;
    return this.#listener(holding, holder)?.holder ?? "";
  }

  #read(head: Head, viewer: Viewer = {}): api.QueueMessage {
    const holder = this.#holderOf(head, viewer);
    return { ...readMessage(this.#index, head), holder };
  }
}

/** The most bytes that a message takes in a response, without its `holder`. */
function responseBytesOf(
  { id, orderingKey, bodyBytes, noteBytes }: Head,
): number {
  return FIELD_BYTES_MAX + id.length + orderingKey.length + bodyBytes +
    noteBytes;
}

/**
 * The _head_ of a message: the small, changing part that stays in memory. This module says how
 * heads are sorted in each state, and what else follows from a head alone.
 *
 * `MessageHead` in `proto/entry.proto` explains the fields, and `messages.ts` the states. A
 * message's "turn" is a number from the store's sequence, by which most orders in `ORDER` sort
 * messages. The orders of blocked and of running messages ignore it.
 *
 * @module
 */

import sortedBtree from "sorted-btree";
import { type Mutable, NO_BYTES } from "../../base/encoding/protobuf.ts";
import {
  type MessageHead,
  readMessageHead,
} from "../../proto/generated/entry.ts";
import { decodeRow } from "../decode_row.ts";
import { hasEarlySuspects, type Versioned } from "../rules_of_13.ts";

/** Only `MessageIndex` may change a head that it holds, because it sorts heads by their fields. */
export type Head = Mutable<MessageHead>;
export type MessageState = Head["state"];

/** A head in which every field has its default. Copy it to make a new head. */
export const EMPTY_HEAD: MessageHead = decodeRow(readMessageHead, NO_BYTES);
/**
 * A message is a "suspect" once this many listeners were lost while they held it: it may be what
 * crashes them. Fewer losses are usually accidents, such as deployments during a long job, and
 * isolating all those jobs would make them run one by one.
 */
const SUSPECT_LOSSES_MIN = 4;
/** In entries of version 13, a message is an "early suspect" from this many losses on. */
const EARLY_SUSPECT_LOSSES_MIN = 2;
/** About how much memory a head and its entries in the index take, besides its texts. */
const HEAD_OVERHEAD_BYTES = 300;

/** How much its losses count against a message. That doesn't depend on the cluster version. */
export function suspicionOf(
  { losses }: MessageHead,
): "none" | "early" | "full" {
  if (losses >= SUSPECT_LOSSES_MIN) return "full";
  return losses >= EARLY_SUSPECT_LOSSES_MIN ? "early" : "none";
}

/** True if a message may be what crashes its listeners. */
export function isSuspect(head: MessageHead, store: Versioned): boolean {
  const suspicion = suspicionOf(head);
  return suspicion === "full" ||
    (suspicion === "early" && hasEarlySuspects(store));
}

/** True for a running message that a cancel has reached before its completion. */
export function isCancelled({ hasCancel, hasSucceeded }: MessageHead): boolean {
  return hasCancel && !hasSucceeded;
}

/** About how much memory a message takes on each replica. */
export function headBytes(
  { id, orderingKey }: Pick<MessageHead, "id" | "orderingKey">,
): number {
  return HEAD_OVERHEAD_BYTES + id.length + orderingKey.length;
}

/** How much a completed message counts against its queue's limit `keep.bytes`. */
export function keptBytesOf(head: MessageHead): number {
  return headBytes(head) + head.bodyBytes + head.noteBytes;
}

/** True if a message changes by itself at the Unix time that {@linkcode timerMsOf} returns. */
export function hasTimer({ state }: MessageHead): boolean {
  return state === "delayed" || state === "completed";
}

/**
 * The Unix time at which a delayed message becomes ready, or at which the store stops keeping a
 * completed message. If only the id of a completed message is left, it is when that id is free.
 */
export function timerMsOf(head: MessageHead): number {
  if (head.state === "delayed") return head.dueAtMs;
  // For a completed message, `dueAtMs` is the time at which the message ended.
  return head.keptUntilMs > 0 ? head.keptUntilMs : head.dueAtMs + head.keepIdMs;
}

/** Compares like `Array.prototype.sort`. */
export type HeadOrder = (a: MessageHead, b: MessageHead) => number;

export function compareTexts(a: string, b: string): number {
  return a === b ? 0 : a < b ? -1 : 1;
}

/**
 * The orders of heads. Each ends with the message's unique `number`, so two heads are never equal,
 * and the order doesn't depend on when a replica has inserted them.
 */
export const ORDER = {
  ready: (a, b) =>
    b.priority - a.priority || a.turn - b.turn || a.number - b.number,
  delayed: (a, b) =>
    a.dueAtMs - b.dueAtMs || a.turn - b.turn || a.number - b.number,
  // A "rerun" is blocked behind the running message with the same id. Reruns come last, because
  // they don't wait for an ordering key.
  blocked: (a, b) =>
    Number(a.isRerun) - Number(b.isRerun) ||
    compareTexts(a.orderingKey, b.orderingKey) ||
    a.arrival - b.arrival || a.number - b.number,
  running: (a, b) => a.delivery - b.delivery || a.number - b.number,
  turn: (a, b) => a.turn - b.turn || a.number - b.number,
  orderingKey: (a, b) =>
    compareTexts(a.orderingKey, b.orderingKey) || a.number - b.number,
  timer: (a, b) =>
    timerMsOf(a) - timerMsOf(b) || a.turn - b.turn || a.number - b.number,
} as const satisfies Record<string, HeadOrder>;

/** A sorted set. The package is a CommonJS module, so its class is the property `default`. */
export function newSortedSet<Item>(compare: (a: Item, b: Item) => number) {
  return new sortedBtree.default<Item, undefined>(undefined, compare);
}
export type SortedSet<Item> = ReturnType<typeof newSortedSet<Item>>;

/** The numbers of a head that a cursor contains. They are all that the orders of states compare. */
const CURSOR_FIELDS = [
  "priority",
  "turn",
  "dueAtMs",
  "arrival",
  "delivery",
  "number",
] as const;

/**
 * Encodes the position of a message within its state, so that the next page of a list can begin
 * there, even if the message has gone by then.
 */
export function cursorOf(head: MessageHead): string {
  return [
    ...CURSOR_FIELDS.map((field) => head[field].toString(36)),
    Number(head.isRerun),
    head.state === "blocked" ? head.orderingKey : "",
  ].join(".");
}

/**
 * Decodes a cursor into a made-up head that sorts at the cursor's position. Null for any text that
 * {@linkcode cursorOf} can't have returned: cursors come from clients.
 */
export function headAtCursor(cursor: string): Head | null {
  const parts = cursor.split(".");
  if (parts.length < CURSOR_FIELDS.length + 2) return null;
  const head = { ...EMPTY_HEAD };
  for (const field of CURSOR_FIELDS) {
    head[field] = parseInt(parts.shift()!, 36);
    if (!Number.isSafeInteger(head[field])) return null;
  }
  head.isRerun = parts.shift() === "1";
  head.orderingKey = parts.join(".");
  return head;
}

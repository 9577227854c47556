/**
 * Converts between the messages of `proto/kvstore.proto` and the types of `service/key_value_service.ts`. A
 * function `toX` creates an X from a message, and `fromX` creates a message from an X; `WireX` is
 * the type of the message as proto-loader decodes it: 64-bit numbers as decimal strings, which are
 * exact, bytes as Buffers, and absent fields with their defaults.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { DkvError } from "../../base/errors.ts";
import type { Key, KeyRange, StoredEntry } from "../../store/command.ts";
import { checkRange } from "./requests.ts";

// ------------------------------------------------------------------ messages

/** A 64-bit number: a decimal string in requests, a number or a decimal string in responses. */
export type WireInteger = string | number;

export interface WireRange {
  start: Buffer;
  end: Buffer;
}

export interface WireList {
  range: WireRange | null;
  revision: WireInteger;
}

// ------------------------------------------------------------------ requests

/** @throws {DkvError} if a number cannot represent the value exactly. */
export function toInteger(wire: WireInteger, name: string): number {
  const value = Number(wire);
  if (!Number.isSafeInteger(value)) {
    throw new DkvError(
      name.includes("revision") ? "REVISION_INVALID" : "MALFORMED",
      `${name} is out of range: ${wire}, at most ${Number.MAX_SAFE_INTEGER}`,
    );
  }
  return value;
}

/** Keys are strings with one character per byte (latin1), which sort like the bytes. */
export function toKey(bytes: Buffer | Key): Key {
  return typeof bytes === "string" ? bytes : bytes.toString("latin1");
}

/** Names are stored as their UTF-8 bytes, like keys, which gives them the same order as in etcd. */
export function toName(text: string): string {
  return toKey(Buffer.from(text));
}

export function fromName(name: string): string {
  return fromKey(name).toString();
}

export function toRange(wire: WireRange | null | undefined): KeyRange {
  if (wire === null || wire === undefined) return { start: "", end: null };
  return checkRange({ start: toKey(wire.start), end: toKey(wire.end) || null });
}

// ------------------------------------------------------------------ responses

export function fromKey(key: Key): Buffer {
  return Buffer.from(key, "latin1");
}

export function fromLease(lease: bigint): WireInteger {
  return lease === 0n ? 0 : lease.toString();
}

export function fromEntry(entry: StoredEntry) {
  return {
    key: fromKey(entry.key),
    value: entry.value,
    createRevision: entry.createRevision,
    modRevision: entry.modRevision,
    version: entry.version,
    lease: fromLease(entry.lease),
  };
}

export function fromOptionalEntry(entry: StoredEntry | null) {
  return entry === null ? null : fromEntry(entry);
}

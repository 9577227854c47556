/**
 * Encodes and decodes the messages of `proto/kvconnect.proto`.
 *
 * @module
 */

import { lengthOf, type Parts } from "../../base/bytes.ts";
import type { Key } from "../../store/command.ts";
import {
  type DenoKvValue,
  encodingNumber,
} from "../../proto/formats/denokv_value.ts";
import { LIMITS } from "../../base/limits.ts";
import { Reader, Writer } from "../../base/protobuf.ts";

/** An entry as clients receive it: its key doesn't have the prefix that dkv adds in the store. */
export interface DenoKvEntry extends DenoKvValue {
  readonly key: Key;
  /** 10 bytes as latin1. */
  readonly versionstamp: string;
}

export interface ReadRange {
  readonly start: Key;
  readonly end: Key;
  readonly limit: number;
  readonly reverse: boolean;
}

/** A mutation as received: its fields are not checked. */
export interface WireMutation {
  readonly key: Key;
  readonly value:
    | { readonly data: Uint8Array; readonly encoding: number }
    | null;
  readonly type: number;
  readonly expireAtMs: number;
  readonly min: Uint8Array;
  readonly max: Uint8Array;
  readonly clamp: boolean;
}

export interface AtomicWrite {
  readonly checks: readonly { key: Key; versionstamp: string }[];
  readonly mutations: readonly WireMutation[];
  /** The number of queue messages. */
  readonly enqueues: number;
}

export type WriteOutput =
  | { readonly versionstamp: string }
  | { readonly failedChecks: readonly number[] };

const SUCCESS = 1;
const CHECK_FAILED = 2;
const EMPTY: Uint8Array = new Uint8Array(0);

const writer = new Writer();

/** @throws {DkvError} MALFORMED, as all `read` functions do. */
export function readSnapshotRead(data: Uint8Array): ReadRange[] {
  const reader = new Reader(data, "Request");
  const ranges: ReadRange[] = [];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) ranges.push(readRange(reader));
    else reader.skip(tag, 1);
    checkElements(reader, ranges.length);
  }
  return ranges;
}

/** Stops reading far above the limits of any configuration, which are checked afterwards. */
function checkElements(reader: Reader, count: number): void {
  const max = LIMITS.messageFieldsMax;
  if (count > max) throw reader.malformed(`too many elements, at most ${max}`);
}

function readRange(reader: Reader): ReadRange {
  const outer = reader.enter();
  let [start, end] = ["", ""];
  let limit = 0;
  let reverse = false;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) start = reader.latin1();
    else if (tag === (2 << 3 | 2)) end = reader.latin1();
    else if (tag === 3 << 3) limit = reader.int64();
    else if (tag === 4 << 3) reverse = reader.bool();
    else reader.skip(tag, 4);
  }
  reader.leave(outer);
  return { start, end, limit, reverse };
}

export function readAtomicWrite(data: Uint8Array): AtomicWrite {
  const reader = new Reader(data, "Request");
  const checks: { key: Key; versionstamp: string }[] = [];
  const mutations: WireMutation[] = [];
  let enqueues = 0;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) checks.push(readCheck(reader));
    else if (tag === (2 << 3 | 2)) mutations.push(readMutation(reader));
    else if (tag === (3 << 3 | 2)) {
      reader.skip(tag);
      enqueues++;
    } else reader.skip(tag, 3);
    checkElements(reader, checks.length + mutations.length);
  }
  return { checks, mutations, enqueues };
}

function readCheck(reader: Reader): { key: Key; versionstamp: string } {
  const outer = reader.enter();
  let [key, versionstamp] = ["", ""];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) key = reader.latin1();
    else if (tag === (2 << 3 | 2)) versionstamp = reader.latin1();
    else reader.skip(tag, 2);
  }
  reader.leave(outer);
  return { key, versionstamp };
}

function readMutation(reader: Reader): WireMutation {
  const outer = reader.enter();
  let key = "";
  let value: WireMutation["value"] = null;
  let [type, expireAtMs] = [0, 0];
  let [min, max] = [EMPTY, EMPTY];
  let clamp = false;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) key = reader.latin1();
    else if (tag === (2 << 3 | 2)) value = readValue(reader);
    else if (tag === 3 << 3) type = reader.int64();
    else if (tag === 4 << 3) expireAtMs = reader.int64();
    else if (tag === (5 << 3 | 2)) min = reader.bytes();
    else if (tag === (6 << 3 | 2)) max = reader.bytes();
    else if (tag === 7 << 3) clamp = reader.bool();
    else reader.skip(tag, 7);
  }
  reader.leave(outer);
  return { key, value, type, expireAtMs, min, max, clamp };
}

function readValue(reader: Reader): { data: Uint8Array; encoding: number } {
  const outer = reader.enter();
  let data = EMPTY;
  let encoding = 0;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) data = reader.bytes();
    else if (tag === 2 << 3) encoding = reader.int64();
    else reader.skip(tag, 2);
  }
  reader.leave(outer);
  return { data, encoding };
}

/** The keys to watch. */
export function readWatch(data: Uint8Array): Key[] {
  const reader = new Reader(data, "Request");
  const keys: Key[] = [];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag !== (1 << 3 | 2)) {
      reader.skip(tag, 1);
      continue;
    }
    const outer = reader.enter();
    let key = "";
    for (let inner = reader.tag(); inner !== 0; inner = reader.tag()) {
      if (inner === (1 << 3 | 2)) key = reader.latin1();
      else reader.skip(inner, 1);
    }
    reader.leave(outer);
    keys.push(key);
    checkElements(reader, keys.length);
  }
  return keys;
}

/** A piece of one range, for {@linkcode writeSnapshotRead}. */
export function writeEntries(entries: readonly DenoKvEntry[]): Uint8Array {
  writer.reset();
  for (const entry of entries) writeEntry(1, entry);
  return writer.finish();
}

export function writeSnapshotRead<Part extends Parts[number]>(
  ranges: readonly (readonly Part[])[],
): (Part | Uint8Array)[] {
  writer.reset();
  const pieces = ranges.flatMap((range) => {
    writer.head(1, lengthOf(range));
    return [writer.finish(), ...range];
  });
  writer.int64(4, 1);
  writer.int64(8, SUCCESS);
  return [...pieces, writer.finish()];
}

function writeEntry(field: number, entry: DenoKvEntry): void {
  const start = writer.open(field);
  writer.latin1(1, entry.key);
  writer.bytes(2, entry.data);
  writer.int64(3, encodingNumber(entry.encoding));
  writer.latin1(4, entry.versionstamp);
  writer.close(start);
}

export function writeAtomicWrite(output: WriteOutput): Uint8Array {
  writer.reset();
  if ("versionstamp" in output) {
    writer.int64(1, SUCCESS);
    writer.latin1(2, output.versionstamp);
  } else {
    writer.int64(1, CHECK_FAILED);
    const checks = writer.open(4);
    for (const check of output.failedChecks) writer.packedInt64(check);
    writer.close(checks);
  }
  return writer.finish();
}

/** A frame with the state of every watched key; null for a key without an entry. */
export function writeWatch(
  entries: readonly (DenoKvEntry | null)[],
): Uint8Array {
  writer.reset();
  writer.int64(1, SUCCESS);
  for (const entry of entries) {
    const start = writer.open(2);
    writer.int64(1, 1);
    if (entry !== null) writeEntry(2, entry);
    writer.close(start);
  }
  const message = writer.finish();
  const frame = new Uint8Array(4 + message.length);
  new DataView(frame.buffer).setUint32(0, message.length, true);
  frame.set(message, 4);
  return frame;
}

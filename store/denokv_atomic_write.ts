/**
 * Atomic writes of Deno KV: checks, and mutations that are applied if all checks succeed. This
 * module defines the types and their encoding (`proto/entry.proto`, message AtomicWrite);
 * `denokv_atomic_write_apply.ts` executes atomic writes.
 *
 * @module
 */

import {
  type DenoKvValue,
  encodingNumber,
  encodingOf,
} from "../proto/formats/denokv_value.ts";
import type { Reader, Writer } from "../base/protobuf.ts";

/** The key must have a certain versionstamp. */
export interface AtomicCheck {
  /** A key of Deno KV as a latin1 string, one code unit per byte. */
  readonly key: string;
  /** 10 bytes as latin1. Empty if the key must not exist. */
  readonly versionstamp: string;
}

/** Each mutation sees the changes of earlier ones. */
export type Mutation =
  | {
    /** `setSuffixed` appends the versionstamp of the write to the key. */
    readonly type: "set" | "setSuffixed";
    readonly key: string;
    readonly value: DenoKvValue;
    /** Unix time; 0 for never. */
    readonly expireAtMs: number;
  }
  | { readonly type: "delete"; readonly key: string }
  | {
    readonly type: "sum";
    readonly key: string;
    readonly value: DenoKvValue;
    /** The smallest and largest allowed sum, serialized by V8. Empty for no limit. */
    readonly min: Uint8Array;
    readonly max: Uint8Array;
    /** If the sum exceeds a limit, store the limit instead of failing. */
    readonly clamp: boolean;
  }
  | {
    readonly type: "min" | "max";
    readonly key: string;
    readonly value: DenoKvValue;
  };

export interface AtomicWriteRequest {
  readonly type: "atomicWrite";
  /** The name of the database. */
  readonly database: string;
  readonly checks: readonly AtomicCheck[];
  readonly mutations: readonly Mutation[];
}

/** The index is the enum's number in `proto/entry.proto`. */
const TYPES = [
  "set",
  "setSuffixed",
  "delete",
  "sum",
  "min",
  "max",
] as const;

const EMPTY: Uint8Array = new Uint8Array(0);

/** Writes message AtomicWrite of `proto/entry.proto` as a field. */
export function writeAtomicWriteRequest(
  writer: Writer,
  field: number,
  request: AtomicWriteRequest,
): void {
  const { database, checks, mutations } = request;
  const start = writer.open(field);
  if (database !== "") writer.latin1(1, database);
  for (const { key, versionstamp } of checks) {
    const inner = writer.open(3);
    if (key !== "") writer.latin1(1, key);
    if (versionstamp !== "") writer.latin1(2, versionstamp);
    writer.close(inner);
  }
  for (const mutation of mutations) {
    const inner = writer.open(4);
    writeMutation(writer, mutation);
    writer.close(inner);
  }
  writer.close(start);
}

function writeMutation(writer: Writer, mutation: Mutation): void {
  const type = TYPES.indexOf(mutation.type);
  if (type !== 0) writer.int64(1, type);
  if (mutation.key !== "") writer.latin1(2, mutation.key);
  if ("value" in mutation) {
    const { encoding, data } = mutation.value;
    writer.int64(3, encodingNumber(encoding));
    if (data.length !== 0) writer.bytes(4, data);
  }
  if ("expireAtMs" in mutation && mutation.expireAtMs !== 0) {
    writer.int64(5, mutation.expireAtMs);
  }
  if (mutation.type !== "sum") return;
  if (mutation.min.length !== 0) writer.bytes(6, mutation.min);
  if (mutation.max.length !== 0) writer.bytes(7, mutation.max);
  if (mutation.clamp) writer.int64(8, 1);
}

/**
 * Reads message AtomicWrite of `proto/entry.proto`. Throws `DkvError` MALFORMED if the bytes are
 * invalid or hold a field, a type or an encoding that this version does not know.
 */
export function readAtomicWriteRequest(reader: Reader): AtomicWriteRequest {
  let database = "";
  const checks: AtomicCheck[] = [];
  const mutations: Mutation[] = [];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) database = reader.latin1();
    else if (tag === (3 << 3 | 2)) checks.push(readCheck(reader));
    else if (tag === (4 << 3 | 2)) mutations.push(readMutation(reader));
    else throw reader.unexpected(tag);
  }
  return { type: "atomicWrite", database, checks, mutations };
}

function readCheck(reader: Reader): AtomicCheck {
  const outer = reader.enter();
  let key = "";
  let versionstamp = "";
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) key = reader.latin1();
    else if (tag === (2 << 3 | 2)) versionstamp = reader.latin1();
    else throw reader.unexpected(tag);
  }
  reader.leave(outer);
  return { key, versionstamp };
}

function readMutation(reader: Reader): Mutation {
  const outer = reader.enter();
  let which = 0;
  let key = "";
  let encodingNumber = 0;
  let data = EMPTY;
  let expireAtMs = 0;
  let min = EMPTY;
  let max = EMPTY;
  let clamp = false;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 1 << 3) which = reader.int64();
    else if (tag === (2 << 3 | 2)) key = reader.latin1();
    else if (tag === 3 << 3) encodingNumber = reader.int64();
    else if (tag === (4 << 3 | 2)) data = reader.bytes();
    else if (tag === 5 << 3) expireAtMs = reader.int64();
    else if (tag === (6 << 3 | 2)) min = reader.bytes();
    else if (tag === (7 << 3 | 2)) max = reader.bytes();
    else if (tag === 8 << 3) clamp = reader.bool();
    else throw reader.unexpected(tag);
  }
  reader.leave(outer);
  const type = TYPES[which];
  if (type === undefined) throw reader.malformed(`mutation ${which}`);
  if (type === "delete") return { type, key };
  const encoding = encodingOf(encodingNumber);
  if (encoding === null) throw reader.malformed(`encoding ${encodingNumber}`);
  const value = { encoding, data };
  switch (type) {
    case "set":
    case "setSuffixed":
      return { type, key, value, expireAtMs };
    case "sum":
      return { type, key, value, min, max, clamp };
    case "min":
    case "max":
      return { type, key, value };
  }
}

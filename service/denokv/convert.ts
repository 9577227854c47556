/**
 * Decodes and validates the requests of KV Connect, the protocol of Deno KV (`kv_connect.ts`), and
 * converts between its messages and the types of the store. Clients don't retry after any of the
 * statuses here.
 *
 * @module
 */

import type { CallHandle } from "../../base/call.ts";
import type { DenoKvLimits } from "../../base/config.ts";
import { LIMITS } from "../../base/limits.ts";
import { offsetText } from "../../base/encoding/text.ts";
import {
  entryKey,
  entryPrefixLength,
} from "../../proto/formats/denokv_keys.ts";
import {
  decodeStoredValue,
  type DenoKvValue,
  toVersionstamp,
  U64_BYTES,
  VERSIONSTAMP_BYTES,
} from "../../proto/formats/denokv_value.ts";
import * as kv from "../../proto/generated/kvconnect.ts";
import type { AtomicWriteRequest } from "../../store/command.ts";
import type { Mutation } from "../../proto/generated/entry.ts";
import { type Key, type RangeOperation, readOf } from "../../store/range.ts";
import type { Entry } from "../../proto/generated/kvstore.ts";
import type { Caller } from "../../store/users/caller.ts";
import type { KeyValueService } from "../key_value_service.ts";
import { requestReader } from "../server/request_reader.ts";

/**
 * A write is refused if its expiry time is further in the past than this. No delay or retry takes
 * that long, so the client's clock must be wrong.
 */
const EXPIRED_MS_MAX = 5 * 60_000;
/**
 * The longest start or end of a range. The end is exclusive, so a range that includes a key of the
 * maximum length needs an end that is one byte longer.
 */
const BOUND_BYTES_MAX = LIMITS.denoKvKeyBytesMax + 1;

/** An invalid request, with the HTTP status of the response. */
export class RequestError extends Error {
  readonly status: number;

  constructor(status: number, text: string) {
    super(text);
    this.status = status;
  }
}

/** What a handler of `snapshot_read`, `atomic_write` or `watch` gets once the token is verified. */
export interface DataCall extends Scope {
  /** Serves the dkv database that stores the entries of the Deno KV database. */
  readonly service: KeyValueService;
  /** The user whose permissions apply to the request. */
  readonly caller: Caller;
  /** The client's call, which tells whether the client has cancelled the request. */
  readonly reader: CallHandle;
  /**
   * Reports a bug or damaged data that was found after the response had begun, when it is too late
   * for an error status.
   */
  onError(error: unknown): void;
}

/** The Deno KV database of a request, and the node's limits for it. */
interface Scope {
  readonly database: string;
  readonly limits: DenoKvLimits;
}

/** @throws {RequestError | DkvError} if the body isn't a valid `SnapshotRead`. */
export function toReads(
  body: Uint8Array,
  { database, limits }: Scope,
): RangeOperation[] {
  const { ranges } = kv.readSnapshotRead(requestReader(body, "Request"));
  checkCount("ranges", ranges.length, { limits, name: "rangesMax" });
  let entries = 0;
  const reads = ranges.map(({ start, end, limit, reverse }) => {
    if (limit <= 0) {
      refuse(`The limit of a range must be positive, not ${limit}`);
    }
    entries += limit;
    const bytes = Math.max(start.length, end.length);
    if (bytes > BOUND_BYTES_MAX) {
      refuse(
        `Too many bytes in the bound of a range: ${bytes}, at most ${BOUND_BYTES_MAX}`,
      );
    }
    const range = {
      start: entryKey(database, start),
      end: entryKey(database, end),
    };
    return readOf(range, { limit, sortOrder: reverse ? "descend" : "none" });
  });
  checkCount("entries in one read", entries, { limits, name: "entriesMax" });
  return reads;
}

/**
 * Decodes a watch request, and returns its keys with the prefix that they have in the store.
 *
 * @throws {RequestError | DkvError} if the body isn't a valid `Watch`.
 */
export function toWatchedKeys(
  body: Uint8Array,
  { database, limits }: Scope,
): Key[] {
  const { keys } = kv.readWatch(requestReader(body, "Request"));
  checkCount("watched keys", keys.length, { limits, name: "watchedKeysMax" });
  keys.forEach(checkKey);
  return keys.map(({ key }) => entryKey(database, key));
}

/** @throws {RequestError | DkvError} if the body isn't a valid `AtomicWrite`. */
export function toAtomicWrite(
  body: Uint8Array,
  { database, limits, nowMs }: Scope & { nowMs: number },
): AtomicWriteRequest {
  const { checks, mutations, enqueues } = kv.readAtomicWrite(
    requestReader(body, "Request"),
  );
  if (enqueues.length > 0) {
    refuse("Queues are not supported: enqueue() is refused", 422);
  }
  checkCount("checks", checks.length, { limits, name: "checksMax" });
  checkCount("mutations", mutations.length, { limits, name: "mutationsMax" });
  let bytes = 0;
  for (const check of checks) {
    checkKey(check);
    const { length } = check.versionstamp;
    if (length !== 0 && length !== VERSIONSTAMP_BYTES) {
      refuse(`A versionstamp has ${length} bytes, not 10`);
    }
    bytes += check.key.length;
  }
  for (const mutation of mutations) {
    checkKey(mutation);
    const { key, value, sumMin, sumMax, expireAtMs } = mutation;
    // The client computes the expiry time as its own clock plus the TTL. If that clock is far
    // behind, the entry would expire at once, so the write would silently delete the key.
    if (expireAtMs > 0 && expireAtMs < nowMs - EXPIRED_MS_MAX) {
      const offset = offsetText(expireAtMs - nowMs);
      refuse(`The clock of the client is wrong: its expiry time is ${offset}`);
    }
    bytes += key.length + (value?.data.length ?? 0) + sumMin.length +
      sumMax.length;
  }
  if (bytes > limits.payloadBytesMax) {
    refuse(
      `A write has ${bytes} bytes, ${atMost(limits, "payloadBytesMax")}`,
      413,
    );
  }
  const converted = mutations.map((mutation) => toMutation(mutation, limits));
  return { type: "atomicWrite", database, checks, mutations: converted };
}

function toMutation(mutation: kv.Mutation, limits: DenoKvLimits): Mutation {
  const { key, mutationType: type, expireAtMs } = mutation;
  switch (type) {
    case "set":
    case "setSuffixed": {
      const value = toValue(mutation, limits);
      // In KV Connect, both 0 and -1 mean that the entry never expires. The log has only 0.
      if (expireAtMs < -1) refuse(`Invalid expiry time ${expireAtMs}`);
      return { type, key, value, expireAtMs: Math.max(0, expireAtMs) };
    }
    case "delete":
      return { type, key };
    case "sum": {
      const { sumMin: min, sumMax: max, sumClamp: clamp } = mutation;
      return { type, key, value: toValue(mutation, limits), min, max, clamp };
    }
    case "max":
    case "min":
      return { type, key, value: toValue(mutation, limits) };
    default:
      refuse(`Unknown mutation type ${kv.numberOfMutationType(type)}`);
  }
}

function toValue(
  { value }: kv.Mutation,
  limits: DenoKvLimits,
): DenoKvValue {
  if (value === null) refuse("A mutation has no value");
  const { data, encoding } = value;
  if (typeof encoding === "number" || encoding === "unspecified") {
    refuse(`Unknown value encoding ${kv.numberOfEncoding(encoding)}`);
  }
  if (data.length > limits.valueBytesMax) {
    const limit = atMost(limits, "valueBytesMax");
    refuse(`A value has ${data.length} bytes, ${limit}`, 413);
  }
  if (encoding === "u64" && data.length !== U64_BYTES) {
    refuse(`A KvU64 has ${data.length} bytes, not 8`);
  }
  return { encoding, data };
}

/** An entry as clients receive it: its key doesn't have the prefix that dkv adds in the store. */
export function fromEntry(entry: Entry, database: string): kv.Entry {
  const { data, encoding } = decodeStoredValue(entry.value);
  const key = entry.key.slice(entryPrefixLength(database));
  const versionstamp = toVersionstamp(entry.modRevision);
  return { key, value: data, encoding, versionstamp };
}

function checkCount(
  what: string,
  count: number,
  { limits, name }: { limits: DenoKvLimits; name: keyof DenoKvLimits },
): void {
  if (count <= limits[name]) return;
  refuse(`Too many ${what}: ${count}, ${atMost(limits, name)}`);
}

/** A limit for the message of an error, with the setting that raises the limit. */
function atMost(limits: DenoKvLimits, name: keyof DenoKvLimits): string {
  return `at most ${limits[name]} (setting kvConnect.limits.${name})`;
}

function checkKey({ key }: { key: Key }): void {
  if (key === "") refuse("A key is empty");
  const max = LIMITS.denoKvKeyBytesMax;
  if (key.length > max) refuse(`A key has ${key.length} bytes, at most ${max}`);
}

/** @throws {RequestError} always */
export function refuse(text: string, status = 400): never {
  throw new RequestError(status, text);
}

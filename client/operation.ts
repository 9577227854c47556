/**
 * What a program passes to the client: keys, values, options, comparisons and operations.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";

/** Options of every operation. */
export interface CallOptions {
  /**
   * Milliseconds after which the operation fails, retries included. Default: the `timeoutMs` passed
   * to `connect`, or 5000.
   */
  readonly timeoutMs?: number;
  /**
   * Aborts the operation. It rejects with the signal's reason, or with an `OutcomeUnknownError` if
   * it is a write that was already sent.
   */
  readonly signal?: AbortSignal;
}

/** Options of `connect`. */
export interface ConnectOptions extends CallOptions {
  /** Timeout in milliseconds for connecting, and by default for every operation. Default: 5000. */
  readonly timeoutMs?: number;
  /** Encrypt the connections. `true` is enough if the runtime trusts the certificates of the nodes. */
  readonly tls?: boolean | TlsOptions;
  /** The user to log in as. */
  readonly user?: string;
  /** The password of the user. */
  readonly password?: string;
  /** The database to use. {@linkcode Databases.create} creates one. Default: `default`. */
  readonly database?: string;
}

/** With which certificates to connect. */
export interface TlsOptions {
  /**
   * The certificate of the authority that signed those of the nodes, in PEM format, as text or bytes.
   * Default: the authorities that the runtime trusts.
   */
  readonly ca?: string | Uint8Array;
  /** The certificate of the user, in place of a password. */
  readonly cert?: string | Uint8Array;
  /** The private key of `cert`. */
  readonly key?: string | Uint8Array;
  /** The name to send, and to expect in the certificates of the nodes. Default: the host of each address. */
  readonly servername?: string;
}

/** Options of {@linkcode Client.compact}. */
export interface CompactOptions extends CallOptions {
  /**
   * Continue from the revision if the store hasn't reached it. Before you import the data of another
   * cluster, this ensures that its revisions, and the tokens of its locks, don't recur.
   */
  readonly raise?: boolean;
}

/** Options of {@linkcode Client.put}. */
export interface PutOptions extends CallOptions {
  /**
   * The id of the lease to attach the key to: the key is deleted when the lease ends. Default:
   * none; a key that was attached to a lease is detached.
   */
  readonly lease?: bigint;
  /**
   * Milliseconds after which the key is deleted, unless another write comes first. Default: none; a
   * TTL that the key had is removed. Can't be combined with `lease`.
   */
  readonly ttlMs?: number;
  /**
   * A key that exists keeps its TTL or lease, as with Redis' KEEPTTL. `ttlMs` and `lease` then apply only
   * to a new key.
   */
  readonly keepTtl?: boolean;
  /** Return the entry that was replaced. */
  readonly returnPrevious?: boolean;
}

/** Options of {@linkcode Client.putIfAbsent}. */
export type PutIfAbsentOptions = Omit<PutOptions, "keepTtl" | "returnPrevious">;

/** Options of {@linkcode Client.increment}. */
export interface IncrementOptions extends CallOptions, Increment {}

/** What {@linkcode Client.increment} and {@linkcode Atomic.increment} add. */
export interface Increment {
  /** A whole number, which can be negative. Default: 1. */
  readonly by?: number | bigint;
  /**
   * Milliseconds after which the key is deleted, from the first increment on: a key that already has
   * a TTL or a lease keeps it. Default: none for a new key.
   */
  readonly ttlMs?: number;
}

/** Options of {@linkcode Client.get} and {@linkcode Client.getMany}. */
export interface GetOptions extends CallOptions {
  /** Read the store as it was at this revision. Default: the current one. */
  readonly revision?: number;
  /**
   * Read the state of any single node, which may be stale; consecutive reads may even go back in
   * time. Works without a majority. Default: false, so that reads are linearizable.
   */
  readonly serializable?: boolean;
}

/** Options of {@linkcode Client.delete}. */
export interface DeleteOptions extends CallOptions {
  /** Return the deleted entries. */
  readonly returnPrevious?: boolean;
}

/** A key: text, which is stored as UTF-8, or bytes. Not empty. */
export type Key = string | Uint8Array;

/** A value: text, which is stored as UTF-8, or bytes. With its key, at most 1.5 MiB by default. */
export type Value = string | Uint8Array;

/**
 * Converts a JavaScript value to JSON text, to store it; `Entry.json` parses it again.
 *
 * ```ts
 * import { connect, json } from "@dkv/dkv";
 *
 * await using kv = await connect("127.0.0.1:50051");
 * await kv.put("flight/7", json({ seats: 180 }));
 * ```
 *
 * @throws {DkvError} MALFORMED if JSON can't represent it: `undefined`, a function, a bigint or a
 * circular reference.
 */
export function json(value: unknown): string {
  let text: string | undefined;
  let cause: unknown;
  try {
    text = JSON.stringify(value);
  } catch (error) {
    cause = error;
  }
  if (text !== undefined) return text;
  const why = cause instanceof Error
    ? cause.message.split("\n")[0]
    : typeof value;
  const message = `JSON can't represent the value: ${why}`;
  throw new DkvError("MALFORMED", message, { cause });
}

/** The keys from `start` (inclusive) to `end` (exclusive), in byte order. */
export interface KeyRange {
  /** The first key of the range. Default: the first key of the store. */
  readonly start?: Key;
  /** The first key after the range. Default: none, so that the range extends to the last key. */
  readonly end?: Key;
}

/** Several keys: all with a prefix, or all in a range. */
export type Keys = { readonly prefix: Key } | { readonly range: KeyRange };

/** One key, all keys with a prefix, or all keys in a range. */
export type Target = { readonly key: Key } | Keys;

/** How the stored value relates to the given one in a {@linkcode Compare}. */
export type Relation = "equal" | "notEqual" | "less" | "greater";

/**
 * A condition on one key. `{ key: "seat/12A", version: 0 }` holds if the key doesn't exist,
 * `{ key: "seat/12A", value: "ann" }` if it has this value. `less` and `greater` compare values byte
 * by byte, not as numbers.
 *
 * A key that doesn't exist has version 0, revisions 0 and lease 0n. It has no value, so comparisons
 * with `value` never hold for it.
 */
export type Compare =
  & {
    /** The key to look at. */
    readonly key: Key;
    /** Default: `equal`. */
    readonly relation?: Relation;
  }
  & (
    | { readonly version: number }
    | { readonly createRevision: number }
    | { readonly modRevision: number }
    | { readonly value: Value }
    | { readonly lease: bigint }
  );

const FULL_KEY = Symbol("full key");

/**
 * Creates a comparison that means the same in a client for a prefix and in one for the whole store.
 * So the guard of a lock can be used with any client.
 *
 * @internal
 */
export function withFullKey(key: Key, createRevision: number): Compare {
  const compare = { key, createRevision, [FULL_KEY]: true };
  return compare;
}

/**
 * True if a client for a prefix must not add it to the key.
 *
 * @internal
 */
export function isFullKey(compare: Compare): boolean {
  return FULL_KEY in compare;
}

/** Stores a value. */
export interface PutOperation {
  /** The kind of operation. */
  readonly type: "put";
  /** The key to write. */
  readonly key: Key;
  /** The value to store. */
  readonly value: Value;
  /**
   * The id of the lease to attach the key to. Default: none; a key that was attached to a lease is
   * detached.
   */
  readonly lease?: bigint;
  /**
   * Milliseconds after which the key is deleted, unless another write comes first. Default: none; a
   * TTL that the key had is removed. Can't be combined with `lease`.
   */
  readonly ttlMs?: number;
  /** Return the entry that was replaced. */
  readonly returnPrevious?: boolean;
}

/** Reads one key. */
export interface GetOperation {
  /** The kind of operation. */
  readonly type: "get";
  /** The key to read. */
  readonly key: Key;
}

/** Deletes one key, all keys with a prefix, or all keys in a range. */
export type DeleteOperation = Target & {
  readonly type: "delete";
  /** Return the deleted entries. */
  readonly returnPrevious?: boolean;
};

/** Reads all keys with a prefix or in a range. */
export type ListOperation = Keys & {
  readonly type: "list";
  /** Return at most this many entries. Default: no limit. */
  readonly limit?: number;
  /** Return keys without their values. */
  readonly keysOnly?: boolean;
  /** Start at the last key. */
  readonly reverse?: boolean;
};

/**
 * Computes the new value of a key from its current one, inside the store, so that no concurrent
 * change is lost. It is a write like a put: it creates the key if necessary and increases its
 * version, unless it only replaces one TTL by another.
 *
 * - `add` stores the sum of the current number and the operand, `min` the smaller of the two, `max`
 *   the larger. If the key doesn't exist, they store the operand.
 * - `append` adds the operand to the end of the current value.
 * - `keep` leaves the value as it is, to change only the lease or the TTL. `set` replaces the value, and
 *   by default keeps those. If the key doesn't exist, both fail the whole transaction with KEY_NOT_FOUND.
 *
 * If the current value isn't a number, or the sum doesn't fit in 64 bits, the whole transaction
 * fails with VALUE_INVALID and changes nothing.
 */
export type ModifyOperation =
  & {
    /** The kind of operation. */
    readonly type: "modify";
    /** The key to change. */
    readonly key: Key;
    /** The id of the lease to attach the key to; 0n removes lease and TTL. Default: unchanged. */
    readonly lease?: bigint;
    /**
     * Milliseconds after which the key is deleted. A key that already has a TTL or a lease keeps it;
     * add `lease: 0n` to replace it. Default: unchanged.
     */
    readonly ttlMs?: number;
    /** Return the entry that was replaced. */
    readonly returnPrevious?: boolean;
  }
  & (
    | {
      /** The function to apply to the current number and the operand. */
      readonly function: "add" | "min" | "max";
      /** A whole number. */
      readonly operand: number | bigint;
      /**
       * How the number is stored. `decimal`: a signed 64-bit integer as text, such as `-42`,
       * without leading zeros, `+` or spaces; an overflow is an error. `uint64le`: an unsigned
       * integer as 8 bytes, little-endian; sums wrap around. Default: `decimal`.
       */
      readonly encoding?: "decimal" | "uint64le";
    }
    | {
      /** Adds the operand to the end of the current value, or replaces that value. */
      readonly function: "append" | "set";
      /** Text or bytes. */
      readonly operand: Value;
    }
    | {
      /** Leaves the value as it is. */
      readonly function: "keep";
    }
  );

/** One operation of a transaction. */
export type Operation =
  | PutOperation
  | GetOperation
  | DeleteOperation
  | ListOperation
  | ModifyOperation;

/**
 * Comparisons, and the operations to run depending on their result. Each list can have at most 128
 * elements.
 */
export interface Transaction {
  /** If all of them hold, `then` runs, otherwise `else`. Default: none, so `then` runs. */
  readonly compares?: readonly Compare[];
  /** The operations to run if all comparisons hold. They may not change a key twice. */
  readonly then?: readonly Operation[];
  /** The operations to run if a comparison doesn't hold. */
  readonly else?: readonly Operation[];
}

/** True if neither branch of a transaction can change anything. */
export function onlyReads(transaction: Transaction): boolean {
  const operations = [...transaction.then ?? [], ...transaction.else ?? []];
  return operations.every(({ type }) => type === "get" || type === "list");
}

/**
 * The keys and ranges in both branches of a transaction and in its comparisons.
 *
 * @internal
 */
export function targetsOf(
  { compares = [], then = [], else: otherwise = [] }: Transaction,
): Target[] {
  return [...compares, ...then, ...otherwise];
}

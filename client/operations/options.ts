/**
 * The options of the calls on keys. The tables at the end give each option a kind, such as
 * "integer", by which `checkOptions` (`../calls/arguments.ts`) checks its value at run time.
 *
 * @module
 */

import type * as api from "../../proto/generated/kvstore_client.ts";
import type { LeaseOrDeadline } from "../../proto/formats/deadline.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  type OptionKinds,
} from "../calls/arguments.ts";

// ------------------------------------------------------------------ options
/** Options of {@linkcode Client.put}. */
export interface PutOptions extends CallOptions {
  /**
   * The id of the lease to attach the key to: the key is deleted when the lease ends. Default:
   * none; a key that was attached to a lease is detached.
   */
  readonly lease?: LeaseOrDeadline;
  /**
   * Milliseconds after which the key is deleted, unless another write comes first. Default: none; a
   * TTL that the key had is removed. Can't be combined with `lease`.
   */
  readonly ttlMs?: number;
  /**
   * A key that exists keeps its TTL or lease, as with Redis' KEEPTTL. `ttlMs` and `lease` then
   * apply only to a new key.
   */
  readonly keepTtl?: boolean;
  /** Return the entry that was replaced. */
  readonly returnPrevious?: boolean;
}

/** When a key is deleted automatically: after a TTL, or with a lease. Default: never. */
export type Expiry = Pick<PutOptions, "lease" | "ttlMs">;

/** Options of {@linkcode Client.putIfAbsent}. */
export type PutIfAbsentOptions = Omit<PutOptions, "keepTtl" | "returnPrevious">;

/** Options of {@linkcode Client.increment}. */
export interface IncrementOptions extends CallOptions, Increment {}

/** What {@linkcode Client.increment} and {@linkcode Atomic.increment} add. */
export interface Increment {
  /**
   * A whole number, which can be negative. Default: 1. Unless it is a bigint, a sum from ±2^53 on
   * is refused with VALUE_INVALID.
   */
  readonly by?: number | bigint;
  /**
   * Milliseconds after which the key is deleted, from the first increment on: a key that already
   * has a TTL or a lease keeps it. Default: none for a new key.
   */
  readonly ttlMs?: number;
}

/** Options of {@linkcode Client.get} and {@linkcode Client.getMany}. */
export interface GetOptions extends CallOptions {
  /** Read the store as it was at this revision. Default: the current revision. */
  readonly revision?: number;
  /**
   * Read the state of any single node, which may be stale; consecutive reads may even go back in
   * time. Works without a majority. Default: false, so that reads are linearizable.
   */
  readonly allowStale?: boolean;
}

/** Options of {@linkcode Client.transaction} and {@linkcode Client.update}. */
export interface CommitOptions<Flag extends boolean = boolean>
  extends CallOptions {
  /** Return `{ value, revision }` instead of only the value, for example for `History.undo`. */
  readonly returnRevision?: Flag;
}

/** A value, and with `returnRevision` also the revision of the commit. */
export type Committed<Value, Flag extends boolean, Revision = number> =
  Flag extends true ? { readonly value: Value; readonly revision: Revision }
    : Value;

/** Returns the value alone, or with `returnRevision`, the whole outcome. @internal */
export function committed<Value, Flag extends boolean, Revision>(
  outcome: { readonly value: Value; readonly revision: Revision },
  { returnRevision }: CommitOptions<Flag> = {},
): Committed<Value, Flag, Revision> {
  const result = returnRevision ? outcome : outcome.value;
  return result as Committed<Value, Flag, Revision>;
}

/** Options of {@linkcode Client.delete} and {@linkcode Client.deleteMany}. */
export interface DeleteOptions extends CallOptions {
  /** Return the deleted entries. A range must then fit into one transaction in each shard. */
  readonly returnPrevious?: boolean;
}

/** Options of {@linkcode Client.deleteRange}. */
export interface DeleteRangeOptions extends DeleteOptions {
  /** Called after each batch. */
  readonly onProgress?: DeleteProgress | undefined;
}

/**
 * Gets the number of keys deleted so far, and their estimated total. If the batch has deleted
 * anything, `timeMs` is its Unix time by the clocks of the nodes.
 */
export type DeleteProgress = (
  deleted: number,
  total: number,
  timeMs?: number,
) => void;

export const EXPIRY = {
  lease: "lease",
  ttlMs: "number",
} as const satisfies OptionKinds<Expiry>;

/** The options of all operations that write a value. */
export const WRITE_OPTIONS = { ...EXPIRY, returnPrevious: "boolean" } as const;

export const PUT_OPTIONS = {
  ...CALL_OPTIONS,
  ...WRITE_OPTIONS,
  keepTtl: "boolean",
} as const satisfies OptionKinds<PutOptions>;

export const INCREMENT = {
  by: "operand",
  ttlMs: "number",
} as const satisfies OptionKinds<Increment>;

export const GET_OPTIONS = {
  ...CALL_OPTIONS,
  revision: "integer",
  allowStale: "boolean",
} as const satisfies OptionKinds<GetOptions>;

export const LISTING = { keysOnly: "boolean", reverse: "boolean" } as const;

export const COMMIT_OPTIONS = {
  ...CALL_OPTIONS,
  returnRevision: "boolean",
} as const satisfies OptionKinds<CommitOptions>;

export const DELETE_OPTIONS = {
  ...CALL_OPTIONS,
  returnPrevious: "boolean",
} as const satisfies OptionKinds<DeleteOptions>;

export const DELETE_RANGE_OPTIONS = {
  ...DELETE_OPTIONS,
  onProgress: "callback",
} as const satisfies OptionKinds<DeleteRangeOptions>;

// ------------------------------------------------------------------ operations

/**
 * The options of a read at the revision of an earlier read. With `hiddenUntilMs`, it leaves out the
 * same expired keys: see `GetRequest` in `proto/kvstore.proto`. @internal
 */
export type SnapshotOptions =
  & GetOptions
  & Pick<api.GetRequest, "hiddenUntilMs">;

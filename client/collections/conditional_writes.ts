/**
 * The writes of a collection that demand a revision, like HTTP's `If-Match`. The store compares the
 * revision in the transaction that writes, as for `Atomic.check`.
 *
 * @module
 */

import {
  type CallOptions,
  checkPresent,
  limitsOf,
  splitOptions,
} from "../calls/arguments.ts";
import type { Requests } from "../keys/requests.ts";
import type {
  DeleteResult,
  Operation,
  PutResult,
} from "../operations/operation.ts";
import type { DeleteOptions, PutOptions } from "../operations/options.ts";
import {
  REQUIRED_INDEXES,
  type RequiredIndexes,
} from "../operations/required_indexes.ts";

/** The option with which a collection's `put`, `update` and `delete` demand a revision. */
export interface RevisionCheck<Revision extends number = number> {
  /**
   * Write only if the record exists, and its last change has this revision: the `revision` from a
   * read with `returnRevision`, or from a write. The result then has `ok`, as in `Atomic.commit`.
   *
   * Anything but a whole number from 1 on throws a `TypeError`, also `undefined`. So a request that
   * lacks its revision can't overwrite a record.
   *
   * Every write gives a record a new revision: a write of the same value, a migration, a revert, an
   * import, and adding, shortening or removing a TTL. An upgrade during a read, postponing a TTL
   * and a split don't. A restore keeps the revisions, and never uses one again. But a database that
   * is deleted and created again counts from the start, so an old revision may fit a new record.
   */
  readonly modRevision?: Revision;
}

/** The result of a write with `modRevision`. If `ok` is false, nothing was written. */
export type CheckedResult<Result> =
  | { readonly ok: true } & Result
  | { readonly ok: false; readonly revision: undefined };

/** `Plain` for a write without `modRevision`, and otherwise a {@linkcode CheckedResult}. */
export type WriteResult<Revision, Plain, Checked = Plain> = [Revision] extends
  [never] ? Plain
  : CheckedResult<Checked>;

/** @internal */
export const REVISION_CHECK = { modRevision: "count" } as const;

/** @internal */
export const REFUSED = Object.freeze({ ok: false, revision: undefined });

/** A record, and the revision that it must have. */
interface Demand {
  readonly key: string;
  readonly modRevision: number;
}

/**
 * The revision that a write demands; null if its options lack `modRevision`. Unlike for other
 * options, `undefined` is refused, because it would make the write unconditional. So is 0, which
 * `Number` makes of a missing header, and with which a put would bring back a deleted record.
 *
 * @throws {TypeError} unless `modRevision` is a whole number from 1 on.
 * @internal
 */
export function demandedRevision(options: RevisionCheck): number | null {
  return checkPresent(options, REVISION_CHECK) > 0
    ? options.modRevision!
    : null;
}

/** Like `KeyValue.put`, if the record has the revision. @internal */
export async function putIfUnchanged(
  requests: Requests,
  options: PutOptions & RequiredIndexes & Demand & { readonly value: string },
): Promise<CheckedResult<PutResult>> {
  const [, { key, modRevision: _, value, keepTtl, ...put }] = splitOptions(
    options,
  );
  // A put would remove the TTL, whereas `set` replaces only the value. `set` needs an existing key,
  // which the comparison of the revision ensures. `REQUIRED_INDEXES` names the collection's unique
  // indexes, without which the store must refuse the write.
  const write: Operation & RequiredIndexes = keepTtl
    ? {
      type: "modify",
      function: "set",
      key,
      operand: value,
      returnPrevious: put.returnPrevious === true,
      [REQUIRED_INDEXES]: put[REQUIRED_INDEXES],
    }
    : { type: "put", key, value, ...put };
  const result = await runIfUnchanged<PutResult>(requests, write, options);
  if (result === null) return REFUSED;
  const { revision, version, previous } = result;
  return { ok: true, revision, version, previous };
}

/** Like `KeyValue.delete`, if the record has the revision. @internal */
export async function deleteIfUnchanged(
  requests: Requests,
  options: DeleteOptions & Demand,
): Promise<CheckedResult<DeleteResult>> {
  const { key, returnPrevious = false } = options;
  const write = { type: "delete", key, returnPrevious } as const;
  const result = await runIfUnchanged<DeleteResult>(requests, write, options);
  if (result === null) return REFUSED;
  const { revision, deleted, previous } = result;
  return { ok: true, revision, deleted, previous };
}

/** Returns the result of the write; null if the record is gone, or has another revision. */
async function runIfUnchanged<Result>(
  requests: Requests,
  write: Operation,
  options: CallOptions & Demand,
): Promise<Result | null> {
  const { key, modRevision } = options;
  const { succeeded, results } = await requests.transact(
    { compares: [{ key, modRevision }], then: [write] },
    limitsOf(options),
  );
  return succeeded ? results[0] as Result : null;
}

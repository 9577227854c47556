/**
 * Writes that depend on unique indexes. An index that is missing, still being built or stale
 * (`../collections/agreement.ts`) lets duplicates in. So such a write names its indexes, and the
 * store refuses it unless they are ready and checked.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import type { Deadline } from "../transport/deadline.ts";

/** The option of a put that only collections can set: see `PutRequest` in `proto/kvstore.proto`. */
export const REQUIRED_INDEXES: unique symbol = Symbol("required indexes");

/** @internal */
export interface RequiredIndexes {
  readonly [REQUIRED_INDEXES]?: readonly api.Index[] | undefined;
}

/** The indexes of a collection that must be ready before a write. @internal */
export interface CollectionIndexes {
  /** The options for each put of the collection. */
  readonly required: RequiredIndexes;
  /** True if the indexes were ready when the client last heard of them. */
  readonly isConfirmed: boolean;
  /** True if the key belongs to the collection. It has one code unit per byte. */
  includes(key: string): boolean;
  /** Creates the missing indexes, and waits until the unique indexes are ready. */
  untilReady(deadline: Deadline): Promise<void>;
  /** Sets `isConfirmed` to false, because the store has refused a write with this error. */
  noteRefusal(error: DkvError): void;
  /** Checks that the unique indexes agree with reads. @throws {DkvError} INDEX_STALE */
  checkUnique(deadline: Deadline): Promise<void>;
}

/**
 * The same options for the repetition of a single write after `checkUnique`, without the demand for
 * a check. If a record slips in between, the result is as if it had come just after this write,
 * which no index could refuse either. With the demand, concurrent puts could starve each other.
 *
 * @internal
 */
export function withoutChecks<Options extends RequiredIndexes>(
  options: Options,
): Options {
  const indexes = options[REQUIRED_INDEXES]
    ?.map((index) => ({ ...index, check: undefined }));
  return indexes ? { ...options, [REQUIRED_INDEXES]: indexes } : options;
}

/**
 * Makes a write once the indexes of its collections are ready. If the store refuses the write
 * because an index was dropped since, this waits for a new build, and repeats the write. If
 * an index has unchecked records, this checks them, and repeats the write with `isChecked`.
 *
 * @internal
 */
export async function writeWhenReady<Result>(
  write: (isChecked: boolean) => Promise<Result>,
  { collections, deadline }: {
    collections: readonly CollectionIndexes[];
    deadline: Deadline;
  },
): Promise<Result> {
  for (let isUnchecked = false;;) {
    for (const collection of collections) {
      if (!collection.isConfirmed) await collection.untilReady(deadline);
    }
    try {
      if (isUnchecked) {
        for (const collection of collections) {
          await collection.checkUnique(deadline);
        }
      }
      return await write(isUnchecked);
    } catch (error) {
      if (collections.length === 0) throw error;
      if (!isUnchecked && hasCode(error, "INDEX_UNCHECKED")) isUnchecked = true;
      else if (hasCode(error, "INDEX_NOT_READY", "INDEX_NOT_FOUND")) {
        for (const collection of collections) collection.noteRefusal(error);
      } else throw error;
    }
  }
}

/**
 * Throws the error of a write to these collections. If a unique index has refused a record whose
 * collection doesn't declare that index, the error says so. Removing `unique` from a program drops
 * no index, so the usual advice, to choose another value, would mislead the program's author.
 *
 * @internal
 */
export function throwExplained(
  error: unknown,
  collections: readonly CollectionIndexes[],
): never {
  if (!hasCode(error, "UNIQUE_VIOLATION") || !error.violation) throw error;
  const { code, message, violation, isStored } = error;
  const owners = collections.filter((collection) =>
    collection.includes(violation.key)
  );
  const isDeclared = owners.some(({ required }) =>
    required[REQUIRED_INDEXES]?.some(({ name }) => name === violation.index)
  );
  if (isDeclared || owners.length === 0) throw error;
  const text =
    `${message}. This program's collection doesn't declare that unique index, ` +
    "but an index stays until it is dropped";
  const advice = "if no program needs the index any longer, drop it with " +
    `\`dkv index drop ${violation.index} --unique --prefix PREFIX\`, and with \`--all-tenants\` ` +
    `if all tenants have it; otherwise ${error.advice}`;
  throw new DkvError(code, text, { violation, isStored, advice });
}

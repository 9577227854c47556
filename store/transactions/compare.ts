/**
 * The comparisons of transactions. A key that does not exist has version 0, revisions 0 and lease
 * 0n, and every comparison with its value is false. An empty range compares like such a key, as in
 * etcd.
 *
 * A comparison with `queried` is about the part of an index that a client's queries have returned.
 * It holds if that part still has as many records, and none of them has changed since.
 * `store/reads/index_query.ts` evaluates such a comparison.
 *
 * @module
 */

import { compareBytes } from "../../base/encoding/byte_order.ts";
import { DkvError } from "../../base/errors.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK, workToRead } from "../../base/resources/work.ts";
import { deadlineOf, isDeadline } from "../../proto/formats/deadline.ts";
import type {
  Compare,
  Entry,
  QueriedRange,
  Range,
} from "../../proto/generated/kvstore.ts";
import type { CommandBudget } from "../budgets/command_budget.ts";
import type { Access } from "../users/footprint.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import { checkCount, checkKey, checkRevision } from "../validate.ts";
import type { StepBudget } from "../budgets/step_budget.ts";
import { recordsAccess } from "../reads/index_query.ts";
import { keyAfter, type KeyVersion } from "../range.ts";

/** The command that compares. `Execution` explains each member. */
interface Comparing {
  readonly mvcc: Pick<Mvcc, "read" | "existing">;
  readonly keys: { readonly stepBudget: StepBudget };
  readonly budget: Pick<CommandBudget, "meter" | "reserve">;
  count(range: Range): number;
}

/**
 * What a comparison knows of an existing key. The value is missing, because it is only read from
 * the disk if the comparison is about the value.
 */
type Compared = Omit<Entry, "key" | "value">;

/** @throws {DkvError} KEY_EMPTY, MALFORMED */
export function checkCompare(compare: Compare): void {
  if (compare.queried) return checkQueried(compare, compare.queried);
  const { key, version, createRevision, modRevision, value, lease } = compare;
  checkKey(key);
  const target = version ?? createRevision ?? modRevision ?? value ?? lease;
  if ((target ?? compare.expiresAtMs ?? compare.count) !== undefined) return;
  throw new DkvError(
    "MALFORMED",
    "A comparison has no target: expected version, create_revision, mod_revision, value, lease, expires_at_ms, count or queried",
  );
}

function checkQueried(
  { key, end, relation }: Compare,
  { count, revision }: QueriedRange,
): void {
  if (key !== "" || end !== undefined || relation !== "equal") {
    throw new DkvError(
      "MALFORMED",
      "A comparison of a queried range must not set key, end or relation",
    );
  }
  checkCount("count", count);
  checkRevision(revision);
}

export function comparedRange({ key, end }: Compare): Range {
  return { start: key, end: end === undefined ? keyAfter(key) : end };
}

export function compareAccess(compare: Compare): Access {
  const { value, queried } = compare;
  if (queried !== undefined) {
    const { range } = recordsAccess(queried.range.index);
    return { type: "compare", range, value, query: queried.range };
  }
  return { type: "compare", range: comparedRange(compare), value };
}

/** Compares the current version of a key; `record` is undefined if the key does not exist. */
export function isTrue(
  compare: Compare,
  record: KeyVersion | undefined,
  { mvcc, budget }: Comparing,
): boolean {
  if (compare.value === undefined) return isTrueFor(compare, record);
  return isTrueFor(compare, record, () => {
    const { key, value } = mvcc.read(record!.position);
    budget.meter(workToRead(key.length + value.length));
    return value;
  });
}

/**
 * True if a comparison holds for every key that exists in its range, or for the number of these
 * keys.
 */
export function* isTrueForAll(
  compare: Compare,
  command: Comparing,
): Steps<boolean> {
  const range = comparedRange(compare);
  if (compare.count !== undefined) {
    return isTrueOfCount(compare, command.count(range));
  }
  let result = isTrueFor(compare);
  for (const record of command.mvcc.existing(range)) {
    // `stepBudget` says when to pause, and `budget` limits the work of the whole command.
    if (command.keys.stepBudget.meter(WORK.visit)) yield;
    command.budget.reserve(WORK.comparedKey);
    result = isTrue(compare, record, command);
    if (!result) break;
  }
  return result;
}

/** Compares one key; `found` is undefined if the key does not exist. */
export function isTrueFor(
  compare: Compare,
  found?: Compared,
  readValue?: () => Uint8Array,
): boolean {
  const { count, value } = compare;
  if (count !== undefined) return isTrueOfCount(compare, found ? 1 : 0);
  if (value === undefined) return hasRelation(compare, orderOf(compare, found));
  return found !== undefined &&
    hasRelation(compare, compareBytes(readValue!(), value));
}

/** Evaluates a comparison with the target `count`, for a range with this many keys. */
export function isTrueOfCount(compare: Compare, count: number): boolean {
  return hasRelation(compare, count - compare.count!);
}

function hasRelation({ relation }: Compare, order: number): boolean {
  switch (relation) {
    case "equal":
      return order === 0;
    case "notEqual":
      return order !== 0;
    case "less":
      return order < 0;
    case "greater":
      return order > 0;
  }
}

/**
 * Compares the key's lease, deadline, version or revision with the number in the comparison:
 * negative if the key's number is less, 0 if they are equal, otherwise positive.
 */
function orderOf(compare: Compare, record?: Compared): number {
  const { version, createRevision, modRevision = 0, lease } = compare;
  if (lease !== undefined) return Number((record?.lease ?? 0n) - lease);
  if (compare.expiresAtMs !== undefined) {
    const id = record?.lease ?? 0n;
    return (isDeadline(id) ? deadlineOf(id) : 0) - compare.expiresAtMs;
  }
  if (version !== undefined) return (record?.version ?? 0) - version;
  return createRevision !== undefined
    ? (record?.createRevision ?? 0) - createRevision
    : (record?.modRevision ?? 0) - modRevision;
}

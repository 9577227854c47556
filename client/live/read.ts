/**
 * What a read of a live view is, when two reads are equal, and how much memory an answer takes.
 *
 * @module
 */

import { isDeadline } from "../../proto/formats/deadline.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import { type Key, nameOf } from "../calls/keys.ts";
import type { Prefix } from "../calls/prefix.ts";
import type { Entry } from "../calls/result.ts";
import type { CheckedPage } from "../operations/index_checks.ts";
import type { QueryOperation } from "../operations/index_query.ts";
import {
  definitionOf,
  type QueryReadOptions,
} from "../operations/operation.ts";
import type { RunReads } from "../transactions/recorded_reads.ts";

/** About the memory of an entry or a group, besides its key and value. */
const ITEM_BYTES = 300;
/** About the memory with which an answer is kept, besides its id and its entries. */
const ANSWER_BYTES = 1000;

/**
 * A _read_ is one question of a run to the store, such as a get or a page of a query. Its _answer_
 * is what the store says. The _result_ is what the program's function makes of all answers.
 *
 * @internal
 */
export interface Read<Answer> {
  /**
   * Reads with equal ids have equal answers at one revision. So an id has the whole request, and
   * the identity of each schema that has a part in the answer.
   */
  readonly id: string;
  send(): Promise<Measured<Answer>>;
  /** The part of the store that an answer depends on. Without it, the answer isn't kept. */
  dependsOn?(answer: Answer): Partial<RunReads> | undefined;
}

/** An answer, and what decides whether it is shared and kept. @internal */
export interface Measured<Answer> {
  readonly answer: Answer;
  /** About the memory of the answer. */
  readonly bytes: number;
  /** True if the answer shows a TTL, which can be renewed without a revision or a change. */
  readonly hasTtl: boolean;
}

/** @internal */
export function idOfGet(key: Key): string {
  return `get ${nameOf(key)}`;
}

/** @internal */
export function idOfQuery(
  query: QueryOperation & QueryReadOptions,
  prefix: Prefix,
): string {
  return idOfRequest(definitionOf(query).request(query, prefix));
}

/**
 * Leaves out the revision that the request reads. Only the identity of `check` counts: it stands
 * for one schema (`operations/index_checks.ts`), and its content can change until it is sent.
 *
 * @internal
 */
export function idOfRequest(request: { check?: object | undefined }): string {
  const check = request.check && numberOf(request.check);
  return JSON.stringify({
    ...request,
    revision: 0,
    hiddenUntilMs: undefined,
    check,
  });
}

const numbers = /* @__PURE__ */ new WeakMap<object, number>();
let numbered = 0;

/** A number that no other object has. @internal */
export function numberOf(object: object): number {
  if (!numbers.has(object)) numbers.set(object, ++numbered);
  return numbers.get(object)!;
}

/** @internal */
export function measure<Answer>(
  answer: Answer,
  entries: readonly (Entry | api.Entry)[],
): Measured<Answer> {
  let bytes = ANSWER_BYTES;
  for (const entry of entries) {
    const key = "keyBytes" in entry ? entry.keyBytes : entry.key;
    bytes += ITEM_BYTES + key.length + entry.value.length;
  }
  return {
    answer,
    bytes,
    hasTtl: entries.some(({ lease }) => isDeadline(lease)),
  };
}

/**
 * Adds the memory of an answer's id, twice. An id can be long, and the reads of a kept answer take
 * about as much memory again.
 *
 * @internal
 */
export function withId<Answer>(
  measured: Measured<Answer>,
  id: string,
): Measured<Answer> {
  return { ...measured, bytes: measured.bytes + 2 * id.length };
}

/** @internal */
export function measureGet(entry: Entry | null): Measured<Entry | null> {
  return measure(entry, entry ? [entry] : []);
}

/** @internal */
export function measurePage<Page extends CheckedPage | api.ScanResponse>(
  page: Page,
): Measured<Page> {
  const measured = measure(page, page.entries);
  const bytes = page.positions.reduce((sum, { length }) => sum + length, 0);
  return { ...measured, bytes: measured.bytes + bytes };
}

/** @internal */
export function measureTotals(
  answer: api.ScanResponse["totals"],
): Measured<api.ScanResponse["totals"]> {
  const bytes = ANSWER_BYTES + ITEM_BYTES * answer.length +
    JSON.stringify(answer).length;
  return { answer, bytes, hasTtl: false };
}

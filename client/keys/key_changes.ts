/**
 * What a write has really changed, as far as its request and its response tell. A failed check, a
 * delete of a missing key and the renewal of a TTL change nothing.
 *
 * `outside_writes.ts` collects these changes, so that a transaction or an update can tell whether
 * its own function has caused its conflict.
 *
 * @module
 */

import type { IndexSelection } from "../../proto/formats/index_selection.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import { type Key, nameOf, type Value } from "../calls/keys.ts";
import { type Span, spanOf } from "../calls/span.ts";
import type { Request } from "../transport/pending_operation.ts";
import type { PipelineResponse } from "../transport/pipeline.ts";

/** A change of one key, whose name includes the prefix of its client. @internal */
export interface KeyChange {
  readonly name: string;
  readonly revision: number;
  readonly existed: boolean;
  readonly exists: boolean;
  /** The new value. Unknown after a rename. */
  readonly value?: Value;
}

/** A delete of at least one key in a span. The store doesn't tell which keys. @internal */
export interface SpanDelete {
  readonly span: Span;
  readonly revision: number;
  /** Set if the delete took only the records that match a query. */
  readonly selection?: IndexSelection;
}

/** @internal */
export type StoreChange = KeyChange | SpanDelete;

/** The changes of one request, in their order. @internal */
export function changesOf(
  request: Request | api.Operation,
  response: PipelineResponse<Request["type"]> | api.OperationResult,
): StoreChange[] {
  if (request.type === "transact" && response.type === "transact") {
    const operations = response.succeeded ? request.then : request.else;
    return response.results.flatMap((result, at) =>
      changesOf(operations[at]!, result)
    );
  }
  if (request.type === "put" && response.type === "put") {
    return [{ ...written(request.key, response), value: request.value }];
  }
  if (request.type === "modify" && response.type === "modify") {
    if (response.isRenewal) return [];
    return [{ ...written(request.key, response), value: response.value }];
  }
  if (request.type === "rename" && response.type === "rename") {
    return [deleted(request.from, response), written(request.to, response)];
  }
  if (request.type === "delete" && response.type === "delete") {
    if (response.deleted === 0) return [];
    return request.range
      ? [{ span: spanOf(request.range), revision: response.revision }]
      : [deleted(request.key!, response)];
  }
  return [];
}

function written(
  key: Key,
  { revision, version }: { revision: number; version: number },
): KeyChange {
  return { name: nameOf(key), revision, existed: version > 1, exists: true };
}

function deleted(key: Key, { revision }: { revision: number }): KeyChange {
  return { name: nameOf(key), revision, existed: true, exists: false };
}

/**
 * Merges the changes after a revision into one change for each key. A key that was created and
 * deleted again is left out, because no check of a commit can notice it.
 *
 * @internal
 */
export function netChanges(
  changes: readonly StoreChange[],
  sinceRevision: number,
): { keys: KeyChange[]; spans: SpanDelete[] } {
  const byName = new Map<string, KeyChange>();
  const spans: SpanDelete[] = [];
  for (const change of changes) {
    if (change.revision <= sinceRevision) continue;
    if ("span" in change) {
      spans.push(change);
      continue;
    }
    const { existed } = byName.get(change.name) ?? change;
    byName.set(change.name, { ...change, existed });
  }
  const keys = [...byName.values()].filter((key) => key.existed || key.exists);
  return { keys, spans };
}

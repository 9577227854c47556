/** Tests the limits and the records of delete batches. The simulator tests them under faults. */

import { assert, assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import type { Store, StoreLimits } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { prefixRange } from "../../../store/indexes/layout.ts";
import { checkRequest } from "../../../store/operations/table.ts";
import { emptyStore } from "../fake_rows.ts";
import {
  applyOne,
  compact,
  del,
  delBatch,
  nextBatch,
  put,
  transact,
} from "../requests.ts";

const RANGE = prefixRange("r/");

/** A store whose records take four rows each, so that a batch has two records. */
function filled(records: number, limits: Partial<StoreLimits> = {}) {
  const { store } = emptyStore({
    singleBatchKeysMax: 5,
    queryDeleteBatchKeys: 8,
    ...limits,
  });
  const index = { prefix: "r/", name: "n", fields: ["n"], unique: false };
  applyOne(store, { type: "createIndexes", indexes: [index] });
  for (let at = 0; at < records; at++) {
    applyOne(store, put(`r/${at}`, '{"n":[1,2,3]}'));
  }
  return store;
}

/** Deletes the range, and returns how many keys each batch has deleted. */
function batchesOf(store: Store, between?: () => Request[]): number[] {
  const counts = [];
  for (let request: Request | null = delBatch(RANGE); request !== null;) {
    const result = applyOne(store, request);
    assert(result.type === "delete");
    counts.push(result.deleted);
    request = nextBatch(RANGE, result);
    if (request === null) break;
    for (const write of between?.() ?? []) applyOne(store, write);
  }
  return counts;
}

Deno.test("delete in batches: a few keys are one batch, if they fit into a transaction", () => {
  const tiny = { queryDeleteBatchBytes: 1 };
  assertEquals(batchesOf(filled(5, tiny)), [5]);
  assertEquals(batchesOf(filled(6, tiny)), [1, 1, 1, 1, 1, 1]);
  assertEquals(batchesOf(filled(6)), [2, 2, 2]);
  assertEquals(batchesOf(filled(5, { derivedBytesMax: 1000 })), [
    2,
    2,
    1,
  ]);
});

Deno.test("delete in batches: it goes on after a compaction", () => {
  const store = filled(6);
  assertEquals(batchesOf(store, () => [compact(store.revision)]), [2, 2, 2]);
});

Deno.test("delete in batches: ahead of the cursor, only new keys stay", () => {
  const rename = transact({ type: "rename", from: "r/4", to: "r/9" });
  const cases: [Request[], string[]][] = [
    [[put("r/5", "{}")], []],
    [[put("r/6", "{}"), put("r/6", "{}")], ["r/6"]],
    [[del("r/5"), put("r/5", "{}")], ["r/5"]],
    [[rename], ["r/9"]],
  ];
  for (const [writes, left] of cases) {
    const store = filled(6);
    batchesOf(store, () => writes.splice(0));
    const keys = Array.from(store.keys.existing(RANGE), ({ key }) => key);
    assertEquals(keys, left);
  }
});

Deno.test("delete in batches: what must be atomic can't be a batch", () => {
  const batch = delBatch(RANGE);
  for (const request of [transact(batch), { ...batch, returnPrevious: true }]) {
    assertThrows(() => checkRequest(request, LIMITS), DkvError, "in batches");
  }
});

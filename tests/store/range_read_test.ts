import { assert, assertEquals, assertThrows } from "@std/assert";
import fc from "fast-check";
import type { RangeOperation, Request } from "../../store/command.ts";
import { DkvError } from "../../base/errors.ts";
import { RangeRead } from "../../store/range_read.ts";
import type { Store } from "../../store.ts";
import { READ_ALL, runs, SORTING } from "./arbitrary.ts";
import { emptyStore } from "./fake_rows.ts";
import { applyEntry } from "./requests.ts";

function put(key: string, byte = 0): Request {
  const value = Uint8Array.of(byte);
  return { type: "put", key, value, lease: 0n, returnPrevious: false };
}

function apply(store: Store, ...requests: Request[]): void {
  applyEntry(store, requests);
}

function rangeRead(
  operation: Partial<RangeOperation> = {},
  keysPerStep = 10,
): RangeRead {
  return new RangeRead({ ...READ_ALL, ...operation }, {
    bytesMax: Infinity,
    keysPerStep,
  });
}

const someKeys = Array.from({ length: 100 }, (_, at) => `k${at + 100}`);

Deno.test("store/range_read: every step reads a limited number of rows, and all read one revision", () => {
  const { store, rows } = emptyStore();
  apply(store, ...someKeys.map((key) => put(key)));
  const { revision } = store;
  const read = rangeRead();
  let steps = 1;
  for (; !store.continueRange(read); steps++) {
    assert(rows.rowsRead <= 10, `${rows.rowsRead} rows read in one step`);
    apply(store, put("k1"), put("k150", 1), put(`k${300 + steps}`));
    apply(store, {
      type: "delete",
      range: { start: "k180", end: "k181" },
      returnPrevious: false,
    });
    rows.rowsRead = 0;
  }
  assert(steps >= 10, `${steps} steps`);
  assertEquals(read.result?.entries.map(({ key }) => key), someKeys);
  assertEquals(read.result?.entries[50]?.value, Uint8Array.of(0));
  assertEquals([read.result?.count, read.result?.revision], [100, revision]);
});

Deno.test("store/range_read: a read fails if its revision is compacted before the end", () => {
  const { store } = emptyStore();
  apply(store, ...someKeys.map((key) => put(key)));
  const read = rangeRead();
  assertEquals(store.continueRange(read), false);
  apply(store, { type: "compact", revision: store.revision });
  assertEquals(store.continueRange(read), false);
  apply(store, put("a"));
  apply(store, { type: "compact", revision: store.revision });
  const error = assertThrows(() => store.continueRange(read), DkvError);
  assertEquals(error.code, "REVISION_COMPACTED");
});

Deno.test("store/range_read: the number of steps does not change the result", () => {
  const { store } = emptyStore();
  for (let at = 0; at < 200; at++) {
    apply(store, put(`k${at * 37 % 60}`, at * 11 % 7));
  }
  const operation = fc.record({
    limit: fc.integer({ min: 0, max: 70 }),
    ...SORTING,
    keysOnly: fc.boolean(),
    countOnly: fc.boolean(),
    modRevisionMin: fc.constantFrom(0, 170),
    createRevisionMax: fc.constantFrom(0, 30),
  });
  const resultOf = (wanted: Partial<RangeOperation>, keysPerStep: number) => {
    const read = rangeRead(wanted, keysPerStep);
    while (!store.continueRange(read));
    return read.result;
  };
  const property = fc.property(
    operation,
    fc.integer({ min: 1, max: 20 }),
    (wanted, keysPerStep) =>
      assertEquals(resultOf(wanted, keysPerStep), resultOf(wanted, 1000)),
  );
  fc.assert(property, runs(500));
});

/** A response in pieces has the same bytes as the whole response from the generated codec. */

import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { Buffer } from "node:buffer";
import { joinBytes, lengthOf, piecesOf } from "../../../base/encoding/bytes.ts";
import { encode } from "../../../base/encoding/protobuf.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { StepTimer } from "../../../base/resources/step_timer.ts";
import * as etcd from "../../../proto/generated/etcd.ts";
import {
  EMPTY_WATCH_RESPONSE,
  encodeEvents,
  rangeLayout,
} from "../../../service/etcd/large_responses.ts";
import type { Entry } from "../../../proto/generated/kvstore.ts";
import {
  PAGE_BYTES,
  RangeReader,
  type RangeSource,
} from "../../../store/reads/range_read.ts";
import { latin1, READ_ALL, runs } from "../../store/arbitrary.ts";

const header = { clusterId: 1n, memberId: 2n, revision: 3, raftTerm: 4 };
const positive = fc.oneof(fc.nat(300), fc.maxSafeNat()).map((one) => one || 1);
const entry: fc.Arbitrary<Entry> = fc.record({
  key: latin1(200).map((key) => `k${key}`),
  value: fc.oneof(fc.nat(300), fc.constant(PAGE_BYTES >> 1))
    .map((length) => new Uint8Array(length)),
  createRevision: positive,
  modRevision: positive,
  version: positive,
  lease: fc.oneof(fc.constant(0n), fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n)),
});

/** Has entries with numbers that no store reaches in a test. */
function sourceOf(entries: readonly Entry[]): RangeSource {
  const metas = entries.map((one, position) => ({
    ...one,
    position,
    valueBytes: one.value.length,
  }));
  const count = metas.length;
  return {
    timer: new StepTimer(),
    pointOf: (revision) => ({ revision }),
    countIfCurrent: () => count,
    scan: () => ({ metas, count, visited: count, rest: null }),
    metaAt: (key) => metas.find((one) => one.key === key)!,
    values: (some) => some.map(({ position }) => entries[position]!.value),
  };
}

function assertSame(pieces: readonly Uint8Array[], whole: Uint8Array): void {
  assertEquals(Buffer.compare(joinBytes(pieces), whole), 0);
}

Deno.test("etcd/large responses: a range has the size that it announces", async () => {
  const property = fc.property(fc.array(entry), (kvs) => {
    const ranges = new RangeReader(() => sourceOf(kvs));
    const query = { operation: READ_ALL, at: { revision: 1 } };
    const parts = allSteps(
      rangeLayout(query, { ranges, header, isStream: false }),
    );
    const whole = encode(etcd.writeRangeResponse, {
      header,
      kvs,
      more: false,
      count: kvs.length,
    });
    assertEquals(lengthOf(parts), whole.length);
    assertSame([...piecesOf(parts)], whole);
  });
  await fc.assert(property, runs(200));
});

// The list of k8s.io/apiserver stops reading `RangeStream` once it has `limit` entries.
Deno.test("etcd/large responses: Kubernetes 1.37 gets the header with the last entry of a stream", async () => {
  const property = fc.property(fc.array(entry), (kvs) => {
    const ranges = new RangeReader(() => sourceOf(kvs));
    const query = { operation: READ_ALL, at: { revision: 1 } };
    const parts = allSteps(
      rangeLayout(query, { ranges, header, isStream: true }),
    );
    const pieces = [...piecesOf(parts)].filter(({ length }) => length > 0);
    const fields = { header, kvs: [], more: false, count: kvs.length };
    const end = encode(etcd.writeRangeResponse, fields);
    const entries = { kvs, more: false, count: 0 };
    const whole = joinBytes([encode(etcd.writeRangeResponse, entries), end]);
    assertEquals(lengthOf(parts), whole.length);
    assertSame(pieces, whole);
    assertEquals(pieces.at(-1)!.length > end.length, kvs.length > 0);
  });
  await fc.assert(property, runs(50));
});

Deno.test("etcd/large responses: the events of a watch", async () => {
  const property = fc.property(
    fc.array(fc.tuple(entry, fc.option(entry))),
    (pairs) => {
      const fields = { header, watchId: 7, fragment: true };
      const type = "put" as const;
      const events = pairs.map(([kv, prevKv]) => ({ type, kv, prevKv }));
      const stored = pairs.map(([kv, previous]) => ({
        ...kv,
        type,
        previous,
        previousPosition: 0,
      }));
      const whole = { ...EMPTY_WATCH_RESPONSE, ...fields, events };
      assertSame(
        encodeEvents(stored, fields),
        encode(etcd.writeWatchResponse, whole),
      );
    },
  );
  await fc.assert(property, runs(50));
});

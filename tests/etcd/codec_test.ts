/** The hand-written codecs of etcd's API against proto-loader's codecs. */

import { assertEquals } from "@std/assert";
import fc from "fast-check";
import type * as grpc from "@grpc/grpc-js";
import { Buffer } from "node:buffer";
import { lengthOf, piecesOf } from "../../base/bytes.ts";
import { allSteps } from "../../base/scheduler.ts";
import { RangeReader, type RangeSource } from "../../store/range_read.ts";
import { rangeLayout, withFastCodecs } from "../../service/etcd/codec.ts";
import { fromEntry, fromOptionalEntry } from "../../service/etcd/convert.ts";
import type { StoredEntry } from "../../store/command.ts";
import { needs } from "../harness/needs.ts";
import { READ_ALL, runs } from "../store/arbitrary.ts";

const number = fc.oneof(
  fc.integer({ min: 0, max: 300 }),
  fc.maxSafeNat(),
);
const header = fc.record({
  cluster_id: fc.bigInt({ min: 1n, max: 2n ** 64n - 1n }).map(String),
  member_id: fc.bigInt({ min: 1n, max: 2n ** 64n - 1n }).map(String),
  revision: number.map(String),
  raft_term: number.map(String),
});
const entry: fc.Arbitrary<StoredEntry> = fc.record({
  key: fc.uint8Array({ minLength: 1, maxLength: 200 }).map((bytes) =>
    String.fromCharCode(...bytes)
  ),
  value: fc.uint8Array({ maxLength: 300 }),
  createRevision: number,
  modRevision: number,
  version: number,
  lease: fc.oneof(fc.constant(0n), fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n)),
});
const event = fc.record({
  type: fc.constantFrom("put", "delete"),
  entry,
  previous: fc.option(entry),
});

/** Has entries with numbers that no store reaches in a test. */
function sourceOf(entries: readonly StoredEntry[]): RangeSource {
  const metas = entries.map((one, position) => ({
    ...one,
    position,
    valueBytes: one.value.length,
  }));
  const count = metas.length;
  return {
    pointOf: (revision) => ({ revision }),
    countIfCurrent: () => count,
    scan: () => ({ metas, count, visited: count, rest: null }),
    metaAt: (key) => metas.find((one) => one.key === key)!,
    values: (some) => some.map(({ position }) => entries[position]!.value),
  };
}

needs(
  ["read", "env"],
  "etcd/codec: messages mean the same as those of proto-loader",
  async () => {
    const { loadSync } = await import("@grpc/proto-loader");
    const path = `${import.meta.dirname}/../../proto/etcd/rpc.proto`;
    const options = {
      keepCase: true,
      longs: String,
      enums: String,
      defaults: true,
    };
    const definition = loadSync(path, options);
    const compare = (
      name: string,
      [fast, slow]: readonly [fast: object, slow: object],
    ) => {
      const [service, method] = name.split(".") as [string, string];
      const plain = definition[
        `etcdserverpb.${service}`
      ] as grpc.ServiceDefinition;
      const ours = withFastCodecs(plain)[method]!;
      const theirs = plain[method]!;
      assertEquals(
        theirs.responseDeserialize(
          Buffer.concat([ours.responseSerialize(fast)].flat()),
        ),
        theirs.responseDeserialize(theirs.responseSerialize(slow)),
      );
    };
    const { Range } = definition["etcdserverpb.KV"] as grpc.ServiceDefinition;
    const request = fc.record({
      key: fc.uint8Array({ minLength: 1 }),
      range_end: fc.uint8Array({ minLength: 1 }),
      serializable: fc.boolean(),
      limit: number,
    }, { requiredKeys: [] });
    fc.assert(
      fc.property(request, (request) => {
        const bytes = Range!.requestSerialize(request);
        assertEquals(
          withFastCodecs({ Range: Range! })["Range"]!.requestDeserialize(bytes),
          Range!.requestDeserialize(bytes),
        );
      }),
      runs(200),
    );
    const existing = entry.filter((one) =>
      one.createRevision * one.modRevision * one.version > 0
    );
    fc.assert(
      fc.property(header, fc.array(existing), (header, entries) => {
        const ranges = new RangeReader(() => sourceOf(entries));
        const query = { operation: READ_ALL, at: { revision: 1 } };
        const parts = allSteps(
          rangeLayout(query, { ranges, header, isStream: false }),
        );
        const encoded = [...piecesOf(parts)];
        assertEquals(lengthOf(encoded), lengthOf(parts), "the announced size");
        compare("KV.Range", [{ encoded }, {
          header,
          kvs: entries.map(fromEntry),
          count: entries.length,
        }]);
      }),
      runs(200),
    );
    const watch = fc.record({
      header,
      watch_id: fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n).map(String),
      created: fc.boolean(),
      canceled: fc.boolean(),
      compact_revision: number,
      cancel_reason: fc.constantFrom("", "why"),
      fragment: fc.boolean(),
    });
    fc.assert(
      fc.property(
        watch,
        fc.array(event),
        (response, events) =>
          compare("Watch.Watch", [
            {
              ...response,
              events: events.map((one) => ({ ...one, ...one.entry })),
            },
            {
              ...response,
              events: events.map(({ type, entry, previous }) => ({
                type: type.toUpperCase(),
                kv: fromEntry(entry),
                prev_kv: fromOptionalEntry(previous),
              })),
            },
          ]),
      ),
      runs(200),
    );
  },
);

/** Requests with too many fields are refused before they are decoded. */

import { assertEquals, assertThrows } from "@std/assert";
import { Buffer } from "node:buffer";
import type * as grpc from "@grpc/grpc-js";
import { LIMITS } from "../../base/limits.ts";
import { DkvError } from "../../base/errors.ts";
import { Writer } from "../../base/protobuf.ts";
import { PipelineCodec } from "../../service/grpc/pipeline_codec.ts";
import { imported, needs } from "../harness/needs.ts";
import KVSTORE_PROTO from "../../proto/kvstore.proto" with { type: "text" };

const { loadProtos } = await imported(() =>
  import("../../service/grpc/proto.ts")
);

const TREE_PROTO = `syntax = "proto3"; package kvstore.v1;
  message Tree { repeated Tree trees = 1; repeated int32 numbers = 2; int64 id = 3; }
  service KeyValue { rpc Plant(Tree) returns (Tree); }`;

function methodOf(name: string, proto = KVSTORE_PROTO) {
  const service = loadProtos([proto]).definitions["kvstore.v1.KeyValue"];
  return (service as grpc.ServiceDefinition)[name]!;
}

function repeat(bytes: ArrayLike<number>, count: number): Buffer {
  return Buffer.alloc(bytes.length * count, Uint8Array.from(bytes));
}

function nested(field: number, bytes: Uint8Array): Buffer {
  const writer = new Writer();
  writer.bytes(field, bytes);
  return Buffer.from(writer.finish());
}

needs(["env"], "field limit: counts what protobufjs would decode", () => {
  const decode = methodOf("Plant", TREE_PROTO).requestDeserialize;
  const requests = {
    flat: repeat([10, 0], 70_000),
    nested: repeat(nested(1, repeat([10, 0], 1000)), 400),
    overwritten: repeat(nested(1, repeat([24, 0], 1000)), 400),
    packed: nested(2, repeat([1], 70_000)),
    disguisedAsNumbers: repeat(Buffer.of(8, 100, ...repeat([8, 0], 50)), 7000),
    disguisedAsBytes: nested(3, repeat([10, 0], 70_000)),
  };
  for (const [name, bytes] of Object.entries(requests)) {
    assertThrows(() => decode(bytes), DkvError, "Too many fields", name);
  }
});

needs(
  ["env"],
  "field limit: allows three times the largest transaction",
  () => {
    const { requestSerialize, requestDeserialize } = methodOf("Transact");
    const max = LIMITS.nestedOperationsMax;
    const key = Buffer.from("k");
    const put = { key, value: key, lease: 1, returnPrevious: true };
    const then = Array(max).fill({ put });
    const compares = Array(max).fill({ key, value: key });
    const bytes = requestSerialize({ compares, then, else: then });
    assertEquals(requestDeserialize(bytes).else.length, max);
  },
);

needs(["env"], "field limit: applies to a pipeline message as a whole", () => {
  const method = methodOf("Pipeline");
  const codec = new PipelineCodec({
    decode: method.requestDeserialize,
  });
  const encode = (transact: object) =>
    method.requestSerialize({ operations: [{ transact }] });
  const empty = encode({ compares: Array(1000).fill({}) });
  for (const bytes of [repeat([26, 0], 70_000), repeat(empty, 800)]) {
    assertThrows(() => codec.decode(bytes), DkvError, "Too many fields");
  }
  // The client fills a message up to 128 KiB.
  const dense = encode({
    then: Array(128).fill({ put: { key: Buffer.of(1) } }),
  });
  const count = Math.ceil(2 ** 17 / dense.length);
  assertEquals(codec.decode(repeat(dense, count)).operations.length, count);
});

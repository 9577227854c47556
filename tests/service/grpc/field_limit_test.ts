/** Requests with too many fields are refused while they are decoded. */

import { assert, assertEquals, assertThrows } from "@std/assert";
import { Buffer } from "node:buffer";
import { encode, Reader } from "../../../base/encoding/protobuf.ts";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import {
  readTransactRequest,
  writeTransactRequest,
} from "../../../proto/generated/kvstore.ts";
import {
  readOperationIds,
  readReceivedRequest,
} from "../../../service/grpc/pipeline_codec.ts";
import { requestReader } from "../../../service/server/request_reader.ts";
import { needs } from "../../harness/needs.ts";
import { bytes, put } from "../../store/requests.ts";

// Numbers of fields: in TransactRequest, PipelineRequest, PipelineOperation and Operation.
const [COMPARES, THEN, OPERATIONS, TRANSACT] = [1, 2, 3, 7];
const EMPTY = new Uint8Array();

function limited(request: Uint8Array): Reader {
  return requestReader(request, "The request");
}

function repeat(part: ArrayLike<number>, count: number): Uint8Array {
  return Buffer.alloc(part.length * count, Uint8Array.from(part));
}

function nested(field: number, body: Uint8Array): Uint8Array {
  return encode((writer) => writer.bytes(field, body), null);
}

needs(
  ["env"],
  "field limit: counts lists, nested lists, repeated and unknown fields, and levels",
  () => {
    const compares = (count: number) => repeat(nested(COMPARES, EMPTY), count);
    const inner = (body: Uint8Array) => nested(THEN, nested(TRANSACT, body));
    const requests = {
      flat: compares(70_000),
      nested: repeat(inner(compares(1000)), 400),
      overwritten: repeat(nested(COMPARES, repeat([24, 0], 1000)), 400),
      unknown: repeat([120, 0], 400_000),
    };
    for (const [name, request] of Object.entries(requests)) {
      const read = () => readTransactRequest(limited(request));
      assertThrows(read, DkvError, "Too many fields", name);
    }
    const deep = Array.from({ length: 51 }).reduce(inner, EMPTY);
    assertThrows(
      () => readTransactRequest(limited(deep)),
      DkvError,
      "100 levels",
    );
  },
);

needs(
  ["env"],
  "field limit: allows the largest transaction",
  () => {
    const max = LIMITS.transactionOperationsMax;
    const then = Array(max).fill({
      ...put("k", "v", 1n),
      returnPrevious: true,
    });
    const compares = Array(max).fill({
      key: "k",
      relation: "equal",
      value: bytes("v"),
    });
    const request = encode(writeTransactRequest, {
      compares,
      then,
      else: then,
    });
    assertEquals(readTransactRequest(limited(request)).else.length, max);
  },
);

needs(["env"], "field limit: applies to a pipeline message as a whole", () => {
  const operation = (body: Uint8Array) =>
    nested(OPERATIONS, nested(TRANSACT, body));
  const empty = operation(repeat(nested(COMPARES, EMPTY), 1000));
  for (const request of [repeat([26, 0], 70_000), repeat(empty, 800)]) {
    const read = () => readReceivedRequest(limited(request));
    assertThrows(read, DkvError, "Too many fields");
  }
  // The client fills a message up to 128 KiB.
  const then = Array(128).fill(put("k", ""));
  const dense = operation(
    encode(writeTransactRequest, { compares: [], then, else: [] }),
  );
  const count = Math.ceil(2 ** 17 / dense.length);
  const { operations } = readReceivedRequest(limited(repeat(dense, count)));
  assertEquals(operations.length, count);
});

needs(
  ["env"],
  "field limit: an operation beyond it keeps its id, and spares its neighbors",
  () => {
    const operation = (id: number, compares: number) =>
      nested(
        OPERATIONS,
        Buffer.concat([
          Uint8Array.of(8, id),
          nested(TRANSACT, repeat(nested(COMPARES, EMPTY), compares)),
        ]),
      );
    const request = Buffer.concat([
      operation(1, 1),
      operation(2, 10 * LIMITS.messageFieldsMax),
      operation(3, 1),
    ]);
    const { operations } = readReceivedRequest(limited(request));
    assertEquals(
      operations.map((read) => [read.id, "error" in read && read.error.code]),
      [[1, false], [2, "TOO_MANY_OPERATIONS"], [3, false]],
    );
  },
);

needs(
  ["env"],
  "field limit: each operation of a message beyond it can get the error",
  async () => {
    // These modules load grpc-js, which reads the environment.
    const { checked } = await import("../../../service/grpc/proto.ts");
    const { InvalidRequest } = await import("../../../service/server/call.ts");
    const body = nested(TRANSACT, repeat(nested(COMPARES, EMPTY), 60_000));
    const ids = [1, 2, 3];
    const request = Buffer.concat(
      ids.map((id) =>
        nested(OPERATIONS, Buffer.concat([Uint8Array.of(8, id), body]))
      ),
    );
    const decode = checked(
      "Pipeline",
      (bytes) => readReceivedRequest(limited(bytes)),
      { bytesMax: Infinity },
    );
    const refused = decode(request);
    assert(refused instanceof InvalidRequest);
    assertEquals(readOperationIds(refused.undecoded!, refused.error), ids);
  },
);

Deno.test("pipeline codec: an invalid operation keeps its id, and spares its neighbors", () => {
  const valid = nested(
    OPERATIONS,
    Uint8Array.of(8, 1, ...nested(TRANSACT, EMPTY)),
  );
  const withEmptyStep = nested(TRANSACT, nested(THEN, EMPTY));
  const invalid = nested(OPERATIONS, Uint8Array.of(...withEmptyStep, 8, 2));
  const request = Uint8Array.of(...valid, ...invalid, ...valid);
  const { operations } = readReceivedRequest(new Reader(request));
  assertEquals(operations.map((one) => [one.id, "error" in one]), [
    [1, false],
    [2, true],
    [1, false],
  ]);
  const error = new DkvError("AUTH_REQUIRED", "");
  assertEquals(readOperationIds(request, error), [1, 2, 1]);
  assert(readOperationIds(repeat(valid, LIMITS.pipelineInFlightMax), error));
  assertEquals(
    readOperationIds(repeat(valid, LIMITS.pipelineInFlightMax + 1), error),
    null,
  );
});

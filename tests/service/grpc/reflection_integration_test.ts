/**
 * The protocol of gRPC reflection, in both versions. `tools_interop_test.ts` checks the descriptors
 * themselves, with grpcurl and buf.
 */

import { assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { encode, Reader } from "../../../base/encoding/protobuf.ts";
import { LIMITS } from "../../../base/limits.ts";
import { readFile } from "../../../proto/generated/descriptor_names.ts";
import {
  readServerReflectionResponse,
  type ServerReflectionRequest,
  writeServerReflectionRequest,
} from "../../../proto/generated/reflection.ts";
import { clusterTest, ONE_NODE } from "../../harness/cluster.ts";
import { assertRefused, Rpc } from "../../harness/rpc.ts";

type Question = Omit<ServerReflectionRequest, "host">;

const [INVALID_ARGUMENT, NOT_FOUND] = [3, 5];
const LOCK_FILES = ["lock.proto", "rpc.proto", "auth.proto", "kv.proto"];

/**
 * Each question with the names of files or the extensions in its answer, or the code of its error.
 */
const ANSWERS: readonly (readonly [Question, readonly string[] | number])[] = [
  [{ fileByFilename: "lock.proto" }, LOCK_FILES],
  [{ fileByFilename: "peer.proto" }, NOT_FOUND],
  [{ fileContainingSymbol: "v3lockpb.Lock" }, LOCK_FILES],
  [{ fileContainingSymbol: "grpc.health.v1.Health.Check" }, ["health.proto"]],
  [{ fileContainingSymbol: "kvstore.v1.PutRequest.ttl_ms" }, ["kvstore.proto"]],
  [{ fileContainingSymbol: "kvstore.v1.Compare.target" }, ["kvstore.proto"]],
  [{ fileContainingSymbol: "mvccpb.Event.EventType" }, ["kv.proto"]],
  [{ fileContainingSymbol: "mvccpb.Event.DELETE" }, ["kv.proto"]],
  [{ fileContainingSymbol: "kvstore.v1.KeyValue.Missing" }, NOT_FOUND],
  [{ fileContainingSymbol: "" }, NOT_FOUND],
  [{ allExtensionNumbersOfType: "kvstore.v1.Entry" }, []],
  [{ allExtensionNumbersOfType: "kvstore.v1.Missing" }, NOT_FOUND],
  [{
    fileContainingExtension: {
      containingType: "kvstore.v1.Entry",
      extensionNumber: 100,
    },
  }, NOT_FOUND],
  [{}, INVALID_ARGUMENT],
];

clusterTest("grpc/reflection: both versions answer", ONE_NODE, async (node) => {
  using rpc = await Rpc.open(node.addresses[0]!);
  for (const version of ["v1", "v1alpha"]) {
    const path =
      `/grpc.reflection.${version}.ServerReflection/ServerReflectionInfo`;
    const stream = rpc.raw(path);
    // Together, the answers are more than a node queues for a stream, so the node has to pause.
    const rounds = Array.from({ length: 10 }, () => ANSWERS).flat();
    for (const [question] of rounds) stream.send(requestOf(question));
    stream.end();
    for (const [question, expected] of rounds) {
      const answer = summaryOf(await stream.expect());
      assertEquals(answer, expected, JSON.stringify(question));
    }
    assertEquals(await stream.next(), null);

    const refused = rpc.raw(path);
    const fileByFilename = "x".repeat(LIMITS.reflectionRequestBytesMax);
    refused.send(requestOf({ fileByFilename }));
    await assertRefused(refused.next(), { code: "REQUEST_TOO_LARGE" });
  }
});

function requestOf(question: Question): Buffer {
  const request = { host: "", ...question };
  return Buffer.from(encode(writeServerReflectionRequest, request));
}

function summaryOf(response: Uint8Array): unknown {
  const answer =
    readServerReflectionResponse(new Reader(response)).messageResponse;
  switch (answer?.type) {
    case "fileDescriptorResponse":
      return answer.fileDescriptorProto.map((encoded) =>
        readFile(new Reader(encoded)).name
      );
    case "allExtensionNumbersResponse":
      return answer.extensionNumber;
    case "errorResponse":
      return answer.errorCode;
    default:
      return answer;
  }
}

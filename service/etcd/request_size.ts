/**
 * etcd's two limits for the size of a request: `etcdRequestBytesMax` applies to requests that go
 * through the log, and its gRPC server refuses any message that is more than 512 KiB larger.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { KIB } from "../../base/limits.ts";
import type { TxnRequest } from "../../proto/generated/etcd.ts";
import { checked, type Decode } from "../grpc/proto.ts";
import { InvalidRequest } from "../server/call.ts";
import { EtcdError } from "./errors.ts";

const OVERHEAD_BYTES = 512 * KIB;

/** A decoder that returns an {@linkcode InvalidRequest} for a malformed or too large request. */
export function withSizeLimits(
  name: string,
  decode: Decode,
  requestBytesMax: number,
): Decode {
  const messageBytesMax = requestBytesMax + OVERHEAD_BYTES;
  const decodeChecked = checked(name, decode, { bytesMax: messageBytesMax });
  return (bytes) => {
    const request = decodeChecked(bytes);
    const { length } = bytes;
    if (length <= requestBytesMax || onlyReads(name, request)) return request;
    const cause = length > messageBytesMax
      ? new EtcdError("messageTooLarge", ` (${length} vs. ${messageBytesMax})`)
      : new EtcdError("requestTooLarge");
    return new InvalidRequest(
      new DkvError("REQUEST_TOO_LARGE", cause.message, { cause }),
    );
  };
}

function onlyReads(method: string, request: unknown): boolean {
  if (request instanceof InvalidRequest) return false;
  if (method !== "Txn") return /^(Range|RangeStream|Watch)$/.test(method);
  const { success, failure } = request as TxnRequest;
  return [...success, ...failure].every((operation) =>
    operation.request?.type === "requestRange"
  );
}

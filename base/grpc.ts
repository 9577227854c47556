/**
 * What the handlers of all gRPC methods know about the server, whether they serve clients
 * (`service/`) or other nodes (`cluster/peer/`).
 *
 * @module
 */

import type { Buffer } from "node:buffer";
import type { Encoded } from "./encoding/bytes.ts";

/** The statuses that have a name in dkv's code: https://grpc.io/docs/guides/status-codes/ */
export const STATUS = {
  OK: 0,
  CANCELLED: 1,
  UNKNOWN: 2,
  INVALID_ARGUMENT: 3,
  DEADLINE_EXCEEDED: 4,
  NOT_FOUND: 5,
  PERMISSION_DENIED: 7,
  RESOURCE_EXHAUSTED: 8,
  FAILED_PRECONDITION: 9,
  OUT_OF_RANGE: 11,
  UNAVAILABLE: 14,
  DATA_LOSS: 15,
  UNAUTHENTICATED: 16,
} as const;

/** How a call has failed. */
export interface Status {
  readonly code: number;
  readonly message: string;
  readonly trailers?: Readonly<Record<string, string>>;
}

/**
 * A gRPC method: its path, whether each side streams, and its codecs. The fields have the same
 * names as in grpc-js.
 */
export interface MethodDefinition {
  readonly path: string;
  readonly requestStream: boolean;
  readonly responseStream: boolean;
  requestDeserialize(bytes: Buffer): unknown;
  responseSerialize(response: unknown): Uint8Array | Encoded;
}

/** A server on which a service registers the handlers of its methods. */
export interface MethodServer<Call> {
  /** Replaces an earlier handler of the same path. */
  offer(method: MethodDefinition, handler: (call: Call) => void): void;
}

/**
 * What connections, calls and their handlers know about each other.
 *
 * @module
 */

import { unescape } from "node:querystring";
import * as grpc from "@grpc/grpc-js";
import type { Encoded, Pieces } from "../../base/bytes.ts";
import type { Cancel } from "../../base/clock.ts";
import type { OutputBudgets } from "../../base/resources.ts";
import type { Step } from "../../base/scheduler.ts";
import { headerOf } from "../../base/http2/headers.ts";
import type { HeaderList, Headers } from "../../base/http2/hpack.ts";
import { ERROR_TABLE } from "../../base/error_table.ts";
import type { DkvError } from "../../base/errors.ts";
import type { Http2Stream } from "../../base/http2/stream.ts";
import type { Credentials } from "../authentication.ts";

/** The memory of a call without its headers and its request, approximately. */
export const CALL_BYTES = 2048;
/** How long a request may be incomplete, in ticks of about a second. */
export const REQUEST_TICKS_MAX = 60;
/** The prefix of a message has 32 bits for its size. */
export const GRPC_MESSAGE_BYTES_MAX = 2 ** 32 - 1;
/** A stream of responses waits while this much of it is unsent. */
export const QUEUED_BYTES_MAX = 256 * 1024;

export interface StreamOwner {
  /** The memory that the request takes. */
  readonly requestBytes: number;
  /** The part of {@linkcode requestBytes} that the connection has counted. */
  countedBytes: number;
  /** True if the call may go on for as long as the client wants. */
  readonly isStream: boolean;
  /** Takes data from the client. */
  receive(data: Uint8Array, isEnd: boolean): void;
  /** The client has cancelled the call, or is gone. */
  cancel(): void;
  /** Call about once per second. */
  tick(): void;
  /** Call when queued data has been sent. */
  onSent(): void;
  fail(error: DkvError): void;
}

export type CallStream = Http2Stream<StreamOwner>;

/** Takes the response of a call. */
export interface Responder {
  /**
   * False if more than `bytesMax` is queued. While clients leave too much unread, false if anything
   * is queued.
   */
  hasRoom(stream: CallStream, bytesMax: number): boolean;
  sendHeaders(stream: CallStream, headers: HeaderList): void;
  /** A whole gRPC message comes with its `prefix`. */
  sendBody(
    stream: CallStream,
    data: Uint8Array | Pieces,
    prefix?: Uint8Array,
  ): void;
  end(stream: CallStream, trailers?: HeaderList): void;
}

/** The method that a client calls, and the credentials that came with the call. */
export interface AttemptedCall {
  readonly method: { readonly definition: { readonly path: string } };
  readonly credentials: Credentials;
}

/** What calls need from their connection. */
export interface Sender extends Responder {
  /** The address of the client, with its port. */
  readonly peer: string;
  /** The budgets for the unread responses on the call's connection. */
  readonly output: OutputBudgets;
  /** Asks a client that waits for it to send the body. */
  continue(stream: CallStream): void;
  reset(stream: CallStream): void;
  /** See `Scheduler.run`. */
  runJob(step: Step): Cancel | null;
  askToReconnect(): void;
  /** Counts decompressed bytes. Returns false if they exceed the limit for this second. */
  mayInflate(bytes: number): boolean;
  /** True for the methods for other nodes, which never wait. */
  isPriorityCall(path: string): boolean;
  /** The error for a large request if nobody has logged in on this connection; otherwise null. */
  refusalOfUnauthenticated(call: AttemptedCall): DkvError | null;
  /** Called when input that had to wait was handled, which changes the memory of the request. */
  onResumed(stream: CallStream): void;
  /** Called once for each call, when it is over. */
  onDone(call: StreamOwner): void;
}

/** Where a call takes place. */
export interface CallPlace {
  readonly stream: CallStream;
  readonly sender: Sender;
}

/** The metadata with the token of a user, as in etcd. */
export const TOKEN_HEADER = "token";

/**
 * The token of a call. Like etcd 3.5.30, dkv also takes it from `authorization`; like 3.6, after
 * `Bearer`.
 */
export function tokenOf(headers: Headers): string | undefined {
  return headerOf(headers, TOKEN_HEADER) ??
    headerOf(headers, "authorization")?.replace(/^Bearer /, "");
}

/** The metadata with which clients of etcd ask for an error while the node has no leader. */
export const REQUIRE_LEADER_HEADER = "hasleader";

/** The metadata with the name of the database; without it, a call is for `default`. */
export const DATABASE_HEADER = "dkv-database";

/** The metadata with the id of the client's cluster; without it, any cluster serves a call. */
export const CLUSTER_HEADER = "dkv-cluster";

/**
 * The metadata with the id of the node whose `Status` or `Activity` is wanted. A browser reaches
 * only one node.
 */
export const NODE_HEADER = "dkv-node";

/** A response that its handler has encoded, because it is too large to encode at once. */
export interface EncodedResponse {
  readonly encoded: Uint8Array | Encoded;
}

/**
 * A call with a stream of responses, as its handler sees it. `ServerCall` describes the members.
 */
export interface DuplexStream<Request = unknown, Response = unknown> {
  readonly cancelled: boolean;
  readonly writableNeedDrain: boolean;
  header(name: string): string | undefined;
  write(response: Response | EncodedResponse): boolean;
  beginMessage(bytes: number): void;
  writeEncoded(data: Uint8Array): boolean;
  end(): void;
  pause(): void;
  resume(): void;
  on(
    event: "data",
    listener: (request: Request | InvalidRequest) => void,
  ): void;
  on(
    event: "end" | "drain" | "cancelled" | "error" | "close",
    listener: () => void,
  ): void;
  /** Ends the call with an error. */
  emit(event: "error", status: Partial<grpc.StatusObject>): void;
}

/** Passed to handlers in place of a request that is too large or cannot be decoded. */
export class InvalidRequest {
  readonly error: DkvError;
  /** The request, if it wasn't decoded only because its client has no valid login. */
  readonly undecoded: Uint8Array | null;

  constructor(error: DkvError, undecoded: Uint8Array | null = null) {
    this.undecoded = undecoded;
    this.error = error;
  }
}

/** The gRPC status of an error, with its stable code in the trailer `dkv-code`. */
export function toStatus({ code, message }: DkvError): grpc.ServiceError {
  return grpcStatus({ code: ERROR_TABLE[code].grpc, message }, code);
}

/** A gRPC status, with the trailer `dkv-code` if there is an `ownCode`. */
export function grpcStatus(
  { code, message }: { code: grpc.status; message: string },
  ownCode?: string,
): grpc.ServiceError {
  const metadata = new grpc.Metadata();
  if (ownCode !== undefined) metadata.set("dkv-code", ownCode);
  return Object.assign(new Error(message), {
    code,
    details: message,
    metadata,
  });
}

/** The status in the trailers of a response. `code` is NaN if there is none. */
export function statusIn(trailers: Headers) {
  return {
    code: Number(headerOf(trailers, "grpc-status")),
    message: unescape(headerOf(trailers, "grpc-message") ?? ""),
    ownCode: headerOf(trailers, "dkv-code"),
  };
}

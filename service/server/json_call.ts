/**
 * A gRPC call that a client makes with JSON over plain HTTP. It wraps an ordinary call and translates only
 * its bytes, so both have the same handlers, permissions, limits, proxying and metrics.
 *
 * ```text
 *   body ─▶ JsonSplitter ─▶ encodeJson ─▶ ServerCall ─▶ JsonResponse ─▶ connection
 * ```
 *
 * A route offers a method in this way by returning its definition: see `service/etcd/gateway.ts`. Clients of
 * gRPC-Web send and get the messages as they are, so their calls skip the translation.
 *
 * @module
 */

import type protobuf from "protobufjs";
import { joinBytes, lengthOf } from "../../base/bytes.ts";
import type { Cancel } from "../../base/clock.ts";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Headers } from "../../base/http2/hpack.ts";
import { prefixOf } from "../../base/http2/message_reader.ts";
import { WRITE_ID_HEADER } from "../../proto/formats/write_id.ts";
import {
  type CallStream,
  CLUSTER_HEADER,
  DATABASE_HEADER,
  NODE_HEADER,
  REQUIRE_LEADER_HEADER,
  type StreamOwner,
  TOKEN_HEADER,
} from "./call.ts";
import type { HttpSender } from "./http_call.ts";
import type { HttpRequest, JsonMethod } from "./http_routes.ts";
import { JsonResponse } from "./json_response.ts";
import { JsonSplitter } from "./json_splitter.ts";
import { encodeJson } from "./proto_json.ts";
import { ByteQueue } from "./request_input.ts";
import { type CallInfo, type CallSender, ServerCall } from "./server_call.ts";

/** The bytes of the body that are split in one step. */
const STEP_BYTES = 16 * 1024;
const EMPTY: Uint8Array = new Uint8Array(0);
const decoder = new TextDecoder();

/**
 * The headers of the gRPC call for a request. As in grpc-gateway, metadata can have the prefix
 * `Grpc-Metadata-`. Only the listed names pass, so a client can't send the headers that nodes use.
 */
export function callHeadersOf(
  { header }: HttpRequest,
  { parent, name }: protobuf.Method,
): Headers {
  const metadata = (name: string) =>
    header(`grpc-metadata-${name}`) ?? header(name);
  return Object.entries({
    ":path": `/${parent?.fullName.slice(1)}/${name}`,
    "grpc-timeout": header("grpc-timeout"),
    [REQUIRE_LEADER_HEADER]: metadata(REQUIRE_LEADER_HEADER),
    [DATABASE_HEADER]: metadata(DATABASE_HEADER),
    [WRITE_ID_HEADER]: metadata(WRITE_ID_HEADER),
    [CLUSTER_HEADER]: metadata(CLUSTER_HEADER),
    [NODE_HEADER]: metadata(NODE_HEADER),
    [TOKEN_HEADER]: metadata(TOKEN_HEADER) ??
      header("authorization")?.replace(/^Bearer /i, ""),
  }).flatMap(([name, value]) => value ? [name, value] : []);
}

export interface JsonCallOptions extends JsonMethod {
  readonly stream: CallStream;
  readonly sender: CallSender & HttpSender;
  /** The maximum size of the JSON that waits to be parsed. */
  readonly bytesMax: number;
  /** False for HTTP/1.1, whose response must not begin before the body is complete. */
  readonly isDuplex: boolean;
}

export class JsonCall implements StreamOwner {
  countedBytes = 0;
  readonly #options: JsonCallOptions;
  readonly #call: ServerCall;
  readonly #response: JsonResponse;
  readonly #body = new ByteQueue();
  readonly #splitter = new JsonSplitter();
  #cancelJob: Cancel | null = null;
  #hasStarted = false;
  #hasEnd = false;
  /** False once the call has got all of its requests, or has ended. */
  #wantsRequests = true;

  constructor(info: CallInfo, options: JsonCallOptions) {
    this.#options = options;
    this.#response = new JsonResponse(options.method, {
      ...options,
      onIdle: () => this.onSent(),
      onEnd: () => this.cancel(),
    });
    this.#call = new ServerCall(info, { ...options, sender: this.#sender() });
  }

  get requestBytes(): number {
    return this.#call.requestBytes + this.#body.memoryBytes +
      this.#splitter.partialBytes;
  }

  get isStream(): boolean {
    return this.#call.isStream;
  }

  start(): void {
    this.#options.sender.continue(this.#options.stream);
  }

  receive(data: Uint8Array, isEnd: boolean): void {
    if (!this.#wantsRequests) return;
    const { method, sender, bytesMax, isDuplex } = this.#options;
    // A view would keep everything received with it in memory.
    this.#body.push(data.slice());
    this.#hasEnd = isEnd;
    const bytes = this.#body.length + this.#splitter.partialBytes;
    if (bytes > bytesMax) {
      const text = `The body is too large: ${bytes} bytes, at most ${bytesMax}`;
      return this.fail(new DkvError("REQUEST_TOO_LARGE", text));
    }
    if (isEnd || isDuplex && method.requestStream) {
      this.#cancelJob ??= sender.runJob(() => this.#step());
    }
  }

  cancel(): void {
    this.#call.cancel();
    this.#response.stop();
    this.#options.sender.onDone(this);
  }

  tick(): void {
    this.#call.tick();
  }

  onSent(): void {
    this.#call.onSent();
  }

  fail(error: DkvError): void {
    this.#call.fail(error);
  }

  /** Handles a piece of the body. Returns true if there is more. */
  #step(): boolean {
    if (!this.#hasStarted) this.#call.start();
    this.#hasStarted = true;
    try {
      this.#split(this.#body.take(STEP_BYTES));
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      this.fail(error);
    }
    this.#options.sender.onResumed(this.#options.stream);
    if (this.#wantsRequests && this.#body.length > 0) return true;
    this.#cancelJob = null;
    return false;
  }

  /** As in etcd, a single request can be empty, and text after it is ignored. */
  #split(data: Uint8Array): void {
    if (this.#options.browser) {
      this.#wantsRequests = !this.#hasEnd || this.#body.length > 0;
      // The end of the requests would end their watches, and `fetch` can't keep a request open.
      const isWatch = this.#options.method.name === "Watch";
      return this.#call.receive(data, !this.#wantsRequests && !isWatch);
    }
    const isSingle = !this.#options.method.requestStream;
    for (const text of this.#splitter.read(data)) {
      this.#pass(this.#encode(text), isSingle);
      if (!this.#wantsRequests) return;
    }
    if (!this.#hasEnd || this.#body.length > 0) return;
    const rest = this.#splitter.takeRest();
    if (rest.length > 0) this.#pass(this.#encode(rest), true);
    else if (isSingle) this.#pass(EMPTY, true);
    else this.#call.receive(EMPTY, true);
  }

  #encode(text: Uint8Array): Uint8Array {
    const { method, sender } = this.#options;
    // The call rejects such a message without decoding it, with the error of its API.
    const isRefused = text.length > LIMITS.unauthenticatedMessageBytesMax &&
      sender.refusalOfUnauthenticated(this.#call.info) !== null;
    if (isRefused) return text;
    return encodeJson(decoder.decode(text), method.resolvedRequestType!);
  }

  #pass(message: Uint8Array, isLast: boolean): void {
    if (isLast) this.#wantsRequests = false;
    this.#call.receive(joinBytes([prefixOf(message.length), message]), isLast);
  }

  /** The connection as the wrapped call sees it. */
  #sender(): CallSender {
    const { sender } = this.#options;
    const response = this.#response;
    return {
      peer: sender.peer,
      output: sender.output,
      mayInflate: () => false,
      isPriorityCall: () => false,
      runJob: (step) => sender.runJob(step),
      refusalOfUnauthenticated: (info) => sender.refusalOfUnauthenticated(info),
      onResumed: (stream) => sender.onResumed(stream),
      askToReconnect: () => sender.askToReconnect(),
      hasRoom: (stream, max) =>
        response.queuedBytes <= max && sender.hasRoom(stream, max),
      // The HTTP status depends on the first message or the error.
      sendHeaders: () => {},
      sendBody: (_stream, data) => response.write(data),
      sendMessage: (_stream, message) => {
        const pieces = [message].flat();
        response.write(prefixOf(lengthOf(pieces)));
        for (const piece of pieces) response.write(piece);
      },
      end: (_stream, { constant, variable = [] }) =>
        response.end([...constant, ...variable]),
      onDone: () => {
        this.#wantsRequests = false;
        this.#cancelJob?.();
      },
    };
  }
}

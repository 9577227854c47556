/**
 * Sends the response of a gRPC call as JSON over plain HTTP, in the format of grpc-gateway:
 *
 * ```text
 *            success                            error
 *   unary    MESSAGE                            {"error": TEXT, "code": N, "message": TEXT}
 *   stream   {"result": MESSAGE}, one per line  {"error": {"code": N, "message": TEXT, …}}
 * ```
 *
 * Errors have the fields of both version 1 and version 2 of grpc-gateway, because clients depend on
 * either: Patroni 4.0.7 reads only the fields of version 1.
 *
 * For gRPC-Web, the messages aren't translated, and a frame with the trailers follows them.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { STATUS_CODES } from "node:http";
import { gzipSync } from "node:zlib";
import { joinBytes, lengthOf, type Pieces } from "../../base/bytes.ts";
import type { Cancel } from "../../base/clock.ts";
import type { HeaderList, Headers } from "../../base/http2/hpack.ts";
import { PREFIX_BYTES, prefixOf } from "../../base/http2/message_reader.ts";
import {
  type CallPlace,
  type CallStream,
  type Responder,
  statusIn,
} from "./call.ts";
import { headOf, UNBUFFERED } from "./http_call.ts";
import {
  type HttpResponse,
  type JsonMethod,
  textResponse,
} from "./http_routes.ts";
import { JsonPrinter } from "./proto_json.ts";
import { asksForTwoCopies, isSentTwice } from "./sent_twice.ts";
import { encodeWebText } from "./web_text.ts";

/** The HTTP status for each gRPC status code, as in grpc-gateway 1.16. Any other code gives 500. */
const HTTP_STATUS: Readonly<Record<number, number>> = {
  1: 408,
  3: 400,
  4: 504,
  5: 404,
  6: 409,
  7: 403,
  8: 429,
  9: 400,
  10: 409,
  11: 400,
  12: 501,
  14: 503,
  16: 401,
};

/** The protobuf bytes that are printed in one step. */
const STEP_BYTES = 32 * 1024;
/**
 * A unary response is held back until it is complete or has this size. Until then, an error can
 * still replace it, with the right HTTP status.
 */
const BUFFERED_BYTES_MAX = 64 * 1024;
/**
 * As in etcd, a larger unary response is a chunk instead of having a `Content-Length`. Net::Etcd
 * waits for a whole chunk, but takes only the first bytes of any other body.
 */
const UNCHUNKED_BYTES_MAX = 2048;
/**
 * A message of a stream is sent as one chunk, unless it exceeds this size. The limit is needed
 * because the events of one revision can have any size.
 */
const CHUNK_BYTES_MAX = 8 * 1024 * 1024;
/**
 * A gRPC-Web response is compressed only from this size on, and only if none of it has been sent
 * yet. So a small response with a secret, such as a token, is never compressed.
 */
const GZIPPED_BYTES_MIN = 2048;

export interface JsonResponseOptions extends JsonMethod, CallPlace {
  /** The headers of the gRPC call. */
  readonly callHeaders: Headers;
  /** Called when the data that had to wait has been printed. */
  readonly onIdle: () => void;
  /** Called when the response is complete or was cut off. */
  readonly onEnd: () => void;
}

export class JsonResponse implements Responder {
  /** True if each message is sent at once, and an error follows the messages. */
  #isStream: boolean;
  readonly #options: JsonResponseOptions;
  /** True if the whole body must be one chunk: see `sent_twice.ts`. */
  readonly #isOneChunk: boolean;
  /** Which copy of the message is being printed. */
  #copy: "only" | "first" | "second" = "only";
  /** The size of the first copy's JSON, less the JSON of the second copy so far. */
  #chunkLeft = 0;
  /**
   * The gRPC messages that wait to be printed, with their prefixes, in pieces of at most
   * `STEP_BYTES`. They count for the connection's budget of unsent bytes.
   */
  #input: Uint8Array[] = [];
  #queuedBytes = 0;
  #prefix: number[] = [];
  /** Null between two messages. */
  #printer: JsonPrinter | null = null;
  #printed: Uint8Array[] = [];
  /** Null until the call has ended. */
  #trailers: Headers | null = null;
  #cancelJob: Cancel | null = null;
  #hasSentHeaders = false;

  constructor(options: JsonResponseOptions) {
    this.#isStream = options.method.responseStream === true;
    this.#options = options;
    this.#isOneChunk = asksForTwoCopies(options.callHeaders);
  }

  hasRoom(stream: CallStream, bytesMax: number): boolean {
    return this.#queuedBytes <= bytesMax &&
      this.#options.sender.hasRoom(stream, bytesMax);
  }

  /**
   * Does nothing. The HTTP headers are sent later, because their status depends on whether a
   * message or an error comes first.
   */
  sendHeaders(): void {}

  sendBody(
    _: CallStream,
    data: Uint8Array | Pieces,
    prefix?: Uint8Array,
  ): void {
    for (const piece of [prefix ?? [], data].flat()) this.#write(piece);
  }

  get #isBusy(): boolean {
    return this.#input.length > 0;
  }

  /** Takes any part of the body of the gRPC response. */
  #write(data: Uint8Array): void {
    const { sender } = this.#options;
    const wasBusy = this.#isBusy;
    for (let at = 0; at < data.length; at += STEP_BYTES) {
      this.#input.push(data.subarray(at, at + STEP_BYTES));
    }
    this.#count(data.length);
    if (wasBusy || !this.#isBusy) return;
    this.#cancelJob = sender.runJob(() => this.#step());
  }

  /** Ends the response after the data, with the status in these gRPC trailers. */
  end(_: CallStream, { constant, variable = [] }: HeaderList): void {
    this.#trailers = [...constant, ...variable];
    if (!this.#isBusy) this.#finish(this.#trailers);
  }

  /** Drops the data that has not been sent. */
  stop(): void {
    this.#cancelJob?.();
    this.#input = [];
    this.#count(-this.#queuedBytes);
  }

  #count(bytes: number): void {
    this.#queuedBytes += bytes;
    this.#options.sender.output.unsentBytes.charge(bytes);
  }

  #step(): boolean {
    const data = this.#input[0]!;
    try {
      this.#print(data);
    } catch {
      // The message is malformed. This node doesn't produce such messages, so it came from another
      // node through the proxy. Or the second copy doesn't fit into the announced chunk.
      this.#cutOff();
      return false;
    }
    // Releasing the budget can make the call write more at once. So `data` leaves the queue only
    // afterwards: the new data then finds the queue busy, and doesn't start a second job.
    this.#count(-data.length);
    this.#input.shift();
    if (this.#isBusy) return true;
    const hasWaited = this.#cancelJob !== null;
    this.#cancelJob = null;
    if (this.#trailers !== null) this.#finish(this.#trailers);
    else if (hasWaited) this.#options.onIdle();
    return false;
  }

  #print(data: Uint8Array): void {
    const { browser } = this.#options;
    // A heartbeat must leave at once, so it makes a stream even of the response to a unary call.
    if (browser && this.#printed.length === 0 && !this.#hasSentHeaders) {
      this.#isStream ||= beginsWithHeartbeat(data);
    }
    if (browser) this.#printed.push(data);
    else this.#printJson(data);
    if (this.#isOneChunk && this.#copy === "only") return;
    const bytesMax = this.#isStream ? CHUNK_BYTES_MAX : BUFFERED_BYTES_MAX;
    const isDue = this.#isStream && browser ||
      lengthOf(this.#printed) > bytesMax;
    if (isDue) this.#flush();
  }

  /** Removes what has been printed so far, and returns it as the next piece of the HTTP body. */
  #takePrinted(): Uint8Array {
    return bodyOf(this.#options, joinBytes(this.#printed.splice(0)));
  }

  #printJson(data: Uint8Array): void {
    for (let at = 0; at < data.length;) {
      if (this.#printer === null) {
        if (this.#prefix.push(data[at++]!) < PREFIX_BYTES) continue;
        const bytes = Buffer.from(this.#prefix.splice(0)).readUInt32BE(1);
        const { method, callHeaders } = this.#options;
        this.#printer = new JsonPrinter(method.resolvedResponseType!, bytes);
        if (isSentTwice(callHeaders, bytes)) this.#beginCopy();
        if (this.#isStream) this.#append('{"result":');
      }
      const part = data.subarray(at, at + this.#printer.missingBytes);
      at += part.length;
      this.#append(this.#printer.print(part));
      if (this.#printer.missingBytes > 0) continue;
      this.#printer = null;
      this.#append(this.#isStream ? "}\n" : "\n");
      // Clients such as Patroni parse each chunk of HTTP/1.1 as one message.
      if (this.#isStream) this.#flush();
    }
  }

  #beginCopy(): void {
    this.#copy = this.#copy === "only" ? "first" : "second";
    if (this.#copy === "first") return;
    const { sender, stream } = this.#options;
    this.#flush(); // Sends only the headers.
    sender.beginChunk(stream, this.#chunkLeft);
  }

  #append(text: string): void {
    if (this.#copy === "first") {
      this.#chunkLeft += Buffer.byteLength(text);
      return;
    }
    const bytes = Buffer.from(text);
    if (this.#copy === "second") this.#chunkLeft -= bytes.length;
    if (this.#chunkLeft < 0) throw new RangeError("The copies differ");
    if (bytes.length > 0) this.#printed.push(bytes);
  }

  #flush(): void {
    this.#send(this.#takePrinted());
  }

  /** Sends a piece of the body. The status and the headers only count for the first piece. */
  #send(
    body: Uint8Array,
    { status = 200, headers = [] }: { status?: number; headers?: Headers } = {},
  ): void {
    const { sender, stream, browser } = this.#options;
    if (!this.#hasSentHeaders) {
      this.#hasSentHeaders = true;
      const buffering = this.#isStream ? UNBUFFERED : [];
      const more = [...buffering, ...headers, ...browser?.headers ?? []];
      sender.sendHeaders(stream, headOf(status, typeOf(this.#options), more));
    }
    if (body.length > 0) sender.sendBody(stream, body);
  }

  #finish(trailers: Headers): void {
    const { sender, stream, onEnd, browser } = this.#options;
    const { code, message, ownCode, details } = statusIn(trailers);
    const status = code === 0 || browser ? 200 : HTTP_STATUS[code] ?? 500;
    if (code === 0 && this.#chunkLeft > 0) return this.#cutOff();
    if (code !== 0) {
      if (this.#hasSentHeaders && !this.#isStream) return this.#cutOff();
      const error = this.#isStream
        ? { error: streamError({ code, message }, status) }
        : { error: message, code, message };
      this.#printed = browser
        ? []
        : [Buffer.from(`${JSON.stringify(error)}\n`)];
    }
    if (browser) this.#printed.push(trailersFrame(trailers));
    const plain = this.#takePrinted();
    const isGzipped = browser?.acceptsGzip && !this.#hasSentHeaders &&
      plain.length >= GZIPPED_BYTES_MIN;
    const body = isGzipped ? gzipSync(plain) : plain;
    const isChunked = this.#isStream ||
      this.#isOneChunk && body.length > UNCHUNKED_BYTES_MAX;
    const headers = [
      ...isGzipped ? ["content-encoding", "gzip"] : [],
      ...isChunked ? [] : ["content-length", `${body.length}`],
      ...ownCode === undefined ? [] : ["dkv-code", ownCode],
      ...Object.entries(details).flat(),
    ];
    this.#send(body, { status, headers });
    sender.end(stream);
    onEnd();
  }

  /** Aborts the response, so that the client can't mistake a part of it for the whole. */
  #cutOff(): void {
    const { sender, stream, onEnd } = this.#options;
    sender.reset(stream);
    onEnd();
  }
}

/** The content type of the response to a call. */
function typeOf({ browser, isWebText }: JsonMethod): string {
  if (!browser) return "application/json";
  return isWebText
    ? "application/grpc-web-text+proto"
    : "application/grpc-web+proto";
}

/**
 * A piece of a response as the HTTP body carries it: in base64 if the client has asked for that.
 */
function bodyOf({ isWebText }: JsonMethod, piece: Uint8Array): Uint8Array {
  return isWebText ? encodeWebText(piece) : piece;
}

/** True if the body of a gRPC response begins with an empty message. */
function beginsWithHeartbeat(body: Uint8Array): boolean {
  return prefixOf(0).every((byte, at) => body[at] === byte);
}

/** The response to a call that the connection refuses, such as a call for another cluster. */
export function refusalOf(
  call: JsonMethod,
  { variable = [] }: HeaderList,
): HttpResponse {
  const { browser } = call;
  const body = bodyOf(call, trailersFrame(variable));
  return browser
    ? { status: 200, type: typeOf(call), body, headers: browser.headers }
    : textResponse(503, statusIn(variable).message);
}

/**
 * Encodes trailers as gRPC-Web does: as lines of HTTP/1.1 headers, in a message whose first byte is
 * 0x80.
 */
function trailersFrame(trailers: Headers): Uint8Array {
  const text = Buffer.from(
    trailers.map((text, at) => text + (at % 2 === 0 ? ": " : "\r\n")).join("")
      // If a call fails before its first message, its trailers include the response's headers.
      .replace(/^(:status|content-type): .*\r\n/gm, ""),
  );
  return joinBytes([prefixOf(text.length).with(0, 0x80), text]);
}

function streamError(error: { code: number; message: string }, status: number) {
  const http = { http_code: status, http_status: STATUS_CODES[status] };
  return { ...error, grpc_code: error.code, ...http };
}

/**
 * Sends the response of a gRPC call in gRPC-Web: the messages as they are, and then a frame with
 * the trailers. The HTTP status is always 200. `translated_response.ts` drives the writer.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { gzipSync } from "node:zlib";
import { joinBytes } from "../../base/encoding/bytes.ts";
import type { Headers } from "../../base/http2/hpack.ts";
import { prefixOf } from "../../base/http2/message_reader.ts";
import { type CallPlace, statusIn } from "./call.ts";
import { UNBUFFERED } from "./http_call.ts";
import type { Browser, HttpResponse, JsonMethod } from "./http_routes.ts";
import {
  COLLECTED_BYTES_MAX,
  contentLengthOf,
  errorHeadersOf,
  ResponseBody,
} from "./response_body.ts";
import type { Ending, FormatWriter } from "./translated_response.ts";
import { encodeWebText } from "./web_text.ts";

/**
 * A gRPC-Web response is compressed only from this size on, and only if none of it has been sent
 * yet. So a small response with a secret, such as a token, is never compressed.
 */
const GZIPPED_BYTES_MIN = 2048;

/** What a client of gRPC-Web has asked for: see {@linkcode JsonMethod}. */
export interface WebClient {
  readonly browser: Browser;
  readonly isWebText?: boolean | undefined;
}

export interface GrpcWebWriterOptions
  extends WebClient, CallPlace, Pick<JsonMethod, "method"> {}

/**
 * When the messages of a response are sent.
 *
 * - `undecided`: a unary call has written nothing yet.
 * - `unary`: the message is collected, so that it can get a `Content-Length`, or be replaced by an
 *   error.
 * - `streamed`: each piece is sent at once, and an error follows the messages. A unary call that
 *   begins with a heartbeat is also streamed. A heartbeat is an empty message that shows the client
 *   that the node is alive, so it must not wait (`proto/formats/heartbeat.ts`).
 */
type Pace = "undecided" | "unary" | "streamed";

export class GrpcWebWriter implements FormatWriter {
  readonly #client: WebClient;
  readonly #body: ResponseBody;
  #pace: Pace;

  constructor(options: GrpcWebWriterOptions) {
    this.#client = options;
    this.#body = new ResponseBody(options, contentTypeOf(options));
    this.#pace = options.method.responseStream ? "streamed" : "undecided";
  }

  write(data: Uint8Array): void {
    if (this.#pace === "undecided") {
      this.#pace = beginsWithHeartbeat(data) ? "streamed" : "unary";
    }
    this.#body.collect(data);
    // `UNBUFFERED` is a header that keeps a proxy such as nginx from holding the piece back.
    if (this.#pace === "streamed") this.#send(this.#take(), UNBUFFERED);
    else if (this.#body.collectedBytes > COLLECTED_BYTES_MAX) {
      this.#send(this.#take(), []);
    }
  }

  end(trailers: Headers): Ending {
    const body = this.#body;
    const isStreamed = this.#pace === "streamed";
    if (statusIn(trailers).code !== 0) {
      // A large unary response has begun, so the error can no longer replace its message.
      if (body.hasBegun && !isStreamed) return "cutOff";
      body.discard();
    }
    body.collect(trailersFrame(trailers));
    const plain = this.#take();
    const isGzipped = this.#client.browser.acceptsGzip && !body.hasBegun &&
      plain.length >= GZIPPED_BYTES_MIN;
    const rest = isGzipped ? gzipSync(plain) : plain;
    this.#send(rest, [
      ...isGzipped ? ["content-encoding", "gzip"] : [],
      ...isStreamed ? UNBUFFERED : contentLengthOf(rest),
      ...errorHeadersOf(trailers),
    ]);
    return "complete";
  }

  #take(): Uint8Array {
    return encodeFor(this.#client, this.#body.take());
  }

  #send(piece: Uint8Array, headers: Headers): void {
    this.#body.send(piece, {
      headers: [...headers, ...this.#client.browser.headers],
    });
  }
}

/** The whole response to a call that is refused with these trailers before it begins. */
export function grpcWebRefusal(
  client: WebClient,
  trailers: Headers,
): HttpResponse {
  return {
    status: 200,
    type: contentTypeOf(client),
    body: encodeFor(client, trailersFrame(trailers)),
    headers: client.browser.headers,
  };
}

function contentTypeOf({ isWebText }: WebClient): string {
  return isWebText
    ? "application/grpc-web-text+proto"
    : "application/grpc-web+proto";
}

/**
 * A piece of a response as the HTTP body carries it: in base64 if the client has asked for that.
 */
function encodeFor({ isWebText }: WebClient, piece: Uint8Array): Uint8Array {
  return isWebText ? encodeWebText(piece) : piece;
}

/** True if the body of a gRPC response begins with an empty message. */
function beginsWithHeartbeat(body: Uint8Array): boolean {
  return prefixOf(0).every((byte, at) => body[at] === byte);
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

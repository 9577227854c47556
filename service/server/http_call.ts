/**
 * A plain HTTP request on a connection of the server: collects the body, lets a route
 * (`http_routes.ts`) respond, and sends the response at the pace of the client.
 *
 * @module
 */

import { lengthOf } from "../../base/encoding/bytes.ts";
import type { Cancel } from "../../base/time/clock.ts";
import type { OutputBudgets } from "../../base/resources/resources.ts";
import { ERROR_TABLE } from "../../base/error_table.ts";
import type { DkvError } from "../../base/errors.ts";
import { headerOf } from "../../base/http2/headers.ts";
import type { HeaderList, Headers } from "../../base/http2/hpack.ts";
import type { CallHandle } from "../../base/call.ts";
import {
  CALL_BYTES,
  type CallPlace,
  proxiedPeerOf,
  QUEUED_BYTES_MAX,
  REQUEST_TICKS_MAX,
  type StreamOwner,
  tokenOf,
} from "./call.ts";
import type { Subject } from "../../base/tls/subject.ts";
import {
  type AcceptedRequest,
  type BodySource,
  type HttpRequest,
  type HttpResponse,
  type HttpRoutes,
  textResponse,
} from "./http_routes.ts";

export interface HttpCallOptions extends CallPlace {
  readonly routes: HttpRoutes;
  /**
   * True if the route must wait for a time slice of the scheduler before it responds. The requests
   * of unauthenticated clients then queue behind each other, so that a flood of them doesn't delay
   * other work. A request with a valid login never waits.
   */
  readonly mustWait: boolean;
}

/** The memory of a header's name or value besides its characters, approximately. */
const TEXT_OVERHEAD_BYTES = 16;
/**
 * A header for streamed responses. Without it, a proxy such as nginx would hold back the end of a
 * message until its buffer is full.
 */
export const UNBUFFERED: Headers = ["x-accel-buffering", "no"];
const EMPTY: Uint8Array = new Uint8Array(0);

export class HttpCall implements StreamOwner, CallHandle {
  cancelled = false;
  /** The part of `requestBytes` that the connection has charged to its budget. */
  countedBytes = 0;
  readonly #headers: Headers;
  readonly #headerBytes: number;
  readonly #options: HttpCallOptions;
  #accepted: AcceptedRequest | null = null;
  /** The header `content-length`; 0 if it is missing. */
  #announcedBytes = 0;
  /**
   * The body so far. It is copied into one buffer, because keeping an array for each frame could
   * take far more memory than the bytes themselves.
   */
  #body = EMPTY;
  #bodyBytes = 0;
  #requestTicks = 0;
  #isRunning = false;
  #isDone = false;
  #cancelJob: Cancel | null = null;
  #source: BodySource | null = null;
  /** Set while a streamed response waits for the client. */
  #resume: (() => void) | null = null;

  constructor(headers: Headers, options: HttpCallOptions) {
    this.#headers = headers;
    this.#headerBytes = headers.reduce(
      (sum, text) => sum + TEXT_OVERHEAD_BYTES + text.length,
      0,
    );
    this.#options = options;
  }

  /** True while the response is a stream, which may go on for as long as the client wants. */
  get isStream(): boolean {
    return this.#source !== null && this.#source.bytes === undefined;
  }

  /** True if the route has found a valid token in the head of the request. */
  get hasLogin(): boolean {
    return this.#accepted?.hasLogin ?? false;
  }

  get requestBytes(): number {
    return CALL_BYTES + this.#headerBytes + this.#body.length;
  }

  get output(): OutputBudgets {
    return this.#options.sender.output;
  }

  getPeer(): string {
    return this.#options.sender.peer;
  }

  getProxiedPeer(): string | undefined {
    return proxiedPeerOf(this.#headers, this.#options.sender);
  }

  /** Begins to collect the body, or responds at once, as the routes have decided. */
  start(accepted: AcceptedRequest | HttpResponse): void {
    if ("status" in accepted) return this.#send(accepted);
    this.#accepted = accepted;
    const { bytesMax } = accepted;
    const length = Number(headerOf(this.#headers, "content-length") ?? 0);
    if (length > bytesMax) return this.#refuseBody(length, bytesMax);
    this.#announcedBytes = length;
    this.#options.sender.continue(this.#options.stream);
  }

  receive(data: Uint8Array, isEnd: boolean): void {
    const accepted = this.#accepted;
    if (this.#isDone || this.#isRunning || accepted === null) return;
    if (data.length > 0) {
      const { bytesMax } = accepted;
      const bytes = this.#bodyBytes + data.length;
      if (bytes > bytesMax) return this.#refuseBody(bytes, bytesMax);
      if (bytes > this.#body.length) this.#growBody(bytes, bytesMax);
      this.#body.set(data, this.#bodyBytes);
      this.#bodyBytes = bytes;
    }
    if (!isEnd) return;
    this.#isRunning = true;
    const { mustWait, sender } = this.#options;
    if (!mustWait || this.hasLogin) return void this.#run(accepted);
    this.#cancelJob = sender.runJob(() => {
      void this.#run(accepted);
      return false;
    });
  }

  cancel(): void {
    if (this.#isDone) return;
    this.cancelled = true;
    this.#source?.stop();
    this.#close();
  }

  tick(): void {
    this.onSent();
    if (this.#isRunning || ++this.#requestTicks <= REQUEST_TICKS_MAX) return;
    const text = `The request is incomplete after ${REQUEST_TICKS_MAX} seconds`;
    this.#accepted?.onRefused?.("DEADLINE_EXCEEDED");
    this.#send(textResponse(408, text));
  }

  /** Resumes a streamed response if there is room. Returns true if the response still waits. */
  onSent(): boolean {
    if (this.#resume === null) return false;
    if (!this.#hasRoom) return true;
    this.#resume();
    this.#resume = null;
    return false;
  }

  fail(error: DkvError): void {
    // Once a streamed response has begun, its status can't be changed, so it is only cut off.
    if (this.#source !== null) return this.#source.stop();
    if (!this.#isRunning) this.#accepted?.onRefused?.(error.code);
    this.#send(textResponse(ERROR_TABLE[error.code].http, error.message));
  }

  get #hasRoom(): boolean {
    const { sender, stream } = this.#options;
    return sender.hasRoom(stream, QUEUED_BYTES_MAX);
  }

  #growBody(bytes: number, bytesMax: number): void {
    // If the size is announced, grow eightfold up to that size, which saves copies and wastes
    // nothing. Don't allocate the whole size at once: after its first part, the request may have to
    // wait until the node has memory for it.
    const capacity = bytes <= this.#announcedBytes
      ? Math.min(8 * this.#bodyBytes, this.#announcedBytes)
      : Math.min(2 * this.#body.length, bytesMax);
    const body = new Uint8Array(Math.max(bytes, capacity));
    body.set(this.#body);
    this.#body = body;
  }

  async #run(accepted: AcceptedRequest): Promise<void> {
    const isFull = this.#bodyBytes === this.#body.length;
    const body = isFull ? this.#body : this.#body.subarray(0, this.#bodyBytes);
    const { routes } = this.#options;
    this.#send(await routes.respond(accepted, { body, client: this }));
  }

  #refuseBody(bytes: number, bytesMax: number): void {
    const text = `The body is too large: ${bytes} bytes, at most ${bytesMax}`;
    this.#accepted?.onRefused?.("REQUEST_TOO_LARGE");
    this.#send(textResponse(413, `${text} (REQUEST_TOO_LARGE)`));
  }

  #send({ status, type, body, headers = [] }: HttpResponse): void {
    const isBytes = !("next" in body);
    if (this.#isDone) {
      if (!isBytes) body.stop();
      return;
    }
    this.#isRunning = true;
    const { sender, stream } = this.#options;
    // After 503, the client should try another node. A health check is exempt, because it asks
    // about this very node.
    if (status === 503 && !this.#accepted?.hasPriority) sender.askToReconnect();
    const bytes = isBytes ? lengthOf([body].flat()) : body.bytes;
    const length = bytes === undefined
      ? UNBUFFERED
      : ["content-length", String(bytes)];
    sender.sendHeaders(stream, headOf(status, type, [...length, ...headers]));
    if (!isBytes) return void this.#sendStream(body);
    if (headerOf(this.#headers, ":method") !== "HEAD") {
      sender.sendBody(stream, body);
    }
    this.#end();
  }

  async #sendStream(source: BodySource): Promise<void> {
    this.#source = source;
    let missingBytes = source.bytes ?? 0;
    while (!this.#isDone) {
      const data = await source.next();
      if (this.#isDone || data === null) break;
      this.#options.sender.sendBody(this.#options.stream, data);
      missingBytes -= data.length;
      if (this.#hasRoom) continue;
      this.#options.sender.waitForRoom(this);
      await new Promise<void>((resolve) => this.#resume = resolve);
    }
    if (this.#isDone) return;
    if (missingBytes <= 0) return this.#end();
    // The body is shorter than its `content-length`, so the client must not take it for complete.
    this.#options.sender.reset(this.#options.stream);
    this.#close();
  }

  #end(): void {
    this.#options.sender.end(this.#options.stream);
    this.#close();
  }

  #close(): void {
    this.#isDone = true;
    this.#resume?.();
    this.#cancelJob?.();
    this.#options.sender.onDone(this);
  }
}

/** The head of a response with this content type. */
export function headOf(
  status: number,
  type: string,
  more: Headers,
): HeaderList {
  return {
    constant: [":status", String(status), "content-type", type],
    variable: ["date", new Date().toUTCString(), ...more],
  };
}

export function requestOf(
  headers: Headers,
  { subject, peer }: { subject: Subject; peer: string },
): HttpRequest {
  const method = headerOf(headers, ":method") ?? "";
  const [path = ""] = (headerOf(headers, ":path") ?? "").split("?", 1);
  const host = headerOf(headers, "host") ?? "";
  return {
    // The response to HEAD is the response to GET without the body.
    method: method === "HEAD" ? "GET" : method,
    path,
    authority: headerOf(headers, ":authority") ?? host,
    peer,
    credentials: { token: tokenOf(headers), ...subject },
    header: (name) => headerOf(headers, name) ?? null,
  };
}

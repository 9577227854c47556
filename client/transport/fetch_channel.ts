/**
 * The calls to one node over `fetch`, in gRPC-Web (`doc/PROTOCOL-WEB.md` in gRPC's repository).
 *
 * `fetch` can't keep a request open. So a call with a stream of requests is a series of POSTs, each
 * with the messages that were queued meanwhile. They follow one another, which keeps the messages
 * in order.
 *
 * gRPC-Web has the framing and the errors of gRPC, so nodes need no second set of handlers. The
 * price: a write may wait for the previous POST. Reads needn't wait: `pipeline.ts` sends them in up
 * to three further POSTs, as calls of their own.
 *
 * @module
 */

import { toLatin1 } from "../../base/encoding/latin1.ts";
import { encode, type Writer } from "../../base/encoding/protobuf.ts";
import { DkvError } from "../../base/errors.ts";
import type { Headers } from "../../base/http2/hpack.ts";
import { MessageReader, prefixOf } from "../../base/http2/message_reader.ts";
import {
  clearInterval,
  setInterval,
  type Timer,
} from "../../base/time/timer.ts";
import {
  type CallHandlers,
  type CallSettings,
  cannotConnect,
  cannotReach,
  Channel,
  ClientCall,
  type Connecting,
  MESSAGE_BYTES_MAX,
  metadataOf,
  type Method,
  noPermission,
  ServerLimits,
  statusError,
  TICK_MS,
  tooLarge,
} from "./channel.ts";
import { keepRequestAlive } from "./worker_requests.ts";

const WEB_HEADERS = ["content-type", "application/grpc-web+proto"];

export class FetchChannel extends Channel<FetchCall> {
  /** The URL of the node, without a slash at the end. */
  readonly #url: string;
  readonly #connecting: Connecting;
  readonly #limits: ServerLimits;
  /** The timer that notices silent calls. It runs only while there are calls. */
  #ticker: Timer | undefined;
  /** The runtime manages the connections, so one channel serves until the client is closed. */
  readonly isUsable = true;
  isEstablished = false;

  /** `address` is a URL, or `host:port`. */
  constructor(
    address: string,
    { connecting, limits = new ServerLimits() }: {
      connecting: Connecting;
      limits?: ServerLimits;
    },
  ) {
    super(address);
    const scheme = connecting.tls ? "https://" : "http://";
    this.#url = address.includes("://") ? address : scheme + address;
    this.#connecting = connecting;
    this.#limits = limits;
  }

  call(
    method: Method,
    handlers: CallHandlers,
    settings: CallSettings,
  ): ClientCall {
    const call: FetchCall = new FetchCall(handlers, {
      channel: this,
      settings,
      limits: this.#limits,
      isDuplex: method.kind === "duplex",
      post: (body, signal) => this.#post(method, settings, { body, signal }),
      onClose: () => {
        this.calls.delete(call);
        if (this.calls.size > 0) return;
        clearInterval(this.#ticker);
        this.#ticker = undefined;
      },
    });
    this.calls.add(call);
    this.#ticker ??= setInterval(() => this.failSilentCalls(), TICK_MS);
    return call;
  }

  async #post(
    method: Method,
    settings: CallSettings,
    request: { body: Uint8Array<ArrayBuffer>; signal: AbortSignal },
  ): Promise<Response> {
    const metadata = metadataOf(method, settings, this.#connecting);
    const all = [...WEB_HEADERS, ...metadata.constant, ...metadata.variable];
    const headers = all.flatMap((name, at): [string, string][] =>
      at % 2 === 0 ? [[name, all[at + 1]!]] : []
    );
    const response = await fetch(this.#url + method.path, {
      ...request,
      method: "POST",
      headers,
      redirect: "manual", // A redirect would take the token to another server.
    });
    this.isEstablished = true;
    return response;
  }
}

interface CallContext {
  readonly channel: Channel;
  readonly settings: CallSettings;
  readonly limits: ServerLimits;
  /** True if the call has a stream of requests. It then goes on after each POST, until `end`. */
  readonly isDuplex: boolean;
  post(body: Uint8Array<ArrayBuffer>, signal: AbortSignal): Promise<Response>;
  onClose(): void;
}

class FetchCall extends ClientCall {
  readonly isFullDuplex = false;
  readonly #context: CallContext;
  /** The messages of the POST that is next to be sent, with their prefixes. */
  #next: { parts: Uint8Array[]; bytes: number } | null = null;
  /** For each POST that has not ended, in order: the functions that start and abort it. */
  readonly #posts: { start(): void; abort(): void }[] = [];
  #paused: PromiseWithResolvers<void> | null = null;
  /** True once the caller sends no further messages. */
  #isLast: boolean;
  /** True if the call is closed, but its last message must still be sent. */
  #isFarewell = false;

  constructor(handlers: CallHandlers, context: CallContext) {
    super(context.channel, handlers, context.settings);
    this.#context = context;
    this.#isLast = !context.isDuplex;
  }

  /** An idle pipeline has no POST open, and so waits for nothing. */
  get isReading(): boolean {
    return this.#posts.length > 0 && this.#paused === null;
  }

  send(message: Uint8Array): void {
    if (this.isClosed) return;
    const { sharedBytesMax } = this.#context.limits;
    if (!this.#next || this.#next.bytes + message.length > sharedBytesMax) {
      this.#next = { parts: [], bytes: 0 };
      keepRequestAlive(this.#post(this.#next.parts));
    }
    this.#next.parts.push(prefixOf(message.length), message);
    this.#next.bytes += message.length;
  }

  queue(write: (writer: Writer) => void): void {
    this.send(encode(write, null));
  }

  /** Ends the call after its last POST. `fail(null)` ends a call without an error. */
  end(): void {
    this.#isLast = true;
    if (this.#posts.length === 0) this.fail(null);
  }

  pause(): void {
    this.#paused ??= Promise.withResolvers();
  }

  resume(): void {
    this.#paused?.resolve();
    this.#paused = null;
  }

  protected abort(): void {
    this.resume();
    // If the caller has sent its last message and called `end`, that message still leaves, as it
    // would on a socket. A closing client ends its session with such a message.
    this.#isFarewell = this.#context.isDuplex && this.#isLast &&
      this.#next !== null;
    for (const { start, abort } of this.#posts) {
      start();
      abort();
    }
    this.#context.onClose();
  }

  /**
   * Sends one POST after the earlier POSTs have ended, and reads its response.
   *
   * In workerd, only the Worker's request that has started an I/O operation may touch it. So other
   * requests start and abort the POST by resolving promises, whose callbacks run in the right
   * request.
   */
  async #post(parts: Uint8Array[]): Promise<void> {
    const [turn, aborted] = [
      Promise.withResolvers<void>(),
      Promise.withResolvers<void>(),
    ];
    const controller = new AbortController();
    aborted.promise.then(() => controller.abort());
    const post = { start: turn.resolve, abort: aborted.resolve };
    // Even the first POST waits for a microtask, in which `send` adds its messages to `parts`.
    if (this.#posts.push(post) > 1) await turn.promise;
    else await null;
    if (parts === this.#next?.parts) this.#next = null;
    if (this.isClosed && !this.#isFarewell) return;
    const signal = this.#isFarewell
      ? AbortSignal.timeout(TICK_MS)
      : controller.signal;
    this.sentMessages = parts.length / 2;
    const body = bodyOf(parts);
    this.silence.restart();
    this.silence.sent(body.length);
    const error = await this.#context.post(body, signal)
      .then((response) => this.#read(response))
      .catch((error) => fetchError(this.channel.address, error));
    if (error !== null) return this.fail(error);
    this.#posts.shift();
    if (this.#posts.length > 0) this.#posts[0]!.start();
    else if (this.#isLast) this.fail(null);
  }

  /** Passes the messages on, and returns the error in the trailers. */
  async #read(response: Response): Promise<DkvError | null> {
    const { address } = this.channel;
    const { status, headers, body } = response;
    if (status === 413) {
      // The messages may be too large only together. From now on, each gets a POST of its own.
      if (this.sentMessages > 1) this.#context.limits.sharedBytesMax = 0;
      return tooLarge(address);
    }
    if (
      !body || !headers.get("content-type")?.startsWith("application/grpc-web")
    ) {
      const text = `status ${status}, ${
        (await response.text()).trim().slice(0, 300)
      }`;
      // The status 403 means that the node's configuration forbids the request, so a retry can't
      // help.
      if (status === 403) {
        return new DkvError("CONFIG_INVALID", `${address}: ${text}`);
      }
      return cannotReach(address, `the response isn't gRPC-Web: ${text}`);
    }
    let trailers: Uint8Array | undefined;
    // gRPC-Web sends the trailers as a last message, with a flag in its prefix. No other message
    // has a flag, because the client accepts no compression.
    const messages = new MessageReader(
      MESSAGE_BYTES_MAX,
      (flagged) => trailers = flagged,
    );
    const reader = body.getReader();
    for (let part; !(part = await reader.read()).done;) {
      const read = messages.read(part.value);
      this.receive(
        read.filter((message) => message !== trailers),
        messages.partialBytes,
      );
      await this.#paused?.promise;
    }
    // A proxy may send an error without a body, in the headers.
    return statusError(
      address,
      trailers ? linesOf(trailers) : [...headers].flat(),
    );
  }
}

/** Joins the parts of a request, without `Buffer`, which browsers lack. */
function bodyOf(parts: readonly Uint8Array[]): Uint8Array<ArrayBuffer> {
  const body = new Uint8Array(
    parts.reduce((sum, { length }) => sum + length, 0),
  );
  let at = 0;
  for (const part of parts) {
    body.set(part, at);
    at += part.length;
  }
  return body;
}

function linesOf(trailers: Uint8Array): Headers {
  const lines = toLatin1(trailers).matchAll(/^([\w-]+): ?(.*)/gm);
  return [...lines].flatMap(([, name, value]) => [name!.toLowerCase(), value!]);
}

function fetchError(address: string, cause: Error): DkvError {
  if (cause instanceof DkvError) {
    // The response is unreadable, so the node may have applied the request.
    return new DkvError("INTERNAL", `${address}: ${cause.message}`);
  }
  if (cause.name === "NotCapable") return noPermission(address, cause);
  // A browser doesn't tell a page that it has blocked a request to another origin (CORS). So the
  // error suggests that cause whenever the node has another origin than the page.
  const isForeign = "document" in globalThis &&
    !address.startsWith(location.origin);
  const hint = isForeign ? `. Is ${location.origin} in httpOrigins?` : "";
  // Node and Deno only say "fetch failed". The reason, such as a certificate, is in the `cause`.
  const { message, code } = Object(cause.cause);
  const reason = [cause.message, message || code].filter(Boolean).join(": ");
  return cannotConnect(address, { reason: reason + hint, cause });
}

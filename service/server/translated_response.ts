/**
 * Turns the response of a gRPC call into a plain HTTP response, in short steps, so that a large
 * response doesn't block the node. A _writer_ knows the format: `json_response.ts` has the writers
 * for JSON, and `grpc_web_response.ts` the writer for gRPC-Web.
 *
 * ```text
 *   ServerCall ─▶ queue ─▶ FormatWriter ─▶ ResponseBody ─▶ connection
 * ```
 *
 * @module
 */

import type { Pieces } from "../../base/encoding/bytes.ts";
import type { HeaderList, Headers } from "../../base/http2/hpack.ts";
import type { Cancel } from "../../base/time/clock.ts";
import type { CallPlace, CallStream, Responder } from "./call.ts";

/** A writer gets at most this many bytes in one step. */
const STEP_BYTES = 32 * 1024;

/**
 * How a response ends. It is `"cutOff"` if the call has failed after a part of the body was sent,
 * and the format can't report an error there.
 */
export type Ending = "complete" | "cutOff";

/** Writes the HTTP response to one call, in one format. */
export interface FormatWriter {
  /** Takes any part of the gRPC messages, with their prefixes. Throws if one is malformed. */
  write(data: Uint8Array): void;
  /** Writes the rest of the response, with the status in these gRPC trailers. */
  end(trailers: Headers): Ending;
  /** Gives back what the writer has taken from a budget. It is called last, once or more. */
  release?(): void;
}

export interface TranslatedResponseOptions extends CallPlace {
  readonly writer: FormatWriter;
  /** Called when the data that had to wait has been written. */
  readonly onIdle: () => void;
  /** Called when the response is complete or was cut off. */
  readonly onEnd: () => void;
}

export class TranslatedResponse implements Responder {
  readonly #options: TranslatedResponseOptions;
  /**
   * The gRPC messages that wait for the writer, with their prefixes, in pieces of at most
   * `STEP_BYTES`. They count for the connection's budget of unsent bytes.
   */
  #queue: Uint8Array[] = [];
  #queuedBytes = 0;
  /** Null until the call has ended. */
  #trailers: Headers | null = null;
  /** Not null while the queue waits for a time slice. */
  #cancelJob: Cancel | null = null;

  constructor(options: TranslatedResponseOptions) {
    this.#options = options;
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
    for (const piece of [prefix ?? [], data].flat()) this.#enqueue(piece);
  }

  /** Ends the response after the data, with the status in these gRPC trailers. */
  end(_: CallStream, { constant, variable = [] }: HeaderList): void {
    this.#trailers = [...constant, ...variable];
    if (!this.#isBusy) this.#finish(this.#options.writer.end(this.#trailers));
  }

  /** Drops the data that has not been sent. Call it after each response, however that has ended. */
  stop(): void {
    this.#cancelJob?.();
    this.#queue = [];
    this.#charge(-this.#queuedBytes);
    this.#options.writer.release?.();
  }

  get #isBusy(): boolean {
    return this.#queue.length > 0;
  }

  #enqueue(data: Uint8Array): void {
    const wasBusy = this.#isBusy;
    for (let at = 0; at < data.length; at += STEP_BYTES) {
      this.#queue.push(data.subarray(at, at + STEP_BYTES));
    }
    this.#charge(data.length);
    if (wasBusy || !this.#isBusy) return;
    this.#cancelJob = this.#options.sender.runJob(() => this.#step());
  }

  #charge(bytes: number): void {
    this.#queuedBytes += bytes;
    this.#options.sender.output.unsentBytes.charge(bytes);
  }

  /** Gives the writer one piece. Returns true if there are more. */
  #step(): boolean {
    const { writer, onIdle } = this.#options;
    const data = this.#queue[0]!;
    try {
      writer.write(data);
    } catch {
      // The message is malformed. This node doesn't produce such messages, so it came from another
      // node through the proxy.
      this.#finish("cutOff");
      return false;
    }
    // Releasing the budget can make the call write more at once. So `data` leaves the queue only
    // afterwards: the new data then finds the queue busy, and doesn't start a second job.
    this.#charge(-data.length);
    this.#queue.shift();
    if (this.#isBusy) return true;
    const hasWaited = this.#cancelJob !== null;
    this.#cancelJob = null;
    if (this.#trailers !== null) this.#finish(writer.end(this.#trailers));
    else if (hasWaited) onIdle();
    return false;
  }

  #finish(ending: Ending): void {
    const { sender, stream, onEnd } = this.#options;
    // After a reset, the client can't mistake a part of the response for the whole.
    if (ending === "cutOff") sender.reset(stream);
    else sender.end(stream);
    onEnd();
  }
}

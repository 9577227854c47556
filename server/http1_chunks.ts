/**
 * Decodes a chunked body of HTTP/1.1 (RFC 9112, 7.1).
 *
 * @module
 */

import { Http1Error } from "./http1_head.ts";

/** The line with a chunk's size, or a trailer. Both may have text that is ignored. */
const LINE_BYTES_MAX = 4096;
const TRAILERS_MAX = 64;
const CR = 13;
const LF = 10;

export class ChunkReader {
  #state: "size" | "data" | "end of data" | "trailers" | "done" = "size";
  #left = 0;
  #line = "";
  #trailers = 0;

  /** True after the last chunk. */
  get isDone(): boolean {
    return this.#state === "done";
  }

  /**
   * Reads up to the end of the body. Returns how many bytes were read.
   *
   * @throws {Http1Error}
   */
  read(bytes: Uint8Array, onData: (data: Uint8Array) => void): number {
    let at = 0;
    while (at < bytes.length && this.#state !== "done") {
      if (this.#state === "data") {
        const data = bytes.subarray(at, at + this.#left);
        at += data.length;
        this.#left -= data.length;
        if (this.#left === 0) this.#state = "end of data";
        onData(data);
      } else if (this.#takeByte(bytes[at++]!)) this.#onLine();
    }
    return at;
  }

  /** True at the end of a line, without which no byte may follow a CR. */
  #takeByte(byte: number): boolean {
    const isAfterCr = this.#line.endsWith("\r");
    if (isAfterCr !== (byte === LF)) refuse();
    if (isAfterCr) return true;
    if (this.#line.length >= LINE_BYTES_MAX) refuse();
    if (byte < 32 && byte !== CR && byte !== 9) refuse();
    this.#line += String.fromCharCode(byte);
    return false;
  }

  #onLine(): void {
    const line = this.#line.slice(0, -1);
    this.#line = "";
    switch (this.#state) {
      case "size": {
        const [, size] = line.match(/^([0-9a-fA-F]{1,8})(?:[ \t]*;.*)?$/) ?? [];
        if (size === undefined) refuse();
        this.#left = Number.parseInt(size, 16);
        this.#state = this.#left === 0 ? "trailers" : "data";
        return;
      }
      case "end of data":
        if (line !== "") refuse();
        this.#state = "size";
        return;
      default:
        if (line === "") this.#state = "done";
        else if (++this.#trailers > TRAILERS_MAX) refuse();
    }
  }
}

function refuse(): never {
  throw new Http1Error(400, "The chunked body is malformed");
}

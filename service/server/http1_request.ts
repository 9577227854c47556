/**
 * Parses an HTTP/1.1 request (RFC 9112), strictly: it refuses anything that servers could
 * understand in different ways, because a proxy in front of this server may have understood it
 * differently.
 *
 * @module
 */

import { ConnectionError } from "../../base/http2/frame.ts";
import type { Headers } from "../../base/http2/hpack.ts";

export interface RequestHead {
  /** As in HTTP/2: `:method`, `:path` and `:authority` come first, and names are in lowercase. */
  readonly headers: Headers;
  /** The size of the body; Infinity if it is chunked. */
  readonly bodyBytes: number;
  readonly isHttp10: boolean;
  /** False if the client wants the connection to be closed after the response. */
  readonly isKeptAlive: boolean;
  /** True if the client sends the body only after an interim response. */
  readonly expectsContinue: boolean;
}

const TOKEN_REGEXP = /^[!#$%&'*+\-.^_`|~0-9A-Za-z]+$/;
/** Printable characters, spaces and tabs, and the bytes above ASCII. */
const VALUE_REGEXP = /^[\t\x20-\x7e\x80-\xff]*$/;
/**
 * Matches the spaces and tabs around a header's value. Without the lookbehind, the search would
 * start again at each space inside a value, and take quadratic time.
 */
const PADDING_REGEXP = /^[ \t]+|(?<![ \t])[ \t]+$/g;

/** @throws {ConnectionError} */
export function parseHead(text: string): RequestHead {
  const [line = "", ...fields] = text.split("\r\n");
  const [, method = "", target = "", minor = ""] =
    line.match(/^(\S+) ([\x21-\x7e]+) HTTP\/1\.(\d)$/) ?? [];
  if (minor === "") refuse("Not a request of HTTP/1.1 or HTTP/2");
  if (!TOKEN_REGEXP.test(method)) refuse("The method is invalid");
  const regular: string[] = [];
  const singles = new Map<string, string>();
  for (const field of fields) {
    const colon = field.indexOf(":");
    const name = field.slice(0, Math.max(0, colon));
    const value = field.slice(colon + 1).replace(PADDING_REGEXP, "");
    if (!TOKEN_REGEXP.test(name) || !VALUE_REGEXP.test(value)) {
      refuse("A header is invalid");
    }
    const lower = name.toLowerCase();
    regular.push(lower, value);
    if (!SINGLE_HEADERS.has(lower)) continue;
    if (singles.has(lower)) refuse(`The header ${lower} is given twice`);
    singles.set(lower, value);
  }
  const isHttp10 = minor === "0";
  const { path, authority } = splitTarget(target);
  const host = singles.get("host");
  if (host === undefined && !isHttp10) refuse("The header host is missing");
  const connection = (singles.get("connection") ?? "").toLowerCase();
  const pseudo = [
    ...[":method", method, ":path", path],
    ...[":authority", authority ?? host ?? ""],
  ];
  return {
    headers: [...pseudo, ...regular],
    bodyBytes: bodyBytesOf(singles, isHttp10),
    isHttp10,
    isKeptAlive: !isHttp10 && !/\bclose\b/.test(connection),
    expectsContinue: !isHttp10 &&
      singles.get("expect")?.toLowerCase() === "100-continue",
  };
}

const SINGLE_HEADERS: ReadonlySet<string> = new Set([
  "connection",
  "content-length",
  "expect",
  "host",
  "transfer-encoding",
]);

/** Splits the target in a request line. It is usually a path, but proxies may send a whole URL. */
function splitTarget(target: string): { path: string; authority?: string } {
  if (target.startsWith("/")) return { path: target };
  const [, authority, path] = target.match(/^http:\/\/([^/?#]+)(\/.*)?$/i) ??
    [];
  if (authority === undefined) refuse("The target of the request is invalid");
  return { path: path ?? "/", authority };
}

function bodyBytesOf(
  headers: ReadonlyMap<string, string>,
  isHttp10: boolean,
): number {
  const length = headers.get("content-length");
  const encoding = headers.get("transfer-encoding");
  if (encoding !== undefined) {
    // With both headers, a proxy may have ended the body by the length, and this server would end
    // it by the chunks. That would allow request smuggling (RFC 9112, 6.1).
    if (length !== undefined || isHttp10) {
      refuse("The length of the body is ambiguous");
    }
    if (encoding.toLowerCase() === "chunked") return Infinity;
    refuse("The only supported transfer-encoding is chunked", 501);
  }
  if (length === undefined) return 0;
  if (!/^\d{1,15}$/.test(length)) refuse("content-length is not a number");
  return Number(length);
}

/** Refuses a malformed request with an HTTP status. The connection is closed after the response. */
export function refuse(text: string, status = 400): never {
  throw new ConnectionError(status, text);
}

/**
 * The longest line with a chunk's size or with a trailer. Both kinds may have any text, which is
 * ignored.
 */
const LINE_BYTES_MAX = 4096;
const TRAILERS_MAX = 64;
const CR = 13;
const LF = 10;

/** Decodes a chunked body (RFC 9112, 7.1). */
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
   * @throws {ConnectionError}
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

  /**
   * Adds a byte to the current line, and returns true if the byte ends the line. CR and LF may only
   * occur together.
   */
  #takeByte(byte: number): boolean {
    const isAfterCr = this.#line.endsWith("\r");
    if (isAfterCr !== (byte === LF)) refuseChunk();
    if (isAfterCr) return true;
    if (this.#line.length >= LINE_BYTES_MAX) refuseChunk();
    if (byte < 32 && byte !== CR && byte !== 9) refuseChunk();
    this.#line += String.fromCharCode(byte);
    return false;
  }

  #onLine(): void {
    const line = this.#line.slice(0, -1);
    this.#line = "";
    switch (this.#state) {
      case "size": {
        const [, size] = line.match(/^([0-9a-fA-F]{1,8})(?:[ \t]*;.*)?$/) ?? [];
        if (size === undefined) refuseChunk();
        this.#left = Number.parseInt(size, 16);
        this.#state = this.#left === 0 ? "trailers" : "data";
        return;
      }
      case "end of data":
        if (line !== "") refuseChunk();
        this.#state = "size";
        return;
      default:
        if (line === "") this.#state = "done";
        else if (++this.#trailers > TRAILERS_MAX) refuseChunk();
    }
  }
}

function refuseChunk(): never {
  refuse("The chunked body is malformed");
}

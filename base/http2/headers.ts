/**
 * Checks the headers of requests and responses (RFC 9113, 8.2 and 8.3).
 *
 * @module
 */

import type { Headers } from "./hpack.ts";

/** What the connection needs to know of a message's headers. */
export interface HeaderCheck {
  /** Why they are malformed; null if they are not. */
  readonly problem: string | null;
  /** The announced size of the body; -1 if there is none. */
  readonly contentLength: number;
}

/** RFC 9113, 8.2.2: headers that belong to a connection of HTTP/1.1. */
const CONNECTION_HEADERS: ReadonlySet<string> = new Set([
  "connection",
  "keep-alive",
  "proxy-connection",
  "transfer-encoding",
  "upgrade",
]);

type Kind = "request" | "response" | "trailers";

const PSEUDO_HEADERS: Readonly<Record<Kind, readonly string[]>> = {
  request: [":method", ":scheme", ":path", ":authority"],
  response: [":status"],
  trailers: [],
};
const REQUIRED_HEADERS: Readonly<Record<Kind, readonly string[]>> = {
  ...PSEUDO_HEADERS,
  request: [":method", ":scheme", ":path"],
};

/** Finds a header by its lowercase name; undefined if there is none. */
export function headerOf(headers: Headers, name: string): string | undefined {
  for (let i = 0; i < headers.length; i += 2) {
    if (headers[i] === name) return headers[i + 1];
  }
  return undefined;
}

/** Checks the first headers of a stream, or its trailers. */
export function checkHeaders(headers: Headers, kind: Kind): HeaderCheck {
  let contentLength = -1;
  const pseudo: string[] = [];
  let isRegular = false;
  const malformed = (problem: string) => ({ problem, contentLength });
  for (let i = 0; i < headers.length; i += 2) {
    const name = headers[i]!;
    const value = headers[i + 1]!;
    if (name.startsWith(":")) {
      if (isRegular) return malformed(`${name} is after a regular header`);
      if (!PSEUDO_HEADERS[kind].includes(name)) {
        return malformed(`${name} is not allowed`);
      }
      if (pseudo.includes(name)) return malformed(`${name} is given twice`);
      if (name === ":path" && value === "") return malformed(":path is empty");
      pseudo.push(name);
      continue;
    }
    isRegular = true;
    if (!/^[!#$%&'*+\-.^_`|~0-9a-z]+$/.test(name)) {
      return malformed("a header has an invalid name");
    }
    if (/[\0\r\n]/.test(value)) return malformed(`${name} is invalid`);
    if (
      CONNECTION_HEADERS.has(name) || name === "te" && value !== "trailers"
    ) return malformed(`${name} is not allowed`);
    if (name !== "content-length") continue;
    if (!/^\d{1,15}$/.test(value)) return malformed(`${name} is not a number`);
    contentLength = Number(value);
  }
  const missing = REQUIRED_HEADERS[kind].find((name) => !pseudo.includes(name));
  return missing === undefined
    ? { problem: null, contentLength }
    : malformed(`${missing} is missing`);
}

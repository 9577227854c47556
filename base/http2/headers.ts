/**
 * Checks the headers of requests and responses (RFC 9113, 8.2 and 8.3).
 *
 * @module
 */

import type { Headers } from "./hpack.ts";

/** Headers about an HTTP/1.1 connection, which HTTP/2 forbids (RFC 9113, 8.2.2). */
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

/**
 * Checks the first headers of a stream, or its trailers. Returns the announced size of the body; -1
 * if there is none, and null if the headers are malformed.
 */
export function checkHeaders(headers: Headers, kind: Kind): number | null {
  let contentLength = -1;
  const pseudo: string[] = [];
  let isRegular = false;
  for (let i = 0; i < headers.length; i += 2) {
    const name = headers[i]!;
    const value = headers[i + 1]!;
    if (name.startsWith(":")) {
      if (isRegular || pseudo.includes(name)) return null;
      if (!PSEUDO_HEADERS[kind].includes(name)) return null;
      if (name === ":path" && value === "") return null;
      pseudo.push(name);
      continue;
    }
    isRegular = true;
    if (!/^[!#$%&'*+\-.^_`|~0-9a-z]+$/.test(name)) return null;
    if (/[\0\r\n]/.test(value) || CONNECTION_HEADERS.has(name)) return null;
    if (name === "te" && value !== "trailers") return null;
    if (name !== "content-length") continue;
    if (!/^\d{1,15}$/.test(value)) return null;
    contentLength = Number(value);
  }
  const isComplete = REQUIRED_HEADERS[kind].every((name) =>
    pseudo.includes(name)
  );
  return isComplete ? contentLength : null;
}

/**
 * Calls the methods of `proto/generated/console.ts` on the node that served the page, in gRPC-Web. Messages
 * have their bytes as {@linkcode Bytes}.
 *
 * @module
 */

import { fromLatin1, toLatin1 } from "../../base/latin1.ts";
import { type ClientMethod, encode, Reader } from "../../base/protobuf.ts";
import { shardKeyOfRange, shardOf } from "../../proto/formats/shard_key.ts";
import {
  formatWriteId,
  WRITE_ID_HEADER,
} from "../../proto/formats/write_id.ts";
import {
  type Compare,
  type Database,
  type Entry,
  KEY_VALUE_METHODS,
  type Operation,
  type Range,
} from "../../proto/generated/console.ts";

/** One code unit per byte: see `base/latin1.ts`. */
export type Bytes = string;

export interface CallOptions {
  /** The name of a database, or of a shard such as `events#3`. Default: the user's own database. */
  readonly database?: string;
  /** For `Status` and `Activity`. Default: the node that served the page. */
  readonly nodeId?: string;
  readonly signal?: AbortSignal;
}

/** `code` is one of docs/errors.md. */
export class ApiError extends Error {
  readonly code: string;

  constructor(code: string, message: string) {
    super(message);
    this.code = code;
  }
}

export function hasCode(error: unknown, ...codes: string[]): error is ApiError {
  return error instanceof ApiError && codes.includes(error.code);
}

/** The login lasts as long as the browser's tab. */
export const session = {
  get user(): string {
    return sessionStorage.getItem("user") ?? "";
  },
  begin(user: string, token: string): void {
    sessionStorage.setItem("user", user);
    sessionStorage.setItem("token", token);
  },
  end(): void {
    sessionStorage.clear();
  },
};

/** A flag and a length precede each message. */
const PREFIX_BYTES = 5;
const WRITE_REGEXP = /\/(Change\w+|Delete|Transact|Revert|TransferLeadership)$/;

/** The console doesn't retry a write, but browsers and proxies do, when a connection breaks. */
const writes = { client: crypto.getRandomValues(new Uint8Array(16)), last: 0 };
/** A person never waits for more writes at once. */
const PENDING_WRITES_MAX = 100;

function nextWriteId(): string {
  const sequence = ++writes.last;
  const doneBelow = Math.max(0, sequence - PENDING_WRITES_MAX);
  return formatWriteId({ client: writes.client, sequence, doneBelow });
}

/**
 * Calls a method with one response.
 *
 * @throws {ApiError} OUTCOME_UNKNOWN if a write may or may not have happened
 */
export async function call<Request, Response>(
  method: ClientMethod<Request, Response>,
  request: NoInfer<Request>,
  options: CallOptions = {},
): Promise<Response> {
  const [response] = await Array.fromAsync(stream(method, request, options));
  if (response === undefined) throw lost(method.path);
  return response;
}

/** Calls a method with a stream of responses. */
export async function* stream<Request, Response>(
  { path, writeRequest, readResponse }: ClientMethod<Request, Response>,
  request: NoInfer<Request>,
  options: CallOptions,
): AsyncGenerator<Response> {
  try {
    const { body } = await post(path, encode(writeRequest, request), options);
    for await (const frame of framesOf(body!)) {
      const message = frame.subarray(PREFIX_BYTES);
      if (frame[0] !== 0) return checkTrailers(toLatin1(message));
      yield readResponse(new Reader(message, "The node's response"));
    }
  } catch (error) {
    // This is how `fetch` reports a failed connection, and the end of a timeout.
    const isLost = error instanceof TypeError ||
      (error as Error).name === "TimeoutError";
    if (!isLost) throw error;
  }
  throw lost(path);
}

/** Makes the same call in each shard. */
export function callShards<Request, Response>(
  method: ClientMethod<Request, Response>,
  request: NoInfer<Request>,
  { shards, ...options }: { shards: readonly string[]; signal?: AbortSignal },
): Promise<Response[]> {
  return Promise.all(
    shards.map((database) => call(method, request, { ...options, database })),
  );
}

/** The entries of all pages of a list. */
export async function listEntries(
  request: Parameters<typeof KEY_VALUE_METHODS.List.writeRequest>[1],
  options: CallOptions,
): Promise<Entry[]> {
  const pages = stream(KEY_VALUE_METHODS.List, request, options);
  return (await Array.fromAsync(pages)).flatMap(({ entries }) => entries);
}

/** The messages of a body, with their prefixes. */
async function* framesOf(
  body: ReadableStream<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  const reader = body.getReader();
  let rest = new Uint8Array(0);
  for (let part; !(part = await reader.read()).done;) {
    const all = new Uint8Array(rest.length + part.value.length);
    all.set(rest);
    all.set(part.value, rest.length);
    for (rest = all; rest.length >= PREFIX_BYTES;) {
      const end = PREFIX_BYTES +
        new DataView(rest.buffer, rest.byteOffset).getUint32(1);
      if (end > rest.length) break;
      yield rest.subarray(0, end);
      rest = rest.subarray(end);
    }
  }
}

function checkTrailers(lines: string): void {
  const valueOf = (name: string) =>
    lines.match(new RegExp(`^${name}: (.*)`, "m"))?.[1];
  if (valueOf("grpc-status") === "0") return;
  const message = decodeURIComponent(valueOf("grpc-message") ?? "");
  throw new ApiError(valueOf("dkv-code") ?? "UNREACHABLE", message);
}

async function post(
  path: string,
  request: Uint8Array,
  { database, nodeId, signal }: CallOptions,
): Promise<Response> {
  const token = sessionStorage.getItem("token");
  const body = new Uint8Array(PREFIX_BYTES + request.length);
  new DataView(body.buffer).setUint32(1, request.length);
  body.set(request, PREFIX_BYTES);
  const response = await fetch(`api/${path.replace(/.*\./, "")}`, {
    method: "POST",
    body,
    headers: {
      ...token && { token },
      ...database && { "dkv-database": database },
      ...nodeId && { "dkv-node": nodeId },
      ...WRITE_REGEXP.test(path) && { [WRITE_ID_HEADER]: nextWriteId() },
    },
    signal: signal ?? null,
  });
  if (response.ok) return response;
  const text = (await response.text()).trim();
  // Only a proxy in front of the node responds like this.
  if ([502, 504].includes(response.status)) throw lost(path);
  throw new ApiError(
    response.status === 403 ? "PERMISSION_DENIED" : "NO_LEADER",
    text,
  );
}

function lost(path: string): ApiError {
  const text =
    "This node doesn't respond. Every other node has the same console.";
  return WRITE_REGEXP.test(path)
    ? new ApiError(
      "OUTCOME_UNKNOWN",
      `The change may or may not have happened. ${text}`,
    )
    : new ApiError("UNREACHABLE", text);
}

/** Runs operations if a comparison holds. Otherwise, it throws an error with the text `refusal`. */
export async function writeIf(
  compare: Compare,
  then: readonly Operation[],
  { database, refusal }: { database: string; refusal: string },
): Promise<void> {
  const request = { compares: [compare], then, else: [] };
  const { succeeded } = await call(KEY_VALUE_METHODS.Transact, request, {
    database,
  });
  if (!succeeded) throw new Error(refusal);
}

export function keyRange(key: Bytes): Range {
  return { start: key, end: `${key}\0` };
}

/** What to pass as `database` for the keys of a range: the database, one of its shards, or all of them. */
export function shardsOf(
  { name, isSharded, shards }: Database,
  range: Range,
): string[] {
  if (!isSharded) return [name];
  const start = fromLatin1(range.start);
  const numbers = shardKeyOfRange(start, fromLatin1(range.end)) === null
    ? [...shards.keys()]
    : [shardOf(start, shards.length)];
  return numbers.map((number) => `${name}#${number}`);
}

/**
 * Calls the methods of `proto/kvstore.proto` on the node that served the page. Messages have all their
 * fields, with 64-bit integers as numbers, leases as bigints, and bytes as {@linkcode Bytes}.
 *
 * @module
 */

import { fromLatin1 } from "../../base/latin1.ts";
import type { Field, Schema } from "../../base/proto_codec.ts";
import { shardKeyOfRange, shardOf } from "../../proto/formats/shard_key.ts";

/** One code unit per byte: see `base/latin1.ts`. */
export type Bytes = string;

/** `end` is exclusive; empty for no upper bound. */
export interface Range {
  readonly start: Bytes;
  readonly end: Bytes;
}

export interface Entry {
  readonly key: Bytes;
  readonly value: Bytes;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: bigint;
}

export interface Database {
  readonly name: string;
  readonly isSharded: boolean;
  readonly quota:
    | { bytes: number; keys: number; requestsPerSecond: number }
    | null;
  /** Empty for `default`. */
  readonly shards: readonly {
    readonly replicas: readonly string[];
    readonly unavailable: readonly string[];
    readonly leader: string;
    readonly isMoving: boolean;
    readonly bytes: number;
  }[];
}

export interface UserList {
  readonly isAuthEnabled: boolean;
  readonly users: { name: string; roles: string[]; denoKvDatabase: string }[];
  readonly roles: {
    name: string;
    permissions: { access: string; range: Range | null; database: string }[];
  }[];
}

export interface CallOptions {
  /** The name of a database, or of a shard such as `events#3`. Default: that of the user. */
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

const SCHEMA: Schema = await (await fetch("static/schema.json")).json();
const WRITE_REGEXP = /\/(Change\w+|Delete|Transact|Revert|TransferLeadership)$/;

/**
 * Calls a method such as `KeyValue/Get`.
 *
 * @throws {ApiError} OUTCOME_UNKNOWN if a write may or may not have happened
 */
export async function call<Response>(
  method: string,
  request: object = {},
  options: CallOptions = {},
): Promise<Response> {
  for await (const response of stream<Response>(method, request, options)) {
    return response;
  }
  throw lost(method);
}

/** Calls a method with a stream of responses. */
export async function* stream<Response>(
  method: string,
  request: object,
  options: CallOptions,
): AsyncGenerator<Response> {
  const [, name] = method.split("/");
  const json = encode(request, `${name}Request`);
  for await (const line of lines(method, json, options)) {
    yield decode(line, `${name}Response`) as Response;
  }
}

/** Like {@linkcode stream}, with JSON as it is. */
export async function* lines(
  method: string,
  request: unknown,
  options: CallOptions,
): AsyncGenerator<unknown> {
  try {
    const { body } = await post(method, request, options);
    const reader = body!.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let part; !(part = await reader.read()).done;) {
      const texts = part.value.split("\n");
      texts[0] = rest + texts[0];
      rest = texts.pop()!;
      for (const text of texts) {
        const json = JSON.parse(text);
        if (json.error) throw new ApiError(json.error.code, json.error.message);
        yield json.result ?? json;
      }
    }
  } catch (error) {
    // This is how `fetch` reports a failed connection, and the end of a timeout.
    const isLost = error instanceof TypeError ||
      (error as Error).name === "TimeoutError";
    throw isLost ? lost(method) : error;
  }
}

async function post(
  method: string,
  request: unknown,
  { database, nodeId, signal }: CallOptions,
): Promise<Response> {
  const token = sessionStorage.getItem("token");
  const response = await fetch(`api/${method}`, {
    method: "POST",
    body: JSON.stringify(request),
    headers: {
      ...token && { token },
      ...database && { "dkv-database": database },
      ...nodeId && { "dkv-node": nodeId },
    },
    signal: signal ?? null,
  });
  if (response.ok) return response;
  const text = (await response.text()).trim();
  // Only a proxy in front of the node responds like this.
  if ([502, 504].includes(response.status)) throw lost(method);
  throw new ApiError(
    response.status === 403 ? "PERMISSION_DENIED" : "NO_LEADER",
    text,
  );
}

function lost(method: string): ApiError {
  const text =
    "This node doesn't respond. Every other node has the same console.";
  return WRITE_REGEXP.test(method)
    ? new ApiError(
      "OUTCOME_UNKNOWN",
      `The change may or may not have happened. ${text}`,
    )
    : new ApiError("UNREACHABLE", text);
}

type Values = Record<string, unknown>;

function encode(value: unknown, type: Field[2]): unknown {
  if (Array.isArray(value)) return value.map((one) => encode(one, type));
  if (type === "bytes") return btoa(value as Bytes);
  if (type === "bigint") return String(value);
  const fields = SCHEMA[String(type)];
  if (fields === undefined) return value;
  const values = value as Values;
  return Object.fromEntries(
    fields.filter(([, name]) => values[name] !== undefined)
      .map(([, name, type]) => [name, encode(values[name], type)]),
  );
}

/** An enum keeps the name that it has in the `.proto` file. */
function decode(json: unknown, type: Field[2]): unknown {
  if (typeof type !== "string") return json ?? type[0]!.toUpperCase();
  if (type === "bytes") return atob(String(json ?? ""));
  if (type === "bigint") return BigInt(String(json ?? 0));
  if (type === "int64") return Number(json ?? 0);
  if (type === "bool") return json ?? false;
  if (type === "string") return json ?? "";
  if (json === undefined) return null;
  return Object.fromEntries(SCHEMA[type]!.map(([, name, type, label]) => {
    const value = (json as Values)[name];
    if (label !== "repeated") return [name, decode(value, type)];
    return [name, (value as unknown[] ?? []).map((one) => decode(one, type))];
  }));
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

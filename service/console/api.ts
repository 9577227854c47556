/**
 * Calls the node that served the page, through the client's channel for `fetch`. The whole client
 * would double the download. Messages have their bytes as {@linkcode Bytes}.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { fromLatin1 } from "../../base/latin1.ts";
import { type ClientMethod, encode } from "../../base/protobuf.ts";
import { FetchChannel } from "../../client/transport/fetch_channel.ts";
import { responseReader } from "../../client/transport/messages.ts";
import { shardKeyOfRange, shardOf } from "../../proto/formats/shard_key.ts";
import { formatWriteId } from "../../proto/formats/write_id.ts";
import {
  type Compare,
  type Database,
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
  /** Default: the node's `requestTimeoutMs`. */
  readonly timeoutMs?: number;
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

/** A proxy may serve the console below a path. */
const url = new URL(".", location.href).href.slice(0, -1);
const token = sessionStorage.getItem("token") ?? "";
const channel = new FetchChannel(url, { connecting: { tls: null, token } });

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
 * @throws {DkvError} OUTCOME_UNKNOWN if a write may or may not have happened
 */
export async function call<Request extends object, Response>(
  method: ClientMethod<Request, Response>,
  request: NoInfer<Request>,
  options: CallOptions = {},
): Promise<Response> {
  const [response] = await Array.fromAsync(stream(method, request, options));
  return response!;
}

/** Calls a method with a stream of responses. */
export async function* stream<Request extends object, Response>(
  { path, writeRequest, readResponse }: ClientMethod<Request, Response>,
  request: NoInfer<Request>,
  options: CallOptions,
): AsyncGenerator<Response> {
  const { database = "", nodeId = "", signal, timeoutMs = Infinity } = options;
  signal?.throwIfAborted();
  const isWrite = WRITE_REGEXP.test(path) && !("dryRun" in request);
  const writeId = isWrite && { writeId: nextWriteId() };
  const received: (Uint8Array | DkvError | null)[] = [];
  let wake = () => {};
  const add = (one: Uint8Array | DkvError | null) => {
    received.push(one);
    call.pause();
    wake();
  };
  const settings = { database, nodeId, signal, timeoutMs, ...writeId };
  const call = channel.call({ path }, { onMessage: add, onEnd: add }, settings);
  call.send(encode(writeRequest, request));
  try {
    while (true) {
      call.resume();
      if (received.length === 0) {
        await new Promise<void>((resolve) => wake = resolve);
      }
      for (const one of received.splice(0)) {
        if (one === null) return;
        if (one instanceof Uint8Array) yield readResponse(responseReader(one));
        else throw one.code === "UNREACHABLE" ? lost(isWrite, one) : one;
      }
    }
  } finally {
    call.cancel();
  }
}

/** A browser opens only six HTTP/1.1 connections to a server, and the status must get through. */
const lanes: Promise<unknown>[] = Array(4).fill(Promise.resolve());

/** Runs a call of one shard, with at most three other such calls. */
export function inTurn<T>(work: () => Promise<T>): Promise<T> {
  const done = lanes.shift()!.then(work);
  lanes.push(done.catch(() => {}));
  return done;
}

export type ShardOptions = CallOptions & { readonly shards: readonly string[] };

/** Makes the same call in each shard. */
export function callShards<Request extends object, Response>(
  method: ClientMethod<Request, Response>,
  request: NoInfer<Request>,
  { shards, ...options }: ShardOptions,
): Promise<Response[]> {
  return Promise.all(
    shards.map((database) =>
      inTurn(() => call(method, request, { ...options, database }))
    ),
  );
}

function lost(isWrite: boolean, { message }: DkvError): DkvError {
  const text =
    `This node doesn't respond. Every other node has the same console. ${message}`;
  const doubt = `The change may or may not have happened. ${text}`;
  if (isWrite) return new DkvError("OUTCOME_UNKNOWN", doubt);
  return new DkvError("UNREACHABLE", text);
}

/**
 * Runs operations if all comparisons hold. Otherwise, it throws an error with the text `refusal`.
 */
export async function writeIf(
  compares: readonly Compare[],
  then: readonly Operation[],
  { database, refusal }: { database: string; refusal: string },
): Promise<void> {
  const request = { compares, then, else: [] };
  const result = await call(KEY_VALUE_METHODS.Transact, request, { database });
  if (!result.succeeded) throw new Error(refusal);
}

export function keyRange(key: Bytes): Range {
  return { start: key, end: `${key}\0` };
}

/**
 * What to pass as `database` for the keys of a range: the database, one of its shards, or all of
 * them.
 */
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

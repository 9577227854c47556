/**
 * Calls the node that served the page, through the client library's channel for `fetch`. It doesn't
 * use the rest of the library, which would double the size of the download. In messages, fields of
 * bytes have the type {@linkcode Bytes}.
 *
 * @module
 */

import { attemptText, DkvError } from "../../base/errors.ts";
import { fromLatin1 } from "../../base/latin1.ts";
import { type ClientMethod, encode } from "../../base/protobuf.ts";
import { FetchChannel } from "../../client/transport/fetch_channel.ts";
import { responseReader } from "../../client/transport/messages.ts";
import { shardKeyOfRange } from "../../proto/formats/shard_key.ts";
import {
  currentName,
  formatShardName,
  layoutOf,
  ownerOf,
  parseShardName,
} from "../../proto/formats/shard_layout.ts";
import { successorsAfter } from "../../proto/formats/shard_successors.ts";
import { formatWriteId } from "../../proto/formats/write_id.ts";
import {
  CLUSTER_METHODS,
  type Database,
} from "../../proto/generated/console.ts";
import type {
  Compare,
  Operation,
  Range,
} from "../../proto/generated/console_data.ts";

/** Bytes as a string with one code unit per byte: see `base/latin1.ts`. */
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

/**
 * The base URL for calls. It is relative to the page, because a proxy may serve the console below a
 * path.
 */
const url = new URL(".", location.href).href.slice(0, -1);
const token = sessionStorage.getItem("token") ?? "";
const channel = new FetchChannel(url, { connecting: { tls: null, token } });

const WRITE_REGEXP =
  /\/(Change\w+|Delete|Transact|CreateIndexes|DropIndex|Revert|TransferLeadership)$/;

/**
 * The state for write ids, by which a node recognizes a write that arrives twice. The console never
 * retries a write, but browsers and proxies do when a connection breaks. The ids also tell the
 * store which writes the console has given up, so that such a write can't replace a later write.
 */
const writes = {
  client: crypto.getRandomValues(new Uint8Array(16)),
  sequence: 0,
  givenUp: 0,
};
/**
 * A write counts as finished once this many later writes have begun, so that the node can forget
 * its result. A person never has that many writes in flight.
 */
const PENDING_WRITES_MAX = 100;

/**
 * The current index of the log that a write of this method goes to. With this index in the write
 * id, the store refuses a copy that arrives after it has forgotten the console's session.
 */
async function logIndexOf(path: string, options: CallOptions): Promise<number> {
  let status = await call(CLUSTER_METHODS.Status, {}, options);
  const isOfCluster = /\/Change\w+$/.test(path);
  // A node without a replica doesn't know the index, but names a node with a replica as leader.
  if (!isOfCluster && status.proxies && status.leader !== "") {
    status = await call(CLUSTER_METHODS.Status, {}, {
      ...options,
      nodeId: status.leader,
    });
  }
  return isOfCluster ? status.defaultAppliedIndex : status.appliedIndex;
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
  method: ClientMethod<Request, Response>,
  request: NoInfer<Request>,
  options: CallOptions,
): AsyncGenerator<Response> {
  options.signal?.throwIfAborted();
  const isWrite = WRITE_REGEXP.test(method.path) && !("dryRun" in request);
  if (!isWrite) return yield* send(method, request, options);
  const since = await logIndexOf(method.path, options);
  const doneBelow = Math.max(0, ++writes.sequence - PENDING_WRITES_MAX);
  const writeId = formatWriteId({ ...writes, doneBelow, since });
  try {
    yield* send(method, request, { ...options, writeId });
  } catch (error) {
    if (!(error instanceof DkvError && error.noEffect)) writes.givenUp++;
    throw error;
  }
}

/** Sends a request once, and yields its responses. Only a write has a `writeId`. */
async function* send<Request extends object, Response>(
  { path, writeRequest, readResponse }: ClientMethod<Request, Response>,
  request: NoInfer<Request>,
  options: CallOptions & { readonly writeId?: string },
): AsyncGenerator<Response> {
  const { database = "", nodeId = "", timeoutMs = Infinity } = options;
  const isWrite = options.writeId !== undefined;
  const received: (Uint8Array | DkvError | null)[] = [];
  let wake = () => {};
  const add = (item: Uint8Array | DkvError | null) => {
    received.push(item);
    call.pause();
    wake();
  };
  const settings = { ...options, database, nodeId, timeoutMs };
  const call = channel.call({ path }, { onMessage: add, onEnd: add }, settings);
  call.send(encode(writeRequest, request));
  try {
    while (true) {
      call.resume();
      if (received.length === 0) {
        await new Promise<void>((resolve) => wake = resolve);
      }
      for (const item of received.splice(0)) {
        if (item === null) return;
        if (item instanceof Uint8Array) {
          yield readResponse(responseReader(item));
        } else throw item.code === "UNREACHABLE" ? lost(isWrite, item) : item;
      }
    }
  } finally {
    call.cancel();
  }
}

/**
 * Four queues for the calls that go to every shard. A browser opens only six HTTP/1.1 connections
 * to a server, and without the queues, these calls could take them all and block the status polls.
 */
const lanes: Promise<unknown>[] = Array(4).fill(Promise.resolve());

/**
 * Runs a call to one shard in the next of the {@linkcode lanes}, so that at most four such calls
 * run at a time.
 */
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

/** One of the two shards into which a shard was split. */
export interface Successor {
  /** Its full name. */
  readonly database: string;
  owns(key: Bytes): boolean;
}

/**
 * The successors of a shard that may have keys of `range`, if the shard has returned `error`
 * because it has split.
 *
 * @throws `error`, if it has another cause
 */
export async function successorsWith(
  error: unknown,
  { shard, range }: { shard: string; range: Range },
): Promise<Successor[]> {
  const { database, number, known, base } = parseShardName(shard);
  if (number === undefined || known === undefined || base === undefined) {
    throw error;
  }
  const both = await successorsAfter(error, {
    name: { number, known, base },
    status: () => call(CLUSTER_METHODS.Status, {}, { database }),
  });
  return both.map(({ name, owns }) => ({
    database: formatShardName(database, name),
    owns: (key: Bytes) => owns(fromLatin1(key)),
  })).filter(({ owns }) => !hasOneShardKey(range) || owns(range.start));
}

/**
 * Makes a call in each shard, and in place of a shard that has split, in its successors that may
 * have keys of `range`. It is for what a user does: a dialog can be open for long, and keeps its
 * shards. A view needs none of this, because it loads again with the next list of databases.
 */
export async function callAcross<Request extends object, Response>(
  method: ClientMethod<Request, Response>,
  request: NoInfer<Request>,
  { shards, range, ...options }: ShardOptions & { readonly range: Range },
): Promise<Response[]> {
  const responses = shards.map(async (database) => {
    try {
      return [
        await inTurn(() => call(method, request, { ...options, database })),
      ];
    } catch (error) {
      const successors = await successorsWith(error, {
        shard: database,
        range,
      });
      const shards = successors.map((successor) => successor.database);
      return await callAcross(method, request, { ...options, shards, range });
    }
  });
  return (await Promise.all(responses)).flat();
}

export interface OwnerOptions extends CallOptions {
  /** The database or shard that has `key`, or had it before a split. */
  readonly database: string;
  /** A key, the name of a queue, or the prefix of an index. */
  readonly key: Bytes;
}

/** Like {@linkcode callAcross}, for a call about one shard key. */
export async function callOwner<Request extends object, Response>(
  method: ClientMethod<Request, Response>,
  request: NoInfer<Request>,
  options: OwnerOptions,
): Promise<Response> {
  try {
    return await call(method, request, options);
  } catch (error) {
    const place = { shard: options.database, range: keyRange(options.key) };
    const [owner] = await successorsWith(error, place);
    if (owner === undefined) throw error;
    const { database } = owner;
    return await callOwner(method, request, { ...options, database });
  }
}

function lost(isWrite: boolean, cause: DkvError): DkvError {
  const message = attemptText(cause);
  const text =
    `This node doesn't respond. Every other node has the same console. ${message}`;
  const doubt = `The change may or may not have happened. ${text}`;
  if (isWrite) return new DkvError("OUTCOME_UNKNOWN", doubt);
  return new DkvError("UNREACHABLE", text);
}

/**
 * Runs operations if all comparisons hold. Otherwise, it throws an error with the text `refusal`.
 * `key` is any of the keys.
 */
export async function writeIf(
  compares: readonly Compare[],
  then: readonly Operation[],
  { refusal, ...place }: { database: string; key: Bytes; refusal: string },
): Promise<void> {
  // A static import would make the first page download the messages about keys.
  const { KEY_VALUE_METHODS } = await import(
    "../../proto/generated/console_data.ts"
  );
  const request = { compares, then, else: [] };
  const result = await callOwner(KEY_VALUE_METHODS.Transact, request, place);
  if (!result.succeeded) throw new Error(refusal);
}

export function keyRange(key: Bytes): Range {
  return { start: key, end: `${key}\0` };
}

/**
 * The names to pass as `database` in calls for a range of keys: the database itself if it has no
 * shards, one shard if the range lies within that shard, and otherwise all shards. The names are
 * full names, so a shard that has split since the page got its list of databases refuses the call.
 */
export function shardsOf(
  { name, isSharded, shards, cuts }: Database,
  range: Range,
): string[] {
  if (!isSharded) return [name];
  const layout = layoutOf(shards.length, cuts);
  const numbers = hasOneShardKey(range)
    ? [ownerOf(fromLatin1(range.start), layout)]
    : [...shards.keys()];
  return numbers.map((number) =>
    formatShardName(name, currentName(layout, number))
  );
}

/**
 * True if one revision describes all keys of a range. It isn't enough that they are in one shard
 * now, because a split can separate them.
 */
export function hasOneRevision({ isSharded }: Database, range: Range): boolean {
  return !isSharded || hasOneShardKey(range);
}

export function hasOneShardKey({ start, end }: Range): boolean {
  return shardKeyOfRange(fromLatin1(start), fromLatin1(end)) !== null;
}

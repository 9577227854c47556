/**
 * Calls the node that served the page, with the client library. In messages, fields of bytes have
 * the type {@linkcode Bytes}.
 *
 * What a user does gets the library's retries and write ids, and follows splits. The reads of a
 * view are sent only once, because the view must show an outage at once, and loads again by itself.
 *
 * @module
 */

import { attemptText, DkvError, hasCode } from "../../base/errors.ts";
import { fromLatin1 } from "../../base/latin1.ts";
import { type ClientMethod, encode } from "../../base/protobuf.ts";
import { type Shard, Shards } from "../../client/shards.ts";
import {
  Connections,
  NodeConnection,
} from "../../client/transport/connections.ts";
import {
  callOf,
  Endpoint,
  Endpoints,
  type RetryOptions,
} from "../../client/transport/endpoints.ts";
import { responseReader } from "../../client/transport/messages.ts";
import { shardKeyOfRange } from "../../proto/formats/shard_key.ts";
import {
  currentName,
  formatShardName,
  layoutOf,
  ownerOf,
  parseShardName,
} from "../../proto/formats/shard_layout.ts";
import type { Database } from "../../proto/generated/console.ts";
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
  /** Default: {@linkcode TIMEOUT_MS}; for the reads of a view, the node's `requestTimeoutMs`. */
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
/** For the reads of views, which show whichever cluster and database the node has now. */
const connection = new NodeConnection(url, { tls: null, token });
/** The library's state for each database in which the user has done something, by name. */
const clients = new Map<string, Shards>();

/** The timeout of what a user does, with all retries. */
const TIMEOUT_MS = 10_000;
const WRITE_REGEXP =
  /\/(Change\w+|Delete|Transact|CreateIndexes|DropIndex|Revert|TransferLeadership)$/;

/**
 * The client for a database, or for the database of a shard. A client never changes its cluster or
 * database, but a page stays open while they are restored or created again. So this asks the node
 * for both ids, and replaces a client that has other ids.
 */
export async function clientOf(
  { database: name = "", signal }: CallOptions,
): Promise<Shards> {
  const { database } = parseShardName(name);
  const status = await new Endpoint(connection, database)
    .status({ timeoutMs: TIMEOUT_MS, signal }).catch(throwExplained);
  const { clusterId, databaseId: id } = status;
  let client = clients.get(database);
  if (
    client?.endpoints.pin.id !== id ||
    client.endpoints.connections.cluster.id !== clusterId
  ) {
    client?.endpoints.connections.close();
    const connections = new Connections([url], {
      token,
      clusterId,
      timeoutMs: TIMEOUT_MS,
      followMembers: false,
    });
    const endpoints = new Endpoints(connections, database, { pin: { id } });
    endpoints.sharding.learn(status);
    client = new Shards(endpoints);
    clients.set(database, client);
  }
  client.endpoints.positions.learn(status);
  return client;
}

/** The shard with a name from {@linkcode shardsOf}. */
function shardOf(client: Shards, name: string): Shard {
  const { number = 0, known = 1, base = 1 } = parseShardName(name);
  if (base === client.layout.base) return client.named({ number, known, base });
  const text = `${name} belongs to a database that was replaced`;
  throw new DkvError("DATABASE_REPLACED", text);
}

function retriesOf(
  { path }: { path: string },
  request: object,
  { signal, timeoutMs = TIMEOUT_MS }: CallOptions,
): RetryOptions {
  const write = WRITE_REGEXP.test(path) && !("dryRun" in request);
  // The page has no other node to try, so it gains nothing by giving up a slow attempt.
  return { write, signal, timeoutMs, firstAttemptMs: timeoutMs };
}

/**
 * Calls a method with one response, in exactly the given database or shard.
 *
 * @throws {DkvError} OUTCOME_UNKNOWN if a write may or may not have happened
 */
export async function call<Request extends object, Response>(
  method: ClientMethod<Request, Response>,
  request: NoInfer<Request>,
  options: CallOptions = {},
): Promise<Response> {
  options.signal?.throwIfAborted();
  const { database = "" } = options;
  const retries = retriesOf(method, request, options);
  if (!retries.write) {
    return await new Endpoint(connection, database)
      .call(callOf(method, request), options).catch(throwExplained);
  }
  const client = await clientOf(options);
  const isShard = parseShardName(database).number !== undefined;
  const { endpoints } = isShard ? shardOf(client, database) : client;
  return await endpoints.write(method, request, retries);
}

/** Calls a method that only reads, and yields its responses. */
export async function* stream<Request extends object, Response>(
  { path, writeRequest, readResponse }: ClientMethod<Request, Response>,
  request: NoInfer<Request>,
  options: CallOptions,
): AsyncGenerator<Response> {
  options.signal?.throwIfAborted();
  const received: (Uint8Array | DkvError | null)[] = [];
  let wake = () => {};
  const add = (item: Uint8Array | DkvError | null) => {
    received.push(item);
    call.pause();
    wake();
  };
  const call = new Endpoint(connection, options.database)
    .open({ path }, { onMessage: add, onEnd: add }, options);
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
        } else throwExplained(item);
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
  if (!hasCode(error, "WRONG_SHARD")) throw error;
  const client = await clientOf({ database: shard });
  const old = shardOf(client, shard);
  const halves = await client.successors(old, targetOf(range), {});
  return halves.map((half) => ({
    database: formatShardName(client.endpoints.sharding.database, half.name),
    owns: (key) => client.has(half, client.hashOf(fromLatin1(key))!),
  }));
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
  const client = await inTurn(() =>
    clientOf({ ...options, database: shards[0]! })
  );
  return await client.across(
    shards.map((name) => shardOf(client, name)),
    { ...retriesOf(method, request, options), target: targetOf(range) },
    ({ endpoints }, left) =>
      inTurn(() => endpoints.call(method, request, left)),
  );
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
  const client = await clientOf(options);
  const owner = client.ownerOf(client.hashOf(fromLatin1(options.key))!);
  return await owner.call(method, request, retriesOf(method, request, options));
}

/** Throws the error of a read. If the node is unreachable, the error says where else to go. */
function throwExplained(error: unknown): never {
  if (!hasCode(error, "UNREACHABLE")) throw error;
  const text =
    "This node doesn't respond. Every other node has the same console";
  throw new DkvError("UNREACHABLE", `${text}. ${attemptText(error)}`);
}

/** A range as the library takes it. */
function targetOf({ start, end }: Range) {
  return { start: fromLatin1(start), end: fromLatin1(end) };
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

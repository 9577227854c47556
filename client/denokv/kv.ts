/**
 * The API of Deno KV on a dkv cluster, for Deno and Node. It sees the same data as `Deno.openKv`
 * with the address of a node. Unlike that, it has queues and larger values, uses all nodes, and
 * applies each write exactly once.
 *
 * ```ts
 * import { openKv } from "@dkv/client/kv";
 *
 * const kv = await openKv("127.0.0.1:50051");
 * await kv.set(["users", "ann"], { seats: 2 });
 * console.log((await kv.get(["users", "ann"])).value);
 * kv.close();
 * ```
 *
 * @module
 */

import * as streams from "node:stream/web";
import { DkvError, hasCode } from "../../base/errors.ts";
import { fromLatin1 } from "../../base/encoding/latin1.ts";
import {
  DENO_KV_QUEUE,
  DENO_KV_QUEUES,
} from "../../proto/formats/queue_path.ts";
import type {
  AtomicWriteRequest,
  AtomicWriteResponse,
} from "../../proto/generated/kvstore_client.ts";
import { checkArgument, checkOptions } from "../calls/arguments.ts";
import { type Client, connect } from "../client.ts";
import { requestsOf } from "../key_reader.ts";
import { QUEUE_PATH } from "../operations/queue_message.ts";
import { AtomicOperation, COMMIT_VERSIONSTAMP } from "./atomic.ts";
import { checkConsistency, fromEntry, toKey } from "./codec.ts";
import { KvListIterator } from "./list.ts";
import {
  defaultSerializer,
  deserializeWith,
  type KvSerializer,
} from "./serializer.ts";
import type {
  KvCommitResult,
  KvConsistencyLevel,
  KvEnqueueOptions,
  KvEntryMaybe,
  KvKey,
  KvListOptions,
  KvListSelector,
} from "./types.ts";
import { isOutage } from "../transport/retry.ts";
import type { Keyspace } from "../keyspace.ts";
import {
  CONNECT_OPTIONS,
  type ConnectOptions,
} from "../transport/connect_target.ts";
import { toBytes } from "../calls/keys.ts";
import type { Queue } from "../queues/queue.ts";
import type { QueueListener } from "../queues/queue_listener.ts";
import type { Watch } from "../keys/watch.ts";

export { KvU64 } from "./codec.ts";
export type { AtomicOperation } from "./atomic.ts";
export type { KvListIterator } from "./list.ts";
export type { KvSerializer } from "./serializer.ts";
export type * from "./types.ts";

/** Options of {@linkcode openKv}. */
export interface OpenKvOptions extends ConnectOptions {
  /** Converts values. Required on Bun. Default: one built on `node:v8`. */
  readonly serializer?: KvSerializer;
  /** The keys are stored under `denokv/NAME/`. Default: the name of the connection's database. */
  readonly name?: string;
  /**
   * How many handlers of each `listenQueue` run at the same time. Default: 1000; at most 10,000.
   */
  readonly concurrency?: number;
}

/** @internal */
type KvOptions = Required<
  Pick<OpenKvOptions, "name" | "serializer" | "concurrency">
>;

const CONCURRENCY = 1000;
/**
 * How long `close` waits for running handlers. Without this time, a handler that calls `close` as
 * its last step would have its message delivered again.
 */
const CLOSE_GRACE_MS = 100;

/**
 * Opens a Deno KV database. It takes what `connect` takes: addresses or a URL, or neither.
 *
 * A `DOMException` and a secret `CryptoKey` are stored as Deno stores them. A `Blob`, a
 * `KeyObject`, and a public or private `CryptoKey` can be neither written nor read.
 *
 * @throws {DkvError} the errors of `connect`; DATABASE_INVALID if the database has shards.
 * @throws {TypeError} on Bun without a `serializer`; for `lazy` without a `name`; for `shards`.
 */
export async function openKv(
  endpoints?: string | readonly string[],
  options: OpenKvOptions = {},
): Promise<Kv> {
  checkOptions(options, {
    ...CONNECT_OPTIONS,
    serializer: "object",
    name: "text",
    concurrency: "count",
  });
  const {
    serializer = defaultSerializer(),
    name,
    concurrency = CONCURRENCY,
    ...others
  } = options;
  if (others.shards || (others.lazy && name === undefined)) {
    throw new TypeError(
      "openKv takes no shards, and with lazy it needs a name",
    );
  }
  const client = await connect(endpoints, others);
  try {
    const { signal } = others;
    const { database = "", shards = 0 } = others.lazy
      ? {}
      : await client.status(undefined, { signal });
    if (shards > 0) {
      throw new DkvError(
        "DATABASE_INVALID",
        `Deno KV can't use the sharded database ${database}`,
      );
    }
    return new Kv(client, {
      name: name ?? (database || "default"),
      serializer,
      concurrency,
    });
  } catch (error) {
    await client.close();
    throw error;
  }
}

/**
 * A database with the methods of `Deno.Kv`. {@linkcode openKv} returns one. Each method throws a
 * `TypeError` for an invalid key or value, a `DkvError` if the cluster refuses or doesn't respond
 * within the timeout, and a `BadResource` after `close`. Calls on the same key take effect in the
 * order in which they were made. As in the adapters, the client's timeout is a fixed limit for each
 * call, so under overload, the excess fails with OVERLOADED.
 */
export class Kv implements Disposable, AsyncDisposable {
  readonly #client: Client;
  readonly #options: KvOptions;
  /** For watches and listeners, which must outlast an overload. */
  readonly #keys: Keyspace;
  /** The same keys, for the program's calls. These can't name a timeout, so it is a fixed limit. */
  readonly #limitedKeys: Keyspace;
  readonly #queue: Queue;
  readonly #listeners: Promise<QueueListener>[] = [];
  readonly #closing = Promise.withResolvers<void>();
  #closed: Promise<void> | null = null;

  /**
   * Use {@linkcode openKv}.
   *
   * @internal
   */
  constructor(client: Client, options: KvOptions) {
    this.#client = client;
    this.#options = options;
    this.#keys = client.prefix(`denokv/${options.name}/`);
    this.#limitedKeys = this.#keys.withFixedTimeout();
    this.#queue = this.#keys.prefix(fromLatin1(DENO_KV_QUEUES)).queue(
      DENO_KV_QUEUE,
    );
  }

  /** Reads a key. Value and versionstamp are null if it doesn't exist. */
  async get<T = unknown>(
    key: KvKey,
    options?: { consistency?: KvConsistencyLevel },
  ): Promise<KvEntryMaybe<T>> {
    const [entry] = await this.getMany<[T]>([key], options);
    return entry;
  }

  /** Reads any number of keys, all at one revision. */
  async getMany<T extends readonly unknown[]>(
    keys: readonly [...{ [K in keyof T]: KvKey }],
    options?: { consistency?: KvConsistencyLevel },
  ): Promise<{ [K in keyof T]: KvEntryMaybe<T[K]> }> {
    this.#checkOpen();
    checkConsistency(options?.consistency);
    return await this.#read<T>(keys, this.#limitedKeys);
  }

  async #read<T extends readonly unknown[]>(
    keys: readonly [...{ [K in keyof T]: KvKey }],
    from: Keyspace,
  ): Promise<{ [K in keyof T]: KvEntryMaybe<T[K]> }> {
    // Deno KV reads the empty key as absent, but dkv refuses that key. So this reads a reserved key
    // in its place, which never exists either.
    const encoded = keys.map(toKey).map((key) =>
      key.length > 0 ? key : DENO_KV_QUEUES
    );
    const asked = [...keys]; // The program may reuse its array while the call waits.
    const entries = (await from.getMany(encoded)).map((entry, at) =>
      entry
        ? fromEntry(entry, this.#options.serializer)
        : { key: asked[at]!, value: null, versionstamp: null }
    );
    return entries as { [K in keyof T]: KvEntryMaybe<T[K]> };
  }

  /**
   * Stores a value of up to 8 MiB. With `expireIn`, no call sees it after that many milliseconds.
   *
   * @throws {OutcomeUnknownError} if it may or may not have been stored.
   */
  async set(
    key: KvKey,
    value: unknown,
    options?: { expireIn?: number },
  ): Promise<KvCommitResult> {
    return await this.atomic().set(key, value, options)
      .commit() as KvCommitResult;
  }

  /**
   * Deletes a key, if it exists.
   *
   * @throws {OutcomeUnknownError} if it may or may not have been deleted.
   */
  async delete(key: KvKey): Promise<void> {
    await this.atomic().delete(key).commit();
  }

  /**
   * Iterates over entries in key order.
   *
   * @throws {RangeError} if a value can't be read.
   */
  list<T = unknown>(
    selector: KvListSelector,
    options: KvListOptions = {},
  ): KvListIterator<T> {
    return new KvListIterator<T>(
      {
        list: (options) => (this.#checkOpen(), this.#limitedKeys.list(options)),
        decode: (entry) => fromEntry(entry, this.#options.serializer),
      },
      selector,
      options,
    );
  }

  /**
   * Adds a message of up to 8 MiB to the queue of the database.
   *
   * @throws {OutcomeUnknownError} if it may or may not have been added.
   */
  async enqueue(
    value: unknown,
    options?: KvEnqueueOptions,
  ): Promise<KvCommitResult> {
    return await this.atomic().enqueue(value, options)
      .commit() as KvCommitResult;
  }

  /**
   * Calls `handler` for messages, at least once for each, and resolves when this is closed. The
   * listeners of all programs share the messages. A handler keeps its message however long it
   * takes. If it throws, the message is retried, and a refusal by the store, such as DISK_FULL,
   * uses up no retry. If its program dies, another listener gets the message within 14 seconds. An
   * outage of the store, however long, doesn't make a handler that has returned run again.
   */
  async listenQueue<T = unknown>(
    handler: (value: T) => Promise<void> | void,
  ): Promise<void> {
    if (this.#closed !== null) throw new Error("Queue already closed");
    checkArgument("handler", { kind: "callback", value: handler });
    const { serializer, concurrency } = this.#options;
    const started = this.#queue.listen(
      ({ value }) => handler(deserializeWith(serializer, value) as T),
      // After `CLOSE_GRACE_MS`, the listener aborts its handlers, and gives them `graceMs` to
      // react. These handlers get no abort signal, so that second wait would only delay `close`.
      { concurrency, graceMs: 0 },
    );
    this.#listeners.push(started);
    await started;
    await this.#closing.promise;
  }

  /** Begins a write of several changes and messages, with checks. */
  atomic(): AtomicOperation {
    const { name: database, serializer } = this.#options;
    return new AtomicOperation({
      serializer,
      queue: toBytes(this.#queue[QUEUE_PATH]),
      write: (
        write,
      ) => (this.#checkOpen(),
        atomicWrite(this.#limitedKeys, { ...write, database })),
    });
  }

  /**
   * Yields the entries of any number of keys: at once, and then after changes, of which it may
   * combine several. It continues on another node if one fails, and ends when this is closed. `raw`
   * has no effect.
   */
  watch<T extends readonly unknown[]>(
    keys: readonly [...{ [K in keyof T]: KvKey }],
    _options?: { raw?: boolean },
  ): ReadableStream<{ [K in keyof T]: KvEntryMaybe<T[K]> }> {
    this.#checkOpen();
    const stop = new AbortController();
    const encoded = keys.map(toKey);
    const states = this.#states<T>(keys, { encoded, signal: stop.signal });
    // Jest with jsdom has no global `ReadableStream`.
    return new (streams.ReadableStream as typeof ReadableStream)(
      {
        pull: async (controller) => {
          const next = await states.next().catch((error) => {
            if (this.#closed === null && !stop.signal.aborted) throw error;
            return { value: undefined };
          });
          if (stop.signal.aborted) return;
          if (next.value === undefined) controller.close();
          else controller.enqueue(next.value);
        },
        cancel: () => stop.abort(),
      },
      { highWaterMark: 0 },
    );
  }

  async *#states<T extends readonly unknown[]>(
    keys: readonly [...{ [K in keyof T]: KvKey }],
    { encoded, signal }: {
      encoded: readonly Uint8Array[];
      signal: AbortSignal;
    },
  ): AsyncGenerator<{ [K in keyof T]: KvEntryMaybe<T[K]> }, undefined> {
    let last = "";
    while (keys.length > 0) {
      const watches = encoded.filter(({ length }) => length > 0)
        .map((key) => this.#keys.watch({ key, signal }));
      let changed = Promise.withResolvers<void>();
      const follow = async (watch: Watch) => {
        for await (const _ of watch) changed.resolve();
      };
      let failure: { error: unknown } | undefined;
      Promise.all(watches.map(follow)).catch((error) => {
        failure = { error };
        changed.resolve();
      });
      try {
        await Promise.all(watches.map((watch) => watch.started()));
        while (failure === undefined) {
          changed = Promise.withResolvers();
          const entries = await this.#read<T>(keys, this.#keys);
          const state = entries.map(({ versionstamp }) => versionstamp ?? "-")
            .join();
          if (state !== last) yield entries;
          last = state;
          // The empty key never has an entry, so it has no watch that `close` could end.
          if (watches.length === 0) return void await this.#closing.promise;
          await changed.promise;
        }
        throw failure.error;
      } catch (error) {
        // After a compaction or an outage, the loop opens new watches and reads the keys again. The
        // missed changes don't matter, because the stream only yields current states.
        if (!hasCode(error, "REVISION_COMPACTED") && !isOutage(error)) {
          throw error;
        }
      } finally {
        for (const watch of watches) void watch.return();
      }
    }
  }

  /**
   * Returns a placeholder for the last part of a key. `set` replaces it with the versionstamp of
   * the write.
   */
  commitVersionstamp(): symbol {
    return COMMIT_VERSIONSTAMP;
  }

  /**
   * Closes the database in the background, once pending writes have completed. It doesn't wait for
   * handlers: the messages of handlers that run for another 100 ms are delivered again.
   */
  close(): void {
    this.#checkOpen();
    this[Symbol.dispose]();
  }

  /** Closes the database unless it is closed, for `using`. */
  [Symbol.dispose](): void {
    this.#closed ??= this.#close();
  }

  /** Closes the database and waits until it is closed, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await (this.#closed ??= this.#close());
  }

  async #close(): Promise<void> {
    this.#closing.resolve();
    await Promise.allSettled(
      this.#listeners.map(async (started) =>
        (await started).stop({ timeoutMs: CLOSE_GRACE_MS })
      ),
    );
    await this.#client.close();
  }

  #checkOpen(): void {
    if (this.#closed === null) return;
    const { Deno: deno }: { Deno?: Pick<typeof Deno, "errors"> } = globalThis;
    const error = new (deno?.errors.BadResource ?? Error)(
      "The database is closed, probably by `using`, `await using` or `close`",
    );
    throw Object.assign(error, { name: "BadResource" });
  }
}

/**
 * Runs an atomic write of Deno KV, in a database without shards. The keys in `write` lack the
 * prefix `denokv/NAME/`, which the store adds.
 */
function atomicWrite(
  keyspace: Keyspace,
  write: AtomicWriteRequest,
): Promise<AtomicWriteResponse> {
  const requests = requestsOf(keyspace);
  const { prefix } = requests;
  const keys = [...write.checks, ...write.mutations].map(({ key }) =>
    prefix.key(key)
  );
  const shardHash = requests.shardHashOf("");
  const { pipeline } = requests.shards.at(shardHash);
  return pipeline.submit(
    { type: "atomicWrite", ...write },
    {
      ...requests.limited({}),
      write: true,
      shardHash,
      targets: keys.concat(write.enqueues?.[0]?.queue ?? []),
      convert: (response) => response,
    },
  );
}

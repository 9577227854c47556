/**
 * The interface between workloads and the systems they measure. `dkv.ts`, `etcd.ts` and `valkey.ts`
 * implement it.
 *
 * @module
 */

import { outcomeOf } from "../../tests/harness/outcome.ts";
import { missingProgram, type Program } from "../../tests/harness/programs.ts";

/** Each store with each way to call it, and its name in tables, in their order. */
export const TITLES = {
  "dkv": "dkv, client library",
  "dkv-unary": "dkv, unary calls",
  "etcd": "etcd, unary calls",
  "etcd-txn": "etcd, 64 puts a transaction",
  "valkey": "Valkey, no WAIT",
  "valkey-wait": "Valkey, WAIT 1",
  "dkv-shards": "dkv, shards",
  "dkv-etcd": "dkv, etcd's API",
  "other": "other checkout",
  "other-etcd": "other checkout, etcd's API",
  "other-shards": "other checkout, shards",
};

export type SystemName = keyof typeof TITLES;

/** For {@linkcode System.updateFrom}. */
export const CLIENTS = 4;

/**
 * A client of a running system. If a method is missing, the workloads that need it are skipped.
 */
export interface System {
  readonly name: SystemName;
  /** Finds the leader. Called before each measurement. */
  prepare?(): Promise<unknown>;
  /** Costs little more than a call, so it shows the speed of the machine and of grpc-js. */
  status?(): Promise<unknown>;
  /** Resolves when a majority has the value on disk. For Valkey, see `valkey.ts`. */
  put(key: string, value: Uint8Array): Promise<unknown>;
  /** Linearizable, except in Valkey. */
  get?(key: string): Promise<unknown>;
  /** Reads from any node. The value may be stale. */
  getStale?(key: string): Promise<unknown>;
  /** Reads a key and replaces the value that was read. Retries until no other write intervened. */
  update?(key: string, value: Uint8Array): Promise<unknown>;
  /** Like `update`, through one of {@linkcode CLIENTS} clients with their own connections. */
  updateFrom?(client: number, key: string, value: Uint8Array): Promise<unknown>;
  /** Opens the client's cache for a prefix. A client without a cache reads from its store. */
  cache?(): { get(key: string): Promise<unknown> } & Disposable;
  /** The address of the leader, if it serves etcd's API and h2load is installed. */
  etcdAddress?(): string;
  /** Reads all keys with a prefix, and their values. Returns an item for each key. */
  list?(prefix: string): Promise<unknown[]>;
  /** Opens `count` watches on a prefix. Each of them calls `onChange` for every change. */
  watch?(
    prefix: string,
    options: { count: number; onChange: (key: string) => void },
  ): Promise<AsyncDisposable | Disposable>;
}

/** The running processes of a system, and its clients. */
export interface Deployment extends AsyncDisposable {
  /** Such as `etcd 3.4.23`. */
  readonly version: string;
  readonly systems: readonly System[];
  /** For each database, the client that stores many keys fastest. */
  readonly bulk: readonly System[];
  readonly pids: readonly number[];
}

/** Nodes that serve etcd's API. */
export interface EtcdApi extends Deployment {
  readonly addresses: readonly string[];
  /** The files of all nodes are below this directory. */
  readonly directory: string;
  /** Returns the position of the current leader in `addresses` and `pids`. */
  findLeader(): Promise<number>;
}

/**
 * Makes the result of `start` own what `start` puts on the stack. Disposes of that if `start`
 * fails.
 */
export async function deploy<T>(
  start: (stack: AsyncDisposableStack) => Promise<T>,
): Promise<T & AsyncDisposable> {
  await using stack = new AsyncDisposableStack();
  const started = await start(stack);
  const owned = stack.move();
  return { ...started, [Symbol.asyncDispose]: () => owned.disposeAsync() };
}

/** Such as `etcd 3.4.23`. Null if the program isn't installed. */
export async function versionOf(command: Program): Promise<string | null> {
  if (missingProgram(command) !== null) return null;
  const { stdout } = await outcomeOf(["--version"], { command });
  return `${command} ${stdout.match(/\d+\.[\d.]+/)}`;
}

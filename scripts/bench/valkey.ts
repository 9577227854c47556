/**
 * Runs Valkey for the benchmark: a primary and two replicas that sync an append-only file before
 * they respond, called through ioredis with automatic pipelining.
 *
 * ioredis isn't a dependency of dkv. It is imported dynamically, only if Valkey is installed, and
 * is listed only in `scripts/bench/deno.lock`, so that other tasks don't download it.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { setImmediate } from "node:timers/promises";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { freeAddresses } from "../../tests/harness/ports.ts";
import { eventually } from "../../tests/harness/cluster.ts";
import { tempDir } from "../../tests/harness/needs.ts";
import {
  CLIENTS,
  deploy,
  type Deployment,
  type System,
  versionOf,
} from "./system.ts";
import { toBuffer } from "../../base/encoding/bytes.ts";

/** The timeout of WAIT. */
const WAIT_MS_MAX = 10_000;
export const IOREDIS = "npm:ioredis@6.2.0";

/** Valkey publishes the changes of a key on the channel with this prefix and the key. */
const CHANNEL_PREFIX = "__keyspace@0__:";

/** Compare-and-set. Returns nil on success, otherwise the current value. */
const REPLACE = `
local found = redis.call("GET", KEYS[1])
if found ~= ARGV[1] then return found end
redis.call("SET", KEYS[1], ARGV[2])
return nil`;

/** The parts of the ioredis API that are used here. */
interface Valkey {
  info(section: string): Promise<string>;
  set(key: string, value: Buffer): Promise<unknown>;
  getBuffer(key: string): Promise<Buffer | null>;
  pipeline(): Pipeline;
  defineCommand(name: string, script: object): void;
  replaceBuffer(
    key: string,
    old: Buffer,
    value: Buffer,
  ): Promise<Buffer | null>;
  psubscribe(pattern: string): Promise<unknown>;
  on(event: string, listener: (...args: string[]) => void): void;
  disconnect(): void;
}

interface Pipeline {
  set(key: string, value: Buffer): Pipeline;
  wait(replicas: number, timeoutMs: number): Pipeline;
  exec(): Promise<[error: Error | null, result: unknown][]>;
}

/** Puts are acknowledged when the primary, the first of `all`, has them on disk. */
function plainSystem(
  all: readonly Valkey[],
  { others, subscribe }: { others: readonly Valkey[]; subscribe: () => Valkey },
): System {
  const primary = all[0]!;
  const clients = [primary, ...others];
  for (const client of clients) {
    client.defineCommand("replace", { numberOfKeys: 1, lua: REPLACE });
  }
  const updateFrom = async (at: number, key: string, value: Uint8Array) => {
    const client = clients[at]!;
    let old: Buffer | null = await client.getBuffer(key) ?? Buffer.alloc(0);
    while (old) old = await client.replaceBuffer(key, old, toBuffer(value));
  };
  let next = 0;
  return {
    name: "valkey",
    put: (key, value) => primary.set(key, toBuffer(value)),
    get: (key) => primary.getBuffer(key),
    getStale: (key) => all[next++ % all.length]!.getBuffer(key),
    update: (key, value) => updateFrom(0, key, value),
    updateFrom,
    cache: () => ({
      get: (key) => primary.getBuffer(key),
      [Symbol.dispose]() {},
    }),
    async watch(prefix, { count, onChange }) {
      const stack = new DisposableStack();
      for (const watcher of Array.from({ length: count }, subscribe)) {
        stack.defer(() => watcher.disconnect());
        watcher.on("pmessage", (_, channel) => {
          onChange(channel.slice(CHANNEL_PREFIX.length));
        });
        await watcher.psubscribe(`${CHANNEL_PREFIX}${prefix}*`);
      }
      return stack;
    },
  };
}

/**
 * Puts are acknowledged when a replica has received them, too. As with automatic pipelining, one
 * batch is in flight at a time. WAIT covers all earlier writes of its connection, so each batch
 * needs only one.
 */
function waitSystem(primary: Valkey): System {
  let next: Pipeline | null = null;
  let received = Promise.resolve();
  const send = async (batch: Pipeline, previous: Promise<void>) => {
    await Promise.allSettled([previous]);
    await setImmediate();
    next = null;
    const results = await batch.wait(1, WAIT_MS_MAX).exec();
    for (const [error] of results) if (error !== null) throw error;
    if (results.at(-1)![1] !== 0) return;
    throw new Error("WAIT timed out: no replica has received the write");
  };
  return {
    name: "valkey-wait",
    put(key, value) {
      if (next === null) received = send(next = primary.pipeline(), received);
      next.set(key, toBuffer(value));
      return received;
    },
  };
}

/**
 * Starts a primary and two replicas. `port` belongs to the primary. Returns null if Valkey isn't
 * installed.
 */
export async function deployValkey(
  wrapper: readonly string[] = [],
): Promise<Deployment & { readonly port: number } | null> {
  const version = await versionOf("valkey-server");
  if (version === null) return null;
  const { Redis: Valkey } = await import(IOREDIS);
  const connect = (port: number, enableAutoPipelining: boolean): Valkey => {
    const options = { enableAutoPipelining, maxRetriesPerRequest: 3 };
    // Failed operations reject their promises. Without a listener, ioredis would also print errors.
    return new Valkey(port, "127.0.0.1", options).on("error", () => {});
  };
  return await deploy(async (stack) => {
    const ports = freeAddresses(3).map((one) => Number(one.split(":")[1]));
    const nodes: Valkey[] = [];
    const pids: number[] = [];
    for (const [at, port] of ports.entries()) {
      const args = argsOf({ port, dir: stack.use(await tempDir()).path });
      if (at > 0) args.push("--replicaof", `127.0.0.1 ${ports[0]}`);
      const [command, ...rest] = [...wrapper, "valkey-server", ...args];
      const process = stack.use(new Subprocess(command!, { args: rest }));
      pids.push(process.pid);
      await process.waitForLine("Ready to accept connections");
      nodes.push(stack.adopt(connect(port, true), (one) => one.disconnect()));
    }
    await eventually("both replicas are online", async () => {
      const text = await nodes[0]!.info("replication");
      return text.match(/^slave\d+:.*state=online/gm)?.length === 2;
    });
    const others = Array.from(
      { length: CLIENTS - 1 },
      () => stack.adopt(connect(ports[0]!, true), (one) => one.disconnect()),
    );
    const subscribe = () => connect(ports[0]!, false);
    const bulk = [plainSystem(nodes, { others, subscribe })];
    const systems = [...bulk, waitSystem(nodes[0]!)];
    return { version, systems, bulk, pids, port: ports[0]! };
  });
}

function argsOf({ port, dir }: { port: number; dir: string }): string[] {
  return [
    ...["--port", `${port}`],
    ...["--bind", "127.0.0.1"],
    ...["--dir", dir],
    ...["--appendonly", "yes"],
    ...["--appendfsync", "always"],
    // No RDB snapshots: the append-only file is enough, and snapshots would slow Valkey down.
    ...["--save", ""],
    // Replicas sync immediately instead of after five seconds.
    ...["--repl-diskless-sync-delay", "0"],
    // Publish a message for every command that changes a key; watches need them.
    ...["--notify-keyspace-events", "KA"],
  ];
}

/**
 * Calls dkv and etcd as a program without a client library does. Both get the same code; only their
 * messages differ.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { eventually } from "../../tests/harness/cluster.ts";
import type { GrpcClient } from "../../tests/harness/grpc_client.ts";
import { missingProgram } from "../../tests/harness/programs.ts";
import type { System, SystemName } from "./system.ts";

/** The fields that entries have in both APIs. */
export interface WireEntry {
  readonly key: Buffer;
  readonly mod_revision: string;
}

type Found = WireEntry | null | undefined;
type Range = { start: Buffer; end: Buffer };

/** The calls of one API. */
export interface Dialect {
  readonly name: SystemName;
  readonly methods: Record<"put" | "status" | "watch", string>;
  get(to: GrpcClient, request: object): Promise<Found>;
  /** Puts a value if the key has this `mod_revision`. Otherwise, returns the current entry. */
  replace(
    to: GrpcClient,
    put: WireEntry & { value: Uint8Array },
  ): Promise<Found | "replaced">;
  list(to: GrpcClient, range: Range): Promise<unknown[]>;
  watchRequest(range: Range, id: number): object;
  changesOf(watchResponse: object): WireEntry[];
}

/**
 * Calls the leader, and all nodes in turn for stale reads.
 *
 * @param nodes `findLeader` returns the position of the leader in `all`.
 */
export function unarySystem(
  dialect: Dialect,
  nodes: {
    all: readonly GrpcClient[];
    addresses: readonly string[];
    findLeader(): Promise<number>;
  },
): System {
  const { name, methods } = dialect;
  let leader = nodes.all[0]!;
  let next = 0;
  return {
    name,
    prepare: async () => leader = nodes.all[await nodes.findLeader()]!,
    ...methods.put === "KV.Put" && missingProgram("h2load") === null &&
      { etcdAddress: () => nodes.addresses[nodes.all.indexOf(leader)]! },
    status: () => leader.unary(methods.status, {}),
    put: (key, value) =>
      leader.unary(methods.put, { key: Buffer.from(key), value }),
    get: (key) => dialect.get(leader, { key: Buffer.from(key) }),
    getStale(key) {
      const node = nodes.all[next++ % nodes.all.length]!;
      // Each API ignores the other's name for this option.
      const stale = { serializable: true, allow_stale: true };
      return dialect.get(node, { key: Buffer.from(key), ...stale });
    },
    async update(text, value) {
      const key = Buffer.from(text);
      let found: Found | "replaced" = await dialect.get(leader, { key });
      while (found !== "replaced") {
        const mod_revision: string = found?.mod_revision ?? "0";
        found = await dialect.replace(leader, { key, value, mod_revision });
      }
    },
    list: (prefix) => dialect.list(leader, rangeOf(prefix)),
    async watch(prefix, { count, onChange }) {
      let created = 0;
      // A failure of the stream shows up as missing changes.
      const stream = leader.duplex(methods.watch).on("data", (response) => {
        if (response.created) created++;
        for (const { key } of dialect.changesOf(response)) onChange(`${key}`);
      });
      for (let id = 1; id <= count; id++) {
        stream.write(dialect.watchRequest(rangeOf(prefix), id));
      }
      await eventually("every watch is open", () => created === count);
      return { [Symbol.dispose]: () => stream.cancel() };
    },
  };
}

/** The range of all keys with a prefix that ends in `/`. The next character is `0`. */
export function rangeOf(prefix: string): Range {
  const end = Buffer.from(`${prefix.slice(0, -1)}0`);
  return { start: Buffer.from(prefix), end };
}

/**
 * Runs dkv for the benchmarks: three nodes with the permissions that the launcher grants, called
 * through the client library or through plain gRPC.
 *
 * @module
 */

import { type Client, connect } from "../../client/client.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../../tests/harness/grpc_client.ts";
import { connectOf } from "../../tests/harness/other_checkout.ts";
import { ETCD_DIALECT } from "./etcd.ts";
import { CLIENTS, deploy, type System, type SystemName } from "./system.ts";
import { type Dialect, unarySystem, type WireEntry } from "./unary.ts";

/** Long enough for an operation that waits under load. */
export const timeoutMs = 60_000;
export const SHARDS = 64;

type Got = { entry: WireEntry | null };

const DIALECT: Dialect = {
  name: "dkv-unary",
  methods: {
    put: "KeyValue.Put",
    status: "Cluster.Status",
    watch: "KeyValue.Watch",
  },
  get: async (to, get) => (await to.unary<Got>("KeyValue.Get", get)).entry,
  async replace(to, { key, value, mod_revision }) {
    type Done = { succeeded: boolean; results: { get: Got }[] };
    const { succeeded, results } = await to.unary<Done>("KeyValue.Transact", {
      compares: [{ key, mod_revision }],
      then: [{ put: { key, value } }],
      else: [{ get: { key } }],
    });
    return succeeded ? "replaced" : results[0]?.get.entry;
  },
  async list(to, range) {
    const pages = await to.stream("KeyValue.List", { range }).toArray();
    return pages.flatMap(({ entries }) => entries);
  },
  watchRequest: (range, watch_id) => ({ create: { watch_id, range } }),
  changesOf: ({ events }: { events?: { events: Got[] } }) =>
    events?.events.map(({ entry }) => entry!) ?? [],
};

/** Uses the client library. */
export function librarySystem(kv: Client, name: SystemName = "dkv") {
  return {
    name,
    put: (key, value) => kv.put(key, value),
    get: (key) => kv.get(key),
    getStale: (key) => kv.get(key, { allowStale: true }),
    update: (key, value) => kv.update(key, () => value),
    cache() {
      const cache = kv.cache("");
      return {
        get: (key) => cache.get(key),
        [Symbol.dispose]: () => cache.close(),
      };
    },
    list: (prefix) => Array.fromAsync(kv.list({ prefix }), (one) => one.value),
    async watch(prefix, { count, onChange }) {
      const watches = Array.from({ length: count }, () => kv.watch({ prefix }));
      await Promise.all(watches.map((watch) => watch.started()));
      const taken = Promise.allSettled(watches.map(async (watch) => {
        for await (const { key } of watch) onChange(key);
      }));
      const stack = new AsyncDisposableStack();
      stack.defer(async () => void await taken);
      for (const watch of watches) stack.use(watch);
      return stack;
    },
  } satisfies System;
}

export function connectTo(cluster: TestCluster, database = "default") {
  return connect(cluster.addresses, { database, timeoutMs });
}

/**
 * Default settings, with the client library, with unary calls, and through etcd's API. `dir` is
 * another checkout, whose nodes and client library then run.
 */
export const deployDkv = (wrapper: readonly string[] = [], dir?: string) =>
  deploy(async (stack) => {
    const name = dir === undefined ? "dkv" : "other";
    const open = await connectOf(dir);
    const cluster = stack.use(
      await TestCluster.start({ wrapper, checkout: () => dir }),
    );
    const kv = stack.use(await open(cluster.addresses, { timeoutMs }));
    const nodes = await openNodes(cluster, { stack, api: { keepCase: true } });
    const clients = [kv];
    while (clients.length < CLIENTS) {
      clients.push(stack.use(await open(cluster.addresses, { timeoutMs })));
    }
    const bulk: System[] = [{
      ...librarySystem(kv, name),
      updateFrom: (at, key, value) => clients[at]!.update(key, () => value),
    }];
    const etcd = unarySystem(
      { ...ETCD_DIALECT, name: `${name}-etcd` },
      await openNodes(cluster, { stack, api: ETCD_API }),
    );
    const unary = dir === undefined ? [unarySystem(DIALECT, nodes)] : [];
    const systems = [...bulk, ...unary, etcd];
    const { addresses } = cluster;
    const { findLeader } = nodes;
    return {
      ...await about(cluster, name),
      systems,
      bulk,
      addresses,
      directory: cluster.path("data"),
      findLeader,
    };
  });

/** Opens a plain gRPC connection to each node, for {@linkcode unarySystem}. */
async function openNodes(
  cluster: TestCluster,
  { stack, api }: {
    stack: AsyncDisposableStack;
    api: Parameters<typeof GrpcClient.open>[1];
  },
) {
  const all: GrpcClient[] = [];
  for (const address of cluster.addresses) {
    all.push(stack.use(await GrpcClient.open(address, api)));
  }
  const findLeader = async () => cluster.ids.indexOf(await cluster.leader());
  return { all, addresses: cluster.addresses, findLeader };
}

/**
 * `default` through both APIs, and a sharded database, with the nodes and the client of a checkout.
 * Default: this checkout.
 */
export const deployCheckout = (wrapper: readonly string[], dir?: string) =>
  deploy(async (stack) => {
    const name = dir === undefined ? "dkv" : "other";
    const open = await connectOf(dir);
    const cluster = stack.use(
      await TestCluster.start({ wrapper, checkout: () => dir }),
    );
    const kv = stack.use(await open(cluster.addresses, { timeoutMs }));
    await kv.databases.create("events", { shards: SHARDS });
    const options = { database: "events", timeoutMs };
    const events = stack.use(await open(cluster.addresses, options));
    const bulk: System[] = [librarySystem(kv, name), {
      name: `${name}-shards`,
      // Without a slash, each key is its own shard key.
      put: (key, value) => events.put(key.replace("/", "-"), value),
      get: (key) => events.get(key.replace("/", "-")),
    }];
    const nodes = await openNodes(cluster, { stack, api: ETCD_API });
    const etcd = unarySystem({ ...ETCD_DIALECT, name: `${name}-etcd` }, nodes);
    return { ...await about(cluster, name), systems: [...bulk, etcd], bulk };
  });

async function about(cluster: TestCluster, name = "dkv") {
  const { version } = await cluster.status("node1");
  const pids = cluster.ids.map((id) => cluster.node(id).pid);
  return { version: `${name} ${version}`, pids };
}

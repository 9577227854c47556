/**
 * Measures how long puts wait when a leader is killed, next to etcd.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { setTimeout as delay } from "node:timers/promises";
import { closedLoop } from "../../cli/load.ts";
import { eventually, TestCluster } from "../../tests/harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../../tests/harness/grpc_client.ts";
import type { Cleanup } from "./cleanup.ts";
import { rotated } from "./compare.ts";
import { connectTo } from "./dkv.ts";
import { deployEtcd } from "./etcd.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import { deploy } from "./system.ts";
import { VALUE } from "./workloads.ts";

const CALLERS = 16;
const WARM_UP_PUTS = 8000;
const SHARDS = 64;
/** etcd doesn't repeat a put that it has forwarded to the dead leader, so its caller must. */
const ETCD_ATTEMPT_MS = 100;

/** A running store whose leader can be killed. */
interface Victim {
  put(key: string): Promise<unknown>;
  leader(): Promise<{ kill(signal: "SIGKILL"): unknown }>;
}

export const failover: Benchmark = {
  usage: `how long puts wait when the leader is killed, next to etcd
  --rounds N       number of rounds (9)`,
  async run(options, cleanup) {
    const rounds = options.number("rounds", 9);
    await report.print(
      await measureFailover(cleanup, { rounds, hasShards: true }),
    );
  },
};

/** Kills the leader of a new cluster of each store in each round, and returns one table. */
export async function measureFailover(
  cleanup: Cleanup,
  { rounds, hasShards }: { rounds: number; hasShards: boolean },
): Promise<report.Tables> {
  const series = (name: string, start: typeof etcd) => {
    return { name, start, pausesMs: [] as number[] };
  };
  const base = series("etcd", etcd);
  const sharded = series(
    `dkv, ${SHARDS} shards`,
    (inner) => dkv(inner, SHARDS),
  );
  const all = [
    series("dkv", (inner) => dkv(inner, 0)),
    ...hasShards ? [sharded] : [],
    base,
  ];
  for (let round = 0; round < rounds; round++) {
    for (const { name, start, pausesMs } of rotated(all, round)) {
      await cleanup.within(async (inner) => {
        const victim = await start(inner);
        if (victim === null) return console.log(`${name} is not installed`);
        pausesMs.push(await pauseMsOf(victim));
        console.log(`${name}: puts waited ${pausesMs.at(-1)} ms`);
      });
    }
  }
  const rows = all.map(({ name, pausesMs }) => ({
    "System": name,
    "ms": report.spreadText(pausesMs),
    "÷ etcd": report.spreadText(report.pairRatios(pausesMs, base.pausesMs)),
  }));
  return { "The longest wait of a put after `kill -9` of the leader": rows };
}

async function pauseMsOf(victim: Victim): Promise<number> {
  // The first part of a key determines its shard.
  const put = (n: number) => victim.put(`${n % 1000}/key`);
  await closedLoop(put, { inFlight: CALLERS, count: WARM_UP_PUTS });
  const leader = await victim.leader();
  const [{ maxMs }] = await Promise.all([
    closedLoop(put, { inFlight: CALLERS, forMs: 2000 }),
    delay(500).then(() => leader.kill("SIGKILL")),
  ]);
  return Math.round(maxMs);
}

async function dkv(cleanup: Cleanup, shards: number): Promise<Victim> {
  const cluster = await cleanup.own(TestCluster.start);
  const main = await cleanup.own(() => connectTo(cluster));
  if (shards === 0) {
    return {
      put: (key) => main.put(key, VALUE),
      leader: async () => cluster.node(await cluster.leader()),
    };
  }
  await main.databases.create("shards", { shards });
  const kv = await cleanup.own(() => connectTo(cluster, "shards"));
  return {
    put: (key) => kv.put(key, VALUE),
    leader: () =>
      eventually("all shards have a leader", async () => {
        const { databases } = await main.databases.list();
        const all = databases.flatMap(({ shards }) => shards);
        const led = Map.groupBy(all, ({ leader }) => leader);
        const [busiest] = [...led].sort(([, a], [, b]) => b.length - a.length);
        return !led.has("") && cluster.node(busiest![0]);
      }),
  };
}

async function etcd(cleanup: Cleanup): Promise<Victim | null> {
  const store = await cleanup.own(deployEtcd);
  if (store === null) return null;
  const leader = await store.findLeader();
  const survivor = store.addresses.at(leader - 1)!;
  const { member } = await cleanup.own(() =>
    deploy(async (stack) => ({
      member: stack.use(await GrpcClient.open(survivor, ETCD_API)),
    }))
  );
  const limits = { timeoutMs: ETCD_ATTEMPT_MS };
  return {
    put: (key) => {
      const request = { key: Buffer.from(key), value: VALUE };
      return eventually("a put", () => member.unary("KV.Put", request, limits));
    },
    leader: () => Promise.resolve(store.processes[leader]!),
  };
}

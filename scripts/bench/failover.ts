/**
 * Measures how long puts wait when a leader is killed or frozen, next to etcd.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { setTimeout as delay } from "node:timers/promises";
import type { Subprocess } from "../../cli/launch/launcher.ts";
import { closedLoop } from "../../cli/load.ts";
import { eventually, TestCluster } from "../../tests/harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../../tests/harness/grpc_client.ts";
import { connectOf } from "../../tests/harness/other_checkout.ts";
import type { Cleanup } from "./cleanup.ts";
import { rotated } from "./compare.ts";
import { timeoutMs } from "./dkv.ts";
import { deployEtcd } from "./etcd.ts";
import { Figures } from "./figures.ts";
import { deploy } from "./system.ts";
import { VALUE } from "./workloads.ts";

const CALLERS = 16;
const WARM_UP_PUTS = 8000;
/** etcd doesn't repeat a put that it has forwarded to the dead leader, so its caller must. */
const ETCD_ATTEMPT_MS = 100;

/** How long the puts run before a fault, and at least how long after it. */
const BEFORE_MS = 400;
const AFTER_MS = 200;
/** Kills come last, because a restarted node has lost its warm-up. */
const FAULTS = [
  { signal: "SIGSTOP", figure: "after the leader freezes, ms" },
  { signal: "SIGKILL", figure: "after `kill -9` of the leader, ms" },
] as const;

export const FAILOVER_TITLE = "The longest wait of a put";

/** A running store whose leader can be killed. */
interface Victim {
  put(key: string): Promise<unknown>;
  /** Waits until all nodes take part, and returns the leader. */
  leader(): Promise<{ process: Subprocess; restart(): Promise<unknown> }>;
}

/**
 * Starts a cluster of each store, whose leader fails and returns in each round. `against` is the
 * absolute path of another checkout, which then takes part.
 */
export async function measureFailover(
  cleanup: Cleanup,
  { rounds, against }: {
    rounds: number;
    against?: string | undefined;
  },
): Promise<Figures> {
  const victims = Object.entries({
    dkv: await dkv(cleanup),
    other: against && await dkv(cleanup, against),
    etcd: await etcd(cleanup),
  }).flatMap(([name, victim]) => victim ? [{ name, victim }] : []);
  for (const { name, victim } of victims) {
    if (name !== "etcd") await putTo(victim, { count: WARM_UP_PUTS });
  }
  const figures = new Figures();
  for (const { signal, figure } of FAULTS) {
    for (let round = 0; round < rounds; round++) {
      for (const { name, victim } of rotated(victims, round)) {
        const pauseMs = await pauseMsOf(victim, signal);
        figures.add(figure, name, pauseMs);
        console.log(`${name}, ${signal}: puts waited ${pauseMs} ms`);
      }
    }
  }
  return figures;
}

function putTo(victim: Victim, end: { count: number } | { forMs: number }) {
  const put = (n: number) => victim.put(`${n % 1000}/key`);
  return closedLoop(put, { inFlight: CALLERS, ...end });
}

async function pauseMsOf(victim: Victim, signal: Deno.Signal): Promise<number> {
  const { process, restart } = await victim.leader();
  // The loop doesn't end before the puts that the fault has delayed.
  const [{ maxMs }] = await Promise.all([
    putTo(victim, { forMs: BEFORE_MS + AFTER_MS }),
    delay(BEFORE_MS).then(() => process.kill(signal)),
  ]);
  if (signal === "SIGSTOP") process.kill("SIGCONT");
  else await process.exited.then(restart);
  // Otherwise, the node would catch up during the turn of the next store.
  await victim.leader();
  return Math.round(maxMs);
}

async function dkv(cleanup: Cleanup, dir?: string): Promise<Victim> {
  const connect = await connectOf(dir);
  const cluster = await cleanup.own(() =>
    TestCluster.start({ checkout: () => dir })
  );
  const kv = await cleanup.own(() => connect(cluster.addresses, { timeoutMs }));
  return {
    put: (key) => kv.put(key, VALUE),
    async leader() {
      await Promise.all(cluster.ids.map((id) => cluster.ready(id)));
      await cluster.agreed();
      const id = await cluster.leader();
      return { process: cluster.node(id), restart: () => cluster.restart(id) };
    },
  };
}

async function etcd(cleanup: Cleanup): Promise<Victim | null> {
  const store = await cleanup.own(deployEtcd);
  if (store === null) return null;
  const { members } = await cleanup.own(() =>
    deploy(async (stack) => ({
      members: await Array.fromAsync(
        store.addresses,
        async (address) => stack.use(await GrpcClient.open(address, ETCD_API)),
      ),
    }))
  );
  let survivor = members[0]!;
  const limits = { timeoutMs: ETCD_ATTEMPT_MS };
  return {
    put: (key) => {
      const request = { key: Buffer.from(key), value: VALUE };
      return eventually(
        "a put",
        () => survivor.unary("KV.Put", request, limits),
      );
    },
    async leader() {
      const at = await store.findLeader();
      survivor = members.at(at - 1)!;
      return {
        process: store.processes[at]!,
        restart: () => store.restart(at),
      };
    },
  };
}

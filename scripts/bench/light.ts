/**
 * Measures new clusters under the load of a small application, and then without any load. The
 * requests use etcd's API, and don't wait for earlier responses.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { setTimeout as delay } from "node:timers/promises";
import { closedLoop } from "../../cli/load.ts";
import { cpuMsDuring } from "../../tests/harness/memory.ts";
import type { Cleanup } from "./cleanup.ts";
import { rotated } from "./compare.ts";
import { deployDkv } from "./dkv.ts";
import { deployEtcd } from "./etcd.ts";
import { connectToLeader } from "./etcd_leader.ts";
import { openLoop } from "./open_loop.ts";
import { Figures } from "./figures.ts";
import { median } from "./report.ts";
import { deploy, type EtcdApi } from "./system.ts";
import { keyOf, VALUE } from "./workloads.ts";
import { randomOf } from "./zipf.ts";

const RATES_PER_SECOND = [200, 2000];
const SHARE_OF_GETS = 0.8;
const KEYS = 1000;
/** Few transactions store the keys, because a put for each key would warm the nodes up. */
const PUTS_PER_TRANSACTION = 100;

type Target = Awaited<ReturnType<typeof prepare>>;

/**
 * The stores take turns of `turnMs`. `against` is the absolute path of another checkout, which then
 * takes part.
 */
export async function measureLightLoad(
  cleanup: Cleanup,
  { rounds, turnMs, against }: {
    rounds: number;
    turnMs: number;
    against: string | undefined;
  },
): Promise<Figures> {
  const stores = [
    ["etcd", await cleanup.own(deployEtcd)],
    ["other", against && await cleanup.own(() => deployDkv([], against))],
    ["dkv", await cleanup.own(deployDkv)],
  ] as const;
  const targets = [];
  for (const [name, store] of stores) {
    if (!store) continue;
    targets.push({
      name,
      target: await cleanup.own(() => prepare(store)),
    });
  }
  const figures = new Figures();
  for (const perSecond of RATES_PER_SECOND) {
    const load = `${perSecond.toLocaleString("en-US")} requests/s`;
    for (let round = 0; round < rounds; round++) {
      for (const { name, target } of rotated(targets, round)) {
        const turn = await takeTurn(target, {
          perSecond,
          forMs: turnMs,
          seed: round,
        });
        figures.add(`${load}: median latency, ms`, name, turn.medianMs);
        figures.add(`${load}: CPU time per request, ms`, name, turn.cpuMs);
      }
    }
  }
  // This comes last, because nodes compile code and collect garbage in their first half minute.
  await Promise.all(targets.map(async ({ name, target }) => {
    for (let round = 0; round < rounds; round++) {
      const { cpuMs, elapsedMs } = await cpuMsDuring(
        target.pids,
        () => delay(turnMs),
      );
      figures.add("idle: CPU time, % of a core", name, 100 * cpuMs / elapsedMs);
    }
  }));
  return figures;
}

/** Returns the median latency, and the CPU time of all nodes per request. */
async function takeTurn(
  { call, pids }: Target,
  { seed, ...load }: { perSecond: number; forMs: number; seed: number },
) {
  const random = randomOf(seed);
  // The latencies of `openLoop` include the delay of its timers, which is as long as a request.
  const latenciesMs: number[] = [];
  const issue = async () => {
    const key = Buffer.from(keyOf(Math.floor(KEYS * random())));
    const startMs = performance.now();
    if (random() < SHARE_OF_GETS) await call("KV.Range", { key });
    else await call("KV.Put", { key, value: VALUE });
    latenciesMs.push(performance.now() - startMs);
  };
  const { cpuMs } = await cpuMsDuring(pids, () => openLoop(issue, load));
  return { medianMs: median(latenciesMs), cpuMs: cpuMs / latenciesMs.length };
}

/** Connects to the leader, and stores the keys. */
function prepare(store: EtcdApi) {
  return deploy(async (stack) => {
    const { call } = stack.use(await connectToLeader(store));
    await closedLoop((batch) => {
      const success = Array.from({ length: PUTS_PER_TRANSACTION }, (_, at) => {
        const key = Buffer.from(keyOf(batch * PUTS_PER_TRANSACTION + at));
        return { request_put: { key, value: VALUE } };
      });
      return call("KV.Txn", { success });
    }, { inFlight: 1, count: KEYS / PUTS_PER_TRANSACTION });
    return { call, pids: store.pids };
  });
}

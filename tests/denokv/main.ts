/**
 * `deno task diff denokv` and `deno task torture denokv`: tests of Deno KV on a cluster that they start.
 *
 *     diff     runs random sequences of 40 operations on the cluster and on `:memory:`; all results
 *              must be equal
 *     torture  measures how many values a client can set per second, and lets 16 clients increment a
 *              key while the leader is killed repeatedly
 *
 * If its connection breaks, a client sends a write again without telling the program. If the write
 * has a check, the second one fails. Sums without a check go through a balancer that counts the
 * requests: each request may be applied at most once.
 *
 * @module
 */

import { connect } from "../../client/client.ts";
import { TestCluster } from "../harness/cluster.ts";
import { Balancer } from "./balancer.ts";
import { type Increments, lastLine, run, start } from "./process.ts";
import { NEW_SEED, optionsOf } from "../harness/options.ts";
import { setTimeout as delay } from "node:timers/promises";

const USAGE = `Usage: deno task diff denokv [--seed N --sequences 5000]
       deno task torture denokv [--seconds 30 --every 5 --only add|check|set]`;
const CLIENTS = 16;
const LOOPS = 64;

async function main(): Promise<number> {
  const [mode] = Deno.args;
  const { seed, sequences, seconds, every, only, help } = optionsOf({
    seed: NEW_SEED,
    sequences: 5000,
    seconds: 30,
    every: 5,
    only: "",
    help: false,
  });
  if (help || mode !== "diff" && mode !== "torture") {
    console.log(USAGE);
    return help ? 0 : 2;
  }
  await using cluster = await TestCluster.start({
    kvConnect: {},
  });
  const urls = cluster.ids.map((id) => cluster.httpUrl(id));
  if (mode === "diff") {
    console.log(`${sequences} sequences, seed ${seed}`);
    const args = [`${seed}`, `${sequences}`, ...urls];
    console.log(`Deno.openKv: ${(await run("differ.ts", { args })).trim()}`);
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    await kv.delete({ prefix: "" });
    const ours = await run("differ.ts", {
      args: [`${seed}`, `${sequences}`, cluster.addresses.join()],
      client: "dkv",
    });
    console.log(`dkv's openKv: ${ours.trim()}`);
    return 0;
  }
  const times = { seconds, every };
  let isGood = true;
  if (only === "" || only === "set") await rates(cluster, times.seconds / 3);
  if (only === "" || only === "add") isGood = await sums(cluster, times);
  if (only === "" || only === "check") {
    isGood = await checks(cluster, times) && isGood;
  }
  return isGood ? 0 : 1;
}

async function rates(cluster: TestCluster, seconds: number): Promise<void> {
  const leader = await cluster.leader();
  const [follower = leader] = await cluster.followers();
  for (const [role, id] of [["leader", leader], ["follower", follower]]) {
    const url = cluster.httpUrl(id ?? leader);
    const args = ["set", String(seconds), String(LOOPS), url];
    const { perSecond } = JSON.parse(await run("load.js", { args }));
    console.log(`kv.set, ${LOOPS} loops at the ${role}: ${perSecond}/s`);
  }
}

interface Times {
  readonly seconds: number;
  readonly every: number;
}

/** Runs sums without a check. True if the value is between the acknowledged and the sent ones. */
async function sums(cluster: TestCluster, times: Times): Promise<boolean> {
  const urls = cluster.ids.map((id) => cluster.httpUrl(id));
  await using balancer = new Balancer(urls);
  const { total, value, kills } = await increments(cluster, {
    kind: "add",
    urls: [balancer.url],
    ...times,
  });
  const sent = balancer.writes;
  const isGood = total.acknowledged <= value && value <= sent;
  console.log(
    `sums: ${total.acknowledged} acknowledged <= ${value} in the store <= ${sent} sent by clients ` +
      `(${total.attempted} by programs); ${rest(total, kills)}: ` +
      (isGood ? "ok" : "FAILED"),
  );
  return isGood;
}

/** Runs writes with a check, without the balancer. True if each was applied once. */
async function checks(cluster: TestCluster, times: Times): Promise<boolean> {
  const urls = cluster.ids.map((id) => cluster.httpUrl(id));
  const { total, value, kills } = await increments(cluster, {
    kind: "check",
    urls,
    ...times,
  });
  const repeated = total.written.length - new Set(total.written).size;
  const isGood = repeated === 0 && total.acknowledged <= value &&
    value <= total.attempted;
  console.log(
    `checked writes: ${total.acknowledged} acknowledged <= ${value} in the store <= ` +
      `${total.attempted} sent by programs, ${repeated} checks passed twice; ` +
      `${rest(total, kills)}: ${isGood ? "ok" : "FAILED"}`,
  );
  return isGood;
}

function rest({ errors, longestMs }: Increments, kills: number): string {
  return `${kills} leaders killed, ${errors} errors, longest wait ${longestMs} ms`;
}

/** Lets clients increment a key while leaders are killed. */
async function increments(
  cluster: TestCluster,
  { kind, urls, seconds, every }: Times & {
    kind: "add" | "check";
    urls: readonly string[];
  },
): Promise<{ total: Increments; value: number; kills: number }> {
  const args = [kind, String(CLIENTS), kind, ...urls];
  const load = start("load.js", { args });
  let kills = 0;
  const end = performance.now() + seconds * 1000;
  while (performance.now() + every * 1000 < end) {
    await delay(every * 1000);
    const leader = await cluster.leader();
    await cluster.kill(leader);
    kills++;
    await cluster.restart(leader);
  }
  await delay(Math.max(1, end - performance.now()));
  await load.end();
  const total: Increments = JSON.parse(lastLine(await load.output));
  const steps = JSON.stringify([["get", [kind]]]);
  const url = cluster.httpUrl(await cluster.leader());
  const value = Number(await run("writer.js", { args: [url, steps] }));
  return { total, value, kills };
}

Deno.exit(await main());

/**
 * `deno task diff denokv` and `deno task torture denokv`: tests of Deno KV on a cluster that they
 * start.
 *
 *     diff     runs random sequences of 40 operations on the cluster and on `:memory:`; all results
 *              must be equal
 *     torture  measures how many values a client can set per second, and lets 16 clients increment
 *              a key while the leader is killed repeatedly
 *
 * If its connection breaks, a client sends a write again without telling the program. If the write
 * has a check, the second one fails. Sums without a check go through a balancer that counts the
 * requests: each request may be applied at most once.
 *
 * @module
 */

import { connect } from "../../../client/client.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { Balancer } from "./balancer.ts";
import { type Increments, lastLine, run, start } from "./process.ts";
import { NEW_SEED, optionsOf } from "../../harness/options.ts";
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
  if (help || (mode !== "diff" && mode !== "torture")) {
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
    await kv.deleteRange({ prefix: "" });
    const ours = await run("differ.ts", {
      args: [`${seed}`, `${sequences}`, cluster.addresses.join()],
      client: "dkv",
    });
    console.log(`dkv's openKv: ${ours.trim()}`);
    return 0;
  }
  if (only === "" || only === "set") await rates(cluster, seconds / 3);
  let isGood = true;
  for (const kind of ["add", "check"] as const) {
    if (only !== "" && only !== kind) continue;
    isGood = await increments(cluster, { kind, urls, seconds, every }) &&
      isGood;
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

/**
 * Lets clients increment a key while leaders are killed. True if no increment is lost or invented.
 */
async function increments(
  cluster: TestCluster,
  { kind, urls, seconds, every }: {
    kind: "add" | "check";
    urls: readonly string[];
    seconds: number;
    every: number;
  },
): Promise<boolean> {
  await using balancer = new Balancer(urls);
  const targets = kind === "add" ? [balancer.url] : urls;
  const args = [kind, String(CLIENTS), "0", ...targets];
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
  const { acknowledged, attempted, written, errors, longestMs } = total;
  const sent = kind === "add" ? balancer.writes : attempted;
  const repeated = written.length - new Set(written).size;
  const isGood = repeated === 0 && acknowledged <= value && value <= sent;
  console.log(
    `${kind}: ${acknowledged} acknowledged <= ${value} in the store <= ${sent} sent (${attempted} by programs), ` +
      `${repeated} checks passed twice; ${kills} leaders killed, ${errors} errors, ` +
      `longest wait ${longestMs} ms: ${isGood ? "ok" : "FAILED"}`,
  );
  return isGood;
}

Deno.exit(await main());

/**
 * `deno task torture cpu`: nodes that are short of CPU time must get slower, and keep their
 * leaders. Each node gets a part of a core, as in a container, while clients write and watch large
 * values over TLS. Two more databases share the nodes: one gets small writes, and one is idle.
 *
 *     deno task torture cpu -- --seconds 60 --cores 0.33
 *
 * The test needs Linux, and the right to create control groups.
 *
 * @module
 */

import { assert } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { BECAME_LEADER } from "../../base/monitoring/log.ts";
import { type Client, connect, DkvError } from "../../mod.ts";
import { TestCluster } from "../harness/cluster.ts";
import { optionsOf } from "../harness/options.ts";

/** The kernel hands out CPU time in periods of this length, as it does for Kubernetes. */
const PERIOD_US = 100_000;
/** Long enough for an idle database to quiesce. */
const SETTLE_MS = 4000;
const SMALL_PAUSE_MS = 100;

const options = optionsOf({
  seconds: 60,
  cores: 0.33,
  writers: 16,
  watchers: 4,
  bytes: 8_000_000,
  /** The absolute path of another checkout, whose nodes run instead. */
  checkout: "",
  verbose: false,
});

/** Deno lets only a program with all permissions write below `/sys`, so a shell does that. */
function shell(script: string): boolean {
  return new Deno.Command("bash", { args: ["-ec", script], stderr: "inherit" })
    .outputSync().success;
}

/** Puts a process into a control group of version 1 or 2. Dispose of it after the process. */
function limitCpu(pid: number, cores: number): Disposable {
  const isVersion1 = shell("test -d /sys/fs/cgroup/cpu");
  const group = `/sys/fs/cgroup/${isVersion1 ? "cpu/" : ""}dkv-torture-${pid}`;
  const quotaFile = isVersion1 ? "cpu.cfs_quota_us" : "cpu.max";
  const isLimited = shell(`
    mkdir ${group}
    echo ${Math.round(cores * PERIOD_US)} > ${group}/${quotaFile}
    echo ${pid} > ${group}/cgroup.procs`);
  assert(isLimited, `Cannot limit the CPU time with ${group}`);
  return { [Symbol.dispose]: () => void shell(`rmdir ${group}`) };
}

/** Each client has connections of its own. */
interface Clients {
  readonly writers: readonly Client[];
  readonly watchers: readonly Client[];
  readonly small: Client;
}

/** Runs the clients for the given time. Returns how often each outcome has occurred. */
async function load(
  { writers, watchers, small }: Clients,
): Promise<Map<string, number>> {
  const counts = new Map<string, number>();
  const count = (what: string) => counts.set(what, (counts.get(what) ?? 0) + 1);
  let isOver = false;
  const repeat = async (what: string, action: () => Promise<unknown>) => {
    while (!isOver) {
      try {
        await action();
        if (!isOver) count(what);
      } catch (error) {
        if (!(error instanceof DkvError)) throw error;
        if (!isOver) count(`${what}: ${error.code}`);
      }
    }
  };
  const value = new Uint8Array(options.bytes);
  const watch = async (kv: Client) => {
    for await (const _ of kv.watch({ prefix: "large/" })) count("event");
  };
  const loops = [
    repeat(
      "small put",
      () => small.put("a", "1").then(() => delay(SMALL_PAUSE_MS)),
    ),
    ...watchers.map((kv) => repeat("watch", () => watch(kv))),
    ...writers.map((kv, at) =>
      repeat("large put", () => kv.put(`large/${at}`, value))
    ),
  ];
  await delay(1000 * options.seconds);
  isOver = true;
  await Promise.all([small, ...writers, ...watchers].map((kv) => kv.close()));
  await Promise.all(loops);
  return counts;
}

using limits = new DisposableStack();
await using cluster = await TestCluster.start({
  secure: true,
  checkout: () => options.checkout || undefined,
});
const open = (database: string) =>
  connect(cluster.addresses, { tls: cluster.tls, database, timeoutMs: 60_000 });
const openMany = (length: number) =>
  Promise.all(Array.from({ length }, () => open("default")));
await using admin = await open("default");
for (const name of ["small", "idle"]) await admin.databases.create(name);
const clients = {
  writers: await openMany(options.writers),
  watchers: await openMany(options.watchers),
  small: await open("small"),
};
await delay(SETTLE_MS);

const lines: string[] = [];
for (const node of cluster.processes.values()) {
  limits.use(limitCpu(node.pid, options.cores));
  node.follow((line) => lines.push(line ?? `${node.id} has exited`));
}
const counts = await load(clients);
for (const [what, times] of counts) console.log(`${times} × ${what}`);
// A leader may hand over on purpose, for example because the balancer asks it to.
const elections = lines.filter((line) =>
  line.includes(BECAME_LEADER) && !line.includes("handed over")
);
console.log(`${elections.length} elections in ${options.seconds} s`);
const hasPassed = elections.length === 0 && counts.has("large put") &&
  cluster.running().length === cluster.ids.length;
if (!hasPassed || options.verbose) console.log(lines.join("\n"));
if (!hasPassed) Deno.exitCode = 1;

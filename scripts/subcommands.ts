/**
 * `deno task torture`, `diff` and `console`: runs the program of a subcommand. The first argument
 * is the name of the task.
 *
 * @module
 */

import { runInForeground } from "../cli/launch/launcher.ts";
import { subcommandOf } from "./task_arguments.ts";

/**
 * By task and subcommand: a description, then the programs to run, each as `run FILE` or
 * `test FILE`.
 */
const TASKS: Record<string, Record<string, readonly string[]>> = {
  torture: {
    faults: [
      "(default) faults of all kinds: --seconds 300 --seed N --databases --only A,B --without A,B, or --check FILE",
      "run tests/torture/main.ts",
    ],
    crash: [
      "the same, but only kills nodes and clients",
      "run tests/torture/main.ts --only kill",
    ],
    pressure: [
      "checks that slow clients and paused nodes don't increase the memory of a node",
      "test tests/torture/pressure.ts",
      "run tests/torture/pressure_memory.ts",
    ],
    tls: [
      "opens, uses and breaks TLS connections: --seconds 300 --seed N",
      "run tests/torture/tls.ts",
    ],
    cpu: [
      "checks that nodes with little CPU time keep their leaders under large values: --seconds 60 --cores 0.33",
      "run tests/torture/cpu.ts",
    ],
    recovery: [
      "restores random moments and compares them with a model, despite kills: --moments 10 --steps 300 --seed N",
      "run tests/torture/recovery.ts",
    ],
    files: [
      "damages each kind of file that dkv reads, and compares the data: --files 1000 --seed N --only KIND,…",
      "run tests/torture/files.ts",
    ],
    move: [
      "moves a database while clients use it: --keys 1000000 --clients 64",
      "run tests/torture/move.ts",
    ],
    restart: [
      "restarts, upgrades and rolls back all nodes, under load: --rounds 10 --nodes 4",
      "run tests/torture/restart.ts",
    ],
    upgrade: [
      "upgrades a cluster of the last release, under load from clients of both: --from ../last-release --minutes 15 --seed N",
      "run tests/torture/upgrade/main.ts",
    ],
    rollout: [
      "replaces all disks one by one, under load: --runs 10 --shards 64 --nodes 3",
      "run tests/torture/rollout.ts",
    ],
    queue: [
      "checks what handlers and waiters see while workers and leaders fail: --seconds 60 --listeners 3 --rate 40 --seed N",
      "run tests/torture/queue.ts",
    ],
    transactions: [
      "checks serializability and indexes while clients and leaders are killed: --changes 100000 --clients 4 --kills 20 --seed N",
      "run tests/torture/transactions.ts",
    ],
    kubernetes: [
      "runs Kubernetes' control plane on dkv and on etcd, and compares its logs: --megabytes 500",
      "run tests/torture/kubernetes.ts",
    ],
    large: [
      "takes nodes of 512 MiB with more data than memory through faults: --records 2000000 --only kill,disk,delete,split,backup --minutes 60 --seed N",
      "run tests/torture/large.ts",
    ],
    history: [
      "reverts a delete after many revisions, and in the last seconds of its history: --revisions 10000000 --records 1000000 --seconds 120 --only long,late",
      "run tests/torture/history.ts",
    ],
    full: [
      "fills disks with indexed records, and frees them with dkv reclaim despite kills: --megabytes 2048 --nodes 1 --expired",
      "run tests/torture/full_disk.ts",
    ],
    deletes: [
      "checks memory and leaders during the largest atomic deletes: --shards 16 --nodes 3 --bytes 100",
      "run tests/torture/atomic_deletes.ts",
    ],
    scale: [
      "watches while leaders die, imports and lists: --changes 100000 --keys 1000000",
      "run tests/torture/scale.ts",
    ],
    denokv: [
      "increments through Deno KV while leaders die, and measures kv.set: --help",
      "run tests/service/denokv/main.ts torture",
    ],
  },
  console: {
    test: [
      "does in Chromium what people do in the console; with a word, only the scenarios that have it",
      "run tests/projects/browser/main.ts test",
    ],
    client: [
      "runs the client over fetch in Chromium and workerd",
      "run tests/projects/browser/main.ts client",
    ],
    screenshots: [
      "replaces the pictures in docs/; with a folder, saves all pages there",
      "run tests/projects/browser/main.ts screenshots",
    ],
    measure: [
      "measures the download, puts beside an open page, and the tree with this many keys: 2000000",
      "run tests/projects/browser/main.ts measure",
    ],
  },
  diff: {
    etcd: [
      "sends the same random requests to dkv and to a real etcd: --help",
      "run tests/service/etcd/diff.ts",
    ],
    denokv: [
      "runs the same random operations on dkv and on Deno's own store: --help",
      "run tests/service/denokv/main.ts diff",
    ],
    mongodb: [
      "sends the same random writes and queries to a collection and to a real MongoDB: --seconds 30 --steps N --seed N --shards N",
      "run tests/client/collections/mongodb_diff.ts",
    ],
  },
};

/**
 * Without `--config`, Deno would take the `deno.json` next to a program, as in
 * `tests/service/denokv/`.
 */
const FLAGS = [
  "-q",
  "--config=deno.json",
  "--frozen",
  "--no-prompt",
];
/**
 * Playwright reads `/proc`, which Deno allows only with all permissions. It has its own lock file,
 * so that nobody else downloads it, and the binary doesn't contain it.
 */
const BROWSER_FLAGS = [
  "--lock=tests/projects/browser/deno.lock",
  "--allow-all",
  "--check",
];

const [task = "", ...rest] = Deno.args;
const subcommands = new Map(Object.entries(TASKS[task] ?? {}));
const { name = "faults", args } = subcommandOf(rest);
const [about = "", ...programs] = subcommands.get(name) ?? [];
const wantsHelp = args.includes("--help") && !about.includes("--help");
if (wantsHelp || programs.length === 0) {
  console.log(`Usage: deno task ${task} SUBCOMMAND [OPTIONS]\n`);
  for (const [name, [about]] of subcommands) {
    console.log(`  ${name.padEnd(14)}${about}`);
  }
  Deno.exit(wantsHelp ? 0 : 2);
}
for (const program of programs) {
  const [verb = "", ...words] = program.split(" ");
  if (verb === "run") words.push(...args);
  const own = task === "console" ? BROWSER_FLAGS : ["--lock", "-P=test"];
  const code = await runInForeground([verb, ...FLAGS, ...own, ...words]);
  if (code !== 0) Deno.exit(code);
}

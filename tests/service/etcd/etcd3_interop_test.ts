/**
 * A program that uses the npm package etcd3 prints the same on a dkv cluster as on etcd, and goes
 * on when the leader dies.
 */

import { assert, assertEquals } from "@std/assert";
import { TestCluster } from "../../harness/cluster.ts";
import { missingProgram } from "../../harness/programs.ts";
import { startEtcd } from "./real_etcd.ts";
import { CLUSTER_NEEDS, needs } from "../../harness/needs.ts";
import { cannotFetch, outcomeOf, spawn } from "../../harness/outcome.ts";
import { linesOf } from "../../harness/lines.ts";

const PROGRAM = "tests/projects/etcd3/program.ts";
/** etcd3 is only needed here, so it has its own lock file. */
const CONFIG = ["-q", "--config=tests/projects/etcd3/deno.json", "--frozen"];
const KILL = "kill the leader";
const RUN_MS_MAX = 60_000;

/** What the program prints after the leader has died. */
const AFTER_FAILOVER = [
  "served again in time: true",
  "nothing is lost: true",
  "watched in order: true",
  'leased: "x"',
  'lock: "released and taken"',
];

needs(
  CLUSTER_NEEDS,
  "etcd3: a program works as on etcd, and survives the death of the leader",
  async (t) => {
    if (await isMissing(t)) return;
    await using cluster = await TestCluster.start();
    const onDkv = printedBy(cluster.addresses, async () => {
      await cluster.kill(await cluster.leader());
    });
    const [lines, expected] = await Promise.all([onDkv, onEtcd()]);
    const at = lines.indexOf(KILL);
    assert(at > 0, lines.join("\n"));
    assertEquals(lines.slice(at + 1), AFTER_FAILOVER);
    if (expected === null) return;
    // Parts of the program run concurrently, so the order of lines varies.
    assertEquals(lines.slice(0, at).sort(), expected.sort());
  },
);

needs(
  CLUSTER_NEEDS,
  "etcd3: a user logs in over TLS, and again after a password change",
  async (t) => {
    if (await isMissing(t)) return;
    await using cluster = await TestCluster.start({ secure: true });
    const { code, stdout, stderr } = await outcomeOf([
      ...["run", ...CONFIG, "-A", "tests/projects/etcd3/login.ts"],
      ...[cluster.addresses.join(), cluster.path("data/certs/admin")],
    ]);
    const expected = "pizza\nEtcdPermissionDeniedError\norders/2\npasta\n";
    assertEquals([code, stdout], [0, expected], stderr);
  },
);

/** What the program prints on a real etcd; null if etcd is not installed. */
async function onEtcd(): Promise<string[] | null> {
  if (missingProgram("etcd") !== null) return null;
  await using etcd = await startEtcd();
  return await printedBy([etcd.address]);
}

/** Whether the package cannot be fetched; an ignored test step then reports why. */
async function isMissing(t: Deno.TestContext): Promise<boolean> {
  return await cannotFetch(t, await outcomeOf(["cache", ...CONFIG, PROGRAM]));
}

/** Runs the program and returns what it prints. It requests `killLeader` by a line of output. */
async function printedBy(
  addresses: readonly string[],
  killLeader?: () => Promise<void>,
): Promise<string[]> {
  const mode = killLeader === undefined ? [] : ["failover"];
  const args = ["run", ...CONFIG, "-A", PROGRAM, addresses.join(), ...mode];
  const child = spawn(args, { env: { NO_COLOR: "1" }, input: "" });
  const timer = setTimeout(() => child.kill("SIGKILL"), RUN_MS_MAX);
  const stderr = new Response(child.stderr).text();
  const input = child.stdin.getWriter();
  const lines: string[] = [];
  for await (const line of linesOf(child.stdout)) {
    lines.push(line);
    if (line !== KILL) continue;
    await killLeader?.();
    await input.write(new TextEncoder().encode("\n"));
  }
  const { code } = await child.status;
  clearTimeout(timer);
  await input.close().catch(() => {});
  assertEquals(code, 0, [...lines, await stderr].join("\n"));
  return lines;
}

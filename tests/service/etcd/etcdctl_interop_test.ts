/** etcdctl 3.5 prints the same on dkv as on etcd. */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { eventually, ONE_NODE, TestCluster } from "../../harness/cluster.ts";
import { commandText, compareCommands, Etcdctl, normalize } from "./etcdctl.ts";
import { COMMANDS, LEFT_OUT } from "./etcdctl_commands.ts";
import { runOn } from "../../harness/dkv.ts";
import { programTest, run } from "../../harness/programs.ts";
import { startEtcd } from "./real_etcd.ts";
import { tempDir } from "../../harness/needs.ts";
import { Subprocess } from "../../../cli/launch/launcher.ts";

/** How long a change may take to arrive in a mirror. */
const MIRROR_MS_MAX = 10_000;
/** How long a lock may take that nobody holds. */
const LOCK_MS_MAX = 20_000;

programTest(
  ["etcd", "etcdctl"],
  "etcd: every subcommand of etcdctl prints the same on dkv and on etcd",
  async () => {
    await using etcd = await startEtcd({ names: ["node1"] });
    await using cluster = await TestCluster.start({
      nodes: 1,
      // The commands add and update members at these addresses.
      allowedPeers: [9, 10, 11].map((port) => `127.0.0.1:${port}`),
    });
    await using dirs = await tempDir();
    const [left, right] = ["etcd", "dkv"].map((name) => `${dirs.path}/${name}`);
    assert(left !== undefined && right !== undefined);
    await Promise.all([left, right].map((dir) => Deno.mkdir(dir)));
    const differences = await compareCommands(COMMANDS, [
      new Etcdctl(etcd.address, { dir: left }),
      new Etcdctl(cluster.address("node1"), { dir: right }),
    ]);
    assertEquals(differences.length, 0, differences.join("\n"));
  },
);

Deno.test("etcd: the comparison of etcdctl's output ignores ids of any length", () => {
  const ids = [2n ** 64n - 1n, 1234567890123456n, 2n ** 42n];
  const printed = ids.map((id) => {
    const hex = id.toString(16);
    return [
      `${hex}, started, node1`,
      `| ${hex} | started |`,
      `{"leader":${id},"members":[{"ID":${id}}]}`,
      `"ID" : ${id}`,
    ].map(normalize);
  });
  assertEquals(printed[1], printed[0]);
  assertEquals(printed[2], printed[0]);
  // Other numbers remain.
  assertEquals(normalize('"count":1234567890'), '"count":1234567890');
});

programTest(
  ["etcdctl"],
  "etcd: every subcommand of etcdctl is compared, or has a reason not to be",
  async () => {
    const { stdout } = await run("etcdctl", ["--help"]);
    const [, list = ""] = /COMMANDS:\n(.*?)\n\nOPTIONS/s.exec(stdout) ?? [];
    const subcommands = list.split("\n").map((line) =>
      line.trim().split(/\t/)[0]?.trim() ?? ""
    );
    assert(subcommands.includes("lease keep-alive"), list);
    const used = COMMANDS.flat().map(commandText);
    assertEquals(
      subcommands.filter((subcommand) =>
        !(subcommand in LEFT_OUT) &&
        !used.some((command) => `${command} `.startsWith(`${subcommand} `))
      ),
      [],
    );
  },
);

programTest(
  ["etcd", "etcdctl"],
  "etcd: etcdctl make-mirror copies from etcd to dkv and back",
  async () => {
    await using etcd = await startEtcd();
    await using cluster = await TestCluster.start(ONE_NODE);
    const dkv = cluster.address("node1");
    await Promise.all([mirror(etcd.address, dkv), mirror(dkv, etcd.address)]);
  },
);

programTest(
  ["etcdctl"],
  "etcd: etcdctl lock doesn't wait for the holder of an imported lock",
  async () => {
    await using cluster = await TestCluster.start(ONE_NODE);
    const args = [`--endpoints=${cluster.address("node1")}`, "lock", "jobs"];
    await using holder = new Subprocess("etcdctl", { args });
    await holder.waitForLine("jobs/", LOCK_MS_MAX);
    await runOn(cluster, "put", "last", "17");
    const path = cluster.path("records.jsonl");
    const exported = await runOn(cluster, "export", "--file", path);
    assertEquals(exported.code, 0);
    assertStringIncludes(exported.err, "1 record exported");
    holder.kill("SIGINT");
    await holder.exited;
    assertEquals((await runOn(cluster, "import", path)).code, 0);
    args.push("echo", "held");
    await using next = new Subprocess("etcdctl", { args });
    await next.waitForLine("held", LOCK_MS_MAX);
  },
);

/** Mirrors a prefix: existing keys, new keys and deletes. */
async function mirror(from: string, to: string): Promise<void> {
  const prefix = `from ${from}/`;
  const on = async (address: string, ...args: string[]) => {
    const outcome = await run("etcdctl", [`--endpoints=${address}`, ...args]);
    return outcome.stdout;
  };
  await on(from, "put", `${prefix}before`, "1");
  await using _copier = new Subprocess("etcdctl", {
    args: [`--endpoints=${from}`, "make-mirror", to, `--prefix=${prefix}`],
  });
  const arrives = (expected: string) =>
    eventually(
      `${JSON.stringify(expected)} at ${to}`,
      async () => await on(to, "get", "--prefix", prefix) === expected,
      MIRROR_MS_MAX,
    );
  await arrives(`${prefix}before\n1\n`);
  await on(from, "put", `${prefix}later`, "2");
  await arrives(`${prefix}before\n1\n${prefix}later\n2\n`);
  await on(from, "del", `${prefix}before`);
  await arrives(`${prefix}later\n2\n`);
}

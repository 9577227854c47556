/**
 * `dkv node` without a file, behind NAT, with names and IPv6; and nodes whose wrapper is killed.
 */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { splitHostPort } from "../../../base/network/host_port.ts";
import { LISTENING } from "../../../base/monitoring/log.ts";
import { Subprocess } from "../../../cli/launch/launcher.ts";
import { assertNotLogged } from "../../harness/absent_lines.ts";
import { eventually } from "../../harness/cluster.ts";
import { freeAddresses } from "../../harness/ports.ts";
import { freeNodes, portsClosed } from "../../harness/cluster_task.ts";
import { denoArgs, run, shellWord } from "../../harness/dkv.ts";
import { usageOf } from "../../harness/memory.ts";
import { ROOT, tempDir } from "../../harness/needs.ts";
import { programTest } from "../../harness/programs.ts";
import { Proxy } from "../../harness/proxy.ts";

const DKV = [Deno.execPath(), ...denoArgs([])].map(shellWord).join(" ");

programTest(
  [],
  "node: listens behind a published port, and stops when its task is killed",
  async () => {
    await using dir = await tempDir();
    const inner = freeAddresses(2);
    await using first = new Proxy(inner[0]!);
    await using second = new Proxy(inner[1]!);
    const envOf = (at: number) => ({
      DKV_ID: `n${at}`,
      DKV_NODES: `n0=${first.address},n1=${second.address}`,
      DKV_LISTEN: `0.0.0.0:${splitHostPort(inner[at]!).port}`,
      DKV_DATA: `${dir.path}/n${at}`,
      // The task must run the Deno that the user has called, even if the PATH has none.
      PATH: "/usr/bin:/bin",
    });
    assertMatch(
      (await run(["node"], { env: envOf(0) })).err,
      /has no certificate.*--insecure/,
    );
    const start = (at: number, args: string[]) =>
      new Subprocess(Deno.execPath(), { args, env: envOf(at), cwd: ROOT });
    await using task = start(0, ["task", "-q", "node", "--", "--insecure"]);
    await using command = start(1, denoArgs(["node", "--insecure"]));
    await Promise.all([task, command].map((one) => one.waitForLine(LISTENING)));
    const env = { DKV_ENDPOINTS: second.address };
    const { code, out } = await run(["status", "--wait", "30s"], { env });
    assertEquals(code, 0, out);
    assert(out.includes(first.address) && !out.includes("0.0.0.0"), out);
    // The command line may use any address, but its node may not.
    assertMatch(
      (await run(["member", "add", "n2", "127.0.0.1:22"], { env })).err,
      /no permission/,
    );
    for (const wrapper of [task, command]) wrapper.kill("SIGKILL");
    await portsClosed(inner);
    await task.waitForLine("stopped");
  },
);

programTest(
  ["bash"],
  "cluster: the binary starts itself for each node, and none outlives it",
  async () => {
    await using dir = await tempDir();
    const binary = `${dir.path}/dkv`;
    const line = DKV.replace("cli/main.ts", "tests/harness/standalone.ts");
    Deno.writeTextFileSync(
      binary,
      `#!/bin/sh\necho "dkv $* (process $$)"\nexec ${line} "$@"\n`,
      { mode: 0o755 },
    );
    const nodes = freeNodes().slice(0, 2);
    Deno.writeTextFileSync(
      `${dir.path}/nodes.json`,
      JSON.stringify({ cluster: "dkv", nodes }),
    );
    await using cluster = new Subprocess("bash", {
      args: [binary, "cluster", "--config", "nodes.json"],
      env: { DKV_BINARY: binary },
      cwd: dir.path,
    });
    await cluster.waitForLine("│ dkv node --id node2");
    await cluster.waitForLine("│   dkv put greeting hello");
    const pids = cluster.output.matchAll(/dkv node .*\(process (\d+)\)/g)
      .map(([, pid]) => Number(pid)).toArray();
    assertEquals(pids.length, nodes.length);
    cluster.kill("SIGKILL");
    // A node closes its port before it has stopped writing to its directory.
    await eventually("the nodes exit", async () => !(await usageOf(pids))[0]);
  },
);

/** Runs dkv with a file in place of /etc/hosts, and without DNS. */
function withHosts(directory: string, line: string): Subprocess {
  const mounts = ["hosts", "nsswitch.conf"].map((name) =>
    `mount --bind ${name} /etc/${name}`
  );
  const script = [...mounts, `exec ${DKV} ${line}`].join(" && ");
  const args = ["-c", `exec unshare -rm sh -c ${shellWord(script)}`];
  return new Subprocess("bash", { args, cwd: directory });
}

programTest(
  ["bash"],
  "node: waits for its name, and follows a name to another IPv4 or IPv6 address",
  async (t) => {
    await using dir = await tempDir();
    const setHosts = (text: string) =>
      Deno.writeTextFileSync(`${dir.path}/hosts`, text);
    setHosts("");
    Deno.writeTextFileSync(`${dir.path}/nsswitch.conf`, "hosts: files\n");
    if ((await withHosts(dir.path, "version").exited).code !== 0) {
      return void await t.step({
        name: "(ignored: needs mount namespaces)",
        ignore: true,
        fn() {},
      });
    }
    const [a, b] = freeAddresses(2).map((one) => splitHostPort(one).port);
    const start = (options: string) =>
      withHosts(
        dir.path,
        `node --insecure --nodes 'a=[::1]:${a},b=b.test:${b}' ${options}`,
      );
    // Both nodes are needed for a write.
    const write = () =>
      eventually(
        "a write",
        async () =>
          (await run(["put", "k", "v", "--endpoints", `[::1]:${a}`])).code ===
          0,
      );
    {
      // The name still has the address of the node's previous machine.
      setHosts("192.0.2.1 b.test\n");
      await using waiting = start("--id b");
      await waiting.waitForLine("not an address of this machine");
      assertEquals((await waiting.stop()).code, 0, waiting.output);
    }
    setHosts("");
    await using _first = start("--id a");
    {
      await using second = start("--id b");
      await second.waitForLine("b.test doesn't resolve");
      setHosts("127.0.0.2 b.test\n");
      await write();
    }
    setHosts("::1 b.test\n");
    await using moved = start(`--id b --listen '[::1]:${b}'`);
    await write();
    // The name is the node's address, so its data directory hasn't moved.
    assertNotLogged(moved.lines, "was last used at");
  },
);

/** `deno task cluster`. `launch_e2e_test.ts` tests the launcher. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { readConfig } from "../../../base/config.ts";
import { LISTENING } from "../../../base/monitoring/log.ts";
import { assertNotLogged } from "../../harness/absent_lines.ts";
import { eventually } from "../../harness/cluster.ts";
import {
  ClusterTask,
  clusterTask,
  freeNodes,
  portsClosed,
} from "../../harness/cluster_task.ts";
import { runHere, Terminal, terminalTest } from "../../harness/dkv.ts";
import {
  CLUSTER_NEEDS,
  needs,
  ROOT,
  type TempDir,
  tempDir,
} from "../../harness/needs.ts";
import { outcomeOf } from "../../harness/outcome.ts";
import { freeAddresses } from "../../harness/ports.ts";

function writeConfig(dir: TempDir, nodes: readonly object[]): string {
  const path = `${dir.path}/nodes.json`;
  Deno.writeTextFileSync(path, JSON.stringify({ cluster: "task", nodes }));
  return path;
}

/** Waits until the launcher announces a leader that is not among the `killed` nodes. */
async function nextLeader(
  task: ClusterTask,
  killed: readonly string[],
): Promise<{ id: string; pid: string }> {
  const [, id = "", pid = ""] = await eventually(
    "a leader",
    () =>
      task.output.matchAll(/(\w+) is the leader \(process (\d+)\)/g).find((
        [, id],
      ) => !killed.includes(id!)),
  );
  return { id, pid };
}

/** Kills the next leader, adds it to `killed`, and returns the launcher's line about its exit. */
async function killLeader(
  task: ClusterTask,
  killed: string[],
): Promise<string> {
  await task.printed("all nodes are listening");
  const { id, pid } = await nextLeader(task, killed);
  killed.push(id);
  await outcomeOf(["eval", `Deno.kill(${pid}, "SIGKILL")`]);
  return await eventually(
    `the exit of ${id}`,
    () => task.lines.find((line) => line.includes(`${id} exited`)),
  );
}

needs(
  CLUSTER_NEEDS,
  "cluster task: prints what to try, locks its data, stops on SIGTERM",
  async () => {
    await using dir = await tempDir();
    const data = `${dir.path}/data`;
    const nodes = freeNodes();
    const path = writeConfig(dir, nodes);
    await using task = clusterTask(path, data);
    await task.printed(" is the leader");
    const endpoints = nodes.map(({ address }) => address).join(",");
    await task.printed(
      `deno task dkv -- put greeting hello --endpoints ${endpoints}\n`,
    );
    await using second = clusterTask(path, data);
    assertEquals(await second.code(), 1);
    assertEquals(
      second.output,
      `dkv: ${data}/ is in use by another cluster. Stop that one with Ctrl-C, or use another --config and --data for this one (CONFIG_INVALID)\n`,
    );
    task.terminate();
    assertEquals(await task.code(), 0, task.output);
    assertMatch(task.output, /cluster │ stopped\n$/);
    assertNotLogged(task.lines, "lost the connection");
    assertNotLogged(task.lines, "no connection");
    // Errors of the system, and of grpc-js.
    assert(!/ECONN|\bE /.test(task.output), task.output);
  },
);

needs(
  CLUSTER_NEEDS,
  "cluster task: with --nodes, a new cluster has more nodes than the file, and gets more later",
  async () => {
    await using dir = await tempDir();
    const data = `${dir.path}/data`;
    const path = writeConfig(dir, freeNodes().slice(0, 1));
    const addresses = () =>
      readConfig(`${data}/nodes.json`).nodes.map(({ address }) => address);
    const dkv = async (endpoint: string, ...args: string[]) => {
      const all = ["dkv", "--", ...args, "--endpoints", endpoint];
      return await outcomeOf(["task", "-q", ...all]);
    };
    {
      await using task = clusterTask(path, data, "--nodes", "2");
      await task.printed(" is the leader");
      const { code, stderr } = await dkv(addresses()[1]!, "put", "a", "1");
      assertEquals(code, 0, stderr);
      const created = await dkv(addresses()[1]!, "database", "create", "shop");
      assertEquals(created.code, 0, created.stderr);
      task.terminate();
      assertEquals(await task.code(), 0, task.output);
      assertMatch(task.output, /became leader database=\S+ group=/);
      const count = (regexp: RegExp) => task.output.match(regexp)?.length;
      assertEquals(
        count(/ is the leader \(/g),
        count(/became leader term=\d+ cause=/gm),
        `the leader of "shop" isn't the leader of the cluster:\n${task.output}`,
      );
    }
    await using task = clusterTask(path, data, "--nodes", "3");
    await task.printed("all nodes are listening");
    await eventually("the new node votes", async () => {
      const { out } = await runHere(["status", `--endpoints=${addresses()}`]);
      return out.includes("survives the loss of 1 node");
    });
    const { stdout } = await dkv(addresses()[2]!, "get", "a");
    assertEquals(stdout, "1", task.output);
  },
);

needs(
  CLUSTER_NEEDS,
  "cluster task: a node that was restarted by hand counts as running",
  async () => {
    await using dir = await tempDir();
    const nodes = freeNodes();
    await using task = clusterTask(writeConfig(dir, nodes), `${dir.path}/data`);
    const killed: string[] = [];
    const first = await killLeader(task, killed);
    assertMatch(first, /2 of 3 nodes are running/);
    // The launcher would not see the restarted node become the leader, so another node goes first.
    await nextLeader(task, killed);
    const [, command = ""] = first.match(/Restart it with: deno (.*)/) ?? [];
    await using restarted = new ClusterTask(Deno.execPath(), {
      args: command.split(" "),
      cwd: ROOT,
    });
    await restarted.printed(LISTENING);
    assertMatch(await killLeader(task, killed), /2 of 3 nodes are running/);
  },
);

needs(
  CLUSTER_NEEDS,
  "cluster task: a node that nobody has restarted doesn't count as running",
  async () => {
    await using dir = await tempDir();
    await using task = clusterTask(
      writeConfig(dir, freeNodes()),
      `${dir.path}/data`,
    );
    const killed: string[] = [];
    await killLeader(task, killed);
    assertMatch(await killLeader(task, killed), /1 of 3 nodes .* unavailable/);
  },
);

needs(
  CLUSTER_NEEDS,
  "cluster task: a node whose port is in use reports it in one line, and all nodes stop",
  async () => {
    await using dir = await tempDir();
    const nodes = freeNodes();
    const path = writeConfig(dir, nodes);
    const port = Number(nodes[0]?.address.split(":")[1]);
    using _taken = Deno.listen({ hostname: "127.0.0.1", port });
    await using task = clusterTask(path, `${dir.path}/data`);
    await task.printed("Cannot listen");
    const lines = task.output.split("\n").filter((line) =>
      line.startsWith("node1 │")
    );
    assertEquals(lines, [
      `node1 │ dkv: Cannot listen on 127.0.0.1:${port}: another process uses this address. Stop it, or change the address in the configuration (CONFIG_INVALID)`,
    ]);
    await eventually("the end of the task", () => task.exit !== null);
    assertEquals(await task.code(), 1, task.output);
    assertMatch(task.lines.at(-1)!, new RegExp(`port ${port}.*--config`));
    await portsClosed(nodes.slice(1).map(({ address }) => address));

    // As the message advises, with the data that the other nodes have left.
    writeConfig(dir, freeNodes());
    await using moved = clusterTask(path, `${dir.path}/data`);
    await moved.printed(" is the leader");
  },
);

needs(
  CLUSTER_NEEDS,
  "cluster task: a failed download and a mistyped option are reported, and no node starts",
  async () => {
    await using dir = await tempDir();
    const task = (env: Record<string, string>, ...args: string[]) =>
      outcomeOf(["task", "-q", "cluster", "--", ...args], { env });
    const proxy = "http://127.0.0.1:1";
    const noNetwork = {
      ...{ DENO_DIR: `${dir.path}/cache`, NO_PROXY: "", no_proxy: "" },
      ...{ HTTPS_PROXY: proxy, https_proxy: proxy },
      ...{ HTTP_PROXY: proxy, http_proxy: proxy },
    };
    const [offline, offlineTypo] = await Promise.all([
      task(noNetwork, "--data", `${dir.path}/data`),
      task(noNetwork, "--dta"),
    ]);
    assertEquals(offlineTypo.code, 2, offlineTypo.stderr);
    assertMatch(offlineTypo.stderr, /no option --dta/);
    assertEquals([offline.code, offline.stdout], [1, ""]);
    assertMatch(
      offline.stderr,
      /^dkv: Cannot fetch packages: .*error sending request.*\. Behind a company proxy, set DENO_TLS_CA_STORE=system \(UNREACHABLE\)\n$/,
    );
    const typo = await task({}, "--dta", `${dir.path}/data`);
    assertEquals([typo.code, typo.stdout], [2, ""]);
    assertMatch(typo.stderr, /no option --dta; did you mean --data/);
  },
);

needs(
  CLUSTER_NEEDS,
  "cluster task: each variable of a node reaches the nodes, or is refused",
  async () => {
    await using dir = await tempDir();
    const [address, http] = freeAddresses(2);
    const origin = "http://localhost:3000";
    const env = {
      DKV_CONFIG: writeConfig(dir, [{ id: "node1", address, http }]),
      DKV_DATA: `${dir.path}/data`,
      DKV_HTTP_ORIGINS: origin,
      DKV_SETTINGS: "tickMs=20",
    };
    const args = ["task", "-q", "cluster", "--", "--nodes", "1"];
    const refused = await outcomeOf(args, {
      env: { ...env, DKV_ZONE: "a", DKV_LISTEN: "127.0.0.1:1" },
    });
    assertEquals(refused.code, 2);
    assertMatch(refused.stderr, /cannot pass DKV_LISTEN, DKV_ZONE on/);

    await using task = new ClusterTask(Deno.execPath(), {
      args,
      cwd: ROOT,
      env,
    });
    await task.printed(" is the leader");
    const preflight = await fetch(`http://${http}/kvstore.v1.KeyValue/Get`, {
      method: "OPTIONS",
      headers: { origin, "access-control-request-method": "POST" },
    });
    await preflight.body?.cancel();
    assertEquals(preflight.headers.get("access-control-allow-origin"), origin);

    const [, pid] = task.output.match(/\(process (\d+)\)/)!;
    await outcomeOf(["eval", `Deno.kill(${pid}, "SIGKILL")`]);
    await task.printed(` --http-origins=${origin} --settings=tickMs=20\n`);
  },
);

for (const task of ["cluster", "node --id node1"]) {
  terminalTest(`task ${task}: Ctrl-C still works after Ctrl-Z`, async () => {
    await using dir = await tempDir();
    const nodes = freeNodes().slice(0, 1);
    const terminal = new Terminal("bash --norc -i", {
      DKV_CONFIG: writeConfig(dir, nodes),
      DKV_DATA: `${dir.path}/data`,
      HISTFILE: "/dev/null",
    });
    await terminal.type(`deno task ${task}; exit\n`, /became leader/);
    await terminal.type("\x1a", /\^Z/);
    await terminal.interrupt();
    await portsClosed(nodes.map(({ address }) => address));
    assertEquals((await terminal.end()).code, 0);
  });
}

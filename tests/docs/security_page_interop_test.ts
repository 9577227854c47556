/** Does what docs/security.md tells an administrator to do, in the same order. */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { eventually } from "../harness/cluster.ts";
import { clusterTask, freeNodes } from "../harness/cluster_task.ts";
import { run } from "../harness/dkv.ts";
import { CLUSTER_NEEDS, needs, ROOT, tempDir } from "../harness/needs.ts";
import { outcomeOf } from "../harness/outcome.ts";
import { missingProgram } from "../harness/programs.ts";
import { blocksOf, wordsOf } from "../harness/markdown.ts";

/** Commands until three nodes use TLS and the administrator has connected. */
const SETUP_COMMANDS_MAX = 4;

/** Runs a command of the page with more arguments, and returns its output. */
async function dkv(line: string, more: readonly string[]): Promise<string> {
  const [, input, command = line] = line.match(/^echo "(.*)" \| (.*)$/) ??
    [];
  const words = wordsOf(command.replace("deno task dkv --", "dkv"));
  assertEquals(words[0], "dkv", line);
  const result = await run([...words.slice(1), ...more], {
    ...(input !== undefined && { input: `${input}\n` }),
  });
  if (result.code !== 0) throw new Error(`${line}: ${result.err}`);
  return result.out;
}

/** Runs the page's command for etcdctl, and then one as the administrator in `certs`. */
async function checkEtcdctl(line: string, certs: string): Promise<void> {
  const [command = "", ...args] = wordsOf(line.replace("\\\n", ""));
  const put = await outcomeOf(args, { command, env: { ETCDCTL_API: "3" } });
  assertEquals(put.stdout, "OK\n", put.stderr);
  // With `--cluster`, it connects to the addresses that the node returns.
  const identity = ["--cert", "client.crt", "--key", "client.key"]
    .map((one) => one.startsWith("--") ? one : `${certs}/admin/${one}`);
  const connection = args.slice(0, args.indexOf("--user"));
  const all = await outcomeOf(
    [...connection, ...identity, "endpoint", "health", "--cluster"],
    { command, env: { ETCDCTL_API: "3" } },
  );
  assertEquals(all.code, 0, all.stderr);
}

needs(
  [...CLUSTER_NEEDS, "run"],
  "security: the commands and the program of docs/security.md work",
  async () => {
    await using dir = await tempDir();
    const page = Deno.readTextFileSync(`${ROOT}docs/security.md`);
    const certs = `${dir.path}/data/certs`;
    const nodes = freeNodes();
    const endpoints = nodes.map(({ address }) => address).join();
    const config = `${dir.path}/nodes.json`;
    await Deno.writeTextFile(config, JSON.stringify({ cluster: "c", nodes }));
    const [
      setup = "",
      users = "",
      etcdctl = "",
      oneDatabase = "",
    ] = blocksOf(page, "sh");

    const admin = ["--certs", `${certs}/admin`, "--endpoints", endpoints];

    const commands = setup.trimEnd().split("\n");
    assert(commands.length <= SETUP_COMMANDS_MAX, setup);
    const [init = "", start, status = ""] = commands;
    await dkv(init, ["--certs", certs, "--config", config]);
    assertEquals(start, "deno task cluster");
    await using task = clusterTask(config, `${dir.path}/data`);
    await task.printed(" is the leader");
    await eventually(
      "all nodes are ready",
      async () => (await dkv(status, admin)).includes("survives the loss of 1"),
    );

    for (const line of users.trimEnd().split("\n")) await dkv(line, admin);
    const path = `${dir.path}/program.ts`;
    const local = (text: string) =>
      text.replaceAll("data/certs", certs)
        .replaceAll("127.0.0.1:50051", nodes[0]!.address);
    for (const program of blocksOf(page, "ts")) {
      await Deno.writeTextFile(
        path,
        local(program).replace("@dkv/client", `${ROOT}mod.ts`),
      );
      const flags = ["--allow-net", "--allow-read", "--allow-env"];
      const outcome = await outcomeOf(["run", "-q", "--lock", ...flags, path]);
      assertEquals(outcome.code, 0, outcome.stderr);
    }
    assertStringIncludes(
      await dkv("dkv get orders/1", admin),
      "two pizzas",
    );

    for (const line of oneDatabase.trimEnd().split("\n")) {
      await dkv(line, admin);
    }
    const bob = [
      ...["--user", "bob", "--certs", `${certs}/ca`, "--endpoints", endpoints],
    ];
    const [, password = ""] = oneDatabase.match(/^echo "(.*)"/m) ?? [];
    const put = async (...more: string[]) =>
      await run(["put", "17", "1 pear", ...bob, ...more], {
        env: { DKV_PASSWORD: password },
      });
    assertEquals((await put()).out, "revision 2, version 1\n");
    assertStringIncludes(
      (await put("--database", "default")).err,
      "User bob has no permission to write",
    );

    if (missingProgram("etcdctl") === null) {
      await checkEtcdctl(local(etcdctl), certs);
    }
  },
);

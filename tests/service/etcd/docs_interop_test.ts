/** The commands and programs in docs/etcd.md work, with the output that is shown. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { TestCluster } from "../../harness/cluster.ts";
import { CLUSTER_NEEDS, needs } from "../../harness/needs.ts";
import { cannotFetch, outcomeOf, outputOf } from "../../harness/outcome.ts";
import { programTest } from "../../harness/programs.ts";
import { blocksOf, commandsOf } from "../../harness/markdown.ts";

const PAGE = new URL("../../../docs/etcd.md", import.meta.url);
/** An address that no node of the cluster has. */
const NEW_ADDRESS = "127.0.0.1:50054";

/** The page, with the addresses of a cluster. */
function pageFor(cluster: TestCluster): string {
  return Deno.readTextFileSync(PAGE).replace(
    /127\.0\.0\.1:5005([123])/g,
    (_, number) => cluster.address(`node${number}`),
  );
}

programTest(
  ["etcdctl", "curl"],
  "docs/etcd.md: the commands work",
  async () => {
    await using cluster = await TestCluster.start({
      allowedPeers: [NEW_ADDRESS],
    });
    const env: Record<string, string> = {};
    const commands = commandsOf(pageFor(cluster));
    assert(commands.length > 0);
    for (const { line, words: [program, ...args], output } of commands) {
      if (program === "export") {
        const [name = "", value = ""] = (args[0] ?? "").split("=");
        env[name] = value;
        continue;
      }
      assert(program === "etcdctl" || program === "curl", line);
      const out = await outputOf(args, { command: program, env });
      // In the output that the page shows, `…` stands for any text in a line.
      const shown = output.trimEnd().split("…").map(RegExp.escape).join(".*");
      if (shown !== "") assertMatch(out.trimEnd(), new RegExp(`^${shown}$`));
    }
  },
);

needs(
  CLUSTER_NEEDS,
  "docs/etcd.md: the program with etcd3 works",
  async (t) => {
    const config = [
      "-q",
      "--config=tests/projects/etcd3/deno.json",
      "--frozen",
    ];
    const cached = await outcomeOf([
      "cache",
      ...config,
      "tests/projects/etcd3/program.ts",
    ]);
    if (await cannotFetch(t, cached)) return;
    await using cluster = await TestCluster.start({ inProcess: true });
    const [program = ""] = blocksOf(pageFor(cluster), "js");
    const path = cluster.path("program.ts");
    await Deno.writeTextFile(path, program);
    assertEquals(await outputOf(["run", ...config, "-A", path]), "hello\n");
  },
);

/** A project that has only the `deno.json` of docs/runtimes.md, and a colleague's clone of it. */

import { assertEquals, assertMatch } from "@std/assert";
import { assertNotLogged } from "../harness/absent_lines.ts";
import { ClusterTask, freeNodes } from "../harness/cluster_task.ts";
import { blocksOf } from "../harness/markdown.ts";
import { CLUSTER_NEEDS, needs, ROOT, tempDir } from "../harness/needs.ts";
import { cloneWithShop, createCheckout, runIn } from "./shared_project.ts";

const read = (page: string) => Deno.readTextFileSync(ROOT + page);

/** Starts a single node with the project's task, and runs the tutorial's first program. */
async function tryOneNode(project: string): Promise<void> {
  const nodes = freeNodes();
  const { address } = nodes[0]!;
  const config = `${project}/../nodes.json`;
  Deno.writeTextFileSync(config, JSON.stringify({ cluster: "dkv", nodes }));
  await using cluster = new ClusterTask(Deno.execPath(), {
    args: ["task", "cluster", "--nodes", "1", "--config", config],
    cwd: project,
  });
  await cluster.printed("in another terminal, try");
  assertMatch(cluster.output, /starting 1 node with/);
  assertNotLogged(cluster.lines, "tolerates no failure");

  const [app = ""] = blocksOf(read("docs/tutorial.md"), "js");
  Deno.writeTextFileSync(
    `${project}/app.ts`,
    'import "@dkv/client/admin";\n' +
      app.replace("connect()", `connect("${address}")`),
  );
  const script = `deno run --check --allow-net --allow-env='DKV_*' app.ts
    deno task dkv -- get seats/14C --endpoints ${address}`;
  assertEquals((await runIn(project, script)).trim(), "reserved\nann");

  // A backup in vendor/ would be committed without anyone noticing.
  await runIn(project, `deno task dkv backup shop.bak --endpoints ${address}`);
  assertEquals(await runIn(project, "find . -name shop.bak"), "./shop.bak\n");
  Deno.removeSync(`${project}/shop.bak`);
}

needs(
  CLUSTER_NEEDS,
  "docs: a plain Deno project works, and its clone passes without the checkout",
  async () => {
    await using dir = await tempDir();
    const project = `${dir.path}/project`;
    Deno.mkdirSync(project);
    await createCheckout(project);
    const [, page = ""] = read("docs/runtimes.md").split("## A Deno project");
    await runIn(project, blocksOf(page, "sh")[0]!);
    Deno.writeTextFileSync(`${project}/deno.json`, blocksOf(page, "json")[0]!);
    await tryOneNode(project);

    const [, testing = ""] = read("docs/guide.md").split(
      "## Test your program",
    );
    Deno.writeTextFileSync(
      `${project}/seat_test.ts`,
      blocksOf(testing, "ts")[0]!,
    );
    await runIn(project, "deno add npm:zod");
    await runIn(project, "rm -rf CHECKOUT");
    const clone = await cloneWithShop(project);
    assertMatch(await runIn(clone, "deno test --allow-all"), /\b2 passed/);
  },
);

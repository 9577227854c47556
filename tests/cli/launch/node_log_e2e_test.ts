/** Real nodes whose log can't be written. */

import { assertEquals, assertGreater, assertStringIncludes } from "@std/assert";
import { readConfig } from "../../../base/config.ts";
import { NodeProcess } from "../../../cli/launch/launcher.ts";
import { connect, startNode } from "../../../mod.ts";
import { eventually } from "../../harness/cluster.ts";
import { CLUSTER_NEEDS, needs, ROOT, tempDir } from "../../harness/needs.ts";
import { freeAddresses } from "../../harness/ports.ts";

/** Commands of the shell that redirect standard error. `$0` is a free path. */
const FULL_DISK = "exec 2>/dev/full";
const CLOSED_PIPE = 'mkfifo "$0"; exec 3<>"$0" 2>"$0" 3<&-';
const FULL_PIPE =
  'mkfifo "$0"; exec 2<>"$0"; dd if=/dev/zero of="$0" oflag=nonblock 2>/dev/null';

/** Checks that a node serves clients, and returns how many lines it has dropped. */
async function use(address: string): Promise<number> {
  await using kv = await eventually("the node serves", () => connect(address));
  await kv.put("a", "1");
  assertEquals((await kv.get("a"))?.text(), "1");
  const metrics = await (await fetch(`http://${address}/metrics`)).text();
  return Number(metrics.match(/^dkv_log_lines_dropped_total (\d+)/m)?.[1]);
}

function nodeTest(
  name: string,
  redirect: string,
  test: (node: NodeProcess, droppedLines: number) => Promise<void>,
): void {
  needs(CLUSTER_NEEDS, `node log: ${name}`, async () => {
    await using dir = await tempDir();
    const [address = ""] = freeAddresses(1), path = `${dir.path}/nodes.json`;
    const nodes = [{ id: "n", address }];
    Deno.writeTextFileSync(path, JSON.stringify({ cluster: "test", nodes }));
    await using node = new NodeProcess({
      id: "n",
      config: readConfig(path),
      dataDir: `${dir.path}/data`,
      program: `${ROOT}tests/harness/crashing_node.ts`,
      wrapper: ["bash", "-c", `${redirect}; exec "$@"`, `${dir.path}/pipe`],
    });
    await test(node, await use(address));
  });
}

async function crash(node: NodeProcess): Promise<void> {
  node.kill("SIGUSR2");
  await eventually("the node exits", () => node.exit !== null);
  assertEquals(node.exit?.code, 1);
}

for (
  const [name, redirect] of [
    ["full disk", FULL_DISK],
    ["closed pipe", CLOSED_PIPE],
  ] as const
) {
  nodeTest(
    `with a ${name}, a node serves, counts and stops`,
    redirect,
    async (node, droppedLines) => {
      assertGreater(droppedLines, 0);
      assertEquals((await node.stop()).code, 0);
    },
  );
}

nodeTest(
  "with a full pipe, a node serves and stops",
  FULL_PIPE,
  async (node) => {
    assertEquals((await node.stop()).code, 0);
  },
);

nodeTest("with a full pipe, a node exits after a crash", FULL_PIPE, crash);

nodeTest(
  "the last lines tell why a node has crashed",
  "true",
  async (node, droppedLines) => {
    assertEquals(droppedLines, 0);
    await crash(node);
    assertStringIncludes(node.output, "node stops: defect");
    assertStringIncludes(node.output, "Uncaught Error: a defect of the test");
  },
);

needs(
  CLUSTER_NEEDS,
  "node log: an embedded node outlives a callback that throws or rejects",
  async () => {
    await using dir = await tempDir();
    const [address = ""] = freeAddresses(1);
    let calls = 0;
    await using node = await startNode({
      id: "n",
      nodes: [{ id: "n", address }],
      directory: dir.path,
      log() {
        if (++calls % 2 === 0) throw new Error("thrown");
        return Promise.reject(new Error("rejected"));
      },
    });
    assertGreater(await use(address), 1);
    await node.stop();
    assertEquals(await node.ended, undefined);
  },
);

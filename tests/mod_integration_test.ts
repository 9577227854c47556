/** Nodes that `startNode` runs inside the test's process. */

import { assertEquals, assertLess, assertRejects } from "@std/assert";
import { DkvError } from "../base/errors.ts";
import { MIB } from "../base/limits.ts";
import { fileBytes } from "../cluster/disk/free_space.ts";
import { connect, startNode, type StartNodeOptions } from "../mod.ts";
import { CLUSTER_NEEDS, needs, tempDir } from "./harness/needs.ts";

const timeoutMs = 60_000;

needs(
  CLUSTER_NEEDS,
  "startNode: a directory is enough for a single node that keeps its data",
  async () => {
    await using dir = await tempDir();
    for (const starts of [1, 2]) {
      await using node = await startNode({ directory: `${dir.path}/data` });
      await using kv = await connect(node.address, { timeoutMs });
      assertEquals(await kv.increment("starts"), starts);
    }
  },
);

needs(
  CLUSTER_NEEDS,
  "startNode: a second call of stop waits for the end, too",
  async () => {
    await using dir = await tempDir();
    const node = await startNode({ directory: `${dir.path}/data` });
    const first = node.stop();
    await node.stop();
    assertEquals(await Promise.race([node.ended, "running"]), undefined);
    await first;
  },
);

needs(
  CLUSTER_NEEDS,
  "startNode: incomplete options start no node",
  async () => {
    await using dir = await tempDir();
    const directory = `${dir.path}/data`;
    const nodes = [{ id: "node1", address: "127.0.0.1:1" }];
    for (
      const [options, text] of [
        [{}, "`directory`"],
        [{ directory: "" }, "`directory`"],
        [{ directory, id: "node1" }, "nodes"],
        [{ directory, nodes }, "node1"],
      ] as const
    ) {
      await assertRejects(
        () => startNode(options as StartNodeOptions),
        DkvError,
        text,
      );
    }
    assertEquals([...Deno.readDirSync(dir.path)], []);
  },
);

needs(
  CLUSTER_NEEDS,
  "startNode: a temporary node sets no disk space aside",
  async () => {
    await using dir = await tempDir();
    using cleanup = new DisposableStack();
    const { makeTempDir } = Deno;
    cleanup.defer(() => Deno.makeTempDir = makeTempDir);
    let directory = "";
    Deno.makeTempDir = async () =>
      directory = await makeTempDir({ dir: dir.path });
    await using node = await startNode();
    await using kv = await connect(node.address, { timeoutMs });
    await kv.put("seat/12A", "ann");
    const sizes = [...Deno.readDirSync(directory)].map(({ name }) =>
      fileBytes(`${directory}/${name}`)
    );
    assertLess(sizes.reduce((sum, bytes) => sum + bytes), 4 * MIB);
  },
);

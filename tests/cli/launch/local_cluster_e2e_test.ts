/** `--nodes` of `deno task cluster`, without processes. */

import { assertEquals, assertThrows } from "@std/assert";
import { parseConfig, readConfig } from "../../../base/config.ts";
import { DkvError } from "../../../base/errors.ts";
import { localConfig } from "../../../cli/launch/local_cluster.ts";
import { needs, tempDir } from "../../harness/needs.ts";

const FILE = {
  cluster: "local",
  nodes: [
    { id: "node1", address: "127.0.0.1:50051", http: "127.0.0.1:8051" },
    { id: "node2", address: "127.0.0.1:50052", http: "127.0.0.1:8052" },
  ],
  settings: { tickMs: 20 },
};

needs(
  ["read", "write"],
  "local cluster: gets more nodes on the next free ports, and keeps them",
  async () => {
    await using dir = await tempDir();
    const path = `${dir.path}/config.json`;
    Deno.writeTextFileSync(path, JSON.stringify(FILE));
    const config = readConfig(path);
    const data = `${dir.path}/data`;
    Deno.mkdirSync(data);
    const start = (count: number | null, taken: readonly number[] = []) =>
      localConfig(config, {
        data,
        count,
        isFree: (port) => !taken.includes(port),
      });
    assertEquals(start(null), config);
    const four = start(4, [50053]);
    assertEquals(
      four.nodes.map(({ id, address, http }) => [id, address, http?.address]),
      [
        ["node1", "127.0.0.1:50051", "127.0.0.1:8051"],
        ["node2", "127.0.0.1:50052", "127.0.0.1:8052"],
        ["node3", "127.0.0.1:50054", "127.0.0.1:8053"],
        ["node4", "127.0.0.1:50055", "127.0.0.1:8054"],
      ],
    );
    assertEquals(four.settings.tickMs, 20);
    // Running nodes use their own ports.
    const busy = [50051, 50052, 50054, 50055];
    assertEquals(start(null, busy).nodes, four.nodes);
    const five = start(5, busy);
    assertEquals(five.nodes.slice(0, 4), four.nodes);
    assertEquals(five.nodes[4]?.address, "127.0.0.1:50056");
    for (const id of ["node1", "node4"]) Deno.mkdirSync(`${data}/${id}`);
    assertEquals(start(4).nodes.length, 4);
    assertThrows(() => start(3), DkvError, "must be at least 4");
    assertThrows(() => start(65), DkvError, "from 1 to 64");
    assertEquals(parseConfig(Deno.readTextFileSync(path), path), config);
  },
);

/** The program in `examples/python/`, with the commands and the output in `examples/README.md`. */

import { assert, assertEquals } from "@std/assert";
import { connect } from "../../client/client.ts";
import { ONE_NODE, TestCluster } from "../harness/cluster.ts";
import { blocksOf } from "../harness/markdown.ts";
import { ROOT } from "../harness/needs.ts";
import { programTest, run } from "../harness/programs.ts";

const PROTOC = "python-grpc-tools-protoc";
/** Makes `python` the Python that has the package grpcio-tools, in place of `pip install`. */
const ACTIVATE = `PATH=$(dirname "$(command -v ${PROTOC})"):$PATH`;

programTest(
  ["bash", PROTOC],
  "examples: a program in Python enqueues, listens and queries an index",
  async () => {
    await using cluster = await TestCluster.start(ONE_NODE);
    const cwd = cluster.path("examples/python");
    Deno.mkdirSync(cwd, { recursive: true });
    Deno.mkdirSync(cluster.path("proto"));
    for (const file of ["examples/python/orders.py", "proto/kvstore.proto"]) {
      Deno.copyFileSync(ROOT + file, cluster.path(file));
    }
    const page = Deno.readTextFileSync(`${ROOT}examples/README.md`);
    const section = page.slice(page.indexOf("## Python"));
    const script = blocksOf(section, "sh")[0]!
      .replace("pip install grpcio-tools", ACTIVATE)
      .replace("127.0.0.1:50051", cluster.address("node1"));

    const { success, stdout, stderr } = await run("bash", ["-ec", script], {
      cwd,
    });
    assert(success, stderr);
    assertEquals(stdout.trim(), blocksOf(section, "text")[0]!.trim());
    await using kv = await connect(cluster.addresses);
    const { ready, running, delayed } = await kv.queue("receipts").status();
    assertEquals([ready, running, delayed], [0, 0, 0]);
  },
);

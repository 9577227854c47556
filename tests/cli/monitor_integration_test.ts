import { assertEquals, assertLess, assertStringIncludes } from "@std/assert";
import { withoutUnusedDefaults } from "../../cli/monitor.ts";
import { UNREACHABLE } from "../../client/admin/cluster_summary.ts";
import { SUMMARY_WARNING } from "../../client/admin/warnings.ts";
import { Client, connect } from "../../client/client.ts";
import { LateLoginError } from "../../client/transport/retry.ts";
import { DEFAULT_ENDPOINTS } from "../../client/transport/addresses.ts";
import { clusterTest, eventually, ONE_NODE } from "../harness/cluster.ts";
import { CommandLine } from "./command_line.ts";

clusterTest(
  "status: a single node for development gets no warning, and no rows of absent nodes",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses);
    await kv.put("key", "value");
    const address = cluster.address("node1");
    const row = { address, status: await kv.status(address) };
    assertEquals(SUMMARY_WARNING.lines([row]), []);

    const countRows = (addresses: string) =>
      withoutUnusedDefaults(
        addresses.split(",").map((address, at) =>
          at === 0 ? { ...row, address } : { address, error: UNREACHABLE }
        ),
      ).length;
    assertEquals([countRows(DEFAULT_ENDPOINTS), countRows("a:1,b:1")], [1, 2]);
  },
);

clusterTest(
  "status: a cluster that has shrunk to a single node gets a warning",
  { inProcess: true },
  async (cluster) => {
    const address = cluster.address("node1");
    for (const id of ["node3", "node2"]) {
      const { code, err } = await new CommandLine(cluster).run(
        `member remove ${id}`,
      );
      assertEquals(code, 0, err);
    }
    await using kv = await connect(address);
    const status = await eventually("node1 is alone", async () => {
      const status = await kv.status(address);
      return status.memberCount === 1 && status.notReady === "" && status;
    });
    assertEquals(SUMMARY_WARNING.lines([{ address, status }]), [
      "cannot lose another node: only 1 node can vote",
    ]);
  },
);

clusterTest(
  "status: --wait outlasts a login that is late",
  ONE_NODE,
  async (cluster) => {
    const { status } = Client.prototype;
    let failures = 2;
    Client.prototype.status = function (address, options) {
      if (address === undefined || failures-- <= 0) {
        return status.call(this, address, options);
      }
      return Promise.reject(new LateLoginError(address, new Error("timeout")));
    };
    try {
      const dkv = new CommandLine(cluster);
      await dkv.exits("status", 4, /the login hasn't ended in time/);
      failures = 2;
      const { code, err } = await dkv.run("status --wait");
      assertEquals(code, 0, err);
      assertStringIncludes(err, "waiting: the login takes long");
    } finally {
      Client.prototype.status = status;
    }
  },
);

clusterTest(
  "status: the size of a node is the sum of the sizes of its databases",
  ONE_NODE,
  async (cluster) => {
    const dkv = new CommandLine(cluster);
    await dkv.prints("database create a");
    await using kv = await cluster.connectTo("node1", { database: "a" });
    await kv.put("large/1", "x".repeat(500_000));
    await dkv.prints("reclaim --prefix large/ --yes --database a");
    const { diskBytes, dataBytes } = await eventually(
      "the sizes agree",
      async () => {
        const status = await kv.status();
        const sizes = (await kv.databases.list()).databases
          .map(({ shards, quotaBytes }) => quotaBytes ?? shards[0]!.bytes);
        return status.dataBytes === sizes[0]! + sizes[1]! && status;
      },
    );
    assertLess(dataBytes!, diskBytes);
    await dkv.prints("status", /^node1 .* [1-4]\d\d kiB /m);
  },
);

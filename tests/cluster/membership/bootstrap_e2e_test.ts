/** Checks with real nodes how they start: the simulator tries many more orders. */

import { assertEquals, assertStringIncludes, fail } from "@std/assert";
import { EtcdClient } from "../../service/etcd/client.ts";
import { run, runOn } from "../../harness/dkv.ts";
import { bytes } from "../../harness/load.ts";
import {
  clusterTest,
  eventually,
  eventuallyMatches,
  type TestCluster,
} from "../../harness/cluster.ts";

const PUT = { key: bytes("a"), value: bytes("1") };
const WAIT_MS = 20_000;

/** The error of a node that must refuse to start, or its log if it stops soon afterwards. */
async function refusal(cluster: TestCluster, id: string): Promise<string> {
  const error = await cluster.restart(id).then(() => "", String);
  await eventually(`${id} stops`, () => !cluster.running().includes(id));
  assertEquals((await cluster.stop(id)).code, 1);
  return [error, ...cluster.linesOf(id)].join("\n");
}

async function remove(cluster: TestCluster, id: string): Promise<void> {
  using client = await EtcdClient.open(cluster.address("node1"));
  const members = await client.members();
  const { ID } = members.find(({ name }) => name === id)!;
  await client.call("Cluster.MemberRemove", { ID });
}

async function hasValue(cluster: TestCluster, id: string): Promise<void> {
  await eventually(`${id} has the value`, async () => {
    const { key } = PUT;
    const { entry } = await cluster.call<{ entry: { value: Uint8Array } }>(
      id,
      "KeyValue.Get",
      { key },
    );
    return new TextDecoder().decode(entry.value) === "1";
  });
}

clusterTest(
  "bootstrap: two nodes that lost their disks bootstrap no second cluster",
  { inProcess: true },
  async (cluster) => {
    await cluster.call("node1", "KeyValue.Put", PUT, { timeoutMs: WAIT_MS });
    await hasValue(cluster, "node1");
    for (const id of ["node2", "node3"]) {
      await cluster.stop(id);
      await Deno.rename(cluster.dataDir(id), `${cluster.dataDir(id)}-lost`);
    }
    await Promise.all(["node2", "node3"].map((id) => cluster.restart(id)));
    const said = "waiting for an operator: node2 and node3 lost the data";
    for (const id of ["node2", "node3"]) {
      await cluster.logLine(id, said);
      // It gives another reason while one of the others is slow to answer.
      const refusal = await eventuallyMatches(
        () =>
          cluster.call(id, "KeyValue.Put", PUT).then(
            () => fail(`${id} accepts writes`),
            String,
          ),
        new RegExp(said),
      );
      assertStringIncludes(refusal, "--data DIR…");
    }
    const health = (id: string) => async () => {
      const { status, text } = await cluster.page(id, "/health");
      return `${status} ${text}`;
    };
    await eventuallyMatches(health("node2"), /^503 .*lost the data/);
    await eventuallyMatches(
      health("node1"),
      /^503 .*(lost the data|no majority)/,
    );
    for (const name of ["dkv_ready", "etcd_server_has_leader"]) {
      assertEquals(await cluster.metric("node2", name), 0, name);
    }
    // The remaining node still serves stale reads.
    const addresses = [cluster.address("node1")];
    const saved = await run(
      ["export", "--allow-stale", "--endpoints", addresses[0]!],
      { net: addresses },
    );
    assertStringIncludes(saved.out, '"key":"a"', saved.err);
    // Not even when the last node with data goes away.
    await cluster.stop("node1");
    for (const id of ["node2", "node3"]) {
      await cluster.logLine(id, "for a node with data");
    }
    await cluster.restart("node1");
    // One of the disks is found again: with it, there is a majority, and the third node joins.
    await cluster.stop("node2");
    await Deno.remove(cluster.dataDir("node2"), { recursive: true });
    await Deno.rename(
      `${cluster.dataDir("node2")}-lost`,
      cluster.dataDir("node2"),
    );
    await cluster.restart("node2");
    await hasValue(cluster, "node3");
    await eventually("node1 lists each node once", async () => {
      const { members } = await cluster.status("node1");
      return members.map(({ nodeId }) => nodeId).sort().join() ===
        cluster.ids.join();
    });
  },
);

clusterTest(
  "bootstrap: an operator can start a cluster without one of its nodes",
  { inProcess: true },
  async (cluster) => {
    // All disks are lost, and node3 doesn't come back.
    for (const id of cluster.ids) await cluster.stop(id);
    for (const id of cluster.ids) {
      await Deno.remove(cluster.dataDir(id), { recursive: true });
    }
    await cluster.restart("node2");
    await cluster.logLine("node2", "waiting for");
    await cluster.restart("node1", ["--without", "node3"]);
    for (const id of cluster.running()) {
      await cluster.logLine(id, "listening on");
    }
    await cluster.call("node1", "KeyValue.Put", PUT, { timeoutMs: WAIT_MS });
    // Without data, it joins later.
    await cluster.restart("node3");
    await hasValue(cluster, "node3");
  },
);

clusterTest(
  "bootstrap: a node that was started with a wrong directory says so, and can go back",
  { inProcess: true },
  async (cluster) => {
    await cluster.call("node1", "KeyValue.Put", PUT, { timeoutMs: WAIT_MS });
    const directory = cluster.dataDir("node3");
    await cluster.stop("node3");
    await Deno.rename(directory, `${directory}-right`);
    await cluster.restart("node3");
    await cluster.logLine("node3", `${directory} has no data of node3`);
    await hasValue(cluster, "node3");
    await cluster.ready("node3"); // It serves reads before it votes.
    await cluster.stop("node3");
    await Deno.rename(directory, `${directory}-wrong`);
    await Deno.rename(`${directory}-right`, directory);
    const output = await refusal(cluster, "node3");
    assertStringIncludes(output, "directory of node3 was replaced");
    await Deno.remove(directory, { recursive: true });
    await cluster.restart("node3");
    await hasValue(cluster, "node3");
  },
);

clusterTest(
  "bootstrap: a node that was removed while it was down, or gets an older copy of its data, stops",
  { nodes: 4, inProcess: true },
  async (cluster) => {
    // The older copy. The others have received acknowledgements since.
    const directory = cluster.dataDir("node4");
    await cluster.stop("node4");
    await cluster.copyData("node4", `${directory}-old`);
    await cluster.restart("node4");
    await cluster.call("node4", "KeyValue.Put", PUT, { timeoutMs: WAIT_MS });
    await cluster.agreed();
    await cluster.stop("node4");
    await Deno.rename(directory, `${directory}-new`);
    await Deno.rename(`${directory}-old`, directory);
    assertStringIncludes(await refusal(cluster, "node4"), "an older copy");
    // It stays refused, even if it is alone.
    assertStringIncludes(await refusal(cluster, "node4"), "an older copy");
    await Deno.remove(directory, { recursive: true });
    await Deno.rename(`${directory}-new`, directory);
    await cluster.restart("node4");
    await cluster.agreed();

    await cluster.stop("node4");
    await cluster.leader();
    await remove(cluster, "node4");
    for (let start = 0; start < 2; start++) {
      const output = await refusal(cluster, "node4");
      assertStringIncludes(output, "node4 was removed from the cluster");
    }
  },
);

clusterTest(
  "bootstrap: an older copy, restored while the nodes with newer data are down, loses a write",
  {},
  async (cluster) => {
    const directory = cluster.dataDir("node3");
    await eventually(
      "node1 leads",
      () =>
        cluster.call("node1", "Cluster.TransferLeadership", {
          nodeId: "node1",
        }),
    );
    await cluster.agreed();
    // node2 must hear nothing from node3 after the copy, or it would recognize the copy as
    // outdated.
    cluster.freeze("node3");
    await cluster.copyData("node3", `${directory}-old`);
    await cluster.kill("node2");
    cluster.thaw("node3");
    await cluster.call("node1", "KeyValue.Put", PUT, { timeoutMs: WAIT_MS });
    await cluster.stop("node3");
    await cluster.stop("node1");
    await Deno.remove(directory, { recursive: true });
    await Deno.rename(`${directory}-old`, directory);
    await Promise.all(["node2", "node3"].map((id) => cluster.restart(id)));
    for (const value of ["1", "2", "3"]) {
      const other = { key: bytes("b"), value: bytes(value) };
      await cluster.call("node2", "KeyValue.Put", other, {
        timeoutMs: WAIT_MS,
      });
    }
    assertEquals((await runOn(cluster, "list")).out, "b\t3\n");
    await cluster.restart("node1");
    await eventually("the status says what happened", async () => {
      const { out } = await runOn(cluster, "status");
      // After an election without node2, both histories have the same terms, and only the hashes
      // differ.
      return /^cannot .*node1 .*(lost acknowledged writes|other data than the majority)/
        .test(out);
    }, WAIT_MS);
  },
);

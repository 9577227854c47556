/** What the members know about removed nodes counts for more than their configuration files. */

import {
  assert,
  assertEquals,
  assertMatch,
  assertNotEquals,
} from "@std/assert";
import { CommandLine } from "../../cli/command_line.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../../harness/cluster.ts";

async function succeeds(dkv: CommandLine, line: string): Promise<void> {
  const { code, err } = await dkv.run(line);
  assertEquals(code, 0, `dkv ${line}: ${err}`);
}

function stops(cluster: TestCluster, id: string) {
  return eventually(`${id} stops`, () => !cluster.running().includes(id));
}

async function restartEmpty(cluster: TestCluster, id: string): Promise<void> {
  await Deno.remove(cluster.dataDir(id), { recursive: true });
  await cluster.restart(id);
}

clusterTest(
  "removed nodes: a removed node stops, gets no certificate, and can be added again",
  { secure: true },
  async (cluster) => {
    const certs = cluster.path("data/certs");
    const dkv = new CommandLine(cluster);
    const asRoot = (line: string) =>
      succeeds(dkv, `${line} --certs ${certs}/admin`);
    const certificateOf = (id: string) =>
      Deno.readTextFileSync(`${certs}/${id}/node.crt`);
    const renewed = async () => {
      const before = cluster.ids.map(certificateOf);
      await succeeds(new CommandLine(), `certs renew --certs ${certs}`);
      return cluster.ids.filter((id, at) => certificateOf(id) !== before[at]);
    };
    await asRoot("member remove node3");
    await stops(cluster, "node3");
    assertEquals(await renewed(), ["node1", "node2"]);

    const old = certificateOf("node3");
    await asRoot(`member add node3 ${cluster.address("node3")}`);
    assertNotEquals(certificateOf("node3"), old);
    await restartEmpty(cluster, "node3");
    await asRoot("status --wait 60s");
    assertEquals(await renewed(), cluster.ids);
  },
);

clusterTest(
  "removed nodes: a node that has missed its removal loses its links, and stops",
  { proxied: true },
  async (cluster) => {
    const leader = await cluster.leader();
    const [missing = "", other = ""] = await cluster.followers();
    cluster.isolate(missing);
    await cluster.call(
      leader,
      "Cluster.ChangeMembers",
      { nodeId: missing, remove: true },
      { timeoutMs: 30_000 },
    );
    cluster.reconnect(missing);
    await stops(cluster, missing);
    const { text } = await cluster.page(leader, "/metrics");
    assertEquals(text.match(/^dkv_peer_connected.*/gm), [
      `dkv_peer_connected{peer="${other}"} 1`,
    ]);
  },
);

clusterTest(
  "removed nodes: a node that has lost its disk finds the members that its file lacks",
  { inProcess: true, spares: 2 },
  async (cluster) => {
    const dkv = new CommandLine(cluster);
    for (const id of ["node4", "node5"]) {
      await succeeds(dkv, `member add ${id} ${await cluster.relocate(id)}`);
      const { code, out } = await dkv.run("status --wait 1s");
      assertEquals(code, 5, "--wait waits for an added node");
      assertMatch(out, new RegExp(`${id} is not started yet`));
      await cluster.restart(id);
      await succeeds(dkv, "status --wait 60s");
      await cluster.ready(id);
    }
    for (const id of ["node2", "node3"]) {
      await succeeds(dkv, `member remove ${id}`);
      await cluster.stop(id);
    }
    await cluster.stop("node1");
    await restartEmpty(cluster, "node1");
    await cluster.ready("node1");
    const { members } = await cluster.status("node1");
    assert(members.some(({ nodeId }) => nodeId === "node5"));
  },
);

/** Nodes are added and moved while the cluster runs. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../harness/cluster.ts";
import { EtcdClient, type Member } from "./etcd/client.ts";

/** More than the log keeps, so that a new node needs a snapshot. */
const WRITES = 60;
const SNAPSHOT_LINE = "sending a snapshot";

clusterTest(
  "membership: a node moves, and one joins that is not in the configuration files",
  { settings: { catchUpEntries: 10 }, spares: 2 },
  async (cluster) => {
    const leader = await cluster.leader();
    const [follower = "", moved = ""] = cluster.ids.filter((id) =>
      id !== leader
    );
    using client = await EtcdClient.open(cluster.address(follower));
    // The configuration file of node4 still has the old address of the moved node.
    const address = await cluster.relocate("node4");
    await move(cluster, { client, moved, leader });
    await write(cluster, { node: leader, count: WRITES });
    await add(cluster, { client, address });
    await eventually(
      "the new node reaches the moved one",
      async () => (await memberOn(cluster, "node4", moved)).connected,
    );
    await restartAll(cluster);
  },
);

clusterTest(
  "membership: a node that was down follows leaders that moved or joined meanwhile",
  { spares: 2, inProcess: true },
  async (cluster) => {
    using client = await EtcdClient.open(cluster.address("node1"));
    const [moved, away] = ["node2", "node3"];
    await cluster.stop(away);
    await cluster.leader();
    const { ID } = named(await client.members(), moved);
    const place = await cluster.relocate(moved);
    await client.call("Cluster.MemberUpdate", {
      ID,
      peerURLs: [`http://${place}`],
    });
    await cluster.stop(moved);
    await cluster.restart(moved);
    await leads(cluster, moved);
    await cluster.restart(away);
    await cluster.agreed();
    await cluster.stop(away);
    const address = await cluster.relocate("node4");
    await cluster.restart("node4");
    const { member } = await client.call("Cluster.MemberAdd", {
      peerURLs: [`http://${address}`],
    }) as unknown as { member: Member };
    await isKnownEverywhere(cluster, { ID: member.ID, address });
    await leads(cluster, "node4");
    await cluster.restart(away);
    await cluster.agreed();
  },
);

async function leads(cluster: TestCluster, target: string): Promise<void> {
  await eventually(`${target} leads`, async () => {
    const { leader } = await cluster.status(target);
    if (leader === target || leader === "") return leader === target;
    await cluster.call(leader, "Cluster.TransferLeadership", {
      nodeId: target,
    });
    return false;
  });
}

/** Sets the new address of a node, then restarts it there. */
async function move(
  cluster: TestCluster,
  { client, moved, leader }: {
    client: EtcdClient;
    moved: string;
    leader: string;
  },
): Promise<void> {
  const { ID } = named(await client.members(), moved);
  const update = (peerURL: string) =>
    client.call("Cluster.MemberUpdate", { ID, peerURLs: [peerURL] });
  await assertRefused(
    () => update(`http://${cluster.address(leader)}`),
    /etcdserver: Peer URLs already exists/,
  );
  await assertRefused(
    () => update("http://nowhere"),
    /member URLs are invalid/,
  );
  await assertRefused(
    () => update("http://127.99.0.1:1"),
    /no permission to connect/,
  );
  const before = cluster.address(moved);
  const address = await cluster.relocate(moved);
  assert(address !== before);
  await update(`http://${address}`);
  // The node still runs at the old address, and logs a warning.
  await cluster.node(moved).waitForLine(
    `expects this node at ${address}`,
    10_000,
  );
  await cluster.stop(moved);
  await cluster.restart(moved);
  for (const id of cluster.running()) {
    if (id === moved) continue;
    await eventually(`${id} reaches ${moved}`, async () => {
      const member = await memberOn(cluster, id, moved);
      return member.connected && member.address === address;
    });
    assertEquals(named(await listOn(cluster, id), moved).peerURLs, [
      `http://${address}`,
    ]);
  }
  await cluster.agreed();
}

/** The others refuse an unknown node until it is invited by address. Then it becomes a voter. */
async function add(
  cluster: TestCluster,
  { client, address }: { client: EtcdClient; address: string },
): Promise<void> {
  const peerURLs = [`http://${address}`];
  await cluster.restart("node4");
  await cluster.node("node4").waitForLine('refuses "node4"', 10_000);
  const { member } = await client.call("Cluster.MemberAdd", {
    peerURLs,
  }) as unknown as { member: Member };
  assertEquals(
    [member.name, member.peerURLs, member.clientURLs],
    ["", peerURLs, []],
  );
  await assertRefused(
    () => client.call("Cluster.MemberAdd", { peerURLs }),
    /etcdserver: Peer URLs already exists/,
  );
  await isKnownEverywhere(cluster, { ID: member.ID, address });
  await cluster.agreed();
  const lines = cluster.ids.flatMap((id) => [...cluster.node(id).lines]);
  assert(lines.some((line) => line.includes(SNAPSHOT_LINE)), "no snapshot");
}

/** All nodes list node4 as a voter, with the member id of its invitation. */
async function isKnownEverywhere(
  cluster: TestCluster,
  { ID, address }: { ID: string; address: string },
): Promise<void> {
  const url = `http://${address}`;
  for (const id of cluster.running()) {
    await eventually(`${id} knows node4`, async () => {
      const one = (await listOn(cluster, id)).find(({ name }) =>
        name === "node4"
      );
      return one !== undefined && !one.isLearner;
    });
    const { ID: number, peerURLs, clientURLs } = named(
      await listOn(cluster, id),
      "node4",
    );
    assertEquals([number, peerURLs, clientURLs], [ID, [url], [url]]);
  }
}

/** The nodes find each other by the addresses on their disks, which most files do not have. */
async function restartAll(cluster: TestCluster): Promise<void> {
  await cluster.killAll();
  for (const id of cluster.ids) await cluster.restart(id);
  for (const id of cluster.ids) {
    await eventually(`${id} reaches all`, async () => {
      const { members } = await cluster.status(id);
      return members.length === 4 && members.every((one) => one.connected);
    });
  }
}

async function assertRefused(
  request: () => Promise<unknown>,
  reason: RegExp,
): Promise<void> {
  const error = await assertRejects(request);
  assert(reason.test(String(error)), String(error));
}

async function write(
  cluster: TestCluster,
  { node, count }: { node: string; count: number },
): Promise<void> {
  const value = new TextEncoder().encode("v");
  for (let i = 0; i < count; i++) {
    const key = new TextEncoder().encode(`key${i}`);
    await eventually(
      "a write",
      () => cluster.call<object>(node, "KeyValue.Put", { key, value }),
    );
  }
}

async function memberOn(cluster: TestCluster, on: string, of: string) {
  const { members } = await cluster.status(on);
  const member = members.find(({ nodeId }) => nodeId === of);
  if (member === undefined) throw new Error(`${on} does not know ${of}`);
  return member;
}

async function listOn(cluster: TestCluster, id: string): Promise<Member[]> {
  using client = await EtcdClient.open(cluster.address(id));
  return await client.members();
}

function named(members: readonly Member[], name: string): Member {
  const member = members.find((one) => one.name === name);
  assert(member !== undefined, `No member ${name}`);
  return member;
}

/** etcd's `Cluster`, `Maintenance`, `Lock` and `Election` services on a real cluster. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { Buffer } from "node:buffer";
import { createHash } from "node:crypto";
import { openBackup } from "../../cluster/backup/open.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../harness/cluster.ts";
import { EtcdClient, type WireMember } from "./client.ts";
import { bytes } from "../harness/load.ts";
import { tempDir } from "../harness/needs.ts";

const PATIENT = { timeoutMs: 20_000 };

clusterTest(
  "etcd: maintenance, locks, elections and changes of members",
  // The leader must stay the same, also if a node stalls on a busy machine.
  { settings: { electionTicksMin: 50, requestTimeoutMs: 10_000 } },
  async (cluster) => {
    const [leader, other] = [await cluster.leader(), ""];
    const follower = cluster.ids.find((id) => id !== leader) ?? other;
    const clients = [
      await EtcdClient.open(cluster.address(follower)),
      await EtcdClient.open(cluster.address(leader)),
    ] as const;
    try {
      await maintenance(clients, leader);
      await snapshot(cluster, { node: follower, client: clients[0] });
      await locks(cluster, clients[0]);
      await elections(cluster, clients[0]);
      await members(cluster, { client: clients[0], leader, follower });
    } finally {
      for (const client of clients) client.close();
    }
  },
);

async function maintenance(
  [client, atLeader]: readonly [EtcdClient, EtcdClient],
  leader: string,
): Promise<void> {
  const { members } = await client.call("Cluster.MemberList") as unknown as {
    members: WireMember[];
  };
  const idOf = new Map(members.map(({ name, ID }) => [name, ID]));
  const status = await client.call("Maintenance.Status");
  assertEquals(status["leader"], idOf.get(leader));
  const hashes = await Promise.all(
    [client, atLeader].map(async (one) =>
      (await one.call("Maintenance.HashKV"))["hash"]
    ),
  );
  assertEquals(hashes[0], hashes[1]);
  const refusal = await assertRejects(() =>
    client.call("Maintenance.MoveLeader", { targetID: idOf.get(leader) })
  );
  assert(/etcdserver: not leader/.test(String(refusal)), String(refusal));
  const auth = await client.call("Auth.AuthStatus");
  assertEquals(auth["enabled"], false);
}

/** A snapshot ends with its digest and contains every write acknowledged before. */
async function snapshot(
  cluster: TestCluster,
  { node, client }: { node: string; client: EtcdClient },
): Promise<void> {
  await cluster.call(node, "KeyValue.Put", { key: name, value: name }, PATIENT);
  const { header } = await cluster.call<{ header: { revision: number } }>(
    node,
    "KeyValue.Delete",
    { key: name },
    PATIENT,
  );
  const blobs: Uint8Array[] = [];
  for await (const { blob } of client.stream("Maintenance.Snapshot")) {
    blobs.push(Buffer.from(blob as string, "latin1"));
  }
  const bytes = Buffer.concat(blobs);
  assertEquals(bytes.length % 512, 32);
  const file = bytes.subarray(0, -32);
  const digest = createHash("sha256").update(file).digest("hex");
  assertEquals(digest, bytes.subarray(-32).toString("hex"));
  await using dir = await tempDir();
  await Deno.writeFile(`${dir.path}/snapshot.db`, bytes);
  const { databases: [main] } = await openBackup(`${dir.path}/snapshot.db`);
  assertEquals(main?.groups[0]?.revision, header.revision);
}

async function grant(cluster: TestCluster, node: string): Promise<string> {
  const { lease } = await cluster.call<{ lease: number | string }>(
    node,
    "KeyValue.Grant",
    { lease: ++leases, ttlMs: 60_000 },
    PATIENT,
  );
  return String(lease);
}

let leases = 1000;

const name = bytes("n");

/** The second client waits for the first; a third one that cancels leaves no key behind. */
async function locks(cluster: TestCluster, client: EtcdClient): Promise<void> {
  const [node = ""] = cluster.ids;
  const [a, b, c] = [
    await grant(cluster, node),
    await grant(cluster, node),
    await grant(cluster, node),
  ];
  const first = await client.call("Lock.Lock", { name, lease: a });
  const third = client.begin("Lock.Lock", { name, lease: c });
  const waiting = client.call("Lock.Lock", { name, lease: b });
  let isHeld = false;
  void waiting.then(() => isHeld = true);
  await eventually("both are in the queue", async () => {
    return (await cluster.status(node)).keys === 3;
  });
  third.cancel();
  assert("error" in await third.outcome);
  await eventually("its key is deleted", async () => {
    return (await cluster.status(node)).keys === 2;
  });
  assert(!isHeld);
  await client.call("Lock.Unlock", { key: bytes(first["key"] as string) });
  const second = await waiting;
  await client.call("Lock.Unlock", {
    key: bytes(second["key"] as string),
  });
  const unknown = await assertRejects(() =>
    client.call("Lock.Lock", { name, lease: "999" })
  );
  assert(/requested lease not found/.test(String(unknown)), String(unknown));
}

async function elections(
  cluster: TestCluster,
  client: EtcdClient,
): Promise<void> {
  const [node = ""] = cluster.ids;
  const none = await assertRejects(() =>
    client.call("Election.Leader", { name })
  );
  assert(/election: no leader/.test(String(none)), String(none));
  const observed: string[] = [];
  const observer = client.stream("Election.Observe", { name });
  observer.on("error", () => {});
  observer.on("data", ({ kv }) => observed.push(kv.value));
  const campaign = async (value: string) => {
    const lease = await grant(cluster, node);
    const { leader } = await client.call("Election.Campaign", {
      name,
      lease,
      value: bytes(value),
    });
    const { key, ...fields } = leader as { key: string; name: string };
    return { ...fields, key: bytes(key), name };
  };
  const first = await campaign("one");
  await client.call("Election.Proclaim", {
    leader: first,
    value: bytes("two"),
  });
  const next = campaign("three");
  await client.call("Election.Resign", { leader: first });
  await next;
  await eventually(
    "the observer sees all values",
    () => observed.includes("three"),
  );
  observer.cancel();
  assertEquals(observed.filter((value) => value !== "one"), ["two", "three"]);
  const late = await assertRejects(() =>
    client.call("Election.Proclaim", { leader: first, value: name })
  );
  assert(/election: not leader/.test(String(late)), String(late));
}

/** A removed node stops. Added again as a learner, it rejoins without its data and is promoted. */
async function members(
  cluster: TestCluster,
  { client, leader, follower }: {
    client: EtcdClient;
    leader: string;
    follower: string;
  },
): Promise<void> {
  const list = async () =>
    (await client.call("Cluster.MemberList", { linearizable: true }))[
      "members"
    ] as WireMember[];
  const target = cluster.ids.find((id) => id !== leader && id !== follower);
  assert(target !== undefined);
  const { ID, peerURLs } = (await list()).find((one) => one.name === target) ??
    { ID: "", peerURLs: [] };
  await client.call("Cluster.MemberRemove", { ID });
  assertEquals((await list()).length, 2);
  await eventually(
    "the removed node stops",
    () => cluster.node(target).exit !== null,
  );
  const unknown = await assertRejects(() =>
    client.call("Cluster.MemberRemove", { ID })
  );
  assert(/etcdserver: member not found/.test(String(unknown)));
  await client.call("Cluster.MemberAdd", { peerURLs, isLearner: true });
  await Deno.remove(cluster.dataDir(target), { recursive: true });
  await cluster.restart(target);
  await eventually(
    "it joins as a learner",
    async () =>
      (await list()).some((one) => one.name === target && one.isLearner),
  );
  await eventually("it is promoted", async () => {
    await client.call("Cluster.MemberPromote", { ID });
    return true;
  });
  assertEquals((await list()).filter(({ isLearner }) => isLearner), []);
}

/** etcd's `Cluster`, `Maintenance`, `Lock` and `Election` services on a real cluster. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../../harness/cluster.ts";
import { EtcdClient } from "./client.ts";
import { bytes } from "../../harness/load.ts";

const name = bytes("n");

function refused(call: Promise<unknown>, text: string): Promise<unknown> {
  return assertRejects(() => call, Error, text);
}

clusterTest(
  "etcd: maintenance, locks, elections and changes of members",
  // The leader must stay the same, also if a node stalls on a busy machine.
  { inProcess: true },
  async (cluster) => {
    const leader = await cluster.leader();
    const [follower = ""] = await cluster.followers();
    using client = await EtcdClient.open(cluster.address(follower));
    using atLeader = await EtcdClient.open(cluster.address(leader));
    await maintenance([client, atLeader], leader);
    await locks(cluster, client);
    await elections(client);
    await members(cluster, { client, leader, follower });
  },
);

async function maintenance(
  [client, atLeader]: readonly [EtcdClient, EtcdClient],
  leader: string,
): Promise<void> {
  const members = await client.members();
  const idOf = new Map(members.map(({ name, ID }) => [name, ID]));
  const status = await client.call("Maintenance.Status");
  assertEquals(status["leader"], idOf.get(leader));
  // The follower must serve a revision that only the leader knows to be committed.
  const { header } = await atLeader.call("KV.Put", { key: name });
  const { revision } = header as { revision: string };
  const hashes = await Promise.all(
    [client, atLeader].map(async (one) =>
      (await one.call("Maintenance.HashKV", { revision }))["hash"]
    ),
  );
  assertEquals(hashes[0], hashes[1]);
  await client.call("KV.DeleteRange", { key: name });
  await refused(
    client.call("Maintenance.MoveLeader", { targetID: idOf.get(leader) }),
    "etcdserver: not leader",
  );
  const auth = await client.call("Auth.AuthStatus");
  assertEquals(auth["enabled"], false);
}

async function grant(client: EtcdClient): Promise<unknown> {
  return (await client.call("Lease.LeaseGrant", { TTL: 60 }))["ID"];
}

/** The second client waits for the first; a third one that cancels leaves no key behind. */
async function locks(cluster: TestCluster, client: EtcdClient): Promise<void> {
  const [node = ""] = cluster.ids;
  const [a, b, c] = await Promise.all([client, client, client].map(grant));
  const first = await client.call("Lock.Lock", { name, lease: a });
  const abort = new AbortController();
  const third = client.tryCall(
    "Lock.Lock",
    { name, lease: c },
    { signal: abort.signal },
  );
  const waiting = client.call("Lock.Lock", { name, lease: b });
  let isHeld = false;
  void waiting.then(() => isHeld = true);
  await eventually("both are in the queue", async () => {
    return (await cluster.status(node)).keys === 3;
  });
  abort.abort();
  assert("error" in await third);
  await eventually("its key is deleted", async () => {
    return (await cluster.status(node)).keys === 2;
  });
  assert(!isHeld);
  await client.call("Lock.Unlock", { key: bytes(first["key"] as string) });
  const second = await waiting;
  await client.call("Lock.Unlock", {
    key: bytes(second["key"] as string),
  });
  await refused(
    client.call("Lock.Lock", { name, lease: "999" }),
    "requested lease not found",
  );
}

async function elections(client: EtcdClient): Promise<void> {
  await refused(
    client.call("Election.Leader", { name }),
    "election: no leader",
  );
  const observed: string[] = [];
  const observer = client.stream("Election.Observe", { name });
  observer.on("error", () => {});
  observer.on("data", ({ kv }) => observed.push(kv.value));
  const campaign = async (value: string) => {
    const lease = await grant(client);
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
  await refused(
    client.call("Election.Proclaim", { leader: first, value: name }),
    "election: not leader",
  );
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
  const list = () => client.members({ linearizable: true });
  const target = cluster.ids.find((id) => id !== leader && id !== follower);
  assert(target !== undefined);
  const { ID, peerURLs } = (await list()).find((one) => one.name === target) ??
    { ID: "", peerURLs: [] };
  await client.call("Cluster.MemberRemove", { ID });
  assertEquals((await list()).length, 2);
  await eventually(
    "the removed node stops",
    () => !cluster.running().includes(target),
  );
  await refused(
    client.call("Cluster.MemberRemove", { ID }),
    "etcdserver: member not found",
  );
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

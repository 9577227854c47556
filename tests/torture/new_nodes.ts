/**
 * Adds nodes to a running cluster and removes dead ones, as an operator does.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import { EtcdClient, type Member } from "../service/etcd/client.ts";
import { eventually, type TestCluster } from "../harness/cluster.ts";

/** On a busy machine, a new node needs half a minute to start. */
const CHANGE_MS_MAX = 90_000;

/**
 * Starts a new node, and waits until it is a voter, or a learner if the cluster has enough voters.
 */
export async function addNode(
  cluster: TestCluster,
  { id, onStart }: { id: string; onStart?: (id: string) => void },
): Promise<void> {
  const address = await cluster.relocate(id);
  cluster.launch(id);
  onStart?.(id);
  const peerURLs = [`http://${address}`];
  await change(cluster, `the invitation of ${id}`, async (client, members) => {
    if (members.some((one) => one.peerURLs.join() === peerURLs.join())) return;
    await client.call("Cluster.MemberAdd", { peerURLs });
  });
  await change(cluster, `${id} as a member`, (_client, members) => {
    const member = members.find(({ name }) => name === id);
    const voters = members.filter(({ isLearner }) => !isLearner).length;
    const isWaiting = member?.isLearner && voters < LIMITS.votersMax;
    if (member === undefined || isWaiting) throw new Error("not yet");
  });
}

/** Kills a node and removes it, as if its machine were lost. */
export async function loseNode(cluster: TestCluster, id: string) {
  await cluster.kill(id);
  cluster.forget(id);
  await change(cluster, `the removal of ${id}`, async (client, members) => {
    const member = members.find(({ name }) => name === id);
    if (member !== undefined) {
      await client.call("Cluster.MemberRemove", { ID: member.ID });
    }
  });
}

/** Calls `run` on the leader until it succeeds. */
async function change(
  cluster: TestCluster,
  what: string,
  run: (
    client: EtcdClient,
    members: readonly Member[],
  ) => Promise<void> | void,
): Promise<void> {
  await eventually(what, async () => {
    const address = cluster.address(await cluster.leader());
    using client = await EtcdClient.open(address);
    const members = await client.members();
    await run(client, members);
    return true;
  }, CHANGE_MS_MAX);
}

/** The logout of a token, and the refusals that an administrator gets over `fetch`. */

import { assertEquals } from "@std/assert";
import { Admin } from "../../client/admin.ts";
import { SingleNode } from "../../client/admin/single_node.ts";
import { Users } from "../../client/users.ts";
import { rejectsWith } from "../client/helpers.ts";
import { clusterTest, ONE_NODE, type TestCluster } from "../harness/cluster.ts";

const PASSWORD = "secret";

/** Turns authentication on. Returns a function that logs root in. */
async function enableAuth(
  cluster: TestCluster,
): Promise<() => Promise<string>> {
  await using kv = await cluster.connectTo("node1");
  await new Users(kv).add("root", PASSWORD);
  await new Users(kv).enableAuth();
  const node = new SingleNode(cluster.httpUrl("node1"), "");
  return () => node.logIn("root", PASSWORD);
}

clusterTest(
  "logout: every node refuses the token, also after a restart",
  { inProcess: true, kvConnect: {} },
  async (cluster) => {
    const logIn = await enableAuth(cluster);
    const [ended, other] = [await logIn(), await logIn()];
    const list = (id: string, token: string) =>
      new SingleNode(cluster.httpUrl(id), token).databases.list();
    const check = async () => {
      for (const id of cluster.ids) {
        await rejectsWith("AUTH_TOKEN_INVALID", list(id, ended));
        await list(id, other);
      }
    };
    for (const id of cluster.ids) await list(id, ended);
    await new SingleNode(cluster.httpUrl("node2"), ended).logOut();
    await check();
    for (const id of cluster.ids) await cluster.stop(id);
    await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
    for (const id of cluster.ids) await cluster.ready(id);
    await check();
  },
);

clusterTest(
  "refusals: a refused change of members or databases is certain over fetch",
  { ...ONE_NODE, kvConnect: {} },
  async (cluster) => {
    await using kv = await new SingleNode(cluster.httpUrl("node1"), "")
      .client();
    const admin = new Admin(kv);
    for (
      const change of [
        () => admin.addMember("node2", "127.0.0.1"),
        () => admin.addMember("Node 2", "127.0.0.1:1"),
        () => admin.removeMember("node1"),
        () => kv.databases.drain("node9"),
      ]
    ) await rejectsWith("MEMBERSHIP_REFUSED", change());
    assertEquals((await kv.databases.list()).drainingNodes, []);
  },
);

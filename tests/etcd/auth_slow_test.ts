/** etcd's `Auth` service on real nodes: users and roles, restarts, snapshots, and errors. */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../harness/cluster.ts";
import { EtcdClient } from "./client.ts";
import { comparisonTest } from "./real_etcd.ts";
import { bytes } from "../harness/load.ts";

const PASSWORD = "correct horse battery staple";

/** All users, roles and permissions of a node. */
async function authStateOf(address: string): Promise<unknown> {
  using client = await EtcdClient.open(address);
  const { users } = await client.call("Auth.UserList", {});
  const { roles } = await client.call("Auth.RoleList", {});
  const rolesOf = (users as string[]).map(async (name) => {
    const response = await client.call("Auth.UserGet", { name });
    return [name, response["roles"]];
  });
  const permissionsOf = (roles as string[]).map(async (role) => {
    const response = await client.call("Auth.RoleGet", { role });
    return [role, response["perm"]];
  });
  const { enabled, authRevision } = await client.call("Auth.AuthStatus", {});
  return {
    users: Object.fromEntries(await Promise.all(rolesOf)),
    roles: Object.fromEntries(await Promise.all(permissionsOf)),
    enabled,
    authRevision,
  };
}

const EXPECTED = {
  users: { ann: ["reader"], nil: [] },
  roles: {
    reader: [{ permType: "READWRITE", key: "a", range_end: "b" }],
  },
  enabled: false,
  authRevision: "6",
};

async function addUsers(address: string): Promise<string> {
  using client = await EtcdClient.open(address);
  const perm = { key: bytes("a"), range_end: bytes("b") };
  const calls: [string, object][] = [
    ["UserAdd", { name: "ann", password: PASSWORD }],
    ["UserAdd", { name: "nil", options: { no_password: true } }],
    ["RoleAdd", { name: "reader" }],
    ["UserGrantRole", { user: "ann", role: "reader" }],
    ["RoleGrantPermission", {
      name: "reader",
      perm: { ...perm, permType: "READWRITE" },
    }],
    // Has no effect, because the role is already granted.
    ["UserGrantRole", { user: "ann", role: "reader" }],
  ];
  let revision = "";
  for (const [name, request] of calls) {
    const { header } = await client.call(`Auth.${name}`, request);
    ({ revision } = header as { revision: string });
  }
  return revision;
}

clusterTest(
  "etcd/auth: all nodes keep users and roles through restarts and snapshots, but no password",
  { settings: { catchUpEntries: 10 } },
  async (cluster) => {
    const [follower = "", other = ""] = await cluster.followers();
    const before = await put(cluster, other, "x");
    // Through a follower, which forwards the changes. They do not advance the store's revision.
    assertEquals(await addUsers(cluster.address(other)), String(before));
    for (const id of cluster.ids) {
      assertEquals(await authStateOf(cluster.address(id)), EXPECTED, id);
    }
    await cluster.killAll();
    await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
    const restarted = () => authStateOf(cluster.address(follower));
    assertEquals(await eventually("the node responds", restarted), EXPECTED);

    await catchUpBySnapshot(cluster, follower);
    await cluster.agreed();
    assertEquals(await authStateOf(cluster.address(follower)), EXPECTED);
    // A running node may delete a file between its listing and its reading.
    await cluster.killAll();
    for (const id of cluster.ids) {
      await assertInNoFile(cluster.dataDir(id), PASSWORD);
    }
  },
);

async function put(
  cluster: TestCluster,
  id: string,
  key: string,
): Promise<number> {
  const request = { key: bytes(key), value: bytes("v") };
  const { revision } = await cluster.call<{ revision: number }>(
    id,
    "KeyValue.Put",
    request,
    { timeoutMs: 20_000 },
  );
  return revision;
}

/** Keeps a node down until the leader has dropped entries that it needs, so it gets a snapshot. */
async function catchUpBySnapshot(
  cluster: TestCluster,
  id: string,
): Promise<void> {
  await cluster.kill(id);
  const leader = await cluster.leader(id);
  const { lastIndex } = await cluster.status(leader);
  await eventually(
    "the leader drops the entries that the node needs",
    async () => {
      await put(cluster, leader, "y");
      const { firstIndex } = await cluster.status(leader);
      return firstIndex > lastIndex + 1;
    },
  );
  await cluster.restart(id);
  await cluster.node(id).waitForLine("installing a snapshot", 20_000);
}

async function assertInNoFile(dir: string, text: string): Promise<void> {
  const read: string[] = [];
  for await (const { name, isFile } of Deno.readDir(dir)) {
    if (!isFile) continue;
    const data = await Deno.readFile(`${dir}/${name}`);
    const content = new TextDecoder("latin1").decode(data);
    assert(!content.includes(text), `${dir}/${name}`);
    read.push(content);
  }
  // The hash is found, so these are the files in which a password would be.
  assert(read.some((content) => content.includes("$scrypt$")), dir);
}

comparisonTest(
  "etcd/auth: AuthEnable needs the user root with the role root, as in etcd",
  async (addresses) => {
    using left = await EtcdClient.open(addresses[0]);
    using right = await EtcdClient.open(addresses[1]);
    const both = async (name: string, request: object) => {
      const [l, r] = await Promise.all(
        [left, right].map(async (client) => {
          const outcome = await client.tryCall(`Auth.${name}`, request);
          return "error" in outcome ? outcome : "done";
        }),
      );
      assertEquals(l, r, name);
      return l;
    };
    const enabled = async () => JSON.stringify(await both("AuthEnable", {}));
    const root = { name: "root", password: PASSWORD };
    assertStringIncludes(await enabled(), "root user does not exist");
    await both("UserAdd", root);
    assertStringIncludes(await enabled(), "does not have root role");
    await both("RoleAdd", { name: "root" });
    await both("RoleAdd", { name: "other" });
    await both("UserGrantRole", { user: "root", role: "other" });
    assertStringIncludes(await enabled(), "does not have root role");
    await both("UserGrantRole", { user: "root", role: "root" });
    await both("RoleDelete", { role: "root" });
    assertStringIncludes(await enabled(), "does not have root role");
    // A role that does not exist can be granted.
    await both("UserGrantRole", { user: "root", role: "root" });
    assertEquals(await enabled(), '"done"');

    // From here on, only root can change users, and nobody can remove root.
    await both("RoleAdd", { name: "x" });
    await both("Authenticate", { ...root, password: "wrong" });
    await both("Authenticate", { ...root, name: "nobody" });
    for (const client of [left, right]) {
      const { token } = await client.call("Auth.Authenticate", root);
      client.token = String(token);
    }
    await both("UserDelete", { name: "root" });
    await both("RoleDelete", { role: "root" });
    await both("UserRevokeRole", { name: "root", role: "root" });
    await both("RoleAdd", { name: "x" });
    await both("AuthDisable", {});
    for (const client of [left, right]) client.token = "";
    await both("Authenticate", root);
    await both("RoleAdd", { name: "y" });
  },
);

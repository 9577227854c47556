/** Logins and password changes on a real node, through dkv's API and etcd's. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { DkvError } from "../../base/errors.ts";
import { connect } from "../../client/client.ts";
import { Users } from "../../client/users.ts";
import { rejectsWith } from "../client/helpers.ts";
import { EtcdClient, type Message } from "./etcd/client.ts";
import { clusterTest, eventually, ONE_NODE } from "../harness/cluster.ts";
import { run } from "../harness/dkv.ts";
import { bytes } from "../harness/load.ts";
import { Proxy } from "../harness/proxy.ts";

const ROOT = { name: "root", password: "secret" };

async function enableAuth(etcd: EtcdClient): Promise<void> {
  await etcd.call("Auth.UserAdd", ROOT);
  await etcd.call("Auth.UserGrantRole", { user: "root", role: "root" });
  await etcd.call("Auth.AuthEnable");
  etcd.token = String((await etcd.call("Auth.Authenticate", ROOT))["token"]);
}

clusterTest(
  "logins: a login ignores the token that comes with it",
  ONE_NODE,
  async (cluster) => {
    using etcd = await EtcdClient.open(cluster.address("node1"));
    await enableAuth(etcd);
    await etcd.call("Auth.AuthDisable");
    await etcd.call("Auth.AuthEnable");
    assert(
      "error" in await etcd.tryCall("Auth.UserList"),
      "the token has ended",
    );
    await etcd.call("Auth.Authenticate", ROOT);
    const login = { user: ROOT.name, password: ROOT.password };
    await cluster.call("node1", "Users.LogIn", login, {
      token: etcd.token,
      timeoutMs: 10_000,
    });
  },
);

clusterTest(
  "logins: no password change sets the empty password",
  ONE_NODE,
  async (cluster) => {
    using etcd = await EtcdClient.open(cluster.address("node1"));
    await enableAuth(etcd);
    const name = "ann";
    const accepts = async (method: string, request: object) =>
      "response" in await etcd.tryCall(`Auth.${method}`, { name, ...request });
    await etcd.call("Auth.UserAdd", { name, password: "old" });
    assert(
      !await accepts("UserChangePassword", { hashedPassword: "aGFzaA==" }),
    );

    await using kv = await connect(cluster.addresses, {
      user: ROOT.name,
      password: ROOT.password,
    });
    const change = (password: string) => async () =>
      await new Users(kv).setPassword(name, password);
    assertEquals((await assertRejects(change(""), DkvError)).code, "MALFORMED");
    // A program in JavaScript passes undefined if an environment variable is missing.
    await assertRejects(change(undefined as never), TypeError);
    assert(await accepts("Authenticate", { password: "old" }));

    // As in etcd 3.5.30, no password works until the next change.
    assert(await accepts("UserChangePassword", { password: "" }));
    assert(!await accepts("Authenticate", { password: "" }));
    assert(!await accepts("Authenticate", { password: "old" }));
    assert(await accepts("UserChangePassword", { password: "new" }));
    assert(await accepts("Authenticate", { password: "new" }));
  },
);

clusterTest(
  "logins: a burst succeeds, and a lost permission ends only its own watch",
  ONE_NODE,
  async (cluster) => {
    using root = await EtcdClient.open(cluster.address("node1"));
    using app = await EtcdClient.open(cluster.address("node1"));
    await enableAuth(root);
    const login = { ...ROOT, name: "app" };
    await root.call("Auth.UserAdd", login);
    await root.call("Auth.RoleAdd", { name: "app" });
    await root.call("Auth.UserGrantRole", { user: "app", role: "app" });
    const logins = await Promise.all(
      Array.from({ length: 64 }, () => app.call("Auth.Authenticate", login)),
    );
    app.token = String(logins[0]!["token"]);

    const seen: Message[] = [];
    const stream = app.duplex("Watch.Watch", {
      onMessage: (one) => seen.push(one),
      onEnd() {},
    });
    const keys = [bytes("lost"), bytes("kept")];
    for (const key of keys) {
      await root.call("Auth.RoleGrantPermission", {
        name: "app",
        perm: { key },
      });
      stream.send({ create_request: { key } });
    }
    await eventually("two watches", () => seen.length === 2);
    await root.call("Auth.RoleRevokePermission", { role: "app", key: keys[0] });
    for (const key of keys) await root.call("KV.Put", { key });
    await eventually("an end and an event", () => seen.length === 4);
    assertEquals(
      seen.slice(2).map(({ watch_id, canceled }) => [watch_id, canceled]),
      [["0", true], ["1", false]],
    );
    stream.cancel();
  },
);

clusterTest(
  "logins: the status of an address logs in, also after the login has ended",
  ONE_NODE,
  async (cluster) => {
    const address = cluster.address("node1");
    using etcd = await EtcdClient.open(address);
    await enableAuth(etcd);
    const options = { user: ROOT.name, password: ROOT.password, lazy: true };
    await using wrong = await connect(address, { ...options, password: "?" });
    await rejectsWith("AUTH_FAILED", wrong.status(address));
    await using kv = await connect(address, options);
    const members = async () => (await kv.status(address)).members.length;
    assertEquals(await Promise.all([members(), members()]), [1, 1]);

    // A client doesn't repeat a login within a second.
    const laterMs = performance.now() + 1000;
    await etcd.call("Auth.AuthDisable");
    await etcd.call("Auth.AuthEnable");
    await eventually("a second", () => performance.now() > laterMs);
    assertEquals(await Promise.all([members(), members()]), [1, 1]);
  },
);

clusterTest(
  "logins: dkv status waits longer for a login than for a status",
  ONE_NODE,
  async (cluster) => {
    using etcd = await EtcdClient.open(cluster.address("node1"));
    await enableAuth(etcd);
    await using proxy = new Proxy(cluster.address("node1"));
    proxy.before("forward", async (chunk) => {
      const isLogin = new TextDecoder().decode(chunk).includes(ROOT.password);
      if (isLogin) await delay(1200);
    });
    const env = {
      DKV_ENDPOINTS: proxy.address,
      DKV_USER: ROOT.name,
      DKV_PASSWORD: ROOT.password,
    };
    const args = ["status", "--wait", "30s", "--timeout", "1s"];
    const { code, err } = await run(args, { env, inProcess: true });
    assertEquals(code, 0, err);
  },
);

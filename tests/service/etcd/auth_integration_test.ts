/** Enabling and disabling authentication through etcd's `Auth` service, on dkv and on etcd. */

import { assertEquals, assertStringIncludes } from "@std/assert";
import { EtcdClient } from "./client.ts";
import { comparisonTest } from "./real_etcd.ts";

const PASSWORD = "correct horse battery staple";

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

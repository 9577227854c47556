/** What users achieve in each kind of database. */

import { assertEquals } from "@std/assert";
import { ONE_NODE } from "../../harness/cluster.ts";
import { rejectsWith } from "../../client/helpers.ts";
import { kindsTest } from "../../harness/kinds.ts";
import { Users } from "../../../client/users.ts";

kindsTest(
  "permissions: a user reads only what its role allows, and only while it has the role",
  { ...ONE_NODE, secure: true },
  async (cluster, database) => {
    const { name } = database;
    const password = "correct horse battery staple";
    await using root = await database.connect();
    const users = new Users(root);
    await users.addRole(name);
    await users.grantPermission(
      name,
      "read",
      { prefix: "a/" },
      { database: name },
    );
    await users.add(name, password);
    await users.grantRole(name, name);
    await using kv = await database.connect({
      tls: { ca: cluster.tls.ca },
      user: name,
      password,
    });
    const { revision: from } = await root.put("a/1", "before");
    await rejectsWith("PERMISSION_DENIED", kv.put("a/1", ""));
    await rejectsWith("PERMISSION_DENIED", kv.get("b"));
    await rejectsWith("PERMISSION_DENIED", kv.count());
    const changes = kv.watch({ prefix: "a/", from });
    assertEquals((await changes.next()).value?.entry?.text(), "before");
    const ended = rejectsWith("PERMISSION_DENIED", changes.next());
    await users.revokeRole(name, name);
    await root.put("a/1", "after");
    await ended;
    await rejectsWith("PERMISSION_DENIED", kv.get("a/1"));
  },
);

/** What users and unauthenticated clients achieve in each kind of database. */

import { assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { clusterTest, ONE_NODE } from "../harness/cluster.ts";
import { rejectsWith } from "../client/helpers.ts";
import { kindsTest } from "../harness/kinds.ts";
import { Users } from "../../client/users.ts";
import { connect } from "../../mod.ts";

kindsTest(
  "permissions: a user reads only what its role allows, and only while it has the role",
  { ...ONE_NODE, secure: true },
  async (cluster, database) => {
    const { name } = database;
    const password = "correct horse battery staple";
    await using root = await database.connect();
    const users = new Users(root);
    await users.addRole(name);
    await users.grantPermission(name, "read", { prefix: "a/" }, {
      database: name,
    });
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

clusterTest(
  "permissions: unauthenticated clients don't learn how many shards a database has",
  { ...ONE_NODE, secure: true },
  async (cluster) => {
    const grpc = await import("@grpc/grpc-js");
    const { tls } = cluster;
    await using admin = await connect(cluster.addresses, { tls });
    await admin.databases.create("events", { shards: 2 });
    const [address = ""] = cluster.addresses;
    const client = new grpc.Client(
      address,
      grpc.credentials.createSsl(Buffer.from(tls.ca)),
      { "grpc.ssl_target_name_override": "localhost" },
    );
    const itself = (bytes: Buffer) => bytes;
    for (const database of ["events", "events#9", "missing"]) {
      const { promise, resolve } = Promise.withResolvers<unknown>();
      const metadata = new grpc.Metadata();
      metadata.set("dkv-database", database);
      const path = "/kvstore.v1.KeyValue/Get";
      client.makeUnaryRequest(
        path,
        itself,
        itself,
        Buffer.from("\n\x01a"),
        metadata,
        (error) => resolve(error?.metadata.get("dkv-code")[0]),
      );
      assertEquals(await promise, "AUTH_REQUIRED", database);
    }
    client.close();
  },
);

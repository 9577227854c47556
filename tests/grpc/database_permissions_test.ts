/** What users and unauthenticated clients achieve in other databases than `default`. */

import { assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { clusterTest } from "../harness/cluster.ts";
import { rejectsWith } from "../client/helpers.ts";

clusterTest(
  "permissions: a watch of another database ends when its user may no longer read",
  { secure: true, nodes: 1 },
  async (cluster) => {
    const { connect, Users } = await import("../../mod.ts");
    const { ca, ...root } = cluster.tls;
    const database = "orders";
    await using admin = await connect(cluster.addresses, {
      tls: { ca, ...root },
    });
    await admin.databases.create(database);
    const users = new Users(admin);
    const password = "correct horse battery staple";
    await users.addRole("reader");
    await users.grantPermission("reader", "read", { prefix: "a/" }, {
      database,
    });
    await users.add("ann", password);
    await users.grantRole("ann", "reader");
    await using orders = await connect(cluster.addresses, {
      tls: { ca },
      user: "ann",
      password,
      database,
    });
    await using writer = await connect(cluster.addresses, {
      tls: { ca, ...root },
      database,
    });
    const { revision: from } = await writer.put("a/1", "before");
    const changes = orders.watch({ prefix: "a/", from })
      [Symbol.asyncIterator]();
    assertEquals((await changes.next()).value?.entry?.text(), "before");
    const ended = rejectsWith("PERMISSION_DENIED", changes.next());
    await users.revokeRole("ann", "reader");
    await writer.put("a/1", "after");
    await ended;
  },
);

clusterTest(
  "permissions: unauthenticated clients don't learn how many shards a database has",
  { secure: true, nodes: 1 },
  async (cluster) => {
    const grpc = await import("@grpc/grpc-js");
    const { connect } = await import("../../mod.ts");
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

/** What callers learn about a write that an index has refused, through each API. */

import type { ServiceError } from "@grpc/grpc-js";
import { assertEquals, assertMatch, assertRejects } from "@std/assert";
import { DkvError, json } from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { Users } from "../../../client/users.ts";
import { parseViolation } from "../../../proto/formats/violation_trailer.ts";
import { rejectsWith } from "../../client/helpers.ts";
import { ONE_NODE } from "../../harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../../harness/grpc_client.ts";
import { kindsTest } from "../../harness/kinds.ts";

const ALREADY_EXISTS = 6;
const PASSWORD = "correct horse battery staple";

/** Adds a user who may use only `u/own/` in the database `name`. User and role get that name. */
async function addRestrictedUser(users: Users, name: string): Promise<void> {
  await users.addRole(name);
  const own = { prefix: "u/own/" };
  await users.grantPermission(name, "readWrite", own, { database: name });
  await users.add(name, PASSWORD);
  await users.grantRole(name, name);
}

const encoder = new TextEncoder();

kindsTest(
  "indexes: a violation names the other record only to a caller who may read it",
  { ...ONE_NODE, secure: true },
  async (cluster, database) => {
    const { name } = database;
    await using root = await database.connect();
    const users = new Users(root);
    await addRestrictedUser(users, name);
    await using kv = await database.connect({
      tls: { ca: cluster.tls.ca },
      user: name,
      password: PASSWORD,
    });
    const index = { prefix: "u/", name: "n", unique: true };
    await root.indexes.create(index);
    await rejectsWith("PERMISSION_DENIED", kv.indexes.drop(index));
    await root.put("u/secret", json({ n: 1 }));
    await root.put("u/own/ä", json({ n: 2 }));

    for (const [n, otherKey] of [[1, undefined], [2, "u/own/ä"]] as const) {
      const put = kv.put("u/own/b", json({ n }));
      const error = await assertRejects(() => put, DkvError);
      assertEquals(
        [error.code, error.index, error.key, error.otherKey],
        ["UNIQUE_VIOLATION", "n", "u/own/b", otherKey],
      );
      assertEquals(/u\/secret|u\/own\/ä/.exec(error.message)?.[0], otherKey);
    }

    using etcd = await GrpcClient.open(cluster.addresses[0]!, {
      ...ETCD_API,
      tls: cluster.tls,
    });
    using grpc = await GrpcClient.open(cluster.addresses[0]!, {
      tls: cluster.tls,
    });
    const putDuplicate = (client: GrpcClient, method: string) =>
      client.unary<never>(
        method,
        { key: encoder.encode("u/c"), value: encoder.encode('{"n":1}') },
        { metadata: { "dkv-database": database.partOf("u/c") } },
      )
        .catch((error: ServiceError) => error);
    const { code, details } = await putDuplicate(etcd, "KV.Put");
    assertEquals(code, ALREADY_EXISTS);
    assertMatch(details, /u\/secret/);
    const status = await putDuplicate(grpc, "KeyValue.Put");
    assertEquals(
      parseViolation(status.metadata.get("dkv-violation").join()),
      { index: "n", key: "u/c", otherKey: "u/secret" },
    );

    // A delete by a query reads and writes the whole prefix.
    const deleteSecret = () =>
      new LowLevel(kv).indexes.delete(index, { equals: [1] });
    const whole = { prefix: "u/" }, options = { database: name, replace: true };
    for (const access of ["read", "write"] as const) {
      await users.grantPermission(name, access, whole, options);
      await rejectsWith("PERMISSION_DENIED", deleteSecret());
    }
    await users.grantPermission(name, "readWrite", whole, options);
    assertEquals(await deleteSecret(), { deleted: 1 });

    if (database.parts.length === 1) return;
    const everywhere = { prefix: encoder.encode("u"), name, fields: ["n"] };
    const refusal = await grpc.unary<never>(
      "Indexes.CreateIndexes",
      { indexes: [everywhere] },
      { metadata: { "dkv-database": database.partOf("u") } },
    )
      .catch((error: ServiceError) => error);
    assertEquals(refusal.metadata.get("dkv-code"), ["CROSS_SHARD"]);
  },
);

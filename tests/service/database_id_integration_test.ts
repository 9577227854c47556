/** No call of a client goes on in a database that has replaced the client's database. */

import { assertEquals } from "@std/assert";
import { encode } from "../../base/encoding/protobuf.ts";
import { type Client, connect } from "../../client/client.ts";
import { LowLevel } from "../../client/low_level.ts";
import { Connections } from "../../client/transport/connections.ts";
import { callOf, Endpoint } from "../../client/transport/endpoint.ts";
import {
  type RestoreStep,
  writeRestoreStep,
} from "../../proto/generated/entry.ts";
import { KEY_VALUE_METHODS } from "../../proto/generated/kvstore_client.ts";
import { refusalOfDatabaseId } from "../../service/database_id.ts";
import { rejectsWith } from "../client/helpers.ts";
import { clusterTest, ONE_NODE } from "../harness/cluster.ts";
import { rawCalls } from "../harness/raw_calls.ts";

const PATIENTLY = { timeoutMs: 30_000 };

Deno.test("database id: a call for an older database is refused for good, for a newer one only for now", () => {
  const codeOf = (wanted?: string) =>
    refusalOfDatabaseId(wanted, { databaseId: "shop/9" })?.code;
  assertEquals(codeOf(), undefined);
  assertEquals(codeOf("shop/9"), undefined);
  assertEquals(codeOf("shop/10"), "NO_LEADER");
  for (const wanted of ["shop/8", "other/10", "shop", ""]) {
    assertEquals(codeOf(wanted), "DATABASE_REPLACED", wanted);
  }
});

clusterTest(
  "database id: calls end with their database",
  ONE_NODE,
  async ({ addresses }) => {
    await using admin = await connect(addresses, PATIENTLY);
    for (const layout of [{}, { shards: 2 }]) {
      const database = "shards" in layout ? "events" : "shop";
      const open = () => connect(addresses, { ...PATIENTLY, database });
      await admin.databases.create(database, layout);
      await checkReplacement(open, async () => {
        await admin.databases.delete(database);
        await admin.databases.create(database, layout);
      });
    }

    await restoreDefault(admin, 1000);
    await admin.put("a", "a client goes on after the restore of a new cluster");
    await admin.delete("a");
    const { appliedIndex } = await admin.status();
    await checkReplacement(() => connect(addresses, PATIENTLY), async () => {
      await admin.deleteRange({ prefix: "" });
      await restoreDefault(admin, 2000);
    });

    // A node that hasn't applied the restore would let this write pass, so the store refuses it.
    const connections = new Connections(addresses);
    using _close = { [Symbol.dispose]: () => connections.close() };
    const grant = callOf(KEY_VALUE_METHODS.Grant, { lease: 0n, ttlMs: 60_000 });
    const late = { writeId: `ab/1/1;since=${appliedIndex}` };
    await rejectsWith(
      "DATABASE_REPLACED",
      new Endpoint(connections.all[0]!).call(grant, late),
    );
  },
);

/** Replaces a database in the middle of a transaction, and checks that its client can't go on. */
async function checkReplacement(
  open: () => Promise<Client>,
  replace: () => Promise<void>,
): Promise<void> {
  await using old = await open();
  await old.put("account/ann", "500");
  const { lease } = await new LowLevel(old.prefix("account/")).grant({
    ttlMs: 600_000,
  });
  let replaced: Promise<void> | undefined;
  const withdrawal = old.prefix("account/").transaction(async (tx) => {
    for await (const { key } of tx.list({ prefix: "" })) tx.put(key, "499");
    await (replaced ??= replace());
  });
  await rejectsWith("DATABASE_REPLACED", withdrawal);
  await rejectsWith("DATABASE_REPLACED", old.get("account/ann"));
  await rejectsWith("DATABASE_REPLACED", old.count());
  await rejectsWith(
    "DATABASE_REPLACED",
    new LowLevel(old.prefix("account/")).keepAlive(lease),
  );
  // These keys include one of a shard that the client hasn't used yet.
  for (const key of "abcd") {
    await rejectsWith("DATABASE_REPLACED", old.put(key, ""));
  }
  await old.databases.list();
  await using fresh = await open();
  assertEquals(await fresh.increment("new"), 1);
  assertEquals(await fresh.count(), 1);
}

/** Restores a backup without keys into `default`. */
async function restoreDefault(kv: Client, revision: number): Promise<void> {
  const id = `restore ${revision}`;
  const steps: RestoreStep[] = [
    { type: "begin", id, revision, databases: [] },
    {
      type: "commit",
      id,
      blocks: 0,
      databases: [],
      users: [],
      secret: "",
      quota: null,
    },
  ];
  for (const step of steps) {
    const request = { step: encode(writeRestoreStep, step) };
    await rawCalls(kv).call(KEY_VALUE_METHODS.Restore, request, {
      write: true,
    });
  }
}

/** What the file of a node keeps of an erased tenant. */

import { assert, assertRejects } from "@std/assert";
import { DatabaseSync } from "node:sqlite";
import { toLatin1 } from "../../../base/encoding/latin1.ts";
import { connect, DkvError } from "../../../mod.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  TestCluster,
} from "../../harness/cluster.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { CLUSTER_NEEDS, needs } from "../../harness/needs.ts";
import { tenantsBeside } from "./other_client.ts";

/** True if a row of any table has a text. */
function isInRows(path: string, text: string): boolean {
  using db = new DatabaseSync(path, { readOnly: true, readBigInts: true });
  const tables = db.prepare(
    "SELECT name FROM sqlite_schema WHERE type = 'table'",
  ).all();
  return tables
    .flatMap(({ name }) => db.prepare(`SELECT * FROM ${name}`).all())
    .flatMap((row) => Object.values(row))
    .map((cell) => cell instanceof Uint8Array ? toLatin1(cell) : String(cell))
    .some((cell) => cell.includes(text));
}

clusterTest(
  "tenants: the keys and indexed values of an erased tenant leave an idle node by themselves",
  { ...ONE_NODE, settings: { historyMs: 1000, tickMs: 10 } },
  async (cluster) => {
    using _limits = smallerLimits({ purgeDelayMs: 500 });
    await using kv = await connect(cluster.addresses);
    const members = tenantsBeside(kv).collection("member/", undefined, {
      indexes: { email: { unique: true } },
    });
    for (const tenant of ["leaver", "stayer"]) {
      const email = `ann@${tenant}.example`;
      await members.of(tenant).put(email, { email });
    }
    const path = `${cluster.dataDir("node1")}/default.db`;
    await eventually("a commit", () => isInRows(path, "@stayer.example"));
    await kv.tenants.erase("leaver");
    await eventually("the purge", () => !isInRows(path, "@leaver.example"));
    assert(isInRows(path, "@stayer.example"));
  },
);

clusterTest(
  "tenants: the duplicate values of an erased tenant leave an idle node by themselves",
  { ...ONE_NODE, settings: { historyMs: 1000, tickMs: 10 } },
  async (cluster) => {
    using _limits = smallerLimits({ purgeDelayMs: 500 });
    await using kv = await connect(cluster.addresses);
    const record = JSON.stringify({ email: "ann@leaver.example" });
    await kv.put("leaver/member/1", record);
    await kv.put("leaver/member/2", record);
    const members = tenantsBeside(kv).collection("member/", undefined, {
      indexes: { email: { unique: true } },
    });
    await assertRejects(
      () => members.of("leaver").by("email").count(),
      DkvError,
      "has the same email",
    );
    const path = `${cluster.dataDir("node1")}/default.db`;
    await eventually("a commit", () => isInRows(path, "@leaver.example"));
    await kv.tenants.erase("leaver");
    await eventually("the purge", () => !isInRows(path, "@leaver.example"));
  },
);

needs(
  CLUSTER_NEEDS,
  "tenants: the results that sessions keep leave an idle node by themselves",
  async () => {
    using _limits = smallerLimits({ purgeDelayMs: 500, sessionTtlMs: 2000 });
    await using cluster = await TestCluster.start(ONE_NODE);
    await using kv = await connect(cluster.addresses);
    // The session exists once the put has returned, and nothing but the leader writes afterwards.
    await kv.put("leaver/note", "secret");
    await eventually(
      "the end of the session",
      async () => await cluster.metric("node1", "dkv_sessions") === 0,
    );
  },
);

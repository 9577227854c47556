/** What the file of a node keeps of an erased tenant. */

import { assert, assertRejects } from "@std/assert";
import { DatabaseSync } from "node:sqlite";
import { toLatin1 } from "../../../base/latin1.ts";
import { connect, DkvError } from "../../../mod.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  TestCluster,
} from "../../harness/cluster.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { CLUSTER_NEEDS, needs } from "../../harness/needs.ts";

/** True if a version or a page of the key index has a text. */
function isInRows(path: string, text: string): boolean {
  using db = new DatabaseSync(path, { readOnly: true });
  const rows = db.prepare(
    `SELECT data FROM page UNION ALL SELECT value FROM event
     UNION ALL SELECT meta FROM event`,
  ).all();
  return rows.some(({ data }) => toLatin1(data as Uint8Array).includes(text));
}

clusterTest(
  "tenants: the indexed values of an erased tenant leave an idle node by themselves",
  { ...ONE_NODE, settings: { historyMs: 1000, tickMs: 10 } },
  async (cluster) => {
    using _limits = smallerLimits({ purgeDelayMs: 500 });
    await using kv = await connect(cluster.addresses);
    const members = kv.tenants.collection("member/", undefined, {
      indexes: { email: { unique: true } },
    });
    for (const tenant of ["leaver", "stayer"]) {
      await members.of(tenant).put("ann", { email: `ann@${tenant}.example` });
    }
    const path = `${cluster.dataDir("node1")}/default.db`;
    await eventually("a commit", () => isInRows(path, "@stayer.example"));
    await kv.tenants.erase("leaver");
    await eventually("the purge", () => !isInRows(path, "@leaver.example"));
    assert(isInRows(path, "@stayer.example"));
  },
);

clusterTest(
  "tenants: the duplicate values of an erased tenant leave after the next write",
  { ...ONE_NODE, settings: { historyMs: 1000, tickMs: 10 } },
  async (cluster) => {
    using _limits = smallerLimits({ purgeDelayMs: 500 });
    await using kv = await connect(cluster.addresses);
    const record = JSON.stringify({ email: "ann@leaver.example" });
    await kv.put("leaver/member/1", record);
    await kv.put("leaver/member/2", record);
    const members = kv.tenants.collection("member/", undefined, {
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
    await kv.put("stayer/note", "the next write");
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

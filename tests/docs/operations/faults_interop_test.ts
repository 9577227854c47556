/** The sections of docs/operations/ about nodes, disks and certificates that fail. */

import { assertEquals } from "@std/assert";
import { hasCode } from "../../../base/errors.ts";
import { connect } from "../../../client/client.ts";
import { eventually, type TestCluster } from "../../harness/cluster.ts";
import { diverge } from "../../harness/diverge.ts";
import { ROOT } from "../../harness/needs.ts";
import {
  fill,
  OperationsPage,
  operationsTest,
} from "../../harness/operations.ts";
import { smallDisksTest } from "../../harness/small_disks.ts";

const MIB = 1024 * 1024;

function connectToEvents({ addresses, tls }: TestCluster) {
  return connect(addresses, { tls, database: "events", timeoutMs: 30_000 });
}

async function repairNodes(page: OperationsPage): Promise<void> {
  const { cluster } = page;
  for (const fault of ["kill", "freeze"] as const) {
    const down = page.section("A node is down");
    await cluster[fault]("node3");
    await down.next({ retry: true });
    await down.rest();
  }

  await cluster.stop("node3");
  Deno.truncateSync(`${cluster.dataDir("node3")}/default.db`, 20_000);
  await cluster.launch("node3").exited;
  await page.section("A disk is damaged or lost").rest();

  const different = page.section("Nodes have different data");
  await cluster.node(await diverge(cluster)).waitForLine("other data");
  await different.next({ retry: true });
  await different.rest();
  await cluster.agreed();
}

async function renewCertificates(page: OperationsPage): Promise<void> {
  const { cluster } = page;
  const { createAuthority } = await import("../../../base/tls/issuer.ts");
  const { certificate } = await createAuthority("other");
  Deno.writeTextFileSync(cluster.path("data/certs/node3/ca.crt"), certificate);
  await cluster.node("node3").waitForLine("incomplete");
  await page.section("A node refuses a certificate").next({ retry: true });

  const renewal = page.section("Renew certificates");
  await renewal.until("journalctl");
  await cluster.node("node3").waitForLine("using a new certificate");
  Deno.removeSync(cluster.path("data/certs/admin"), { recursive: true });
  await renewal.rest();
}

operationsTest(
  "operations: nodes recover from crashes, damage, different data and wrong certificates",
  { program: `${ROOT}tests/harness/slow_disk_node.ts` },
  async (page) => {
    const { cluster } = page;
    const check = page.section("Check the cluster");
    while (check.commands.length > 0) await check.next({ retry: true });
    await repairNodes(page);
    await renewCertificates(page);

    await using kv = await connectToEvents(cluster);
    assertEquals(await kv.count({ prefix: "" }), 3);
    Deno.writeTextFileSync(`${cluster.dataDir("node3")}/slow`, "");
    await eventually("node3 notices its slow disk", async () => {
      await kv.put("a", "");
      return cluster.node("node3").output.includes("is slow");
    });
    await page.section("A disk is slow").rest();
  },
);

smallDisksTest(
  "operations: deleting keys frees a full disk",
  { nodes: 1, secure: true, diskBytes: 400 * MIB },
  async (cluster, disks) => {
    await fill(cluster);
    await using kv = await connectToEvents(cluster);
    const value = new Uint8Array(MIB / 2).fill(1);
    const put = () => kv.put(`logs/${crypto.randomUUID()}`, value);
    for (let puts = 0; puts < 80; puts++) await put();
    // At first, the node makes space by dropping its log. Another program takes that, too.
    let refusals = 0;
    await eventually("the disk stays full", async () => {
      disks.addBallast("node1", 0);
      const isFull = (await cluster.status("node1")).writeRefusal !== "";
      refusals = isFull ? refusals + 1 : 0;
      return refusals >= 100 &&
        await put().then(() => false, (one) => hasCode(one, "DISK_FULL"));
    }, 60_000);
    await new OperationsPage(cluster).section("If the keys take the space")
      .rest();
    await eventually("the node accepts writes", put);
  },
);

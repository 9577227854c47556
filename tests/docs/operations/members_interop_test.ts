/**
 * The section "Members" of docs/operations/. The first nodes get no `allowedPeers`, edit or
 * restart.
 */

import { assertEquals, assertMatch } from "@std/assert";
import { LISTENING } from "../../../base/monitoring/log.ts";
import { splitHostPort } from "../../../base/network/host_port.ts";
import { eventuallyMatches } from "../../harness/cluster.ts";
import {
  ANN,
  type OperationsPage,
  operationsTest,
} from "../../harness/operations.ts";

/** A checkout prints this in place of `dkv node`. */
const TASK = "  deno task node -- ";

operationsTest(
  "operations: nodes are added, drained, replaced and removed",
  {},
  async (page) => {
    const { cluster } = page;
    const { port } = splitHostPort(cluster.address("node1"));
    for (const n of [4, 5, 6]) {
      page.replacements.set(`10.0.0.${n}:50051`, `127.0.0.${n}:${port}`);
    }
    page.replacements.set("  dkv node ", TASK);
    await using nodes = new AsyncDisposableStack();
    const startPrinted = async (output: string) => {
      const [options] = output.split(TASK)[1]!.split("\n");
      const node = page.start(`exec dkv node ${options}`);
      nodes.defer(async () => void await node.stop());
      await node.waitForLine(LISTENING);
      return node;
    };

    // The output depends on how quickly the nodes respond.
    const prints = (line: string, expected: RegExp) =>
      eventuallyMatches(() => outputOf(page, line), expected);

    await page.section("List the nodes").next({ retry: true });
    await checkRefusals(page);
    const add = page.section("Add a node");
    const node4 = await startPrinted(await add.next());
    await add.next({ retry: true });
    await page.section("Drain a node").rest();

    await cluster.kill("node3");
    Deno.removeSync(cluster.dataDir("node3"), { recursive: true });
    const dead = page.section("Replace a dead machine");
    await startPrinted(await dead.next({ retry: true }));
    await dead.rest();

    await using replacing = page.section("Replace a running node").start();
    await startPrinted(await replacing.waitForLine(TASK));
    assertEquals((await replacing.exited).code, 0, replacing.output);
    await cluster.node("node2").exited;

    // The node that leaves is the leader, and the only endpoint.
    page.env["DKV_ENDPOINTS"] = `127.0.0.4:${port}`;
    await prints("dkv transfer-leader node4", /node4 is the leader/);
    await page.section("Remove a node").rest();
    await node4.exited;

    // None of the first three disks is needed any more.
    page.env["DKV_ENDPOINTS"] = `127.0.0.5:${port}`;
    await outputOf(page, "dkv status --wait 60s");
    await cluster.kill("node1");
    for (const database of ["default", "orders", "events"]) {
      const line = `dkv list --keys-only --timeout 30s --database ${database}`;
      assertEquals(await outputOf(page, line), "ann/1\nbob/1\neve/1\n");
    }
    assertMatch(
      await outputOf(page, "dkv member remove node3"),
      /MEMBERSHIP_REFUSED/,
    );
    await prints("dkv member list", /^node1 .* unreachable\nnode3 .* ready$/m);
    assertMatch(
      await outputOf(page, "dkv member remove node1"),
      /^node1 was removed/,
    );
  },
);

async function checkRefusals(page: OperationsPage): Promise<void> {
  const asAnn = `DKV_USER=${ANN.user} DKV_PASSWORD='${ANN.password}'`;
  for (
    const [line, expected] of [
      ["dkv member add node4 10.0.0.2:50051", /is the address of node2/],
      ["dkv member add node2 10.0.0.4:50051", /already a member, at/],
      ["dkv member add node4 127.0.0.4:22", /no permission to connect/],
      ["dkv member add a/b 10.0.0.4:50051", /not a valid id/],
      ["dkv member replace node2 10.0.0.4:50051", /still running/],
      ["dkv member remove node9", /has no node node9/],
      [
        `${asAnn} dkv member add node4 10.0.0.4:50051`,
        /PERMISSION_DENIED|AUTH_REQUIRED/,
      ],
    ] as const
  ) assertMatch(await outputOf(page, line), expected);
}

async function outputOf(page: OperationsPage, line: string): Promise<string> {
  const process = page.start(line);
  await process.exited;
  return process.output;
}

/** Whether real nodes are ready, as all their interfaces report it. */

import { assertEquals } from "@std/assert";
import { assertNotLogged } from "../../harness/absent_lines.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../../harness/cluster.ts";
import { runOn } from "../../harness/dkv.ts";
import { Rpc } from "../../harness/rpc.ts";

/** What a node reports, after checking that its interfaces agree. */
async function healthOf(
  cluster: TestCluster,
  id: string,
): Promise<{ isReady: boolean; reason: string } | null> {
  const page = await fetch(`http://${cluster.address(id)}/health`);
  const { health, reason } = await page.json();
  const isReady = health === "true";
  assertEquals(
    [page.status, reason === ""],
    isReady ? [200, true] : [503, false],
  );
  using rpc = await Rpc.open(cluster.address(id), ["health.proto"]);
  const { status } = await rpc.call<{ status: string }>("Health.Check", {});
  const { notReady } = await cluster.status(id);
  // The state may have changed in between.
  const isEqual = (status === "SERVING") === isReady &&
    (notReady === "") === isReady;
  return isEqual ? { isReady, reason } : null;
}

async function becomes(
  cluster: TestCluster,
  { id, reason }: { id: string; reason: RegExp },
): Promise<void> {
  await eventually(`${id} reports ${reason}`, async () => {
    const health = await healthOf(cluster, id);
    return health !== null && reason.test(health.reason);
  });
}

/**
 * Waits until `dkv status` begins with `start`, because an election may change the status for a
 * moment.
 */
async function statusBecomes(
  cluster: TestCluster,
  start: string,
  code = 0,
): Promise<void> {
  const status = await eventually(`the status ${start}`, async () => {
    const status = await runOn(cluster, "status");
    return status.out.startsWith(start) && status;
  });
  assertEquals(status.code, code);
}

const READY = /^$/;

clusterTest(
  "health: a node is ready only with a majority",
  { inProcess: true },
  async (cluster) => {
    for (const id of cluster.ids) await becomes(cluster, { id, reason: READY });
    // The health check has waited for the first leader, but no client has.
    for (const id of cluster.ids) {
      const aboutReads = cluster.linesOf(id).filter((line) =>
        /\bread\b/.test(line)
      );
      assertNotLogged(aboutReads, "slow request");
    }
    await statusBecomes(cluster, "survives the loss of 1 node\n");

    await cluster.stop("node2");
    await cluster.leader("node2");
    await statusBecomes(
      cluster,
      "cannot lose another node: node2 is unreachable\n",
    );

    await cluster.stop("node3");
    const [node2, node3] = ["node2", "node3"].map((id) =>
      `${id} at ${cluster.address(id)}`
    );
    await becomes(cluster, {
      id: "node1",
      reason: new RegExp(
        `^no majority: cannot reach ${node2} and ${node3}$`,
      ),
    });
    const lost = "no majority: node2 and node3 are unreachable\n";
    await statusBecomes(cluster, lost, 5);

    await cluster.restart("node2");
    await becomes(cluster, { id: "node1", reason: READY });
    await becomes(cluster, { id: "node2", reason: READY });
  },
);

clusterTest(
  "health: a node with the data of a former cluster says that the others refuse it",
  { inProcess: true },
  async (cluster) => {
    for (const id of cluster.ids) await cluster.stop(id);
    for (const id of ["node2", "node3"]) {
      await Deno.remove(cluster.dataDir(id), { recursive: true });
      await cluster.restart(id, ["--without", "node1"]);
    }
    await becomes(cluster, { id: "node2", reason: READY });
    await cluster.restart("node1");
    await becomes(cluster, {
      id: "node1",
      // Which check fails first depends on how far the former cluster had come.
      reason: /^no majority: node\d refuses "node\d": /,
    });
  },
);

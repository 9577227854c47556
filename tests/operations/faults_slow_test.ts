/** The sections of docs/operations.md about nodes, disks and certificates that fail. */

import { operationsTest } from "../harness/operations.ts";

operationsTest("operations: nodes recover from faults", {}, async (page) => {
  await page.section("Check the cluster").next({ retry: true });

  const down = page.section("A node is down");
  await page.cluster.kill("node3");
  await down.next({ retry: true });
  await down.rest();
});

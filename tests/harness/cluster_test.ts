/** Tests of the options of a test's cluster. */

import { assertRejects } from "@std/assert";
import { TestCluster } from "./cluster.ts";

Deno.test("a cluster with the old version refuses another checkout", async () => {
  const options = { hasOldVersion: true, checkout: () => "/nowhere" };
  await assertRejects(() => TestCluster.start(options), TypeError, "checkout");
});

/**
 * Runs many small tests on one cluster, as steps of one test, because starting a cluster is slow.
 *
 *     clusterSteps("api: …", {}, {
 *       "a put is read on every node": async ({ rpcs: [rpc] }) => { … },
 *     });
 *
 * Steps run in order. They must not depend on each other, so each uses its own keys.
 *
 * @module
 */

import { fail } from "@std/assert";
import { TestCluster, type TestClusterOptions } from "./cluster.ts";
import { CLUSTER_NEEDS, needs } from "./needs.ts";
import { Rpc } from "./rpc.ts";

/** The argument of a step. */
export interface Shared {
  readonly cluster: TestCluster;
  /** A connection to each node, in the order of `cluster.ids`. */
  readonly rpcs: readonly [Rpc, ...Rpc[]];
}

export type Steps = Readonly<Record<string, (shared: Shared) => Promise<void>>>;

/** Registers one test that starts a cluster and runs each step on it. */
export function clusterSteps(
  name: string,
  options: TestClusterOptions & { readonly protos?: readonly string[] },
  steps: Steps,
): void {
  needs(CLUSTER_NEEDS, name, async (test) => {
    await using cluster = await TestCluster.start(options);
    const rpcs = await Promise.all(
      cluster.addresses.map((address) => Rpc.open(address, options.protos)),
    );
    let failed = 0;
    for (const [step, run] of Object.entries(steps)) {
      const passed = await test.step({
        name: step,
        fn: () => run({ cluster, rpcs: rpcs as [Rpc, ...Rpc[]] }),
      });
      if (!passed) failed++;
    }
    for (const rpc of rpcs) rpc[Symbol.dispose]();
    if (failed > 0) fail(`${failed} steps failed\n${cluster.output()}`);
  });
}

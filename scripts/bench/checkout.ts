/**
 * A cluster with the nodes and the client library of one checkout, for the option `--against`.
 *
 * @module
 */

import { resolve } from "node:path";
import type { Client } from "../../client/client.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import { connectOf } from "../../tests/harness/other_checkout.ts";
import type { Cleanup } from "./cleanup.ts";
import { timeoutMs } from "./dkv.ts";

export interface RunningCheckout {
  readonly cluster: TestCluster;
  /** The caller closes the client. */
  connect(database?: string): Promise<Client>;
}

/** Without `dir`, runs this checkout. */
export async function startCheckout(
  cleanup: Cleanup,
  { dir, nodes = 3 }: { dir?: string | undefined; nodes?: number } = {},
): Promise<RunningCheckout> {
  const path = dir && resolve(dir);
  const open = await connectOf(path);
  const cluster = await cleanup.own(() =>
    TestCluster.start({ nodes, checkout: () => path })
  );
  return {
    cluster,
    connect: (database = "default") =>
      open(cluster.addresses, { database, timeoutMs }),
  };
}

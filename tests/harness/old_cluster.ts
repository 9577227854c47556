/**
 * Makes new clusters begin with the oldest cluster version, as if the previous release had created
 * them. A test can then store what only that release accepted, and finalize the upgrade. As a
 * program, the module runs such a node.
 *
 * @module
 */

import { CLUSTER_VERSION_MIN } from "../../base/version.ts";
import { Bootstrap } from "../../cluster/membership/bootstrap.ts";

/** Affects the nodes that start in this isolate, until the result is disposed. */
export function beginWithOldVersion(): Disposable {
  const { prototype } = Bootstrap;
  const name = "clusterVersion" satisfies keyof Bootstrap;
  const original = Object.getOwnPropertyDescriptor(prototype, name)!;
  Object.defineProperty(prototype, name, { get: () => CLUSTER_VERSION_MIN });
  return {
    [Symbol.dispose]: () => Object.defineProperty(prototype, name, original),
  };
}

if (import.meta.main) {
  beginWithOldVersion();
  await import("../../cli/node_main.ts");
}

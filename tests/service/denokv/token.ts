/**
 * Access tokens for tests of clusters with authentication.
 *
 * @module
 */

import { connect } from "../../../client/client.ts";
import { Users } from "../../../client/users.ts";
import type { TestCluster } from "../../harness/cluster.ts";

/**
 * Adds a user for Deno KV to a cluster with `secure`, and returns its access token for `default`.
 */
export async function addTokenUser(cluster: TestCluster): Promise<string> {
  await using root = await connect(cluster.addresses, { tls: cluster.tls });
  return await new Users(root).addTokenUser("app", { database: "default" });
}

/** Deno KV on nodes with certificates. Programs need the `ca.crt` of the cluster and a token. */

import { assertEquals, assertRejects } from "@std/assert";
import { clusterTest, type TestCluster } from "../harness/cluster.ts";
import { clients, run } from "./process.ts";
import { addTokenUser } from "./token.ts";

const OPERATIONS = [["set", ["city"], "Oslo"], ["get", ["city"]]];

clusterTest(
  "denokv: all clients connect over TLS, if they know the CA",
  { secure: true, kvConnect: {}, inProcess: true },
  async (cluster) => {
    const token = await addTokenUser(cluster);
    const args = [cluster.httpUrl("node1"), JSON.stringify(OPERATIONS)];
    const ca = cluster.path("data/certs/ca/ca.crt");
    assertEquals(await versionOneUrl(cluster, token), `${args[0]}/v2`);
    for (const client of await clients()) {
      const options = { args, client, token };
      const output = await run("writer.js", { ...options, ca });
      assertEquals(output, '"Oslo"\n', client);
      await assertRejects(
        () => run("writer.js", options),
        Error,
        client === "node" ? "SELF_SIGNED_CERT_IN_CHAIN" : "UnknownIssuer",
      );
    }
  },
);

/** The URL for data that a client of version 1 gets. Its requests for metadata have no body. */
async function versionOneUrl(
  cluster: TestCluster,
  token: string,
): Promise<string> {
  using client = Deno.createHttpClient({ caCerts: [cluster.tls.ca] });
  const response = await fetch(cluster.httpUrl("node1"), {
    method: "POST",
    headers: { authorization: `Bearer ${token}` },
    client,
  });
  return (await response.json()).endpoints[0].url;
}

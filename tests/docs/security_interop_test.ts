/** What the documentation says about lost and expired certificates, and about existing data. */

import { assertEquals, assertStringIncludes } from "@std/assert";
import { clusterTest, eventually } from "../harness/cluster.ts";
import { clusterTask, freeNodes } from "../harness/cluster_task.ts";
import { run } from "../harness/dkv.ts";
import { CLUSTER_NEEDS, needs, tempDir } from "../harness/needs.ts";

clusterTest(
  "security: nodes and administrators recover from lost and expired certificates",
  { secure: true },
  async (cluster) => {
    const certs = cluster.path("data/certs");
    const succeeds = async (...args: string[]) => {
      const { code, out, err } = await run(args);
      assertEquals(code, 0, `${args.join(" ")}: ${err}`);
      return out;
    };
    const admin = ["--certs", `${certs}/admin`];
    admin.push("--endpoints", cluster.addresses.join(), "--timeout", "30s");
    /** Waits until a node has refused to start, and returns its output. */
    const refusal = async (id: string) => {
      const node = cluster.launch(id);
      await eventually(`${id} exits`, () => node.exit !== null, 60_000);
      const { code } = await node.exited;
      assertEquals(code, 1);
      return node.lines.join("\n");
    };

    await Deno.remove(`${certs}/admin`, { recursive: true });
    await succeeds("certs", "client", "root", "--certs", certs);
    await succeeds("put", "key", "1", ...admin);

    await cluster.stop("node2");
    const hosts = ["localhost", "127.0.0.1"];
    const owner = { type: "node", id: "node2", hosts } as const;
    const { createCertificate } = await import("../../base/tls/issuer.ts");
    const expired = await createCertificate(owner, cluster.authority!, -1);
    const path = `${certs}/node2/node`;
    await Deno.writeTextFile(`${path}.crt`, expired.certificate);
    await Deno.writeTextFile(`${path}.key`, expired.key);
    assertStringIncludes(await refusal("node2"), "dkv certs renew");
    await succeeds("certs", "renew", "--certs", certs);
    await cluster.restart("node2");
    await cluster.agreed();
    assertStringIncludes(await succeeds("get", "key", ...admin), "1");
  },
);

needs(
  CLUSTER_NEEDS,
  "security: a cluster with data gets certificates and authentication",
  async () => {
    await using dir = await tempDir();
    const data = `${dir.path}/data`;
    const certs = `${data}/certs`;
    const nodes = freeNodes();
    const config = `${dir.path}/nodes.json`;
    await Deno.writeTextFile(config, JSON.stringify({ cluster: "c", nodes }));
    const endpoints = ["--endpoints", nodes.map((one) => one.address).join()];
    const dkv = async (...args: string[]) => {
      const { code, out, err } = await run(args);
      assertEquals(code, 0, `${args.join(" ")}: ${err}`);
      return out;
    };
    {
      await using task = clusterTask(config, data);
      await task.printed(" is the leader");
      await dkv("put", "key", "old", ...endpoints);
    }
    await dkv("certs", "init", "--certs", certs, "--config", config);
    await using task = clusterTask(config, data);
    await task.printed(" is the leader");
    const admin = ["--certs", `${certs}/admin`, ...endpoints];
    const anyone = ["--certs", `${certs}/ca`, ...endpoints];
    assertStringIncludes(await dkv("get", "key", ...anyone), "old");
    await dkv("auth", "enable", ...admin);
    const refused = await run(["get", "key", ...anyone]);
    assertStringIncludes(refused.err, "log in");
    assertStringIncludes(await dkv("get", "key", ...admin), "old");
  },
);

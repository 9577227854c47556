/** The command line follows each variable of its connection, or says why it can't. */

import { assertEquals } from "@std/assert";
import { clientSteps, create } from "../client/helpers.ts";
import { CommandLine } from "./command_line.ts";

clientSteps("variables", {
  async "DKV_DATABASE must agree with the URL, unless a flag chooses"(
    _,
    cluster,
  ) {
    await using prod = await create(cluster, "prod");
    await prod.put("order/1", "tea");
    const url = `dkv://${cluster.addresses}/prod`;
    const env = { DKV_ENDPOINTS: url, DKV_DATABASE: "copy" };
    const dkv = new CommandLine(cluster, { env });
    await dkv.exits("del --prefix order/", 4, /"copy".*"prod".*--database/);
    assertEquals(await prod.count(), 1);
    await dkv.prints("count --database prod", "1\n");
    await dkv.prints(`count --endpoints ${url}`, "1\n");
    await dkv.prints("member list");
    await dkv.with({ env: { DKV_DATABASE: "prod" } }).prints("count", "1\n");
  },

  async "so must the cluster's id and the login"(kv, cluster) {
    const url =
      `dkv://ann:secret@${cluster.addresses}?clusterId=${kv.clusterId}`;
    const dkv = new CommandLine(cluster, { env: { DKV_ENDPOINTS: url } });
    await dkv.prints("put a 1");
    for (const name of ["DKV_CLUSTER_ID", "DKV_USER", "DKV_PASSWORD"]) {
      await dkv.with({ env: { [name]: "0".repeat(32) } })
        .exits(
          "put a 2",
          4,
          new RegExp(`^dkv: ${name} would be ignored[^0]*$`),
        );
    }
    await dkv.with({ env: { DKV_USER: "bob" } }).prints(
      "get a --user ann",
      "1",
    );
  },
});

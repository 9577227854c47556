import { connect } from "../../../client/client.ts";
import { eventually } from "../../harness/cluster.ts";
import { ROOT } from "../../harness/needs.ts";
import { operationsTest } from "../../harness/operations.ts";

operationsTest("operations: the log of a slow request blames the slow disk", {
  nodes: 1,
  program: `${ROOT}tests/harness/slow_disk_node.ts`,
  settings: { slowRequestMs: 300 },
}, async (page) => {
  const { cluster } = page;
  await using kv = await connect(cluster.addresses, {
    tls: cluster.tls,
    database: "events",
  });
  await Deno.writeTextFile(`${cluster.dataDir("node1")}/slow`, "");
  await kv.put("a", "b");
  await eventually(
    "the slow put in the log",
    () =>
      cluster.node("node1").lines.find((one) =>
        /database=events .*request=put/.test(one) &&
        Number(one.match(/diskMs=(\d+)/)?.[1]) >= 300
      ),
  );
  await page.section("Slow requests").rest();
});

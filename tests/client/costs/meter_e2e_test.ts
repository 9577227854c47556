/** The meter notices each kind of growth. Otherwise, the tests that use it would prove nothing. */

import { assertEquals, assertRejects } from "@std/assert";
import type { Keyspace } from "../../../client/client.ts";
import { Flusher } from "../../costs/flusher.ts";
import { times } from "../../costs/scenario.ts";
import { clusterTest, ONE_NODE } from "../../harness/cluster.ts";
import { keysOf, open } from "../helpers.ts";
import { Meter } from "./meter.ts";

clusterTest("costs: the meter notices growth", ONE_NODE, async (cluster) => {
  using meter = new Meter();
  using flusher = new Flusher();
  await using client = await open(cluster);
  const small = client.prefix("small/"), large = client.prefix("large/");
  await small.put("0", "");
  await Promise.all(times(100, (at) => large.put(`${at}`, "")));
  await Promise.all(times(100, (at) => large.put(`x${at}`, "")));
  flusher.flush();
  await large.deleteRange({ prefix: "x", partial: true });
  flusher.flush();
  const inBoth = (call: (kv: Keyspace) => Promise<unknown>) => ({
    small: () => call(small),
    large: () => call(large),
  });
  const get = inBoth(async (kv) => (await kv.get("0"))?.key);
  await meter.compare(get);
  const failures = {
    "Grown: [], expected: [bytes]": { ...get, grows: ["bytes"] as const },
    "The answers differ": inBoth((kv) => kv.count()),
    "Grown: [bytes,visits,tombstones]": inBoth(async (kv) =>
      (await keysOf(kv, ""))[0]
    ),
    "Grown: [tombstones]": inBoth((kv) => keysOf(kv, "x")),
    "Grown: [requests,bytes": inBoth(async (kv) => {
      await Promise.all(times(await kv.count(), () => client.status()));
    }),
    "Grown: [requests,bytes,visits,pages]": inBoth(async (kv) => {
      await Promise.all(times(await kv.count(), (at) => kv.get(`${at}`)));
    }),
  };
  for (const [text, comparison] of Object.entries(failures)) {
    await assertRejects(() => meter.compare(comparison), Error, text);
  }
});

clusterTest(
  "costs: a status doesn't pay for an earlier write",
  ONE_NODE,
  async (cluster) => {
    using meter = new Meter();
    using flusher = new Flusher();
    await using client = await open(cluster);
    await client.indexes.create({ prefix: "user/", name: "age" });
    await client.put("user/ann", JSON.stringify({ age: 30 }));
    flusher.flush();
    const { cost } = await meter.measure(() => client.status());
    assertEquals(cost.pages, 0);
  },
);

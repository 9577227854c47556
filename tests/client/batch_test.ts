import { assert, assertEquals, assertRejects } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { clusterTest, eventually } from "../harness/cluster.ts";
import { open } from "./helpers.ts";
import { BatchError } from "../../client/client.ts";

clusterTest(
  "batch: each operation has its own result or error",
  { nodes: 1 },
  async (cluster) => {
    await using kv = await open(cluster);
    await kv.put("seat/12B", "ann");
    await kv.put("log/ann", "booked");
    const results = await kv.batch([
      { type: "put", key: "b/1", value: "one", returnPrevious: true },
      { type: "get", key: "seat/12B" },
      { type: "delete", prefix: "log/" },
    ]);
    assertEquals(results.map(({ type }) => type), ["put", "get", "delete"]);
    assert(results[1]?.type === "get" && results[2]?.type === "delete");
    assertEquals([results[1].entry?.text(), results[2].deleted], ["ann", 1]);
    const failed = await assertRejects(
      () =>
        kv.batch([
          { type: "put", key: "", value: "no key" },
          { type: "put", key: "b/2", value: "two" },
        ]),
      BatchError,
    );
    assert(failed.results[0] instanceof DkvError);
    assertEquals(failed.results[0].code, "KEY_EMPTY");
    assertEquals((await kv.get("b/2"))?.text(), "two");
  },
);

clusterTest(
  "batch: getMany reads all keys at one revision",
  { nodes: 1 },
  async (cluster) => {
    await using kv = await open(cluster);
    let running = true;
    const writer = (async () => {
      for (let at = 0; running; at++) {
        await kv.atomic().put("m/0", `${at}`).put("m/299", `${at}`).commit();
      }
    })();
    await eventually("a first write", async () => await kv.get("m/0") !== null);
    const keys = Array.from({ length: 300 }, (_, at) => `m/${at}`);
    for (let round = 0; round < 20; round++) {
      const entries = await kv.getMany(keys);
      assertEquals(entries.length, 300);
      assertEquals(entries[1], null);
      assertEquals(entries[0]?.text(), entries[299]?.text());
    }
    running = false;
    await writer;
    assertEquals(await kv.getMany([]), []);
  },
);

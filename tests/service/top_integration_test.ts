/** The samples behind `dkv top`. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { allSteps } from "../../base/scheduler.ts";
import { connect } from "../../client/client.ts";
import {
  layoutOf,
  ownerOf,
  rangeOfShard,
} from "../../proto/formats/shard_layout.ts";
import { joinTops, RequestSampler } from "../../service/top.ts";
import { ANONYMOUS } from "../../store/caller.ts";
import { rangeOf } from "../../store/range.ts";
import { clusterTest } from "../harness/cluster.ts";
import { endpoints, run } from "../harness/dkv.ts";

const ANYONE = { caller: ANONYMOUS };
const read = (key: string) => ({ type: "read", range: rangeOf(key) } as const);
const topOf = (sampler: RequestSampler) =>
  joinTops([allSteps(sampler.top(() => true, { withClients: true }))]);

Deno.test("top: few samples of many requests find the busy keys, until they are old", () => {
  const sampler = new RequestSampler();
  const sample = sampler.of("shop");
  let timed = 0;
  for (let second = 0; second < 20; second++) {
    sampler.tick();
    for (let at = 0; at < 20_000; at++) {
      if (
        sample(
          "get",
          read(at % 2 ? "cart/hot" : `sess:${second}-${at}`),
          ANYONE,
        )
      ) {
        timed++;
      }
    }
  }
  assert(timed < 20 * 120, `${timed} samples`);
  const { keys, prefixes, clients } = topOf(sampler);
  assert(Math.abs(clients[0]!.reads - 4e5) < 8e4, `${clients[0]?.reads}`);
  assertEquals(keys[0]?.key, "cart/hot");
  assertEquals(keys[1]?.reads, 1);
  assertEquals(prefixes.map(({ key }) => key).sort(), ["cart/", "sess:"]);
  // The standard deviation is about 6,000.
  for (const { reads } of prefixes) {
    assert(Math.abs(reads - 2e5) < 4e4, `${reads}`);
  }
  for (let second = 0; second < 20; second++) sampler.tick();
  assertEquals(topOf(sampler), {
    keys: [],
    prefixes: [],
    slowest: [],
    clients: [],
  });
});

Deno.test("top: under load, it times every range, and keeps only the start of a long key", () => {
  const sampler = new RequestSampler();
  const sample = sampler.of("shop");
  for (let at = 0; at < 20_000; at++) sample("get", read("a"), ANYONE);
  const start = "x".repeat(100_000);
  sample("list", { type: "read", range: { start, end: null } }, ANYONE)!();
  assertEquals(topOf(sampler).slowest[0]?.key, start.slice(0, 512));
  sampler.forget("shop");
  assertEquals(topOf(sampler), {
    keys: [],
    prefixes: [],
    slowest: [],
    clients: [],
  });
});

clusterTest(
  "top: it adds up all nodes, APIs and databases, as far as the user may read",
  { inProcess: true },
  async (cluster) => {
    const dkv = async (command: string) => {
      const password = command.includes("--user") && { DKV_PASSWORD: "secret" };
      const { code, out, err } = await run(command.split(" "), {
        env: { ...endpoints(cluster), ...password },
        input: "secret\n",
        // Only a process can read a password from its input.
        inProcess: !command.startsWith("user add"),
      });
      assertEquals(code, 0, err);
      return out;
    };
    for (
      const command of [
        "database create shop --shards 2",
        "user add root --role root",
        "role add clerk",
        "role grant clerk read --prefix cart: --database shop",
        "user add ann --role clerk",
      ]
    ) await dkv(command);
    await using shop = await connect(cluster.addresses, { database: "shop" });
    for (const address of cluster.addresses) {
      const response = await fetch(`http://${address}/v3/kv/put`, {
        method: "POST",
        body: JSON.stringify({ key: btoa("cart:etcd") }),
      });
      assertEquals(response.status, 200, await response.text());
    }
    await shop.put("cart:1", "pear");
    await shop.get("cart:1");
    await shop.put("secret/1", "plum");
    await dkv("auth enable");
    const rowsOf = (rows: Record<string, string>[]) =>
      rows.map(({ database, key, writes = "" }) =>
        `${database} ${key} ${writes}`.trim()
      ).sort();
    const [all, own] = await Promise.all(
      ["root", "ann"].map(async (user) =>
        JSON.parse(await dkv(`top --json --user ${user}`))
      ),
    );
    assertEquals(rowsOf(all.keys), [
      "default cart:etcd 3",
      "shop cart:1 1",
      "shop secret/1 1",
    ]);
    assertEquals(rowsOf(own.keys), ["shop cart:1 1"]);
    assert(own.keys[0].reads > 0);
    assertEquals(rowsOf(own.prefixes), ["shop cart: 1"]);
    assertEquals(new Set(rowsOf(own.slowest)), new Set(["shop cart:1"]));
    assertEquals(own.missingNodes, []);
    assertEquals(own.clients, []);
    assertMatch(
      await dkv("top --user root"),
      /ADDRESS +USER\n[^]*0 +3 +default +127.0.0.1 +anonymous/,
    );
  },
);

Deno.test("top: the busiest shard key of a shard is found among the keys that the shard owns", () => {
  const sampler = new RequestSampler();
  const layout = layoutOf(2, []);
  const hotKeyAt = (key: string) =>
    sampler.hotShardKey("events", rangeOfShard(layout, ownerOf(key, layout)));
  const other = ["a", "b", "c", "d", "e"].find((key) =>
    ownerOf(key, layout) !== ownerOf("ann", layout)
  )!;
  const [events, shop] = [sampler.of("events"), sampler.of("shop")];
  events("get", read("ann/0"), ANYONE);
  assertEquals(hotKeyAt("ann"), undefined);
  for (let second = 0; second < 19; second++) {
    sampler.tick();
    for (let at = 0; at < 1000; at++) {
      events("get", read(at % 2 ? `ann/${at}` : `cart:{ann}/${at}`), ANYONE);
      events("get", read(`${other}/${at}`), ANYONE);
      shop("get", read(`user${at}`), ANYONE);
    }
  }
  assertEquals(hotKeyAt("ann"), { hotShardKey: "ann", hotPercent: 100 });
  assertEquals(hotKeyAt(other), { hotShardKey: other, hotPercent: 100 });
  assert(sampler.hotShardKey("shop", rangeOfShard(layout, 0))!.hotPercent < 50);
});

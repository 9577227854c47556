/** The samples behind `dkv top`. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { allSteps } from "../../base/resources/scheduler.ts";
import { connect } from "../../client/client.ts";
import {
  layoutOf,
  ownerOf,
  rangeOfShard,
} from "../../proto/formats/shard_layout.ts";
import { RequestSampler } from "../../service/top.ts";
import { joinTops, type TopOrder } from "../../service/top_lists.ts";
import { rangeOf } from "../../store/range.ts";
import { ANONYMOUS } from "../../store/users/caller.ts";
import { all } from "../../store/users/footprint.ts";
import { clusterTest } from "../harness/cluster.ts";
import { endpoints, run } from "../harness/dkv.ts";

const ANYONE = { caller: ANONYMOUS };
const read = (key: string) => ({ type: "read", range: rangeOf(key) } as const);
const topOf = (sampler: RequestSampler, sort: TopOrder = "requests") =>
  joinTops(
    [allSteps(sampler.top(() => true, { withClients: true, sort }))],
    sort,
  );

Deno.test("top: few samples of many requests find the busy keys, until they are old", () => {
  const sampler = new RequestSampler();
  const sample = sampler.of("shop").begin;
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
  const sample = sampler.of("shop").begin;
  for (let at = 0; at < 20_000; at++) sample("get", read("a"), ANYONE);
  const start = "x".repeat(100_000);
  sample("list", { type: "read", range: { start, end: null } }, ANYONE)!();
  assertEquals(topOf(sampler).slowest[0]?.key, start.slice(0, 512));
  sampler.of("shop").countRead(100, read("a"), ANYONE);
  sampler.forget("shop");
  assertEquals(topOf(sampler), {
    keys: [],
    prefixes: [],
    slowest: [],
    clients: [],
  });
});

Deno.test("top: one large transfer is found among a million small ones, in each order", () => {
  const sampler = new RequestSampler();
  const shop = sampler.of("shop");
  const store = (key: string, valueBytes: number) =>
    ({ type: "store", key, valueBytes, lease: 0n }) as const;
  const as = (name: string) => ({
    caller: { type: "user", name, credential: 1 } as const,
  });
  // There are more busy keys and clients than a node reports.
  const small = Array.from({ length: 200 }, (_, at) => ({
    access: read(`small${at}/key`),
    requester: as(`web${at}`),
  }));
  for (let second = 0; second < 10; second++) {
    sampler.tick();
    for (let at = 0; at < 100_000; at++) {
      const { access, requester } = small[at % small.length]!;
      shop.begin("get", access, requester);
      shop.countRead(100, access, requester);
    }
  }
  shop.countRead(50e6, read("large/read"), as("report"));
  shop.countWritten(
    store("large/put", 1000 - "large/put".length),
    as("import"),
  );
  for (const sort of ["bytes", "read"] as const) {
    const { keys: [key], prefixes: [prefix], clients: [client] } = topOf(
      sampler,
      sort,
    );
    assertEquals(
      [key?.key, prefix?.key, client?.user],
      ["large/read", "large/", "report"],
    );
    assertEquals(client?.readBytes, 50e6);
  }
  const [writer] = topOf(sampler, "written").clients;
  assertEquals([writer?.user, writer?.writtenBytes], ["import", 1000]);
  assertMatch(topOf(sampler).clients[0]!.user, /^web/);
});

Deno.test("top: the bytes of a read of several keys count for their common prefix", () => {
  const sampler = new RequestSampler();
  const footprint = all(read("users/ann/cart"), read("users/bob/cart"));
  sampler.of("shop").countRead(500, footprint, ANYONE);
  const { keys, prefixes } = topOf(sampler);
  assertEquals(keys, []);
  assertEquals(prefixes.map((row) => [row.key, row.readBytes]), [[
    "users/",
    500,
  ]]);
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
    const [every, own] = await Promise.all(
      ["root", "ann"].map(async (user) =>
        JSON.parse(await dkv(`top --json --user ${user}`))
      ),
    );
    assertEquals(rowsOf(every.keys), [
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
      /ADDRESS +USER\n[^]*0 +3 +0 B +27 B +0 +default +127.0.0.1 +anonymous/,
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
  const [events, shop] = [sampler.of("events").begin, sampler.of("shop").begin];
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

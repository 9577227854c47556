/** `dkv database`, and the option `--database` of other commands. */

import { assertEquals, assertMatch } from "@std/assert";
import { leaderlessOf, overviewOf } from "../../cli/commands/databases.ts";
import { clusterTest, eventually, ONE_NODE } from "../harness/cluster.ts";
import { endpoints, runHere, runOn } from "../harness/dkv.ts";

clusterTest(
  "cli: databases are created, used, limited, listed and deleted",
  ONE_NODE,
  async (cluster) => {
    const on = (...args: string[]) => runOn(cluster, ...args);
    const done = { code: 0, out: "", err: "" };
    assertEquals(
      await on("database", "create", "orders", "--max-keys", "5"),
      done,
    );
    const [put, again, sharded, unknown, action, nobody] = await Promise.all([
      on("put", "a", "1", "--database", "orders"),
      on("database", "create", "orders"),
      on("database", "create", "events", "--shards", "3", "--replicas", "1"),
      on("get", "a", "--database", "order"),
      on("database", "remove", "orders"),
      on("database", "create"),
    ]);
    assertMatch(put.out, /^revision 2, version 1\n$/);
    assertEquals(again.code, 4);
    assertMatch(again.err, /^dkv: .*orders.* \(DATABASE_EXISTS\)\n$/);
    assertEquals(sharded, done);
    assertEquals(unknown.code, 4);
    assertMatch(unknown.err, /^dkv: .*order.* \(DATABASE_NOT_FOUND\)\n$/);
    assertMatch(action.err, /takes list, create, .*, not remove\. See: dkv/);
    assertEquals([action.code, nobody.code], [2, 2]);

    const env = { ...endpoints(cluster), DKV_DATABASE: "orders" };
    const [fromVariable, fromDefault, drain, unsure, quota] = await Promise.all(
      [
        runHere(["get", "a"], { env }),
        runHere(["get", "a", "--database", "default"], { env }),
        on("member", "drain", "node1"),
        on("database", "del", "orders"),
        on("database", "quota", "orders", "--max-bytes", "2048"),
      ],
    );
    assertEquals(fromVariable.out, "1");
    assertEquals(fromDefault.code, 1);
    assertEquals([drain.code, quota], [4, done]);
    assertMatch(drain.err, /keeps its replicas of events, orders/);
    assertEquals(unsure.code, 2);
    assertMatch(unsure.err, /deletes all keys of the database orders/);

    await eventually(
      "the reports of the new leaders",
      async () =>
        !(await on("database", "list", "events")).out.includes("none"),
    );
    const [all, one, json, status] = await Promise.all([
      on("database"),
      on("database", "list", "events"),
      on("database", "list", "--json"),
      on("status"),
    ]);
    assertMatch(
      all.out,
      /^DATABASE +SHARDS +NODES +LOAD +SIZE +MOVING +QUOTA\n/,
    );
    assertMatch(all.out, /^default +1 +all +0$/m);
    assertMatch(all.out, /^events +3 +node1 +\d+ % +[\d.]+ (?:ki)?B +0$/m);
    assertMatch(
      all.out,
      /^orders +1 +node1 +\d+ % +[\d.]+ (?:ki)?B +0 +2 kiB, 5 keys$/m,
    );
    assertMatch(
      all.out,
      /^node1 is draining: .* left: 4, none of them moving yet$/m,
    );
    assertMatch(status.out, /^events +3 +node1 +\d+ % +[\d.]+ (?:ki)?B +0$/m);
    assertMatch(one.out, /^SHARD +LEADER +NODES +LOAD +SIZE +STATE\n/);
    assertMatch(one.out, /^2 +node1 +node1 +\d+ % +[\d.]+ (?:ki)?B$/m);
    assertEquals(await on("user", "list"), await on("user"));
    assertEquals(JSON.parse(json.out).databases.length, 3);
    assertEquals((await on("member", "drain", "node1", "--undo")).code, 0);

    assertEquals(await on("database", "del", "orders", "--yes"), done);
    assertEquals((await runHere(["get", "a"], { env })).code, 4);
  },
);

Deno.test("cli: a node isn't drained while its last replica is being copied", () => {
  const lastLine = (leaving: string[]) => {
    const place = { nodes: ["node2"], leaving, isMoving: leaving.length > 0 };
    const shard = { group: "g1", leader: "", loadPercent: 0, bytes: 0 };
    const quota = { bytes: 0, keys: 0, requestsPerSecond: 0 };
    const shards = [{
      ...shard,
      ...place,
      unavailable: [],
      lacksMajority: false,
    }];
    const databases = [{ name: "orders", isSharded: false, quota, shards }];
    const list = { databases, drainingNodes: ["node1"] };
    assertEquals(leaderlessOf(list), ["no leader known for: orders"]);
    return overviewOf(list).at(-1);
  };
  assertEquals(
    lastLine(["node1"]),
    "node1 is draining: databases and shards left: 1",
  );
  assertEquals(lastLine([]), "node1 is drained");
});

/** The commands for keys, transactions, databases and measurements, on one node. */

import { Buffer } from "node:buffer";
import { assert, assertEquals, assertMatch } from "@std/assert";
import { COMMANDS } from "../../cli/commands/all.ts";
import { openKv } from "../../client/denokv/kv.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../harness/cluster.ts";
import { endpoints, ROOT, runRaw } from "../harness/dkv.ts";
import { CommandLine, jsonLines } from "./command_line.ts";

clusterTest(
  "cli: bench, keys, watches, transactions and databases",
  ONE_NODE,
  async (cluster) => {
    const dkv = new CommandLine(cluster);
    await strayWords(dkv);
    await reads(dkv);
    await bytes(dkv, cluster);
    await changes(dkv);
    await ttlOfDenoKv(dkv, cluster);
    await keysOfDenoKv(dkv, cluster);
    await transactions(dkv);
    await bench(dkv);
    await databases(dkv);
    await passwords(dkv);
  },
);

/** A word that a command ignored might have been meant to limit what the command deletes. */
async function strayWords(dkv: CommandLine): Promise<void> {
  for (const name of Object.keys(COMMANDS)) {
    await dkv.exits(`${name} a b c d e`, 2, /takes|node needs --id/);
  }
}

async function reads(dkv: CommandLine): Promise<void> {
  await dkv.prints("put user/1 ann", /^revision \d+, version 1\n$/);
  const [{ revision, version }] = await dkv.json("put user/2 5");
  assertEquals(version, 1);
  await dkv.prints("put user/3 -- -");
  // A pipe receives the value without a newline.
  await dkv.prints("get user/1", "ann");
  // `deno task dkv -- get …` passes on the first `--`. The value 5 stays a string.
  await dkv.prints("-- get user/2 --json", /^{"key":"user\/2","value":"5",/);
  const past = `--revision ${revision - 1} --allow-stale`;
  await dkv.prints(`get user/1 ${past}`, "ann");
  await dkv.exits(`get user/2 ${past}`, 1, "dkv: Key not found: user/2\n");
  await dkv.exits("get k --revision 999999", 4, /\(REVISION_FUTURE\)\n$/);
  await dkv.prints("list user/", "user/1\tann\nuser/2\t5\nuser/3\t-\n");
  await dkv.prints("list --keys-only --limit 1", "user/1\n");
  const range = "--from t --to user/3 --reverse";
  await dkv.prints(`list --keys-only ${range}`, "user/2\nuser/1\n");
  await dkv.prints("list --keys-only --gt user/1 --lte user/2", "user/2\n");
  await dkv.prints("count --gte user/1 --lt user/2", "1\n");
}

async function bytes(dkv: CommandLine, cluster: TestCluster): Promise<void> {
  const input = Uint8Array.from({ length: 256 }, (_, at) => at);
  await dkv.with({ input, inProcess: false }).prints("put raw -");
  const env = endpoints(cluster);
  assertEquals((await runRaw(["get", "raw"], { env })).out, input);
  const [{ value, valueBase64 }] = await dkv.json("get raw");
  assertEquals(valueBase64, btoa(String.fromCharCode(...input)));
  assertEquals(value, undefined);
  await dkv.prints(`put file --file '${ROOT}LICENSE'`);
  await dkv.prints("get file", Deno.readTextFileSync(`${ROOT}LICENSE`));
  await dkv.exits("put k --file no/file", 4, "dkv: File not found: no/file\n");
}

async function changes(dkv: CommandLine): Promise<void> {
  assertEquals((await dkv.json("incr visits 41"))[0].value, "41");
  await dkv.prints("incr visits", "42\n");
  await dkv.exits("incr user/3", 4, /VALUE_INVALID/);
  await dkv.prints("del user/1", /^1 key deleted/);
  const nothing = await dkv.run("del user/1");
  assertEquals([nothing.code, nothing.err], [1, ""]);
  const err =
    "dkv: There is no key user/. For all keys that start with it, use --prefix user/\n";
  assertEquals(await dkv.run("del user/"), { ...nothing, err, wayBack: "" });
  const watching = dkv.start("watch user/");
  await watching.err.until(/\n/);
  assertEquals(await watching.end("SIGINT"), { code: 0, out: "", err });
  // Without KEY, or with an empty prefix, it prints changes of all keys.
  const watch = "watch --revision 1 --limit 3";
  const all = await dkv.prints(watch, /^(\d+\tput\t.*\n){3}$/);
  await dkv.prints(`${watch} --prefix ''`, all);
  assertEquals((await dkv.json("del --prefix user/"))[0].deleted, 2);
}

async function ttlOfDenoKv(dkv: CommandLine, cluster: TestCluster) {
  using kv = await openKv(cluster.addresses);
  await kv.set(["code", 1], "4711");
  const key = `'denokv/default/["code", 1]'`;
  await dkv.prints(`ttl ${key}`, "does not expire\n");
  await dkv.prints(`expire ${key} 1ms`, "1 ms left\n");
  await eventually("the expiry", async () => {
    return (await kv.get(["code", 1])).value === null;
  });
}

/** Taken literally, such a text would sort after all keys of Deno KV, and name none of them. */
async function keysOfDenoKv(dkv: CommandLine, cluster: TestCluster) {
  using kv = await openKv(cluster.addresses);
  for (const at of [1, 2, 3, 4, 5]) await kv.set(["seats", at], at);
  const stored = async () =>
    (await Array.fromAsync(kv.list({ prefix: ["seats"] })))
      .map(({ key, value }) => [key[1], value]);
  const key = (at: number) => `denokv/default/["seats",${at}]`;
  await dkv.json(`del --from denokv/default/ --to '${key(2)}'`);
  await dkv.json(`rename '${key(2)}' '${key(6)}'`);
  assertEquals(await stored(), [[3, 3], [4, 4], [5, 5], [6, 2]]);

  const exists = `exists(${JSON.stringify(key(3))})`;
  const [{ results }] = await dkv.json(
    `txn --if '${exists}' --then 'del ${key(3)}' ` +
      `--then 'rename ${key(4)} ${key(7)}' ` +
      `--then 'list denokv/default/["seats"]'`,
  );
  assertEquals(results.at(-1).entries.length, 3);
  await dkv.json(`put '${key(5)}' A`);
  assertEquals(await stored(), [[5, Uint8Array.of(65)], [6, 2], [7, 4]]);
  await dkv.json(`txn --then 'del --prefix denokv/default/["seats"]'`);
  assertEquals(await stored(), []);

  const seats = 'denokv/default/["seats"]';
  await dkv.prints("role add usher", "");
  await dkv.prints(`role grant usher read --prefix '${seats}'`, "");
  await dkv.prints(`role grant usher write --key '${key(1)}'`, "");
  const role = (await dkv.json("role")).flat().find(({ name }) =>
    name === "usher"
  );
  assertEquals(
    role.permissions.map(({ keys }: { keys: string }) => keys).sort(),
    ['denokv/default/["seats", 1]', `${seats}…`],
  );
  await dkv.prints(`role revoke usher --prefix '${seats}'`, "");
}

async function transactions(dkv: CommandLine): Promise<void> {
  const watching = dkv.json(
    "watch --prefix seat/ --revision 1 --limit 2",
  );
  const book =
    `txn --if missing(seat/12A) --then 'put seat/12A "ann lee"' --else 'get seat/12A'`;
  await dkv.prints(book, /^done, revision \d+\nput: version 1\n$/);
  const taken = await dkv.run(book);
  assertEquals([taken.code, taken.err], [1, ""]);
  assertMatch(taken.out, /^condition not met, revision \d+\nget: ann lee\n$/);
  const input = `# ann lee cancels
    if value(seat/12A) = "ann lee"
    if version(seat/12A) = 1
    then del seat/12A

    then add seats/free 1
    then list seats/`;
  const [{ succeeded, results }] = await dkv.with({ input }).json(
    "txn -",
  );
  const [del, add, list] = results;
  assert(succeeded);
  assertEquals(del, { type: "del", deleted: 1 });
  assertEquals(add, { type: "modify", version: 1, value: "1" });
  assertEquals([list.type, list.entries[0].key], ["list", "seats/free"]);
  const wrong = dkv.with({ input: "then get a\nfi b" });
  await wrong.exits("txn -", 2, /line 2: a line must start with if/);
  await dkv.with({ input: "# a\n" }).exits("txn -", 2, /input has no line/);
  assertEquals(
    (await watching).map(({ type, key, value }) => [type, key, value]),
    [
      ["put", "seat/12A", "ann lee"],
      ["delete", "seat/12A", undefined],
    ],
  );
}

async function bench(dkv: CommandLine): Promise<void> {
  const short = "bench --clients 4 --seconds 0.1";
  await dkv.prints(
    short,
    /^OPERATION +PER SECOND +P50 MS +P99 MS +MAX MS\nput( +[\d.,]*[1-9][\d.,]*){4}\nget( +[\d.,]*[1-9][\d.,]*){4}\n$/,
  );
  const rows = jsonLines(await dkv.prints(`${short} --value-bytes 7 --json`));
  assertEquals(rows.map(({ operation }) => operation), ["put", "get"]);
  for (const { count, failed, perSecond, p50Ms, p99Ms, maxMs } of rows) {
    assert(count > 0 && perSecond > 0 && failed === 0);
    assert(0 < p50Ms && p50Ms <= p99Ms && p99Ms <= maxMs);
  }
  // The keys are deleted at the end.
  await dkv.exits("list bench/", 1, "");
}

async function databases(dkv: CommandLine): Promise<void> {
  await dkv.prints("database create orders --max-keys 5", "");
  await dkv.prints("database create events --shards 3 --replicas 1", "");
  await dkv.prints("put a 1 --database orders", "revision 2, version 1\n");
  await dkv.exits("database create orders", 4, /orders.*\(DATABASE_EXISTS\)/);
  await dkv.exits("get a --database order", 4, /order.*DATABASE_NOT_FOUND/);
  await dkv.exits(
    "database remove a",
    2,
    /takes .* create NAME, .* not remove/,
  );
  await dkv.exits("database create", 2, /database create takes NAME/);
  const orders = dkv.with({ env: { DKV_DATABASE: "orders" } });
  await orders.prints("get a", "1");
  await orders.exits("get a --database default", 1, /Key not found/);
  await dkv.exits("member drain node1", 4, /its replicas of events, orders/);
  await dkv.prints("database quota orders --max-bytes 2048", "");
  await dkv.exits("database leaders orders --at mars", 4, /no node or zone/);
  await dkv.prints("database leaders orders --at node1", "");
  await dkv.prints("database", /^orders: leaders belong at node1$/m);
  await dkv.prints("database leaders orders", "");

  const shards = await eventually("the reports of the leaders", async () => {
    const text = await dkv.prints("database list events");
    return !text.includes("none") && text;
  });
  assertMatch(shards, /^SHARD +LEADER +NODES +LOAD +SIZE +STATE\n/);
  assertMatch(shards, /^2 +node1 +node1 +\d+ % +[\d.]+ (?:ki)?B$/m);
  const events =
    /^events +3 +1 of 1 +node1 +0 +\d+ % +[\d.]+ (?:ki)?B +\d+ s, 0 B +0$/m;
  await dkv.prints("status", events);
  const all = await dkv.prints("database", events);
  assertMatch(
    all,
    /^DATABASE +SHARDS +REPLICAS +NODES +KEYS +LOAD +SIZE +HISTORY +MOVING +QUOTA\n/,
  );
  assertMatch(
    all,
    /^default +1 +all +all +\d+ +[\d.]+ kiB +\d+ (s|min), [\d.]+ \w+ +0$/m,
  );
  assertMatch(
    all,
    /^orders +1 +1 of 3 +node1 +1 +\d+ % .*B +0 +2 kiB, 5 keys$/m,
  );
  assertMatch(all, /^node1 is draining: .* left: 4, none of them moving yet$/m);
  assertEquals((await dkv.json("database list"))[0].databases.length, 3);
  await dkv.prints("user list", await dkv.prints("user"));
  await dkv.prints("member drain node1 --undo");
  await dkv.exits("database del orders", 2, /messages of the database orders/);
  await dkv.prints("database del orders --yes", "");
  await orders.exits("get a", 4, /DATABASE_NOT_FOUND/);
}

/** A password that isn't UTF-8 would silently become another password. */
async function passwords(dkv: CommandLine): Promise<void> {
  for (
    const input of [
      Buffer.from("secret\r\n", "utf16le"),
      Buffer.from("grün", "latin1"),
    ]
  ) {
    await dkv.with({ input, inProcess: false })
      .exits("user add ann", 2, /not UTF-8/);
  }
}

/** The commands `export` and `import`: round trips, invalid lines, interruptions. */

import {
  assertEquals,
  assertGreater,
  assertLess,
  assertMatch,
} from "@std/assert";
import { Buffer } from "node:buffer";
import { LIMITS, MIB } from "../../../base/limits.ts";
import { connect } from "../../../client/client.ts";
import { BOOKKEEPING } from "../../../proto/formats/bookkeeping.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../../harness/cluster.ts";
import { Proxy } from "../../harness/proxy.ts";
import { untilNow } from "../../client/helpers.ts";
import { CommandLine, jsonLines } from "../command_line.ts";

/** Below its default, so that only the cluster knows which values are too large. */
const REQUEST_BYTES_MAX = 2 * MIB;
const OPTIONS = {
  ...ONE_NODE,
  settings: { requestBytesMax: REQUEST_BYTES_MAX },
};

clusterTest("cli: export and import", OPTIONS, async (cluster) => {
  const steps = [
    ...[invalidLines, roundTrip, sharded, interrupted, repeated],
    ...[emptyShards, leftOut, wrongClock, limits, quotas, tables],
  ];
  for (const step of steps) {
    await step(new CommandLine(cluster), cluster);
  }
});

/** Writes a file of the cluster's directory, and returns its path in quotes. */
function fileOf(cluster: TestCluster, lines: readonly string[]): string {
  const path = cluster.path(`${crypto.randomUUID()}.jsonl`);
  Deno.writeTextFileSync(path, `${lines.join("\n")}\n`);
  return `'${path}'`;
}

async function invalidLines(dkv: CommandLine, cluster: TestCluster) {
  const good = '{"key":"a","value":"1"}';
  const file = fileOf(cluster, [good, good, '{"key":"b"}', good]);
  await dkv.exits(`import ${file}`, 4, /^dkv: \S+:3: value is missing\n$/);
  await dkv.with({ input: `${good}\n`.repeat(200) + "{\n" })
    .exits("import -", 4, /^dkv: line 201: not JSON/);
  // Nothing was imported, not even the valid lines.
  await dkv.exits("list", 1, "");
  const fifo = cluster.path("fifo");
  const bash = (script: string) =>
    new Deno.Command("bash", { args: ["-c", script, fifo, good] }).output();
  await bash('mkfifo "$0"');
  await Promise.all([
    dkv.with({ inProcess: false }).prints(
      `import '${fifo}'`,
      /^1 record imported/,
    ),
    bash('echo "$1" > "$0"'),
  ]);
}

async function roundTrip(dkv: CommandLine, cluster: TestCluster) {
  const path = cluster.path("records.jsonl");
  const lines = [
    '{"key":"a","value":"text"}',
    '{"key":"lines","value":"a\\nb\\t\\"c\\""}',
    '{"key":"empty","value":""}',
    '{"keyBase64":"/wA=","valueBase64":"AAEC/w=="}',
    '{"key":"ключ","value":"値 😀"}',
  ];
  const input = `\n${lines.join("\n")}\n\n{"key":"a","value":"later"}`;
  await dkv.with({ input }).prints("import -", /^6 records imported in /);
  const before = (await cluster.status("node1")).header.revision;
  await dkv.exits(`export --file '${path}'`, 0, /^5 records exported in /);
  const text = Deno.readTextFileSync(path);
  // The last of two lines for the same key wins.
  const wanted = lines.map((line) => line.replace('"text"', '"later"'));
  const [revision, ...records] = text.trim().split("\n");
  assertEquals(JSON.parse(revision!).revision, before);
  assertEquals(records.slice(0, -1).sort(), wanted.sort());

  await dkv.prints("del --from \u0001", /^5 keys deleted/);
  const cut = fileOf(cluster, [revision!, ...records.slice(0, -2)]);
  await dkv.exits(`import ${cut}`, 4, /:5: the export is truncated/);
  const edited = fileOf(cluster, [text.replace("later", "other")]);
  await dkv.exits(`import ${edited}`, 4, /:7: the export fails its checksum/);
  await dkv.exits("list", 1, "");
  await dkv.prints(`import ${edited} --unverified`);
  await dkv.prints(`import '${path}'`);
  // The database was empty, but has kept its history.
  await dkv.prints(`get a --revision ${before}`, "later");
  const exported = async (line: string) =>
    (await dkv.run(line)).out.trim().split("\n").slice(1, -1);
  assertEquals(await exported("export"), records.slice(0, -1));
  assertEquals(await exported("export a --partial"), [
    '{"key":"a","value":"later"}',
  ]);
  await dkv.exits("export missing/", 1, /^0 records/);
  await dkv.exits(`export missing/ --file '${path}'`, 1, /stays as it was/);
  assertEquals(Deno.readTextFileSync(path), text);
  // Overlapping jobs don't write into one file.
  const job = () => dkv.exits(`export --file '${path}'`, 0, /records/);
  await Promise.all([job(), job(), job()]);
  const written = Deno.readTextFileSync(path).trim().split("\n");
  assertEquals(written.slice(1, -1), records.slice(0, -1));
  assertEquals(Deno.statSync(path).mode! & 0o777, 0o600);
  // The output of `list --json` can be imported as well.
  await dkv.with({ input: await dkv.prints("list --json") }).prints("import -");
  const left = [...Deno.readDirSync(cluster.path("."))].map(({ name }) => name);
  assertEquals(left.filter((name) => /progress|partial/.test(name)), []);
}

/** A sharded database that was deleted by mistake. */
async function sharded(dkv: CommandLine, cluster: TestCluster) {
  const events = dkv.with({ env: { DKV_DATABASE: "events" } });
  const orders = dkv.with({ env: { DKV_DATABASE: "orders" } });
  const lines = Array.from(
    { length: 300 },
    (_, at) => JSON.stringify({ key: `user${at % 50}/${at}`, value: `${at}` }),
  );
  const file = fileOf(cluster, lines);
  await dkv.prints("database create events --shards 3");
  await events.prints(`import ${file}`);
  const listed = await events.prints("list", /^(.*\n){300}$/);
  await events.exits(`export --file ${file}`, 0, /^300 records/);
  await dkv.prints("database del events --yes");
  await dkv.prints("database create events --shards 2");
  await events.prints(`import ${file}`);
  await events.prints("list", listed);
  // So no fencing token from before recurs.
  assertGreater(
    (await events.json("put a 1"))[0].revision,
    1_000_000_000,
  );
  await dkv.prints("database create orders");
  const input = `{"revision":5000000000}\n${lines[0]}\n`;
  await orders.with({ input }).prints("import -");
  for (const line of ["export", "export --allow-stale"]) {
    assertMatch((await orders.run(line)).out, /^{"revision":6000000001,/);
  }

  const [{ lease }] = await events.json("lease grant 60s --prefix ann/");
  await events.prints(`put ann/online yes --lease ${lease}`);
  await events.prints("put ann/code 4711 --ttl 1h");
  await events.exits(
    `export --file ${file}`,
    0,
    /leaves out the databases default, orders/,
  );
  await orders.prints(`import ${file}`);
  await orders.prints("ttl ann/online", /^[1-5]?\d{4} ms left\n$/);
  await orders.prints("ttl ann/code", /^35\d{5} ms left\n$/);
  await orders.prints("ttl a", "does not expire\n");
  await events.prints(`lease revoke ${lease} --prefix ann/`);
  await events.exits("get ann/online", 1, /not found/);
  await events.exits("lease grant 60s", 2, /--prefix ann\//);
  await events.prints("compact --yes", "old versions deleted in 2 shards\n");
}

async function interrupted(dkv: CommandLine, cluster: TestCluster) {
  const count = 20_000;
  const value = "x".repeat(300);
  const file = fileOf(
    cluster,
    Array.from(
      { length: count },
      (_, at) => JSON.stringify({ key: `many/${at}`, value }),
    ),
  );
  const resume = `import ${file} --resume`;
  await dkv.exits(resume, 4, /Nothing to resume: /);
  const keys = async () => (await cluster.status("node1")).keys;
  const before = await keys();
  // The proxy runs in this process, so the import can't finish while the test stalls.
  await using proxy = new Proxy(cluster.address("node1"));
  proxy.delay(10, "forward");
  const importing = dkv.start(`import ${file} --endpoints ${proxy.address}`);
  await eventually("the first record", async () => await keys() > before);
  const { code, err } = await importing.end("SIGINT");
  assertEquals(code, 130, err);
  const upTo = Number(err.match(/up to line (\d+), .* --resume\n$/)?.[1]);
  assertGreater(upTo, 0);
  assertLess(upTo, count);

  await dkv.prints("database create other");
  await dkv.exits(`${resume} --database other`, 4, /into database default/);
  await dkv.exits(`${resume} --old-prefix= --prefix a/`, 4, /first command/);
  await dkv.exits("list --database other", 1, "");
  assertEquals((await dkv.json(resume))[0].records, count - upTo);
  assertEquals(await keys(), before + count);
  await dkv.exits(resume, 4, /Nothing to resume: /);
}

/** The first attempt raises the revision, and then fails before it has written a key. */
async function repeated(dkv: CommandLine, cluster: TestCluster) {
  for (const key of ["again/a", "again/b"]) await dkv.prints(`put ${key} 1`);
  const file = fileOf(cluster, [(await dkv.run("export again/")).out]);
  const line = `import ${file} --database again`;
  await dkv.prints("database create again --max-bytes 10");
  await dkv.exits(line, 4, /may be imported[^]*QUOTA_EXCEEDED/);
  await dkv.prints("database quota again --max-bytes 0");
  await dkv.prints(line);
}

/** Both commands count what the target won't have, within the exported keys. */
async function leftOut(dkv: CommandLine, cluster: TestCluster) {
  const shop = dkv.with({ env: { DKV_DATABASE: "shop" } });
  await dkv.prints("database create shop --shards 2");
  for (const prefix of ["ann/", "ann/", "bob/", "eve/"]) {
    await shop.prints(`queue add mail hello --prefix ${prefix}`);
  }
  const notes = async (keys: string) => (await shop.run(`export ${keys}`)).err;
  assertMatch(await notes(""), /; 3 queues with 4 messages \(4 ready\), /);
  assertMatch(await notes("ann/"), /leaves out 1 queue with 2 messages /);
  assertMatch(await notes("ann/queue:mail/"), /1 queue with 2 messages /);
  assertMatch(await notes("--from b --to f"), /2 queues with 2 messages /);
  assertMatch(await notes("carl/"), /^0 records exported .*\n$/);

  // The keys of a lease expire together, also if a key has left the lease since the revision.
  const [{ lease }] = await shop.json("lease grant 1h --prefix ann/");
  await shop.prints(`put ann/1 a --lease ${lease}`);
  await shop.prints(`put ann/${BigInt(lease).toString(16)} a --lease ${lease}`);
  const [{ revision }] = await shop.json(`put ann/2 a --lease ${lease}`);
  await shop.prints("put ann/1 forever");
  const { out, err } = await shop.run(`export ann/ --revision ${revision}`);
  const [, first, second] = jsonLines(out);
  assertEquals(first.expiresAt, second.expiresAt);
  assertGreater(Date.parse(first.expiresAt), Date.now());
  assertMatch(err, /; 1 lease, .*; 1 key ending in the id of their lease/);

  const file = fileOf(cluster, [
    '{"key":"code","value":"","expiresAt":"2001-01-01T00:00:00Z"}',
    '{"key":"denokv/shop/x","value":""}',
    '{"key":"denokv/default/x","value":""}',
  ]);
  assertMatch(
    (await dkv.run(`import ${file}`)).err,
    /^dkv: skipped 1 expired record\ndkv: Deno KV won't find 1 key of other /,
  );
}

/**
 * The node runs in this process too, but a single node ignores a jump. So only the export has a
 * wrong clock.
 */
async function wrongClock(dkv: CommandLine) {
  const [{ lease }] = await dkv.json("lease grant 60s");
  await dkv.prints(`put leased yes --lease ${lease}`);
  const { now } = Date;
  Date.now = () => now() - 5 * 3_600_000;
  const { out } = await dkv.run("export leased --partial")
    .finally(() => Date.now = now);
  const [, { expiresAt }] = jsonLines(out);
  assertLess(Math.abs(Date.parse(expiresAt) - now()), 120_000);
}

/** One shard was emptied by mistake, and the other shards were never written. */
async function emptyShards(dkv: CommandLine, cluster: TestCluster) {
  await dkv.prints("database create tenants --shards 3");
  const tenants = dkv.with({ env: { DKV_DATABASE: "tenants" } });
  await using kv = await connect(cluster.addresses, { database: "tenants" });
  const { revision } = await kv.put("ann/1", "plums");
  const before = kv.watch({ prefix: "" });
  await before.started();
  await before.return();
  await kv.delete("ann/1");
  const file = fileOf(cluster, [
    '{"revision":50}',
    '{"key":"bob/1","value":""}',
  ]);
  assertMatch((await tenants.run(`import ${file}`)).err, /can recur/);
  await using watch = kv.watch({ prefix: "", from: before.token });
  await watch.started();
  const events = [await watch.next(), await watch.next()];
  assertEquals(events.map(({ value }) => value?.key).sort(), [
    "ann/1",
    "bob/1",
  ]);
  await tenants.prints(
    `revert ann/1 --revision ${revision} ${await untilNow(kv)}`,
  );
  await tenants.prints("get ann/1", "plums");
  await dkv.prints("database del tenants --yes");
}

/** The first pass finds each record that the store would refuse. */
async function limits(dkv: CommandLine, cluster: TestCluster) {
  const fileWith = (fields: object) =>
    fileOf(cluster, [
      ...Array.from(
        { length: 300 },
        (_, at) => `{"key":"limit/${at}","value":""}`,
      ),
      JSON.stringify({ key: "limit/last", value: "", ...fields }),
    ]);
  const keyBase64 = Buffer.from(`${BOOKKEEPING}q`, "latin1").toString("base64");
  for (
    const [fields, cause] of [
      [{ key: "k".repeat(LIMITS.keyBytesMax + 1) }, "keyBytesMax"],
      [{ key: undefined, keyBase64 }, "reserved"],
      [{ value: "v".repeat(REQUEST_BYTES_MAX + 1) }, "requestBytesMax"],
      [{ value: "v".repeat(LIMITS.valueBytesMax + 1) }, "requestBytesMax"],
      [{ expiresAt: "9999-12-31T00:00:00Z" }, "can't expire after 2527"],
    ] as const
  ) {
    await dkv.exits(
      `import ${fileWith(fields)}`,
      4,
      RegExp(`:301: .*${cause}`),
    );
  }
  await dkv.prints("count limit/", "0\n");
  const largest = fileWith({ value: "v".repeat(REQUEST_BYTES_MAX) });
  await dkv.prints(`import ${largest}`, /^301 records/);
}

/** A file that can't fit is refused before the first write, and a rate only slows an import. */
async function quotas(dkv: CommandLine, cluster: TestCluster) {
  const line = (key: string, value = "") => JSON.stringify({ key, value });
  const lines = Array.from({ length: 101 }, (_, at) => line(`k${at}`));
  const importOf = (lines: readonly string[]) =>
    `import ${fileOf(cluster, lines)} --database small`;
  await dkv.prints(
    "database create small --shards 1 --max-keys 100 --max-bytes 4MiB --max-requests 80",
  );
  await dkv.exits(importOf(lines), 4, /:101: .* quota of 100 keys\./);
  const large = ["a", "b", "c"].map((key) => line(key, "v".repeat(1.5 * MIB)));
  await dkv.exits(importOf(large), 4, /:3: .* quota of 4,?194,?304 bytes\./);
  await dkv.prints("count --database small", "0\n");
  // A repeated key and an expired key need no room.
  const expired = '{"key":"old","value":"","expiresAt":"2001-01-01T00:00Z"}';
  const fitting = importOf([...lines.slice(1), line("k1"), expired]);
  assertMatch((await dkv.run(fitting)).out, /^101 records imported/);
  await dkv.prints("count --database small", "100\n");
}

/** A collection reads the records of JSON and CSV files, also after a move. */
async function tables(dkv: CommandLine, cluster: TestCluster) {
  const table = ["id;zip;visits;at", "ann;0150;9007199254740993;2026-12-25"];
  const csv = "--csv --prefix t/ --key id --number visits --date at";
  await dkv.exits(
    `import ${fileOf(cluster, [...table, "bob;;;", "ann;;;"])} ${csv}`,
    4,
    /:4: a record in line 2 has the same key, t\/ann\./,
  );
  await dkv.prints("count t/", "0\n");
  await dkv.prints(`import ${fileOf(cluster, table)} ${csv}`, /^1 record /);
  const json = fileOf(cluster, ['[{"id":7,"at":{"$date":0}}]']);
  await dkv.prints(`import ${json} --prefix t/ --key id`, /^1 record /);
  const exported = fileOf(cluster, [(await dkv.run("export t/")).out]);
  await dkv.prints(`import ${exported} --old-prefix t/ --prefix moved/`);

  await using kv = await connect(cluster.addresses);
  const moved = kv.collection("moved/");
  assertEquals(await moved.get("7"), { id: 7, at: new Date(0) });
  assertEquals(await moved.get("ann"), {
    id: "ann",
    zip: "0150",
    visits: 9007199254740993n,
    at: new Date("2026-12-25"),
  });
  await dkv.exits(
    `import ${json} --prefix t --key id`,
    2,
    /must end in \/ or :/,
  );
  await dkv.exits(
    `import ${json} --prefix t/`,
    4,
    /has keys, which numbered records could replace/,
  );
  const page = fileOf(cluster, [
    '{"rows":[{"n":1,"at":"2026-12-25 01:00"},{"n":1}]}',
  ]);
  const numbered = `import ${page} --prefix n/ --array rows`;
  await dkv.exits(
    `${numbered} --key n`,
    4,
    /:1: record 1 in line 1 has the same key.*\(record 2\)/,
  );
  await dkv.prints(`${numbered} --date at --zone Europe/Oslo`, /^2 records /);
  assertEquals(await kv.collection("n/").get("1"), {
    n: 1,
    at: new Date("2026-12-25"),
  });
  for (
    const flags of [
      "--key id",
      "--csv",
      "--number at",
      "--prefix t/ --key id --unquoted",
      "--prefix t/ --key id --old-prefix a/",
    ]
  ) await dkv.exits(`import ${json} ${flags}`, 2, /requires|combined/);
}

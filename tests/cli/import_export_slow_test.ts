/** The commands `export` and `import`: round trips, invalid lines, interruptions. */

import {
  assertEquals,
  assertGreater,
  assertLess,
  assertMatch,
  assertStringIncludes,
} from "@std/assert";
import { connect } from "../../client/client.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../harness/cluster.ts";
import { endpoints, run, runOn, start } from "../harness/dkv.ts";
import { Proxy } from "../harness/proxy.ts";

clusterTest(
  "cli: export and import",
  { nodes: 1 },
  async (cluster) => {
    await invalidLines(cluster);
    await roundTrip(cluster);
    await sharded(cluster);
    await interrupted(cluster);
    await repeated(cluster);
  },
);

async function invalidLines(cluster: TestCluster): Promise<void> {
  const env = endpoints(cluster);
  const path = cluster.path("bad.jsonl");
  const good = '{"key":"a","value":"1"}';
  Deno.writeTextFileSync(path, `${good}\n${good}\n{"key":"b"}\n${good}\n`);
  const refused = await runOn(cluster, "import", path);
  assertEquals([refused.code, refused.out], [4, ""]);
  assertEquals(refused.err, `dkv: ${path}:3: value is missing\n`);
  // Nothing was imported, not even the valid lines.
  assertEquals((await runOn(cluster, "list")).code, 1);

  // From a pipe, the lines before the invalid one are imported. The error shows how to continue.
  const input = `${good}\n`.repeat(200) + "{\n";
  const piped = await run(["import", "-"], { env, input });
  assertEquals(piped.code, 4);
  assertStringIncludes(piped.err, "line 201: not JSON");
  const [, line] = piped.err.match(/--skip-lines (\d+)/) ?? [];
  assertGreater(Number(line), 0);
  assertLess(Number(line), 201);
}

async function roundTrip(cluster: TestCluster): Promise<void> {
  const on = (...args: string[]) => runOn(cluster, ...args);
  const env = endpoints(cluster);
  const path = cluster.path("records.jsonl");
  const lines = [
    '{"key":"a","value":"text"}',
    '{"key":"lines","value":"a\\nb\\t\\"c\\""}',
    '{"key":"empty","value":""}',
    '{"keyBase64":"/wA=","valueBase64":"AAEC/w=="}',
    '{"key":"ключ","value":"値 😀"}',
  ];
  const input = `\n${lines.join("\n")}\n\n{"key":"a","value":"later"}`;
  const first = await run(["import", "-"], { env, input });
  assertEquals([first.code, first.err], [0, ""]);
  assertMatch(first.out, /^6 records imported in /);
  const before = await cluster.status("node1");
  const exported = await on("export", "--file", path);
  assertEquals([exported.code, exported.out], [0, ""]);
  assertMatch(exported.err, /^5 records exported in /);
  const text = Deno.readTextFileSync(path);
  // The last of two lines for the same key wins.
  const wanted = lines.map((line) => line.replace('"text"', '"later"'));
  const [revision, ...records] = text.trim().split("\n");
  assertEquals(revision, `{"revision":${before.header.revision}}`);
  assertEquals(records.sort(), wanted.sort());

  await on("del", "--from", "\u0001");
  assertEquals((await on("list")).code, 1);
  assertEquals((await on("import", path, "--json")).code, 0);
  const { header } = await cluster.status("node1");
  // So no fencing token from before recurs.
  assertGreater(header.revision, before.header.revision + 1_000_000_000);
  const [all, part, nothing, listed] = await Promise.all([
    on("export"),
    on("export", "a"),
    on("export", "missing/"),
    on("list", "--json"),
  ]);
  const current = `{"revision":${header.revision}}`;
  assertEquals(all.out, text.replace(revision!, current));
  assertEquals(part.out, `${current}\n{"key":"a","value":"later"}\n`);
  assertEquals(nothing.code, 1);
  // The output of `list --json` can be imported as well.
  const again = await run(["import", "-"], { env, input: listed.out });
  assertEquals([again.code, again.err], [0, ""]);
  const left = [...Deno.readDirSync(cluster.path("."))].map(({ name }) => name);
  assertEquals(left.filter((name) => /progress|partial/.test(name)), []);
}

/** A sharded database that was deleted by mistake. */
async function sharded(cluster: TestCluster): Promise<void> {
  const on = async (...args: string[]) => {
    const { code, out, err } = await runOn(cluster, ...args);
    assertEquals(code, 0, err);
    return out;
  };
  const database = ["--database", "events"];
  const path = cluster.path("events.jsonl");
  const lines = Array.from(
    { length: 300 },
    (_, at) => JSON.stringify({ key: `user${at % 50}/${at}`, value: `${at}` }),
  );
  Deno.writeTextFileSync(path, `${lines.join("\n")}\n`);
  await on("database", "create", "events", "--shards", "3");
  await on("import", path, ...database);
  const listed = await on("list", ...database);
  assertEquals(listed.trim().split("\n").length, 300);
  await on("export", "--file", path, ...database);
  await on("database", "del", "events", "--yes");
  await on("database", "create", "events", "--shards", "2");
  await on("import", path, ...database);
  assertEquals(await on("list", ...database), listed);
  const put = await on("put", "a", "1", ...database, "--json");
  // So no fencing token from before recurs.
  assertGreater(JSON.parse(put).revision, 1_000_000_000);
  Deno.writeTextFileSync(path, `{"revision":5000000000}\n${lines[0]}\n`);
  await on("database", "create", "orders");
  await on("import", path, "--database", "orders");
  for (const options of [[], ["--serializable"]]) {
    const exported = await on("export", "--database", "orders", ...options);
    assertStringIncludes(exported, '{"revision":6000000001}');
  }

  const ann = ["--prefix", "ann/", ...database];
  const lease = (await on("lease", "grant", "60s", ...ann)).trim();
  await on("put", "ann/online", "yes", "--lease", lease, ...database);
  await on("put", "ann/code", "4711", "--ttl", "1h", ...database);
  const exported = await runOn(cluster, "export", "--file", path, ...database);
  assertStringIncludes(exported.err, "default, orders");
  await on("import", path, "--database", "orders");
  await using orders = await connect(cluster.addresses, { database: "orders" });
  const minutes = async (key: string) =>
    Math.ceil((await orders.ttl(key))! / 60_000);
  assertEquals(
    await Promise.all(["ann/online", "ann/code", "a"].map(minutes)),
    [1, 60, Infinity],
  );
  await on("lease", "revoke", lease, ...ann);
  assertEquals(
    (await runOn(cluster, "get", "ann/online", ...database)).code,
    1,
  );
  const { err } = await runOn(cluster, "lease", "grant", "60s", ...database);
  assertStringIncludes(err, "--prefix ann/");
  assertEquals(
    await on("compact", ...database),
    "old versions deleted in 2 shards\n",
  );
}

async function interrupted(cluster: TestCluster): Promise<void> {
  const env = endpoints(cluster);
  const path = cluster.path("many.jsonl");
  const count = 20_000;
  const value = "x".repeat(300);
  const records = Array.from(
    { length: count },
    (_, at) => JSON.stringify({ key: `many/${at}`, value }),
  );
  Deno.writeTextFileSync(path, `${records.join("\n")}\n`);
  const early = await run(["import", path, "--resume"], { env });
  assertEquals([early.code, early.out], [4, ""]);
  assertStringIncludes(early.err, "Nothing to resume: ");

  const { keys: before } = await cluster.status("node1");
  // The proxy runs in this process, so the import can't finish while the test stalls.
  await using proxy = new Proxy(cluster.address("node1"));
  proxy.delay(10, "forward");
  const importing = start(["import", path], {
    env: { ...env, DKV_ENDPOINTS: proxy.address },
  });
  const ended = importing.output();
  await eventually("the first record", async () => {
    const { keys } = await cluster.status("node1");
    return keys > before;
  });
  importing.kill("SIGINT");
  const { code, stderr } = await ended;
  const err = new TextDecoder().decode(stderr);
  assertEquals(code, 130, err);
  const [, upTo = ""] = err.match(/up to line (\d+), .* --resume\n$/) ?? [];
  assertGreater(Number(upTo), 0);
  assertLess(Number(upTo), count);

  await runOn(cluster, "database", "create", "other");
  const elsewhere = await runOn(
    cluster,
    "import",
    path,
    "--resume",
    "--database=other",
  );
  assertMatch(elsewhere.err, /was imported into database default/);
  assertEquals((await runOn(cluster, "list", "--database=other")).out, "");

  const rest = await run(["import", path, "--resume", "--json"], { env });
  assertEquals([rest.code, rest.err], [0, ""]);
  assertEquals(JSON.parse(rest.out).records, count - Number(upTo));
  assertEquals((await cluster.status("node1")).keys, before + count);
  assertEquals((await run(["import", path, "--resume"], { env })).code, 4);
}

/** The first attempt raises the revision, and then fails before it has written a key. */
async function repeated(cluster: TestCluster): Promise<void> {
  const path = cluster.path("repeated.jsonl");
  await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
  await Promise.all(["again/a", "again/b"].map((key) => kv.put(key, "1")));
  const exported = await runOn(cluster, "export", "again/");
  Deno.writeTextFileSync(path, exported.out);
  await kv.databases.create("again");
  await kv.databases.setQuota("again", { keys: 1 });
  const refused = await runOn(cluster, "import", path, "--database=again");
  assertMatch(refused.err, /may be imported[^]*QUOTA_EXCEEDED/);
  await kv.databases.setQuota("again", {});
  const { code, err } = await runOn(
    cluster,
    "import",
    path,
    "--database=again",
  );
  assertEquals(code, 0, err);
}

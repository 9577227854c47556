/** The command `index`, and what the other commands do in a database with indexes. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { type Client, connect, json } from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../../harness/cluster.ts";
import { untilNow } from "../../client/helpers.ts";
import { CommandLine, jsonLines } from "../command_line.ts";

const PATIENT = { timeoutMs: 30_000 };
const BY_RANK = { prefix: "r/", name: "rank", unique: true };
/** More keys than a page of a revert, or a batch of an import, has. */
const RANKED_KEYS = 140;

interface Setting {
  readonly cluster: TestCluster;
  readonly kv: Client;
  readonly dkv: CommandLine;
}

/** `inOslo` is a query whose next field has dates. */
async function refuseDays(dkv: CommandLine, inOslo: string): Promise<void> {
  for (
    const line of [
      `${inOslo} --from 2000-01-01 --count`,
      `${inOslo} --equals 2000-01-01`,
      `${inOslo} --any-of null --any-of 2000-01-01`,
      "index del place --prefix p/ --any-of Oslo --lt 2000-01-01",
    ]
  ) {
    await dkv.exits(line, 2, /write 2000-01-01T00:00Z; for texts, '"2000/);
  }
  // A day is a text in a field without dates, and in quotes.
  await dkv.prints(
    "index query code --prefix p/ --from 2000-01-01 --count",
    "1\n",
  );
  await dkv.exits(`${inOslo} --from '"2000-01-01"'`, 1, /no record matches/);
}

async function createQueryAndDrop({ kv, dkv }: Setting): Promise<void> {
  await dkv.exits("index list", 1, /no indexes/);
  const born = (year: number) => ({ $date: `${year}-01-01T00:00:00Z` });
  await kv.put("p/ann", json({ city: "Oslo", born: born(1990), code: 25 }));
  await kv.put("p/bob", json({ city: "Oslo", born: born(2010), code: "25" }));
  await kv.put("p/cem", json({ city: "Rome", born: born(1980) }));
  await dkv.exits("index create code", 2, /takes --prefix/);
  const typo = "typo --prefix p/ --fields=-code,City --where Code=1";
  assertEquals(
    (await dkv.run(`index create ${typo} --where goneAt=null`)).err,
    'dkv: no record has the field "City" or "Code"\n',
  );
  await dkv.prints("index drop typo --prefix p/");
  assertEquals(
    (await dkv.run("index create City --prefix= --all-tenants")).err,
    'dkv: no record among the first 3 has the field "City"\n',
  );
  await dkv.prints("index drop City --prefix= --all-tenants");
  await dkv.prints("index create code --prefix p/", /ready, with 3 entries/);
  await dkv.prints("index create place --prefix p/ --fields city,born");
  const finds = (words: string, keys: string) =>
    dkv.prints(`index query ${words} --prefix p/ --keys-only`, keys);
  await finds("code --equals 25", "p/ann\n");
  await finds(`code --equals '"25"'`, "p/bob\n");
  await finds(`code --from '""'`, "p/bob\n");
  await finds("place --reverse --limit 2", "p/cem\np/bob\n");
  const bound = JSON.stringify(born(2000));
  await finds(`place --equals Oslo --from ${bound}`, "p/bob\n");
  await finds(`place --equals Oslo --to ${bound}`, "p/ann\n");
  const [ann, bob] = [1990, 2010].map((year) => born(year).$date);
  await finds(`place --equals Oslo --gt ${ann} --lte ${bob}`, "p/bob\n");
  await finds(`place --equals Oslo --gte ${ann} --lt ${bob}`, "p/ann\n");
  await dkv.prints(
    "index query place --prefix p/ --equals Oslo --count",
    "2\n",
  );
  await finds("place --equals Oslo --from 2010-01-01T01:00+01:00", "p/bob\n");
  await dkv.exits(
    "index query code --prefix p/ --equals 26",
    1,
    "dkv: no record matches. The value was read as the number 26\n",
  );
  const inOslo = "index query place --prefix p/ --equals Oslo";
  await refuseDays(dkv, inOslo);
  await dkv.exits(`${inOslo} --from word --to ${bob}`, 4, /same type/);
  await dkv.exits(`${inOslo} --to 2026-11-31T00:00Z`, 4, /doesn't exist/);
  await dkv.exits(
    "index query code --prefix p/ --equals [1]",
    2,
    /--equals takes/,
  );

  const duplicates = /"p\/ann" and "p\/bob"/;
  await dkv.exits("index create city --prefix p/ --unique", 4, duplicates);
  await dkv.prints("index", duplicates);
  assertEquals(
    (await dkv.json("index list")).map((
      { name, state, entries },
    ) => [name, state, entries]),
    [["city", "failed", 0], ["code", "ready", 3], ["place", "ready", 3]],
  );
}

async function showNoEntries({ cluster, kv, dkv }: Setting): Promise<void> {
  const database = (await kv.status()).database || "default";
  await dkv.prints("list --keys-only", "p/ann\np/bob\np/cem\n");
  await dkv.prints("count", "3\n");
  await dkv.prints("browse", /^ +3 .* p\/\n$/);
  await dkv.prints("diff --prefix p/ --revision 1", /^(created\tp\/.*\n){3}$/);
  await dkv.prints("status", new RegExp(`${database}: 1 index failed`));
  const counts = await eventually(
    "the failed index has lost its entries",
    async () => {
      const [status] = await dkv.json("status");
      const counts = status.databases?.at(-1) ?? status;
      return counts.indexes.entries <= 6 && counts;
    },
  );
  assertEquals(
    [counts.keys, counts.indexes],
    [3, {
      ready: 2,
      building: 0,
      failed: 1,
      entries: 6,
    }],
  );
  const { text: metrics } = await cluster.page("node1", "/metrics");
  for (
    const line of [
      `dkv_database_keys{database="${database}"} 3\n`,
      `dkv_database_indexes{database="${database}",state="failed"} 1\n`,
    ]
  ) assert(metrics.includes(line), line);
  const { out, err } = await dkv.run("export p/");
  assertEquals(jsonLines(out).filter((line) => "value" in line).length, 3);
  assertMatch(
    err,
    /leaves out 3 indexes \(city of p\/, code of p\/, place of p\/\)/,
  );
  for (const name of ["city", "code", "place"]) {
    await dkv.prints(
      `index drop ${name} --prefix p/`,
      `index ${name} dropped\n`,
    );
  }
  await dkv.exits("index drop code --prefix p/", 4, /INDEX_NOT_FOUND/);
}

async function queryAndDeletePartially({ kv, dkv }: Setting): Promise<void> {
  const tags = ["Amy", ["AMOS", "amber"], "Bob", null, undefined];
  for (const [at, tag] of tags.entries()) {
    await kv.put(`t/${at}`, json({ tag }));
  }
  await kv.put("t/gone", json({ tag: "amy", goneAt: 1 }));
  const name = "tag --prefix t/";
  const index = `${name} --unique --ignore-case --where goneAt=null`;
  await dkv.exits(`index create ${name} --where goneAt`, 2, /FIELD=VALUE/);
  await dkv.exits(`index create ${name} --where tag!=a`, 2, /only = is/);
  await dkv.prints(`index create ${index}`);
  await dkv.prints("index list", /ignores case, where goneAt=null/);
  const [{ ignoreCase, where }] = await dkv.json("index list");
  assertEquals([ignoreCase, where], [true, { goneAt: null }]);
  const finds = (words: string, keys: string) =>
    dkv.prints(`index query ${name} ${words} --keys-only`, keys);
  await finds("--equals null", "t/3\nt/4\n");
  await finds("--any-of bob --any-of AMY", "t/0\nt/2\n");
  await finds("--any-of null --any-of bob", "t/2\nt/3\nt/4\n");
  await finds("--starts-with aM", "t/1\nt/0\n");

  // None of these may delete more than it seems to.
  for (
    const words of [
      "",
      "--starts-with=",
      "--from=",
      "--gt=",
      "--gte=",
      "--lte=",
      "--from a --gt b",
      "--lte b --to a",
      "--starts-with a --lte b",
      "--all --lte b",
      "--all --to b",
      "--all --limit 1",
      "--all --count",
    ]
  ) {
    await dkv.exits(`index del ${words} ${name}`, 2, /--/);
  }
  await dkv.exits(`index del ${name} --gte 5 --lte z`, 4, /INDEX_INVALID/);
  await dkv.exits(`index del ${name} --all --where a=1`, 4, /INDEX_NOT_FOUND/);
  await dkv.prints(`index del ${name} --starts-with am`, "2 records deleted\n");
  await dkv.prints(`index del ${index} --all`, "3 records deleted\n");
  assertEquals(await kv.count({ prefix: "t/" }), 1);
  await dkv.prints(`index drop ${index}`);
}

/** Replaces the keys below `r/`, so that the key with the number `at` has the rank `ranks[at]`. */
async function setRanks(kv: Client, ranks: readonly number[]): Promise<number> {
  await kv.deleteRange({ prefix: "r/" });
  const puts = await Promise.all(
    ranks.map((rank, at) => kv.put(`r/${100 + at}`, json({ rank }))),
  );
  return Math.max(...puts.map(({ revision }) => revision));
}

/** The numbers of the keys, in the order of the index. */
function ranking(kv: Client): Promise<number[]> {
  return Array.fromAsync(
    new LowLevel(kv).indexes.query(BY_RANK),
    ({ key }) => Number(key.slice(2)) - 100,
  );
}

async function moveUniqueValues({ cluster, kv, dkv }: Setting): Promise<void> {
  const ranks = [...Array(RANKED_KEYS).keys()];
  const rotated = ranks.map((rank) => (rank + 1) % RANKED_KEYS);
  const file = `'${cluster.path("ranks.jsonl")}'`;
  await kv.indexes.create(BY_RANK);
  const revision = await setRanks(kv, ranks);
  await dkv.run(`export r/ --file ${file}`);
  const revert = async (keys: string) =>
    `revert ${keys} --revision ${revision} ${await untilNow(kv)}`;

  // All keys form one cycle.
  await setRanks(kv, rotated);
  await dkv.prints(
    await revert("--prefix r/"),
    `${RANKED_KEYS} keys reverted\n`,
  );
  assertEquals(await ranking(kv), ranks);
  await setRanks(kv, rotated);
  // With shards, the import warns that the unused shards keep their low revisions.
  const { code, out } = await dkv.run(`--json import ${file}`);
  assertEquals([code, JSON.parse(out).records], [0, RANKED_KEYS]);
  assertEquals(await ranking(kv), ranks);

  // The first and the last key swap their ranks, and a key outside the range takes the rank 1.
  const last = RANKED_KEYS - 1;
  for (
    const line of [
      () => revert("--from r/1 --to r/3"),
      () => `import ${file}`,
    ]
  ) {
    await setRanks(kv, ranks.with(0, last).with(last, 0).with(1, 1000));
    await kv.put("r/600", json({ rank: 1 }));
    const { code, err } = await dkv.run(await line());
    assertEquals(code, 1, err);
    const problems = err.replace(/.*can recur\n/, "")
      .replace(/^The moment before .*\n/m, "");
    assertMatch(
      problems,
      /^dkv: left out r\/101\b.*r\/600.*UNIQUE_VIOLATION\)\n$/,
    );
    assertEquals(await ranking(kv), [...ranks.with(1, 500), 1]);
  }
}

for (const shards of [0, 3]) {
  clusterTest(`dkv index: with ${shards} shards`, ONE_NODE, async (cluster) => {
    const database = shards > 0 ? "sharded" : "default";
    if (shards > 0) {
      await using admin = await connect(cluster.addresses, PATIENT);
      await admin.databases.create(database, { shards: 1 });
      await admin.databases.split(database, { shards });
    }
    await using kv = await connect(cluster.addresses, { ...PATIENT, database });
    const dkv = new CommandLine(cluster, { env: { DKV_DATABASE: database } });
    if (shards > 0) {
      await dkv.exits(
        "index create code --prefix p --partial",
        4,
        /first "\/".*SHARD/,
      );
    }
    const setting = { cluster, kv, dkv };
    await createQueryAndDrop(setting);
    await showNoEntries(setting);
    await queryAndDeletePartially(setting);
    // An import warns of other shards that have keys and lower revisions than the export.
    await kv.deleteRange({ prefix: "" });
    await moveUniqueValues(setting);
  });
}

clusterTest(
  "dkv index: a backup during a build is restored with the whole index",
  ONE_NODE,
  async (cluster) => {
    const dkv = new CommandLine(cluster);
    await using kv = await connect(cluster.addresses, PATIENT);
    const records = 5000;
    await Promise.all(
      Array.from(
        { length: records },
        (_, rank) => kv.put(`r/${rank}`, json({ rank })),
      ),
    );
    await kv.indexes.create(BY_RANK, { wait: false });
    const file = `'${cluster.path("all.backup")}' --timeout 30s`;
    await dkv.prints(`backup ${file}`, /with 5,000 keys, /);
    await dkv.run(`restore ${file} --database default --as copy`);
    await using copy = await connect(cluster.addresses, {
      ...PATIENT,
      database: "copy",
    });
    await eventually(
      "the end of the build",
      async () => (await copy.indexes.list())[0]?.state === "ready",
    );
    assertEquals(await new LowLevel(copy).indexes.count(BY_RANK), records);

    // Under the new name, this record could come into an index that has never checked it.
    await kv.indexes.create({ prefix: "denokv/", name: "rank" });
    await kv.put("denokv/default/raw", json({ rank: 1 }));
    await dkv.prints(`backup ${file}`);
    const { err } = await dkv.run(
      `restore ${file} --database default --as other`,
    );
    assertMatch(err, /would rename "denokv\/default\/raw".*RESTORE_REFUSED/);
  },
);

/**
 * Descending fields across the other features. The order of random queries is the subject of
 * `tests/client/collections/query_model_integration_test.ts`.
 */

import { assertEquals, assertMatch } from "@std/assert";
import { type Client, connect, unchecked } from "../../../client/client.ts";
import { headerOf } from "../../../cluster/backup/scan.ts";
import { CommandLine } from "../../cli/command_line.ts";
import { rejectsWith, untilNow } from "../../client/helpers.ts";
import { clusterTest, ONE_NODE, TestCluster } from "../../harness/cluster.ts";

interface Result {
  score?: number;
  at: string;
}

const PATIENTLY = { timeoutMs: 60_000 };
const OLD_NODE = { ...ONE_NODE, hasOldVersion: true };
const BEST = {
  indexes: { best: { fields: ["-score", "at"], unique: true } },
} as const;
const RESULTS: Record<string, Result> = {
  ann: { score: 9, at: "b" },
  bob: { score: 9, at: "a" },
  dan: { at: "a" },
  eve: { score: 10, at: "c" },
};
const RANKING = ["eve", "bob", "ann", "dan"];

const resultsOf = (kv: Client, prefix = "r/") =>
  kv.collection(prefix, unchecked<Result>(), BEST);
type Results = ReturnType<typeof resultsOf>;

async function fill(results: Pick<Results, "put">): Promise<void> {
  for (const [key, result] of Object.entries(RESULTS)) {
    await results.put(key, result);
  }
}

async function rankingOf(results: Pick<Results, "by">): Promise<string[]> {
  return (await Array.fromAsync(results.by("best").list()))
    .map(({ key }) => key);
}

clusterTest(
  "descending fields: in the client and the command line",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, PATIENTLY);
    const cli = new CommandLine(cluster);
    const results = resultsOf(kv);
    await fill(results);
    assertEquals(await rankingOf(results), RANKING);
    assertEquals(await results.by("best").get([9, "a"]), RESULTS.bob);
    const { message } = await rejectsWith(
      "UNIQUE_VIOLATION",
      results.put("x", RESULTS.bob!),
    );
    assertMatch(message, /the same -score, at/);
    await results.put("dot", RESULTS.dan!); // A missing field is never a duplicate.
    await results.delete("dot");

    // Another direction makes another index, beside the first one.
    await cli.prints("index create best --prefix r/ --fields=-score,-at");
    await cli.prints("index list", /-score,-at .*\n.*-score,at /);
    const query = "index query best --prefix r/ --keys-only --from 9";
    await cli.prints(
      `${query} --fields=-score,-at`,
      /^r\/eve\nr\/ann\nr\/bob\s*$/,
    );
    await cli.exits(
      `${query} --fields=-score,at --unique --equals 9 --equals a`,
      4,
      /-score, at/,
    );
    assertEquals(await rankingOf(results), RANKING);
    await cli.exits("index create x --prefix r/ --fields a,-a", 4, /twice/);

    const revision = (await kv.status()).revision;
    assertEquals(
      (await results.by("best").delete({ range: { end: 10 } })).deleted,
      2,
    );
    assertEquals(await rankingOf(results), ["eve", "dan"]);
    await cli.prints(
      `revert ${await untilNow(kv)} --prefix r/ --revision ${revision}`,
    );
    assertEquals(await rankingOf(results), RANKING);

    for (const index of await kv.indexes.list()) await kv.indexes.drop(index);
    assertEquals(await kv.indexes.list(), []);
  },
);

clusterTest(
  "descending fields: in all tenants, after a split",
  ONE_NODE,
  async (cluster) => {
    const cli = new CommandLine(cluster);
    await cli.prints("database create games --shards 1");
    await using kv = await connect(cluster.addresses, {
      ...PATIENTLY,
      database: "games",
    });
    const tenants = [..."abcdef"];
    await cli.prints(
      "index create best --database games --all-tenants --prefix r/ --fields=-score,at --unique",
    );
    for (const tenant of tenants) await fill(resultsOf(kv, `${tenant}/r/`));
    await cli.prints("database split games --shards 2");
    for (const tenant of tenants) {
      assertEquals(await rankingOf(resultsOf(kv, `${tenant}/r/`)), RANKING);
    }
    assertEquals((await kv.indexes.list()).map(({ fields }) => fields), [[
      "-score",
      "at",
    ]]);
  },
);

clusterTest(
  "descending fields: keep their order in a backup, whose format follows the cluster version",
  OLD_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, PATIENTLY);
    const cli = new CommandLine(cluster);
    await fill(resultsOf(kv));
    const [before, after] = [cluster.path("before"), cluster.path("after")];
    await cli.prints(`backup '${before}'`);
    await cli.prints("upgrade finalize");
    await cli.prints(`backup '${after}'`);
    // dkv 0.6.0 reads backups up to format 7.
    assertEquals(
      [(await headerOf(before)).format, (await headerOf(after)).format],
      [7, 8],
    );

    await using other = await TestCluster.start(OLD_NODE);
    const otherCli = new CommandLine(other);
    await otherCli.exits(`restore '${after}'`, 4, /dkv upgrade finalize/);
    await otherCli.prints(`restore '${before}'`);
    await using restored = await connect(other.addresses, PATIENTLY);
    assertEquals(
      (await restored.indexes.list()).map(({ entries }) => entries),
      [4],
    );
    assertEquals(await rankingOf(resultsOf(restored)), RANKING);
  },
);

clusterTest(
  "descending fields: an index on a property with a minus keeps its meaning",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, PATIENTLY);
    // This is how dkv 0.3.0 has stored an index on the property "-n".
    const index = {
      prefix: new TextEncoder().encode("m/"),
      name: "n",
      fields: ["-n"],
    };
    await cluster.call(cluster.ids[0]!, "Indexes.CreateIndexes", {
      indexes: [index],
    });
    const records = kv.collection(
      "m/",
      unchecked<{ "-n": number; n: number }>(),
      {
        indexes: { n: { fields: [".-n"] }, "--n": {}, "-n": {} },
      },
    );
    for (
      const [key, minusN, n] of [["a", 2, 3], ["b", 1, 2], ["c", 3, 1]] as const
    ) {
      await records.put(key, { "-n": minusN, n });
    }
    const orderOf = async (name: "n" | "--n" | "-n") =>
      (await records.by(name).page()).entries.map(({ key }) => key).join("");
    assertEquals(
      [await orderOf("n"), await orderOf("--n"), await orderOf("-n")],
      ["bac", "cab", "abc"],
    );
    const listed = await kv.indexes.list({ prefix: "m/", name: "n" });
    assertEquals(listed.map(({ fields }) => fields), [[".-n"]]);
  },
);

/** Never called. It compiles if a descending field has the type of its path. */
export async function types(kv: Client): Promise<void> {
  const results = resultsOf(kv);
  await results.by("best").count({ equals: 9, range: { start: "a" } });
  // @ts-expect-error: The score is a number.
  await results.by("best").count({ range: { start: "9" } });
  const schema = unchecked<Result>();
  const byName = kv.collection("r/", schema, { indexes: { "-at": {} } });
  await byName.by("-at").count({ startsWith: "a" });
  // @ts-expect-error: The field is a text.
  await byName.by("-at").count({ equals: 1 });
  // @ts-expect-error: The field is misspelled.
  kv.collection("r/", schema, { indexes: { best: { fields: ["-scor"] } } });
  // @ts-expect-error: A condition has no direction.
  kv.collection("r/", schema, { indexes: { at: { where: { "-score": 1 } } } });
}

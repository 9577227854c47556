/**
 * Every cell of the table in `docs/reference/state.md` is true. Each kind of state (`kinds.ts`)
 * gets a database of its own. For each column, the test runs the commands on that database, works
 * out what the cell must say, and compares that with the page. So a row or a column that only the
 * page has, or only the test, fails as well.
 */

import { assertEquals } from "@std/assert";
import { isDeepStrictEqual } from "node:util";
import { hasCode } from "../../../base/errors.ts";
import { type Client, connect } from "../../../client/client.ts";
import { CommandLine, jsonLines } from "../../cli/command_line.ts";
import { followInto, momentOf } from "../../cluster/backup/contents.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  TestCluster,
} from "../../harness/cluster.ts";
import { ROOT } from "../../harness/needs.ts";
import { type Kind, KINDS, type Place } from "./kinds.ts";

type Cell = "yes" | "says so" | "no" | "adds one";

/** One kind of state, created in the cluster of the test. */
interface Sample {
  readonly row: string;
  readonly kind: Kind;
  readonly place: Place;
  /** What `kind.observe` returned for the new state. */
  readonly original: unknown;
  /** The numbers, and a Unix time, from just before the state was created. */
  readonly before: Counts & { readonly timeMs: number };
}

interface Counts {
  readonly count: number;
  readonly browse: number;
  readonly status: number;
}

const PATIENT = { timeoutMs: 30_000 };

/** Runs a command that must succeed, or find nothing. Returns all that it has printed. */
async function dkv(
  { cluster, database }: { cluster: TestCluster; database?: string },
  line: string,
): Promise<string> {
  const env = database === undefined ? {} : { DKV_DATABASE: database };
  const { code, out, err } = await new CommandLine(cluster, { env })
    .run(`${line} --timeout 30s`);
  if (code > 1) throw new Error(`dkv ${line}: ${err}`);
  return out + err;
}

async function countsOf(place: Place): Promise<Counts> {
  const { out } = await new CommandLine(place.cluster)
    .run(`browse --json --database ${place.database} --timeout 30s`);
  const nodes: { keys: number }[] = out === "" ? [] : jsonLines(out);
  const { keys, messages } = await place.kv.status();
  return {
    count: await place.kv.count(),
    browse: nodes.reduce((sum, { keys }) => sum + keys, 0),
    status: keys + messages,
  };
}

async function createSample(
  [row, kind]: [string, Kind],
  { admin, cluster, stack }: {
    admin: Client;
    cluster: TestCluster;
    stack: AsyncDisposableStack;
  },
): Promise<Sample> {
  const database = row.toLowerCase().replaceAll(" ", "-");
  const { shards } = kind;
  await admin.databases.create(database, shards ? { shards } : {});
  const options = { ...PATIENT, database };
  const kv = stack.use(await connect(cluster.addresses, options));
  const place = {
    cluster,
    database,
    kv,
    name: "first",
    ...shards === 1 && { shard: `${database}#0/1` },
  };
  // Gives the history of the database a beginning, to which a revert can go back.
  await (kind.prepare?.(place) ?? kv.delete("nothing"));
  const before = { ...await countsOf(place), timeMs: await momentOf(kv) };
  await kind.create(place, stack);
  return { row, kind, place, before, original: await kind.observe(place) };
}

function cellOf(
  { kind }: Sample,
  { isCarried, output }: { isCarried: boolean; output: string },
): Cell {
  if (isCarried) return "yes";
  return kind.notice?.test(output) ? "says so" : "no";
}

async function isOriginal(sample: Sample, place: Place): Promise<boolean> {
  return isDeepStrictEqual(await sample.kind.observe(place), sample.original);
}

/** The cell of a command that has copied a sample to a database, and has printed `output`. */
async function cellOfCopy(
  sample: Sample,
  { cluster, database = sample.place.database, output }: {
    cluster: TestCluster;
    database?: string;
    output: string;
  },
): Promise<Cell> {
  await using kv = await connect(cluster.addresses, { ...PATIENT, database });
  const copy = { ...sample.place, cluster, database, kv };
  return cellOf(sample, { isCarried: await isOriginal(sample, copy), output });
}

/**
 * Works out the cells of a column one after the other. `export` and `revert` give up counting what
 * they leave out after a few seconds. If they all ran at once on a busy machine, some of them would
 * print no counts.
 */
function inTurn(
  samples: Sample[],
  cell: (sample: Sample) => Promise<Cell>,
): Promise<Cell[]> {
  return Array.fromAsync(samples, cell);
}

async function exportAndImport(samples: Sample[]): Promise<Cell[]> {
  await using cluster = await TestCluster.start(ONE_NODE);
  return await inTurn(samples, async (sample) => {
    const { database } = sample.place;
    const path = cluster.path(`${database}.jsonl`);
    await dkv({ cluster }, `database create ${database}`);
    let output = await dkv(sample.place, `export --file '${path}'`);
    // The export of a database without keys is empty, and an import refuses an empty file.
    if (Deno.statSync(path).size > 0) {
      output += await dkv({ cluster, database }, `import '${path}'`);
    }
    return await cellOfCopy(sample, { cluster, output });
  });
}

async function restoreAll(samples: Sample[], source: string): Promise<Cell[]> {
  await using cluster = await TestCluster.start(ONE_NODE);
  const output = await dkv({ cluster }, `restore ${source}`);
  return await Promise.all(
    samples.map((sample) => cellOfCopy(sample, { cluster, output })),
  );
}

async function restoreAs(samples: Sample[], source: string): Promise<Cell[]> {
  await using cluster = await TestCluster.start(ONE_NODE);
  return await Promise.all(samples.map(async (sample) => {
    const database = `new-${sample.place.database}`;
    const names =
      `--database ${sample.place.database} --as ${database} --jobs keep`;
    const output = await dkv({ cluster }, `restore ${source} ${names}`);
    return await cellOfCopy(sample, { cluster, database, output });
  }));
}

/**
 * Creates each kind of state again, in a database with one shard, and then splits that shard so
 * that the new shard gets nearly all positions, and with them the state.
 */
async function split(): Promise<Cell[]> {
  await using cluster = await TestCluster.start(ONE_NODE);
  await using admin = await connect(cluster.addresses, PATIENT);
  await using stack = new AsyncDisposableStack();
  return await Promise.all(
    Object.entries(KINDS).map(async ([row, kind]): Promise<Cell> => {
      if (kind.needsNoShards) return "no";
      const sample = await createSample([row, { ...kind, shards: 1 }], {
        admin,
        cluster,
        stack,
      });
      const { place, original } = sample;
      const name = place.database;
      await cluster.call("node1", "Databases.ChangeDatabases", {
        split: { name, cut: 1 },
      }, PATIENT);
      await eventually(
        `the split of ${name}`,
        async () => (await place.kv.status()).shards === 2,
        PATIENT.timeoutMs,
      );
      const found = await kind.observe(place);
      if (isDeepStrictEqual(found, original)) {
        return "yes";
      }
      return original === 1 && found === 2 ? "adds one" : "no";
    }),
  );
}

/** Reverts the creation of the state, and then reverts that revert, which must lose nothing. */
async function revert(sample: Sample): Promise<Cell> {
  const { place, before, row } = sample;
  const revertTo = async (timeMs: number) => {
    const [at, until] = [timeMs, await momentOf(place.kv)]
      .map((ms) => new Date(ms).toJSON());
    return await dkv(place, `revert --prefix= --at ${at} --until ${until}`);
  };
  const createdMs = await momentOf(place.kv);
  const output = await revertTo(before.timeMs);
  const isCarried = !await isOriginal(sample, place);
  if (isCarried) assertEquals(await place.kv.count(), before.count, row);
  await revertTo(createdMs);
  assertEquals(await sample.kind.observe(place), sample.original, row);
  return cellOf(sample, { isCarried, output });
}

async function rename(sample: Sample): Promise<Cell> {
  const { place, kind: { keyOf = ({ name }: Place) => name } } = sample;
  // The braces put both names into one shard.
  const target = { ...place, name: `{${place.name}}2` };
  try {
    await place.kv.rename(keyOf(place), keyOf(target));
  } catch (error) {
    if (hasCode(error, "KEY_NOT_FOUND")) return "no";
    throw error;
  }
  return await isOriginal(sample, target) ? "yes" : "no";
}

async function countAndBrowse({ place, before, row }: Sample): Promise<Cell> {
  const { count, browse } = await countsOf(place);
  assertEquals(browse, count, row);
  return count > before.count ? "yes" : "no";
}

async function status({ place, before }: Sample): Promise<Cell> {
  return (await countsOf(place)).status > before.status ? "yes" : "no";
}

/** Sets a quota with room for one more key in each shard, unless the state uses that room. */
async function quota({ place, before }: Sample): Promise<Cell> {
  const { kv, database } = place;
  const keys = before.count + 1;
  await kv.databases.setQuota(database, { keys });
  try {
    await kv.put("probe", "");
    return "no";
  } catch (error) {
    if (hasCode(error, "QUOTA_EXCEEDED")) return "yes";
    throw error;
  }
}

/** The cells of the table on the page, by row and column. */
function documentedTable(): Record<string, Record<string, string>> {
  const [[, ...columns] = [], , ...rows] = Deno
    .readTextFileSync(`${ROOT}docs/reference/state.md`).split("\n")
    .filter((line) => line.startsWith("|"))
    .map((line) => line.split("|").slice(1, -1))
    .map((cells) => cells.map((cell) => cell.trim().replaceAll("`", "")));
  return Object.fromEntries(rows.map(([row, ...cells]) => [
    row,
    Object.fromEntries(columns.map((column, at) => [column, cells[at]])),
  ]));
}

clusterTest("docs: the table of state is true", ONE_NODE, async (cluster) => {
  await using admin = await connect(cluster.addresses, PATIENT);
  const [file, directory] = ["all.backup", "archive"]
    .map((name) => cluster.path(name));
  await using following = new AsyncDisposableStack();
  following.use(followInto(directory!, { client: admin }));
  await using stack = new AsyncDisposableStack();
  const samples = await Promise.all(
    Object.entries(KINDS)
      .map((row) => createSample(row, { admin, cluster, stack })),
  );
  const created = new Date(await momentOf(admin)).toJSON();
  await dkv({ cluster }, `backup '${file}'`);
  const forAll = (cell: (sample: Sample) => Promise<Cell>) =>
    Promise.all(samples.map(cell));
  // The columns that change the samples come after the columns that only read them.
  const columns: Record<string, Cell[]> = {
    "export, import": await exportAndImport(samples),
    "backup, restore": await restoreAll(samples, `'${file}'`),
    "restore --as": await restoreAs(samples, `'${file}'`),
    "split": await split(),
    "count, browse": await forAll(countAndBrowse),
    "status": await forAll(status),
    "revert": await inTurn(samples, revert),
    "rename": await forAll(rename),
    "--max-keys": await forAll(quota),
  };
  // The archive must end in another state than the state to restore. By now, keys have other names,
  // and this ends the leases, locks and running messages.
  await stack.disposeAsync();
  await following.disposeAsync();
  columns["restore --at"] = await restoreAll(
    samples,
    `'${directory}' --at ${created}`,
  );

  const documented = documentedTable();
  assertEquals(Object.keys(documented), samples.map(({ row }) => row));
  const wrong = samples.flatMap(({ row }, at) => {
    const cells = documented[row]!;
    assertEquals(Object.keys(cells).sort(), Object.keys(columns).sort());
    return Object.entries(columns)
      .filter(([column, found]) => found[at] !== cells[column])
      .map(([column, found]) => `${row} in ${column}: ${found[at]}`);
  });
  assertEquals(wrong, []);
});

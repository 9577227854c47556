/**
 * The cost of a record as the data outgrows the memory: inserts into one node, kills during further
 * inserts, and reads. Works on Linux only.
 *
 * - Times are the CPU time of the server, so a busy machine changes them little.
 * - "bytes written" are the bytes that the server passes to the kernel, including its logs.
 * - "disk" is the size of the records and their indexes, without logs.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { resolve } from "node:path";
import { MIB } from "../../base/limits.ts";
import { closedLoop } from "../../cli/load.ts";
import { TestCluster, withOutput } from "../../tests/harness/cluster.ts";
import { hashOf, idOf, userOf } from "../../tests/harness/user_records.ts";
import { Random } from "../../tests/sim/random.ts";
import type { Cleanup } from "./cleanup.ts";
import { Figures } from "./figures.ts";
import type { Benchmark } from "./options.ts";
import { deployPostgres } from "./postgres.ts";
import * as report from "./report.ts";
import { measureInserts, type Note } from "./scale_inserts.ts";
import { IN_FLIGHT, ScaleNode, type Users } from "./scale_node.ts";
import { createUsersTable } from "./scale_postgres.ts";

const SETTINGS = { memoryBytesMax: 512 * MIB };
/** A directory that is loaded already gets a tenth more records, up to this number. */
const FURTHER_INSERTS_MAX = 200_000;
/** Each kill follows up to a fiftieth more records, and at most this number. */
const KILL_INSERTS_MAX = 20_000;
/** A kind of read that is this slow ends before it has made all its calls. */
const READS_MS_MAX = 30_000;

interface Context {
  readonly cleanup: Cleanup;
  readonly records: number;
  readonly kills: number;
  /** The directory to keep. Default: a temporary directory. */
  readonly dataDir: string | undefined;
  readonly note: Note;
}

interface Read {
  readonly name: string;
  readonly calls: number;
  /** Default: as many as inserts. */
  readonly inFlight?: number;
  /** Each call of `pick` returns the number of a random record. */
  issue(users: Users, pick: () => number): Promise<unknown>;
}

/** With few in flight, the time limit also holds for counts that visit every key. */
const RANGE_COUNTS = { calls: 2000, inFlight: 16 };

const READS: readonly Read[] = [{
  name: "get by key",
  calls: 100_000,
  issue: (users, pick) => users.get(idOf(pick())),
}, {
  name: "get by a unique index",
  calls: 50_000,
  issue: (users, pick) => users.by("email").get(userOf(pick()).email),
}, {
  name: "page of 100 by an index",
  calls: 2000,
  issue: (users, pick) =>
    users.by("newest").page({ equals: userOf(pick()).team, limit: 100 }),
}, {
  name: "count of all records",
  calls: 2000,
  issue: (users) => users.count(),
}, {
  name: "count of a range of keys",
  ...RANGE_COUNTS,
  issue: (users, pick) => users.count(randomRange(() => idOf(pick()))),
}, {
  name: "count of a range of an index",
  ...RANGE_COUNTS,
  issue: (users, pick) =>
    users.by("email").count(randomRange(() => userOf(pick()).email)),
}];

export const scale: Benchmark = {
  usage: `many records in one node of 512 MiB, and in PostgreSQL
  --records N      number of records (1000000)
  --rounds N       number of kills (5)
  --against DIR    also another checkout, without a limit of memory
  --only A,B       any of dkv, other and postgres (all)
  --keep DIR       keep the data in DIR/dkv and DIR/other; a later run only adds some records`,
  async run(options, outer) {
    const records = options.number("records", 1_000_000);
    const kills = options.number("rounds", 5);
    const keep = options.text("keep");
    const stores = options.select("only", storesOf(options.text("against")));
    const figures = new Figures();
    for (const { name, measure } of stores) {
      const note: Note = (figure, value) => {
        figures.add(figure, name, value);
        console.log(`${name}: ${figure}: ${report.numberText(value)}`);
      };
      const dataDir = keep && resolve(keep, name);
      await outer.within((cleanup) =>
        measure({ cleanup, records, kills, dataDir, note })
      );
    }
    const [first, ...others] = stores.map(({ name }) => name);
    await report.print({
      [`${report.numberText(records)} records`]: figures.compare(
        first!,
        ...others,
      ),
    });
  },
};

function storesOf(against: string | undefined) {
  const other = against === undefined ? [] : [{
    name: "other",
    measure: (context: Context) => measureDkv(context, resolve(against)),
  }];
  return [
    { name: "dkv", measure: measureDkv },
    ...other,
    { name: "postgres", measure: measurePostgres },
  ];
}

async function measurePostgres(
  { cleanup, records, note }: Context,
): Promise<void> {
  const postgres = await cleanup.own(() =>
    deployPostgres(1, { isAlone: true })
  );
  console.log(
    postgres?.version ?? "PostgreSQL isn't installed, so its part is skipped",
  );
  if (postgres === null) return;
  await measureInserts(await createUsersTable(postgres), {
    count: records,
    note,
  });
}

async function measureDkv(context: Context, checkout?: string): Promise<void> {
  const { cleanup, dataDir, note } = context;
  const cluster = await cleanup.own(() =>
    TestCluster.start({
      nodes: 1,
      settings: checkout === undefined ? SETTINGS : {},
      checkout: () => checkout,
      ...dataDir && { dataDir: () => dataDir },
    })
  );
  const parts = {
    inserts: measureLoad,
    restarts: measureRestarts,
    reads: measureReads,
  };
  try {
    const node = await cleanup.own(() => ScaleNode.open(cluster, checkout));
    let peakBytes = 0;
    for (const [name, measure] of Object.entries(parts)) {
      await measure(node, context);
      const bytes = await node.takePeakBytes();
      note(`peak memory of the ${name}, MiB`, bytes / MIB);
      peakBytes = Math.max(peakBytes, bytes);
    }
    note("peak memory, MiB", peakBytes / MIB);
    const entries = await node.users().by("updatedAt").count();
    assertEquals(entries, node.records, "The number of index entries");
  } catch (error) {
    throw withOutput(error, cluster);
  }
}

async function measureLoad(
  node: ScaleNode,
  { records, note }: Context,
): Promise<void> {
  const further = Math.min(Math.ceil(records / 10), FURTHER_INSERTS_MAX);
  const count = Math.max(records - node.records, further);
  console.log(`The node has ${node.records} records, and gets ${count} more`);
  await measureInserts(node, { count, note });
}

/** The work of a restart depends on the moment of the kill, so the median of several counts. */
async function measureRestarts(
  node: ScaleNode,
  { records, kills, note }: Context,
): Promise<void> {
  const random = new Random(records);
  const insertsMax = Math.min(Math.ceil(records / 50), KILL_INSERTS_MAX);
  const seconds: number[] = [];
  for (let kill = 1; kill <= kills; kill++) {
    await node.killDuringInserts(random.between(insertsMax >> 2, insertsMax));
    seconds.push(await node.restart() / 1000);
    note(`restart ${kill}, CPU s`, seconds.at(-1)!);
  }
  note("restart until a put and a count, median CPU s", report.median(seconds));
  // The reads follow, and mustn't pay for the verification.
  await node.settle();
  note(
    "last restart until verified and idle, CPU s",
    (await node.work()).cpuMs / 1000,
  );
}

async function measureReads(node: ScaleNode, { note }: Context): Promise<void> {
  const users = node.users();
  for (const { name, calls, inFlight = IN_FLIGHT, issue } of READS) {
    let picked = 0;
    const pick = () => hashOf(picked++) % node.records;
    const before = await node.work();
    const { count } = await closedLoop(async () => {
      assert(await issue(users, pick) !== null, `${name}: a record is missing`);
    }, { inFlight, count: Math.min(calls, node.records), forMs: READS_MS_MAX });
    const cpuMs = (await node.work()).cpuMs - before.cpuMs;
    note(`${name}, CPU µs`, 1000 * cpuMs / count);
  }
}

/** On average, the range has a third of the records. */
function randomRange(randomBound: () => string) {
  const [start, last] = [randomBound(), randomBound()].sort();
  // The bounds may be equal, and dkv refuses an empty range.
  return { range: { start, end: `${last}~` } };
}

/**
 * Measures the comparison with etcd and Valkey that README.md shows, and rewrites its tables.
 *
 * @module
 */

import { measureAll, planOf, type Step } from "./compare.ts";
import { measureFailover } from "./failover.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import { coldRatioOf, medianOf, ratiosOf, type Row, rowOf } from "./results.ts";
import type { SystemName } from "./system.ts";

/** A row of a table in README.md. */
interface Comparison {
  readonly workload: string;
  /** The way to call dkv. */
  readonly system: SystemName;
  /** The systems by whose rates dkv's rate is divided, by their names in the headings. */
  readonly others: Readonly<Record<string, SystemName>>;
}

const THROUGH_ETCD_API = ["put 1", "put 256", "get 1", "get 256"].map((
  name,
): Comparison => ({
  workload: `h2load ${name}`,
  system: "dkv-etcd",
  others: { etcd: "etcd" },
}));

const THROUGH_LIBRARY = [
  "put 1",
  "put 256",
  "put 64 KiB 16",
  "put 1 MiB 4",
  "get 1",
  "get 256",
  "zipf 95/5 256",
  "cached zipf 95/5 256",
  "cached get 256",
  "update 64",
].map((workload): Comparison => ({
  workload,
  system: "dkv",
  others: {
    etcd: "etcd",
    // Waiting for a replica comes closest to what a put of dkv guarantees.
    Valkey: workload.startsWith("put") ? "valkey-wait" : "valkey",
  },
}));

const COMPARISONS = [...THROUGH_ETCD_API, ...THROUGH_LIBRARY];

export const summary: Benchmark = {
  usage: `the comparison with etcd and Valkey in README.md (about 9 minutes)
  --seconds S      duration of each measurement (1)
  --rounds N       number of rounds (5)
  --keys N         number of keys (100000)
  --only A,B       only these systems, such as dkv,dkv-etcd,etcd
  --workloads A,B  only these workloads, such as "get 1,h2load get 1"
  --quick          one short round with fewer keys, under 2 minutes
  --out DIR        directory whose README.md gets the tables (scripts/bench)`,
  async run(options, cleanup) {
    const plan = planOf(options, { seconds: 1 });
    const { conditions, rows } = await measureAll(
      { ...plan, isWanted },
      cleanup,
    );
    const cellsOfAll = (comparisons: readonly Comparison[]) =>
      comparisons.map((comparison) => cellsOf(comparison, rows));
    const tables = {
      "The servers, both through etcd's API": cellsOfAll(THROUGH_ETCD_API),
      "A TypeScript program, with dkv's client library": cellsOfAll(
        THROUGH_LIBRARY,
      ),
      ...await measureFailover(cleanup, {
        rounds: plan.rounds,
        hasShards: false,
      }),
    };
    report.printTables(tables);
    await report.saveSection(options.out, {
      name: "summary",
      conditions: conditions.join(" "),
      tables,
    });
  },
};

function isWanted(step: Step): boolean {
  return COMPARISONS.some(({ workload, system, others }) =>
    workload === step.workload.name &&
    [system, ...Object.values(others)].includes(step.system.name)
  );
}

function cellsOf(
  { workload, system, others }: Comparison,
  rows: readonly Row[],
): report.Cells {
  const own = rowOf(rows, { workload, system });
  const cells: Record<string, string | number> = {
    "Workload": workload.replace("h2load ", ""),
    "dkv, calls/s": own === undefined ? NaN : medianOf(own, "perSecond"),
  };
  for (const [name, other] of Object.entries(others)) {
    const ratio = { workload, system, other };
    cells[`÷ ${name}, warm`] = report.spreadText(ratiosOf(rows, ratio));
    cells[`÷ ${name}, cold`] = coldRatioOf(rows, ratio);
  }
  return cells;
}

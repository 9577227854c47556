/** The random runs of `queue_run.ts`, and what they must cover. */

import { assertEquals } from "@std/assert";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import type { Rows } from "../../../store/rows.ts";
import { SEED } from "../../harness/seed.ts";
import { tinyMemory } from "../fake_page_rows.ts";
import { FakeRows } from "../fake_rows.ts";
import { QueueRun } from "./queue_run.ts";

const ENTRIES = 250;

/** What the runs must cover together, by the names under which the models count it. */
const COVERED = [
  ...["completed", "retried", "postponed", "gave up", "given back", "dead"],
  ...["cancel", "drop", "retry", "duplicate", "unblocked", "not held"],
  ...["unstarted", "stopped", "lost", "crashed", "isolated", "prefetched"],
  ...["held by pause", "held by rate", "defaulted", "progress"],
  ...["promoted when delayed", "promoted when blocked"],
  ...["kept", "result kept", "aged", "trimmed"],
  ...["ready", "running", "dead", "completed"].map((at) => `rerun when ${at}`),
  ...["ready", "running", "dead", "completed", "idOnly"].map((at) =>
    `cancel when ${at}`
  ),
  ...[
    "id of a cancelled job",
    "commit of a cancelled job",
    "ended after its cancel",
  ],
  ...["succeeded", "occurred", "overdue", "run now", "restored"],
  ...["refused for keys", "refused for bytes", "in margin", "beyond margin"],
  ...["held after election", "enqueue command", "lost twice, but no suspect"],
];

/** Returns the names of what has happened. */
function run(seed: number, newRows: () => Rows): Iterable<string> {
  const run = new QueueRun(seed, { newRows });
  // The runs have the new cluster version from the start, from halfway, or never.
  const raisedAtStep = [1, ENTRIES / 2, Infinity][seed % 3];
  for (let step = 1; step <= ENTRIES; step++) {
    if (step === raisedAtStep) run.clusterVersion = 17;
    try {
      run.step();
    } catch (cause) {
      throw new Error(`Seed ${seed} fails in step ${step}`, { cause });
    }
  }
  return run.model.counts.keys();
}

Deno.test("queues: all controls follow the model, with quotas, full disks, restarts and restores", () => {
  // Fixed seeds, so that every run of this test finds the same faults. The next test varies them.
  const missing = new Set(COVERED);
  for (let seed = 1; seed <= 10 || (missing.size > 0 && seed <= 50); seed++) {
    for (const what of run(seed, () => new FakeRows(tinyMemory(20_000)))) {
      missing.delete(what);
    }
  }
  assertEquals([...missing], []);
});

Deno.test("queues: a replica on SQLite makes the same choices as a replica in memory", () => {
  using files = new DisposableStack();
  const newRows = () =>
    files.adopt(new SqliteRows({ path: ":memory:" }), (rows) => rows.close());
  for (let seed = SEED; seed < SEED + 3; seed++) run(seed, newRows);
});

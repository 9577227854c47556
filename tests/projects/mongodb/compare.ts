/**
 * Sends random steps to dkv and to a new MongoDB, and fails at the first difference.
 * `tests/client/collections/mongodb_diff.ts` starts the servers and this program. The folder has
 * its own lock file, so that no other task downloads MongoDB's driver.
 *
 * @module
 */

import { Random } from "../../sim/random.ts";
import { deepStrictEqual } from "node:assert/strict";
import { MongoClient } from "mongodb";
import { connect } from "../../../client/client.ts";
import { DkvSide } from "./dkv_side.ts";
import { randomStep } from "./generate.ts";
import { MongodbSide } from "./mongodb_side.ts";
import { DUPLICATE, INDEXES, type Result, type Step } from "./steps.ts";

const [
  dkvAddress = "",
  database = "",
  mongodbAddress,
  seed,
  seconds,
  stepsMax,
] = Deno.args;

// MongoDB has transactions only in a replica set. The second client waits for its primary.
const url = `mongodb://${mongodbAddress}`;
await using admin = new MongoClient(url, { directConnection: true });
await admin.db("admin").command({ replSetInitiate: {} });
await using client = new MongoClient(url, { writeConcern: { w: 1 } });
await using kv = await connect(dkvAddress, { database, timeoutMs: 20_000 });
const mongodb = new MongodbSide(client);
const dkv = new DkvSide(kv);
await Promise.all([mongodb.createIndexes(), dkv.createIndexes()]);

const counts = {
  steps: 0,
  transactions: 0,
  duplicates: 0,
  "records compared": 0,
  rebuilds: 0,
};
const countsByType: Record<string, number> = {};
const random = new Random(Number(seed));
const endMs = performance.now() + Number(seconds) * 1000;
while (performance.now() < endMs && counts.steps < Number(stepsMax)) {
  const length = random.chance(100) ? random.between(2, 10) : 1;
  const steps = Array.from({ length }, () => randomStep(random));
  try {
    await compare(steps);
  } catch (error) {
    console.error(
      `seed ${seed}, after ${counts.steps} steps (actual: dkv, expected: MongoDB):`,
    );
    console.error(Deno.inspect(steps, { depth: Infinity }));
    throw error;
  }
  if (random.chance(5)) {
    await dkv.rebuild(random.pick(Object.keys(INDEXES)));
    counts.rebuilds++;
  }
}
console.log(`steps: ${describe(countsByType)}`);
console.log(`seed ${seed}: ${describe(counts)}, no difference`);

/** Several steps are a transaction. */
async function compare(steps: readonly Step[]): Promise<void> {
  let expected: Result[];
  if (steps.length === 1) {
    expected = [await mongodb.run(steps[0]!)];
    deepStrictEqual([await dkv.run(steps[0]!)], expected);
  } else {
    expected = await mongodb.transaction(steps);
    // dkv checks unique indexes at the commit, so it commits where MongoDB has aborted.
    deepStrictEqual(
      await dkv.transaction(steps.slice(0, expected.length)),
      expected,
    );
    counts.transactions++;
  }
  for (const [at, result] of expected.entries()) {
    const { type } = steps[at]!;
    countsByType[type] = (countsByType[type] ?? 0) + 1;
    counts.steps++;
    if (result === DUPLICATE) counts.duplicates++;
    if (Array.isArray(result)) counts["records compared"] += result.length;
  }
}

function describe(counts: Record<string, number>): string {
  return Object.entries(counts).map(([name, count]) => `${count} ${name}`).join(
    ", ",
  );
}

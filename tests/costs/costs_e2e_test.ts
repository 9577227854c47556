/**
 * The promise that no request takes a node away from everybody else: the most expensive requests
 * pause often, end within a budget, and add no more than the quota has allowed for.
 */

import { assertEquals, assertLessOrEqual } from "@std/assert";
import { LIMITS, MIB } from "../../base/limits.ts";
import { WORK } from "../../base/resources/work.ts";
import * as etcd from "../../proto/generated/etcd.ts";
import * as api from "../../proto/generated/kvstore.ts";
import { COMMANDS, OPERATIONS } from "../../store/operations/table.ts";
import { clusterTest, ONE_NODE } from "../harness/cluster.ts";
import { smallerLimits } from "../harness/limits.ts";
import { countDuring, type Counts, type Work } from "./counters.ts";
import { Flusher } from "./flusher.ts";
import { sendChecked, type WorstRequest } from "./scenario.ts";
import { SCENARIOS, WITHOUT_SCENARIO } from "./scenarios.ts";
import { addUser, User } from "./user.ts";

/** States and budgets have this share of their size. The steps have their real size. */
const SCALE = 1 / 5;

/**
 * The most work between two pauses. A step may handle the largest value a few times, and check
 * each operation of a transaction against the quota.
 */
const STEP_MAX: Work = {
  rows: 8000,
  bytes: 3 * LIMITS.valueBytesMax,
  lookups: 4 * LIMITS.transactionOperationsMax,
  visits: 20_000,
  pages: 100_000,
  jsonParts: 180_000,
};

/** A search reads a filter and up to two paths of each run, however many keys its range has. */
const SEARCH_PAGES_MAX = 16;
/** A merge may read this many pages in the background, even during a request without a search. */
const MERGE_PAGES_MAX = 5000;

clusterTest("costs: the most expensive requests are bounded", {
  ...ONE_NODE,
  kvConnect: {},
}, async (cluster) => {
  using _limits = smallerLimits({
    transactionWorkMax: SCALE * LIMITS.transactionWorkMax,
    uncheckedWorkMax: SCALE * LIMITS.uncheckedWorkMax,
    derivedBytesMax: SCALE * LIMITS.derivedBytesMax + MIB,
    readWorkMax: SCALE * LIMITS.transactionWorkMax,
  });
  using flusher = new Flusher();
  await using user = await User.connect(await addUser(cluster, SCALE));
  const covered = Object.values(WITHOUT_SCENARIO);
  for (const scenario of SCENARIOS) {
    for await (const request of scenario(user)) {
      flusher.flush();
      const counts = await countDuring(() => sendChecked(request));
      assertBounded(request, counts);
      covered.push(request.covers);
    }
    await user.clear();
  }
  const names = new Set(covered.join(" ").split(/\s+/));
  const missing = (await allNames()).filter((name) =>
    !names.has(name) && !names.has(name.split(".")[0]!)
  );
  assertEquals(missing, [], `These need a request in tests/costs/: ${missing}`);
});

function assertBounded(
  request: WorstRequest,
  { step, total, growth, allowed }: Counts,
): void {
  const check = (what: string, count: number, max: number) =>
    assertLessOrEqual(
      count,
      max,
      `${request.name}: ${count} ${what}, at most ${max}`,
    );
  for (const kind of Object.keys(step) as (keyof Work)[]) {
    check(`${kind} in one step`, step[kind], STEP_MAX[kind]);
  }
  for (const kind of ["keys", "bytes"] as const) {
    check(`added ${kind}`, growth[kind], request.refusedBy ? 0 : allowed[kind]);
  }
  const readPagesMax = SEARCH_PAGES_MAX * total.lookups + total.visits;
  check("pages", total.pages, readPagesMax + MERGE_PAGES_MAX);
  if (request.exemption !== undefined) return;
  const work = total.rows * WORK.row + total.bytes * WORK.readByte +
    total.lookups * WORK.lookup +
    (total.visits + total.jsonParts) * WORK.visit;
  // The prediction for the quota may do as much work as the command.
  check("units of work", work, 2 * LIMITS.transactionWorkMax);
}

/** All operations, commands, methods of gRPC, and requests of Deno KV's protocol. */
async function allNames(): Promise<string[]> {
  const { DATA_HANDLERS } = await import("../../service/denokv/kv_connect.ts");
  const methods = [...Object.entries(api), ...Object.entries(etcd)]
    .filter(([name]) => name.endsWith("_METHODS"))
    .flatMap(([, service]) =>
      Object.values(service as Record<string, { path: string }>)
    )
    .map(({ path }) => path.split(".").at(-1)!.replace("/", "."));
  return [
    ...Object.keys({ ...OPERATIONS, ...COMMANDS }),
    ...methods,
    ...DATA_HANDLERS.keys(),
  ];
}

/**
 * `deno task torture transactions`: runs `transactions_worker.ts` while it and the leaders are
 * killed. Fails unless the transactions are strictly serializable, and every index equals its
 * records.
 *
 *     deno task torture transactions --changes 100000 --clients 4 --kills 20 --seed 1
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { connect, json, type Keyspace } from "../../client/client.ts";
import { eventually, TestCluster } from "../harness/cluster.ts";
import { NEW_SEED, optionsOf } from "../harness/options.ts";
import { keysOf } from "./keyspaces.ts";
import { Programs } from "./programs.ts";
import { Workplace } from "./splits.ts";
import { type Logged, membersOf, type Step } from "./transactions_worker.ts";

const TIMEOUT_MS = 300_000;

type State = ReadonlyMap<string, string>;

/** The state after the steps; null if they can't have seen what they say. */
function replay(before: State, steps: readonly Step[]): State | null {
  const state = new Map(before);
  for (const step of steps) {
    if (step.type === "put") {
      state.set(step.key, step.value);
      continue;
    }
    const entries = [...state].filter(([key]) =>
      key >= step.start && key < step.end
    ).sort();
    if (step.type === "delete") entries.forEach(([key]) => state.delete(key));
    else {
      if (step.reverse) entries.reverse();
      if (json(entries.slice(0, step.limit)) !== json(step.seen)) return null;
    }
  }
  return state;
}

/** Replays the transactions in the order of their commits. Returns their number. */
async function checkHistory(kv: Keyspace, revision: number): Promise<number> {
  const log = await Array.fromAsync(kv.list({ prefix: "log/", revision }));
  const states = [{ from: 0, state: new Map() as State }];
  for (const entry of log.sort((a, b) => a.modRevision - b.modRevision)) {
    const { after, steps } = entry.json<Logged>();
    assertEquals(entry.version, 1, `${entry.key} was applied twice`);
    if (entry.key.endsWith("/read")) {
      // A transaction without writes has seen some state between its start and its end.
      const first = states.findLastIndex(({ from }) => from <= after);
      assert(
        states.slice(first).some(({ state }) => replay(state, steps)),
        entry.text(),
      );
      continue;
    }
    const state = replay(states.at(-1)!.state, steps);
    assert(state, `At revision ${entry.modRevision}: ${entry.text()}`);
    states.push({ from: entry.modRevision, state });
  }
  const stored = await Array.fromAsync(
    kv.list({ prefix: "key/", revision }),
    (one) => [one.key, one.text()] as const,
  );
  assertEquals(new Map(stored), states.at(-1)!.state);
  return log.length;
}

/** Compares the indexes with the sorted records. */
async function checkIndexes(kv: Keyspace, revision: number): Promise<void> {
  const members = membersOf(kv);
  const records = await Array.fromAsync(members.list({ revision }));
  for (const field of ["email", "score"] as const) {
    const unset = records.filter(({ value }) => value[field] === null);
    const sorted = records.filter(({ value }) => value[field] !== null)
      .sort(({ value: a }, { value: b }) =>
        Number(a[field]! > b[field]!) - Number(a[field]! < b[field]!)
      );
    const expected = [...unset, ...sorted];
    const index = members.by(field);
    assertEquals(await Array.fromAsync(index.list({ revision })), expected);
    assertEquals(await index.count({ revision }), expected.length);
  }
}

/**
 * Returns a line with the figures. Each of the `kills` hits a client, and every other one the
 * leader, too. With `splits`, the workload runs in a shard that is split this often meanwhile.
 */
export async function tortureTransactions(
  cluster: TestCluster,
  size: {
    changes: number;
    clients: number;
    kills: number;
    splits: number;
    seed: number;
  },
): Promise<string> {
  const workplace = await Workplace.open(cluster, {
    name: "transactions",
    splits: size.splits,
  });
  const { database } = workplace;
  await using client = await connect(cluster.addresses, {
    database,
    timeoutMs: TIMEOUT_MS,
  });
  const kv = keysOf(client, database);
  await using clients = new Programs("transactions_worker.ts", [
    cluster.addresses.join(),
    database,
    `${size.seed}`,
  ]);
  for (let at = 0; at < size.clients; at++) clients.start();
  let [changes, revision] = [0, 0];
  for (let round = 1; round <= size.kills + 1; round++) {
    await eventually("the changes of a round", async () => {
      clients.assertRunning();
      changes = await kv.increment("changes", { by: 0 });
      return changes >= size.changes * round / (size.kills + 1);
    }, TIMEOUT_MS);
    if (round > size.kills) await workplace.finishSplits();
    // A write comes after all expiries that are due.
    ({ revision } = await kv.put("round", `${round}`));
    await checkIndexes(kv, revision);
    if (round > size.kills) break;
    await workplace.splitUpTo(round / size.kills);
    await clients.replaceOldest();
    if (round % 2 === 0) continue;
    const leader = await workplace.leader();
    await cluster.kill(leader);
    cluster.launch(leader);
    await cluster.ready(leader);
  }
  await clients[Symbol.asyncDispose]();
  const transactions = await checkHistory(kv, revision);
  assert(transactions > 0);
  return `${transactions} transactions are serializable, and the indexes equal their records after ${changes} changes`;
}

if (import.meta.main) {
  const size = optionsOf({
    changes: 100_000,
    clients: 4,
    kills: 20,
    splits: 0,
    seed: NEW_SEED,
  });
  console.log(`seed ${size.seed}`);
  await using cluster = await TestCluster.start();
  console.log(await tortureTransactions(cluster, size));
}

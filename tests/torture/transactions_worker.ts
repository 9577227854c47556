/**
 * A client of `transactions.ts`. It changes records with indexes, and runs random transactions.
 * Each transaction stores what it has read and written in its own commit, so the history survives
 * the kills.
 *
 * @module
 */

import { hasCode } from "../../base/errors.ts";
import {
  connect,
  json,
  type Keyspace,
  type Tx,
  unchecked,
} from "../../client/client.ts";
import { LowLevel } from "../../client/low_level.ts";
import { Random } from "../sim/random.ts";
import { keysOf } from "./keyspaces.ts";

const KEYS = 24;
const RECORDS = 400;
const CHANGERS = 8;
const CHANGES_PER_COUNT = 10;
/** Any other error ends the process, and so fails the test. */
const EXPECTED = [
  "UNIQUE_VIOLATION",
  "OUTCOME_UNKNOWN",
  "NO_LEADER",
  "UNREACHABLE",
] as const;

export type Step =
  | { type: "put"; key: string; value: string }
  | { type: "delete"; start: string; end: string }
  | {
    type: "list";
    start: string;
    end: string;
    limit: number;
    reverse: boolean;
    seen: string[][];
  };

/** A transaction has begun after the revision `after`. */
export interface Logged {
  readonly after: number;
  readonly steps: readonly Step[];
}

export interface Member {
  readonly email: string;
  readonly score: number | null;
}

export function membersOf(kv: Keyspace) {
  return kv.collection("member/", unchecked<Member>(), {
    indexes: { email: { unique: true }, score: {} },
  });
}

/** A read or a write of one key is logged as a range with that key. */
async function randomStep(
  tx: Tx,
  { random, writes }: { random: Random; writes: boolean },
): Promise<Step> {
  const first = 10 + random.below(KEYS);
  const key = `key/${first}`;
  const isOne = random.below(2) === 0;
  const range = {
    start: key,
    end: `key/${first + (isOne ? 1 : random.between(2, 6))}`,
  };
  const choice = writes ? random.below(8) : 7;
  if (choice < 3) {
    const value = `${random.below(1e9)}`;
    tx.put(key, value);
    return { type: "put", key, value };
  }
  if (choice === 3) {
    if (isOne) tx.delete(key);
    else tx.deleteRange({ range });
    return { type: "delete", ...range };
  }
  const options = {
    limit: random.between(1, 5),
    reverse: random.below(2) === 0,
  };
  const entries = isOne
    ? [await tx.get(key)]
    : await Array.fromAsync(tx.list({ range, ...options }));
  const seen = entries.flatMap((one) => one ? [[one.key, one.text()]] : []);
  return { type: "list", ...range, ...options, seen };
}

async function transact(kv: Keyspace, random: Random): Promise<void> {
  const { storeRevision: after } = await new LowLevel(kv).transact({});
  const key = `log/${crypto.randomUUID()}`;
  const writes = random.below(4) > 0;
  const logged = await kv.transaction(async (tx) => {
    const steps: Step[] = [];
    for (let left = random.between(1, 6); left > 0; left--) {
      steps.push(await randomStep(tx, { random, writes }));
    }
    if (writes) tx.put(key, json({ after, steps }));
    return { after, steps };
  });
  if (!writes) await kv.put(`${key}/read`, json(logged));
}

function change(kv: Keyspace, random: Random): Promise<unknown> {
  const members = membersOf(kv);
  const [key = "", other = ""] = [0, 1].map(() => `${random.below(RECORDS)}`);
  const score = random.below(10) === 0 ? null : random.between(-500, 500) / 4;
  const member = { email: `${random.below(2 * RECORDS)}@example.com`, score };
  const ttlMs = random.between(1, 3000);
  return random.pick<() => Promise<unknown>>([
    () => members.put(key, member),
    () => members.put(key, member, { ttlMs }),
    () => members.update(key, (old) => ({ ...member, ...old, score })),
    () => members.expire(key, random.below(2) === 0 ? ttlMs : null),
    () => members.delete(key),
    () =>
      kv.transaction(async (tx) => {
        const moved = await members.in(tx).get(key);
        await members.in(tx).delete(key);
        await members.in(tx).put(other, moved ?? member);
      }),
  ])();
}

async function repeat(run: () => Promise<unknown>): Promise<never> {
  while (true) {
    await run().catch((error) => {
      if (!EXPECTED.some((code) => hasCode(error, code))) throw error;
    });
  }
}

if (import.meta.main) {
  const [endpoints, database = "", seed, copy] = Deno.args;
  const client = await connect(endpoints, { database, timeoutMs: 30_000 });
  const kv = keysOf(client, database);
  for (let at = 0; at < CHANGERS; at++) {
    const random = new Random(Number(seed), `${copy} ${at}`);
    let changes = 0;
    void repeat(async () => {
      await change(kv, random);
      if (++changes % CHANGES_PER_COUNT > 0) return;
      await kv.increment("changes", { by: CHANGES_PER_COUNT });
    });
    const own = new Random(Number(seed), `${copy} ${at} transactions`);
    if (at % 2 === 0) void repeat(() => transact(kv, own));
  }
}

/** Batches of writes against a model of a store with two unique indexes. */

import { assert, assertEquals, assertMatch, assertRejects } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { writeAccepted, writeRefused } from "../../base/refused_writes.ts";
import { Random } from "../sim/random.ts";

/** The value of each key in each unique index. */
type State = Map<string, readonly number[]>;

/** A key of `keys`, and another key with the same value in an index; null if there is none. */
function duplicateIn(state: State, keys: Iterable<string>) {
  for (const key of keys) {
    for (const [otherKey, values] of state) {
      const isEqual = values.some((value, at) => value === state.get(key)![at]);
      if (isEqual && otherKey !== key) return { index: "any", key, otherKey };
    }
  }
  return null;
}

/** Writes `wanted` over `state`, five keys at a time. Returns the keys that were left alone. */
async function writeAll(
  state: State,
  { wanted, keysMax = Infinity }: { wanted: State; keysMax?: number },
): Promise<Map<string, DkvError>> {
  const write = (keys: readonly string[]) => {
    if (keys.length > keysMax) {
      return Promise.reject(new DkvError("TOO_MANY_OPERATIONS", "Too many"));
    }
    const after = new Map(state);
    for (const key of keys) after.set(key, wanted.get(key)!);
    const violation = duplicateIn(after, keys);
    if (violation !== null) {
      const error = new DkvError("UNIQUE_VIOLATION", "Taken", { violation });
      return Promise.reject(error);
    }
    for (const key of keys) state.set(key, wanted.get(key)!);
    return Promise.resolve();
  };
  const postponed: string[] = [];
  for (const keys = [...wanted.keys()]; keys.length > 0;) {
    postponed.push(...await writeAccepted(keys.splice(0, 5), write));
  }
  return await writeRefused(postponed, write);
}

/** Twelve keys without duplicates. Fewer possible values make longer chains and more cycles. */
function randomState(random: Random, valueCount: number): State {
  const unused = [0, 1].map(() => [...Array(valueCount).keys()]);
  const draw = (values: number[]) =>
    values.splice(random.below(values.length), 1)[0]!;
  return new Map(
    Array.from({ length: 12 }, (_, at) => [`k${at}`, unused.map(draw)]),
  );
}

Deno.test("refused writes: every end state without duplicates is reached", async () => {
  for (let seed = 1; seed <= 100; seed++) {
    const random = new Random(seed);
    const state = randomState(random, 12 + seed % 20);
    const wanted = randomState(random, 12 + seed % 20);
    assertEquals(await writeAll(state, { wanted }), new Map(), `seed ${seed}`);
    assertEquals(state, wanted, `seed ${seed}`);
  }
});

Deno.test("refused writes: a key stays only if its value is taken at the end", async () => {
  let leftCount = 0;
  for (let seed = 1; seed <= 100; seed++) {
    const random = new Random(seed);
    const before = randomState(random, 12 + seed % 40);
    const wanted = randomState(random, 12 + seed % 40);
    wanted.delete("k3");
    const state = new Map(before);
    const left = await writeAll(state, { wanted });
    leftCount += left.size;
    for (const [key, values] of wanted) {
      assertEquals(state.get(key), left.has(key) ? before.get(key) : values);
      const forced = new Map(state).set(key, values);
      assertEquals(duplicateIn(forced, [key]) !== null, left.has(key));
    }
  }
  assert(leftCount > 0);
});

Deno.test("refused writes: a cycle beyond one transaction stays as it is", async () => {
  const rotated = (by: number): State =>
    new Map(Array.from({ length: 8 }, (_, at) => [`k${at}`, [(at + by) % 8]]));
  const state = rotated(0);
  const left = await writeAll(state, { wanted: rotated(1), keysMax: 7 });
  assertEquals([state, left.size], [rotated(0), 8]);
  assertMatch(left.get("k0")!.message, /exchanges unique values/);
});

Deno.test("refused writes: other errors end the work", async () => {
  const write = () => Promise.reject(new DkvError("DISK_FULL", "Full"));
  await assertRejects(() => writeAccepted(["a", "b"], write), DkvError, "Full");
  await assertRejects(() => writeRefused(["a", "b"], write), DkvError, "Full");
});

Deno.test("refused writes: a batch beyond the budget of a transaction is divided", async () => {
  const written: string[] = [];
  const writeUpTo = (max: number) => (keys: readonly string[]) =>
    keys.length > max
      ? Promise.reject(new DkvError("REQUEST_TOO_LARGE", "Large"))
      : Promise.resolve(void written.push(...keys));
  assertEquals(await writeAccepted([..."abcde"], writeUpTo(2)), []);
  assertEquals(written.sort(), [..."abcde"]);
  await assertRejects(
    () => writeAccepted(["a"], writeUpTo(0)),
    DkvError,
    "Large",
  );
});

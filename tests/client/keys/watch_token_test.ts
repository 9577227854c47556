import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import {
  fitsSplits,
  joinToken,
  splitToken,
  type WatchedKeys,
} from "../../../client/keys/watch_token.ts";
import { ownerOf } from "../../../proto/formats/shard_layout.ts";

/** Shard 0 of two has split. */
const LAYOUT = { base: 2, cuts: [2 ** 31] };
const ALL_KEYS = { layout: LAYOUT, isLayoutKnown: true, key: null };
/** A key that the split has moved. */
const KEY = Array.from({ length: 100 }, (_, n) => `user${n}`)
  .find((key) => ownerOf(key, LAYOUT) === 2)!;
const ONE_KEY = { ...ALL_KEYS, key: KEY };

function namesIn(token: string, watched: WatchedKeys): string[] {
  const parts = splitToken(token, watched)!;
  assertEquals(joinToken(parts), token);
  return parts.map(({ name }) => `${name.number}/${name.known}/${name.base}`);
}

Deno.test("watch token: names the shards that the watch had, also after later splits", () => {
  assertEquals(namesIn("5.1.a,7.0.b.c", ALL_KEYS), ["0/2/2", "1/2/2"]);
  assertEquals(namesIn("5.1.a", ONE_KEY), ["0/2/2"]);
  assertEquals(namesIn("2/3/2:5.1.a", ONE_KEY), ["2/3/2"]);
  const afterSplit = "1/2/2:7.0.b,0/3/2:6.0.a,2/3/2:6.0.";
  const names = ["1/2/2", "0/3/2", "2/3/2"];
  assertEquals(namesIn(afterSplit, ALL_KEYS), names);
  // The client that continues may not have heard of the split yet.
  const older = { ...ALL_KEYS, layout: { base: 2, cuts: [] } };
  assertEquals(namesIn(afterSplit, older), names);
  // A lazy client takes the number of shards for the base.
  const lazy = {
    layout: { base: 3, cuts: [] },
    isLayoutKnown: false,
    key: null,
  };
  assertEquals(namesIn(afterSplit, lazy), names);
  assertEquals(splitToken(",", ALL_KEYS), null);
});

Deno.test("watch token: the shards of a database that was split in another order don't fit", () => {
  const [quarter, half] = [2 ** 30, 2 ** 31];
  const names = [[0, 2], [1, 3], [2, 3]]
    .map(([number = 0, known = 0]) => ({ number, known, base: 1 }));
  const fit = (...cuts: number[]) =>
    fitsSplits(names, { layout: { base: 1, cuts }, key: null });
  assertEquals(fit(quarter, half), true);
  assertEquals(fit(quarter, half, 1), true);
  assertEquals(fit(half, quarter), false);
});

Deno.test("watch token: one that would miss keys or deliver them twice is refused", () => {
  for (
    const [token, watched] of [
      ["5.1.a", ALL_KEYS],
      ["5.1.a,5.1.a,5.1.a", ALL_KEYS],
      ["2/3/2:5.1.a", ALL_KEYS],
      ["0/3/2:5.1.a,1/2/2:5.1.a", ALL_KEYS],
      ["0/2/2:5.1.a,0/2/2:5.1.a", ALL_KEYS],
      ["0/3/2:5.1.a", ONE_KEY],
      ["5.1.a,5.1.a", ONE_KEY],
      ["0/0/0:5.1.a", ONE_KEY],
      ["5.1", ONE_KEY],
    ] as const
  ) {
    const error = assertThrows(() => splitToken(token, watched), DkvError);
    assertEquals(error.code, "MALFORMED", token);
  }
});

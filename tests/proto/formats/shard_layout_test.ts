import { assert, assertEquals, assertThrows } from "@std/assert";
import { fromLatin1 } from "../../../base/encoding/latin1.ts";
import { bookkeepingKey } from "../../../proto/formats/bookkeeping.ts";
import { shardOf } from "../../../proto/formats/shard_key.ts";
import {
  currentName,
  formatShardName,
  INITIAL_WIDTH,
  layoutOf,
  ownerOf,
  parentOf,
  parseShardName,
  planCuts,
  positionOf,
  positionOfLatin1,
  rangeOfShard,
  shardCountOf,
  type ShardLayout,
  successorsOf,
} from "../../../proto/formats/shard_layout.ts";

/** The layout in the drawing of the module: #0 splits into #0 and #2, then #2 into #2 and #3. */
const DRAWN = layoutOf(4, [INITIAL_WIDTH / 2, INITIAL_WIDTH * 3 / 4]);

function grow(layout: ShardLayout, shards: number): ShardLayout {
  return layoutOf(shards, [...layout.cuts, ...planCuts(layout, shards)]);
}

function sharesOf(layout: ShardLayout): number[] {
  return Array.from(
    { length: shardCountOf(layout) },
    (_, shard) => rangeOfShard(layout, shard),
  ).map(({ base, start, end }) => (end - start) / (base * INITIAL_WIDTH));
}

Deno.test("shard layout: a split moves keys only from the parent to the child", () => {
  const { cuts } = grow(layoutOf(3, []), 11);
  for (let user = 0; user < 500; user++) {
    const key = `user${user}/name`;
    let before = shardOf(key, 3);
    for (let made = 0; made <= cuts.length; made++) {
      const layout = layoutOf(3 + made, cuts.slice(0, made));
      const owner = ownerOf(key, layout);
      const { start, end } = rangeOfShard(layout, owner);
      assert(start <= positionOf(key, 3) && positionOf(key, 3) < end, key);
      if (owner !== before) {
        assertEquals([owner, parentOf(layout, owner)], [2 + made, before]);
      }
      before = owner;
    }
  }
});

Deno.test("shard layout: the store and the client give a key the same position", () => {
  const parts = ["", "a", "/", "{", "}", "\xe9"];
  const paths = [1, 2, 3, 4].reduce(
    (heads) => heads.flatMap((head) => parts.map((part) => head + part)),
    parts,
  );
  for (const path of paths) {
    const position = positionOf(fromLatin1(path), 5);
    assertEquals(positionOfLatin1(path, 5), position, path);
    assertEquals(positionOfLatin1(bookkeepingKey("lock", path), 5), position);
  }
});

Deno.test("shard layout: planned cuts divide the widest ranges evenly", () => {
  assertEquals(sharesOf(grow(layoutOf(1, []), 8)), Array(8).fill(1 / 8));
  for (const share of sharesOf(grow(layoutOf(1, []), 3))) {
    assert(Math.abs(share - 1 / 3) < 1e-9, `${share}`);
  }
  assertEquals(sharesOf(DRAWN), [1 / 4, 1 / 2, 1 / 8, 1 / 8]);
  assertEquals(sharesOf(grow(DRAWN, 8)), Array(8).fill(1 / 8));
  assertEquals(planCuts(DRAWN, 3), []);
  assertThrows(() => rangeOfShard(layoutOf(3, [INITIAL_WIDTH]), 0), RangeError);
});

Deno.test("shard layout: a name leads to the current names, one split at a time", () => {
  const format = formatShardName.bind(null, "events");
  assertEquals(
    [0, 1, 2, 3].map((shard) => format(currentName(DRAWN, shard))),
    ["events#0/3/2", "events#1/2/2", "events#2/4/2", "events#3/4/2"],
  );
  const after = (number: number, known: number) =>
    successorsOf(DRAWN, { number, known, base: 2 }).map(format);
  assertEquals(after(0, 2), ["events#0/3/2", "events#2/3/2"]);
  assertEquals(after(2, 3), ["events#2/4/2", "events#3/4/2"]);
  assertEquals([after(0, 3), after(1, 2), after(2, 4)], [[], [], []]);
  assertEquals([1, 2, 3].map((shard) => parentOf(DRAWN, shard)), [null, 0, 2]);
});

Deno.test("shard layout: the forms of a name", () => {
  const database = "events";
  assertEquals(
    ["events", "events#2", "events#2/4", "events#2/5/1", "events#x"]
      .map(parseShardName),
    [
      { database },
      { database, number: 2 },
      { database, number: 2, known: 4, base: 4 },
      { database, number: 2, known: 5, base: 1 },
      { database: "events#x" },
    ],
  );
});

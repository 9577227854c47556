import { assert, assertEquals } from "@std/assert";
import {
  KeyOrder,
  type VisitOptions,
} from "../../../store/key_index/key_order.ts";
import { Random } from "../../sim/random.ts";
import { arenaOf } from "./collisions.ts";

const keyOf = (id: number) => String(id).padStart(8, "0");
const arenaOfIds = (length: number) =>
  arenaOf(Array.from({ length }, (_, at) => keyOf(at + 1)));

Deno.test("key order: counts a range without visiting all of its keys", () => {
  const size = 20_000;
  const isLive = (id: number) => id % 3 !== 0;
  let visited = 0;
  const order = new KeyOrder({
    keys: arenaOfIds(size),
    isLive: (id) => {
      visited++;
      return isLive(id);
    },
  });
  // The ids are added in a different order than the keys have.
  for (let at = 0; at < size; at++) order.add(at * 7919 % size + 1);
  order.assertInvariants();
  const ids: number[] = [];
  order.visit({ start: "", end: null }, (id) => ids.push(id) > 0);
  assertEquals(ids, Array.from({ length: size }, (_, at) => at + 1));
  for (const [from, to] of [[1, size + 1], [5000, 15_000], [17, 18], [9, 9]]) {
    const range = { start: keyOf(from!), end: keyOf(to!) };
    let expected = 0;
    for (let id = from!; id < to!; id++) if (isLive(id)) expected++;
    visited = 0;
    assertEquals(order.count(range), expected);
    assertEquals(visited, 0);
  }
});

Deno.test("key order: a read doesn't visit the keys that were deleted long ago", () => {
  const size = 20_000;
  const live = Array.from({ length: 100 }, (_, at) => 200 * at + 1);
  const order = new KeyOrder({ keys: arenaOfIds(size), isLive: () => true });
  const deleteAt = (id: number, revision: number) => {
    order.addLive(id, -1);
    order.markChanged(id, revision);
  };
  const visited = (options: VisitOptions) => {
    const ids: number[] = [];
    order.visit({ start: "", end: null }, (id) => ids.push(id) > 0, options);
    return ids;
  };
  for (let at = 0; at < size; at++) {
    const id = at * 7919 % size + 1;
    order.add(id);
    if (!live.includes(id)) deleteAt(id, 5);
  }
  assertEquals(visited({}).length, size);
  assertEquals(visited({ liveAt: 4 }).length, size);
  assertEquals(visited({ liveAt: 5 }), live);
  assertEquals(visited({ liveAt: 5, reverse: true }), live.toReversed());

  deleteAt(live[0]!, 6);
  assertEquals(visited({ liveAt: Infinity }), live.slice(1));
  const past = visited({ liveAt: 5 });
  assertEquals(past.filter((id) => live.includes(id)), live);
  assert(past.length <= live.length + 512, `${past.length} keys visited`);
});

Deno.test("key order: sorts keys that differ only late, by zeros or by their length", () => {
  const random = new Random(1);
  const parts = ["\0", "\0\0\0\0\0", "a", "\xff", "shared/", "x".repeat(130)];
  const randomKey = () =>
    Array.from({ length: random.between(1, 7) }, () => random.pick(parts)).join(
      "",
    );
  const keys = [...new Set(Array.from({ length: 6000 }, randomKey))];
  const order = new KeyOrder({ keys: arenaOf(keys), isLive: () => false });
  const ids = keys.map((_, at) => at + 1);
  // Removing these keys empties whole leaves, and changes the first keys of others.
  const removed = ids.filter((id) => id % 2 === 0 || keys[id - 1]! < "b");
  for (const id of ids) order.add(id);
  for (const id of removed) order.delete(id);
  order.assertInvariants();
  for (const id of removed) order.add(id);
  order.assertInvariants();
  const visited: string[] = [];
  order.visit(
    { start: "", end: null },
    (id) => visited.push(keys[id - 1]!) > 0,
  );
  assertEquals(visited, keys.toSorted());
});

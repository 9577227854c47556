import { assert, assertEquals } from "@std/assert";
import { KeyOrder } from "../../../store/key_index/key_order.ts";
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
    assert(visited <= 1024, `${visited} keys visited`);
  }
});

Deno.test("key order: skips most deleted keys if only existing ones are needed", () => {
  const size = 20_000;
  const last = size;
  const order = new KeyOrder({
    keys: arenaOfIds(size),
    isLive: (id) => id === 1 || id === last,
  });
  for (let id = 1; id <= size; id++) order.add(id);
  const range = { start: "", end: null };
  for (const reverse of [false, true]) {
    const visited = { all: new Set<number>(), some: new Set<number>() };
    order.visit(range, (id) => visited.all.add(id).size > 0, { reverse });
    order.visit(range, (id) => visited.some.add(id).size > 0, {
      onlyLive: true,
      reverse,
    });
    assertEquals(visited.all.size, size);
    assert(visited.some.size <= 1024, `${visited.some.size} keys visited`);
    assert(visited.some.has(1) && visited.some.has(last));
  }
});

import { assertEquals, assertLess, assertThrows } from "@std/assert";
import { AssertionError } from "../../../base/errors.ts";
import { HashIndex } from "../../../store/key_index/hash_index.ts";
import { KeyArena, KeyView } from "../../../store/key_index/key_arena.ts";
import { collidingKeys, hashOfKey as hashOf } from "./collisions.ts";

const view = new KeyView();

/** A hash index and a map with the same keys. */
class Checked {
  readonly keys = new KeyArena();
  readonly index = new HashIndex(this.keys);
  #lastId = 0;
  readonly model = new Map<string, number>();

  add(key: string): void {
    const id = ++this.#lastId;
    this.keys.add(id, view.ofString(key));
    this.index.add(view, id);
    this.model.set(key, id);
  }

  delete(key: string): void {
    this.index.delete(view.ofString(key));
    this.model.delete(key);
  }

  compare(asked: Iterable<string>): void {
    this.index.assertInvariants();
    assertEquals(this.index.size, this.model.size);
    const added = this.index.overflow === 0 ? this.model.keys() : [];
    for (const key of [...asked, ...added]) {
      assertEquals(
        this.index.find(view.ofString(key)),
        this.model.get(key) ?? 0,
        key,
      );
    }
  }
}

Deno.test("hash index: 100,000 similar keys don't overflow", () => {
  const checked = new Checked();
  const name = (at: number) => `bench/${String(at).padStart(8, "0")}`;
  const asked = Array.from({ length: 20_000 }, (_, at) => name(7 * at));
  for (let at = 0; at < 100_000; at++) checked.add(name(at));
  checked.compare(asked);
  assertEquals(checked.index.overflow, 0);
  for (let at = 0; at < 100_000; at += 2) checked.delete(name(at));
  checked.compare(asked);
});

Deno.test("hash index: the hash depends on the length and on every bit of the key", () => {
  const keys = ["", "\0", "\0\0", "\0\0\0\0", "\0\0\0\0\0", "abcd", "abcde"];
  keys.push(...["", "a", "b"].map((end) => "x".repeat(300) + end));
  assertEquals(new Set(keys.map(hashOf)).size, keys.length);
  const key = "config/nodes/17";
  for (let unit = 0; unit < key.length; unit++) {
    for (let bit = 0; bit < 8; bit++) {
      const other = String.fromCharCode(key.charCodeAt(unit) ^ 1 << bit);
      const changed = key.slice(0, unit) + other + key.slice(unit + 1);
      const differing = (hashOf(key) ^ hashOf(changed)) >>> 0;
      const bits = differing.toString(2).replaceAll("0", "").length;
      // 16 of 32 bits are expected to differ.
      assertLess(Math.abs(bits - 16), 14, `${unit} ${bit}`);
    }
  }
});

Deno.test("hash index: counts keys that don't fit because their hashes collide", () => {
  const keys = collidingKeys(7);
  assertEquals(keys.length, 128);
  assertEquals(new Set(keys.map(hashOf)).size, 1);
  const checked = new Checked();
  for (let at = 0; at < 3000; at++) checked.add(`other/${at}`);
  for (const key of keys) checked.add(key);
  const others = [...checked.model.keys()].filter((key) => key.startsWith("o"));
  checked.compare(others);
  const lost = () =>
    keys.filter((key) => checked.index.find(view.ofString(key)) === 0);
  assertEquals(lost().length, checked.index.overflow);
  // 65 keys fit, fewer where other keys take some of the slots.
  assertLess(Math.abs(checked.index.overflow - (128 - 65)), 20);
  for (const key of keys.splice(0, 100)) checked.delete(key);
  checked.compare(others);
  assertEquals(lost().length, checked.index.overflow);
  for (const key of keys) checked.delete(key);
  checked.compare(others);
  assertEquals(checked.index.overflow, 0);
});

Deno.test("hash index: deleting an unknown key throws", () => {
  const checked = new Checked();
  checked.add("a");
  assertThrows(() => checked.delete("b"), AssertionError, "not added");
});

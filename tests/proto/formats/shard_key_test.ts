import { assert, assertEquals } from "@std/assert";
import { toLatin1 } from "../../../base/encoding/latin1.ts";
import {
  shardKeyOf,
  shardKeyOfRange,
  shardOf,
} from "../../../proto/formats/shard_key.ts";
import { prefixEnd } from "../../../client/calls/keys.ts";

const bytes = (text: string) => new TextEncoder().encode(text);
const text = (key: Uint8Array | null) =>
  key === null ? null : new TextDecoder().decode(key);

Deno.test("shard key: the first part of a key, or the text in its braces", () => {
  const cases = {
    "ann/orders/7": "ann",
    "ann": "ann",
    "": "",
    "/ann": "",
    "{ann}": "ann",
    "cart:{ann}/7": "ann",
    "{ann}{bob}": "ann",
    "orders/{ann}": "orders",
    "{}ann/7": "{}ann",
    "{ann/7}": "{ann",
    "}ann{/7": "}ann{",
  };
  for (const [key, expected] of Object.entries(cases)) {
    assertEquals(text(shardKeyOf(bytes(key))), expected, key);
  }
});

Deno.test("shard key: a range has one if all of its keys have the same", () => {
  const prefixes = {
    "": null,
    "ann": null,
    "ann/": "ann",
    "ann/orders/": "ann",
    "cart:": null,
    "cart:{ann": null,
    "cart:{ann}": "ann",
    "cart:{ann}/7": "ann",
    "{}": null,
    "{}/": "{}",
    "/": "",
  };
  for (const [prefix, expected] of Object.entries(prefixes)) {
    const start = bytes(prefix);
    assertEquals(text(shardKeyOfRange(start, prefixEnd(start))), expected);
  }
  const range = (start: string, end: string) =>
    text(shardKeyOfRange(bytes(start), bytes(end)));
  assertEquals(range("ann", "ann\0"), "ann", "a single key");
  assertEquals(range("ann/5", "ann/7"), "ann");
  assertEquals(range("ann/5", "ann0"), "ann");
  assertEquals(range("ann/5", "ann1"), null);
  assertEquals(range("ann/5", ""), null);
});

Deno.test("shard key: no key of a range has another one", () => {
  const parts = ["", "a", "b", "/", "{", "}", "\0", "é"];
  const keys = parts.flatMap((one) =>
    parts.flatMap((two) =>
      parts.flatMap((three) => parts.map((four) => one + two + three + four))
    )
  ).map(bytes);
  const byName = new Map(keys.map((key) => [toLatin1(key), key]));
  let determined = 0;
  for (let at = 0; at < 400; at++) {
    const start = keys[at * 7919 % keys.length]!;
    for (const end of [prefixEnd(start), keys[at * 104729 % keys.length]!]) {
      const expected = shardKeyOfRange(start, end);
      if (expected === null) continue;
      determined++;
      const [first, after] = [toLatin1(start), toLatin1(end)];
      for (const [name, key] of byName) {
        const isInside = name >= first && name < after;
        if (isInside) assertEquals(shardKeyOf(key), expected);
      }
    }
  }
  assert(determined > 50, `${determined}`);
});

Deno.test("shard key: similar keys are spread evenly, and always to the same shards", () => {
  const counts = Array.from({ length: 64 }, () => 0);
  for (let user = 0; user < 64_000; user++) {
    counts[shardOf(bytes(`user${user}/name`), 64)]!++;
  }
  assert(Math.min(...counts) > 800 && Math.max(...counts) < 1200, `${counts}`);
  for (const key of ["ann", "ann/é", "é/1", "{é}", "x{ann}/1", "{}a", ""]) {
    assertEquals(shardOf(key, 997), shardOf(bytes(key), 997), key);
    assertEquals(shardOf(key, 997), shardOf(shardKeyOf(bytes(key)), 997), key);
  }
  // Data would be lost to clients if this changed.
  const shards = ["ann", "bob/1", "x:{ann}"].map((key) =>
    shardOf(bytes(key), 64)
  );
  assertEquals(shards, [48, 22, 48]);
});

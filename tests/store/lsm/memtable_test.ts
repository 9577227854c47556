import { assertEquals } from "@std/assert";
import { encoded } from "../../../store/lsm/encoded_key.ts";
import { Memtable } from "../../../store/lsm/memtable.ts";
import { type KeyVersion, NO_END } from "../../../store/range.ts";

function putOf(key: string, revision: number): KeyVersion {
  return {
    key,
    modRevision: revision,
    position: revision,
    version: 1,
    createRevision: 1,
    valueBytes: 0,
    lease: 0n,
  };
}

Deno.test("memtable: finds keys that all want the same slot of its hash table", () => {
  const keys: string[] = [];
  for (let at = 0; keys.length < 400; at++) {
    if (encoded(`k${at}`).hash % 1024 === 0) keys.push(`k${at}`);
  }
  const memtable = new Memtable();
  for (const revision of [1, 2]) {
    for (const key of keys) memtable.add(putOf(key, revision), revision > 1);
  }
  assertEquals(memtable.count({ start: "", end: NO_END }), keys.length);
  for (const key of keys) {
    assertEquals(memtable.find(key)?.list().versions, [
      putOf(key, 2),
      putOf(key, 1),
    ]);
  }
});

Deno.test("memtable: finds each version of a long history", () => {
  const memtable = new Memtable();
  const versions = Array.from(
    { length: 1000 },
    (_, at) => putOf("k", 2 + 2 * at),
  );
  for (const [at, version] of versions.entries()) memtable.add(version, at > 0);
  const item = memtable.find("k")!;
  for (let revision = 1; revision < 2003; revision++) {
    assertEquals(
      item.at(revision),
      versions.findLast(({ modRevision }) => modRevision <= revision) ?? null,
    );
  }
  assertEquals([...item.since(1001)], versions.slice(500));
});

import { assert, assertEquals } from "@std/assert";
import {
  type Change,
  changeOf,
  Entry,
  type EntryFields,
} from "../../../client/calls/result.ts";

function entryOf(key: string | Uint8Array, fields: Partial<EntryFields> = {}) {
  const keyBytes = typeof key === "string" ? bytes(key) : key;
  return new Entry({
    keyBytes,
    value: bytes("Ann"),
    createRevision: 5,
    modRevision: 7,
    version: 2,
    lease: 0n,
    ...fields,
  });
}

function bytes(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

function putOf(entry: Entry): Change {
  return changeOf(entry, { type: "put", previous: null });
}

function deleteOf(previous: Entry): Change {
  const deleted = entryOf(previous.key, { modRevision: 8 });
  return changeOf(deleted, { type: "delete", previous });
}

const ANN = { key: "ann", value: "Ann", createRevision: 5, modRevision: 7 };

Deno.test("result: a key that isn't valid UTF-8 keeps its bytes", () => {
  const entry = entryOf(new Uint8Array([255, 97]));
  assertEquals(entry.key, "\ufffda");
  assertEquals([...entry.keyBytes], [255, 97]);
});

Deno.test("result: an entry converts to JSON, also with a lease or binary data", async () => {
  const response = Response.json(entryOf("ann", { lease: 2n ** 62n }));
  assertEquals(await response.json(), {
    ...ANN,
    version: 2,
    lease: "4611686018427387904",
  });
  const binary = entryOf(new Uint8Array([255, 0]), {
    value: new Uint8Array([0, 1, 255]),
  });
  assertEquals(JSON.parse(JSON.stringify([binary])), [{
    keyBase64: "/wA=",
    valueBase64: "AAH/",
    createRevision: 5,
    modRevision: 7,
    version: 2,
  }]);
});

Deno.test("result: a change converts to JSON", () => {
  const entry = entryOf("ann");
  const put = putOf(entry);
  assertEquals(JSON.parse(JSON.stringify(put)), {
    type: "put",
    key: "ann",
    revision: 7,
    entry: { ...ANN, version: 2 },
    previous: null,
  });
  const deleted = deleteOf(entry);
  assertEquals(JSON.parse(JSON.stringify(deleted)), {
    type: "delete",
    key: "ann",
    revision: 8,
    entry: null,
    previous: { ...ANN, version: 2 },
  });
});

Deno.test("result: entries and changes are readable in console.log", () => {
  const entry = entryOf("ann");
  const shown =
    `Entry { key: "ann", value: "Ann", createRevision: 5, modRevision: 7, version: 2 }`;
  const options = { breakLength: 200 };
  assertEquals(Deno.inspect(entry, options), shown);
  const put = putOf(entry);
  assertEquals(
    Deno.inspect(put, options),
    `Change { type: "put", key: "ann", revision: 7, entry: ${shown}, previous: null }`,
  );
  const binary = Deno.inspect(entryOf(new Uint8Array([255]), { lease: 9n }));
  assert(binary.includes("Uint8Array(1) [ 255 ]"), binary);
  assert(binary.includes("lease: 9n"), binary);
});

Deno.test("result: the type of a change tells whether it has an entry", () => {
  const entry = entryOf("ann");
  // This compiles only if `type` narrows `entry`.
  const texts = [putOf(entry), deleteOf(entry)].map((change) =>
    change.type === "put" ? change.entry.text() : change.entry
  );
  assertEquals(texts, ["Ann", null]);
});

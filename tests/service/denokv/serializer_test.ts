/** The values of `openKv`, against the bytes in a file of Deno's own store. */

import { assertEquals, assertThrows } from "@std/assert";
import { DatabaseSync } from "node:sqlite";
import {
  defaultSerializer,
  deserializeWith,
} from "../../../client/denokv/serializer.ts";
import { needs, NODE_NEEDS, tempDir } from "../../harness/needs.ts";
import { outputOf } from "../../harness/outcome.ts";

const serializer = defaultSerializer();

const WRITE = `
const kv = await Deno.openKv(Deno.args[0]);
const algorithm = { name: "HMAC", hash: "SHA-256" };
const key = await crypto.subtle.importKey("raw", new Uint8Array(32), algorithm, false, ["sign"]);
const error = new DOMException("late", "TimeoutError");
await kv.set(["a"], new Map([[key, new RangeError("outer", { cause: error })], [error, key]]));
kv.close();`;
const READ = `
const kv = await Deno.openKv(Deno.args[0]);
const [[key, { cause }], [error, same]] = (await kv.get(["a"])).value;
const signature = await crypto.subtle.sign("HMAC", key, new Uint8Array(1));
console.log(new Uint8Array(signature).join(), key.extractable, key === same, cause === error);
console.log(error.constructor.name, error.name, error.message, error.stack);`;

needs(
  NODE_NEEDS,
  "serializer: host objects of Deno survive reading and writing",
  async () => {
    await using dir = await tempDir();
    const path = `${dir.path}/kv.db`;
    const run = (code: string) =>
      outputOf(["eval", "--unstable-kv", code, path]);
    await run(WRITE);
    const expected = await run(READ);
    const file = new DatabaseSync(path);
    const stored = file.prepare("select v from kv").get()!["v"] as Uint8Array;
    const again = serializer.serialize(deserializeWith(serializer, stored));
    file.prepare("update kv set v = ?").run(again);
    file.close();
    assertEquals(await run(READ), expected);
  },
);

Deno.test("serializer: refuses objects of which nothing would be kept", async () => {
  const { privateKey } = await crypto.subtle.generateKey(
    { name: "ECDSA", namedCurve: "P-256" },
    true,
    ["sign"],
  );
  const url = new URL("http://localhost/");
  for (
    const one of [url, new Headers({ a: "b" }), new Blob(["a"]), privateKey]
  ) {
    assertThrows(() => serializer.serialize({ in: new Set([one]) }), TypeError);
  }
  const kept = JSON.parse('[{}, {"__proto__": {"a": 1}}]');
  assertEquals(deserializeWith(serializer, serializer.serialize(kept)), kept);
});

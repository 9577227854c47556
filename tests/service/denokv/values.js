/**
 * Writes values of all kinds under a name, and checks the values that all clients have written so
 * far. Prints their names.
 *
 *     values.js URL NAME
 *
 * @module
 */

import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { args, isBuiltin, open } from "./open.js";

const [url, name] = args;
const { kv, KvU64 } = await open(url);

const cycle = { a: [] };
cycle.a.push(cycle);
const VALUES = [
  { b: new Uint8Array([1]) },
  [Int16Array.of(-1), Float64Array.of(0.5), BigUint64Array.of(1n)],
  [new DataView(Uint8Array.of(1, 2).buffer), Uint8Array.of(3).buffer],
  new Map([[{ a: 1 }, new Set([-0, NaN, -(2n ** 70n)])]]),
  [new Date(5), /a+/giu, Object(1), Object("a"), "caf\u00e9", "\ud800"],
  Object.assign([], { 3: 1 }),
  cycle,
  Uint8Array.of(0, 255),
  new KvU64(7n),
  undefined,
];

for (const [at, value] of VALUES.entries()) await kv.set([name, at], value);
await kv.set([name, "error"], new RangeError("text"));
// Node's small Buffers share a pool, which is too large for Deno KV and has data of others.
await kv.set([name, "buffer"], {
  b: isBuiltin ? Uint8Array.of(104, 105) : Buffer.from("hi"),
});

const exception = new DOMException("late", "TimeoutError");
await kv.set([name, "exception"], [exception, cycle, exception, cycle]);

const writers = new Set();
for await (const { key: [writer, at], value } of kv.list({ prefix: [] })) {
  writers.add(writer);
  if (at === "error") assert.equal(`${value}`, "RangeError: text");
  else if (at === "exception") {
    assert.ok(value[0] instanceof DOMException);
    assert.equal(`${value[2]}`, "TimeoutError: late");
    assert.equal(value[1], value[3]);
  } else if (at === "buffer") {
    assert.deepEqual(new Uint8Array(value.b.buffer), Uint8Array.of(104, 105));
  } else assert.deepEqual(value, VALUES[at], `${writer} ${at}`);
}
console.log([...writers].join());
kv.close();

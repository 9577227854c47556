import { assertEquals, assertNotEquals } from "@std/assert";
import { Digest } from "../../../store/verification/digest.ts";

function digestOf(...values: readonly Uint8Array[]): number {
  const digest = new Digest(1);
  for (const value of values) digest.bytes(value);
  return digest.seal();
}

Deno.test("digest: depends on every bit, on lengths and on the order", () => {
  const value = Uint8Array.from({ length: 1000 }, (_, at) => at);
  const other = value.slice();
  other[500]! ^= 1;
  assertEquals(digestOf(value), digestOf(value.slice()));
  assertNotEquals(digestOf(value), digestOf(other));
  assertNotEquals(digestOf(value, other), digestOf(other, value));
  assertNotEquals(digestOf(new Uint8Array(3)), digestOf(new Uint8Array(4)));
  assertNotEquals(digestOf(), digestOf(new Uint8Array(0)));
});

import {
  assert,
  assertEquals,
  assertMatch,
  assertNotEquals,
} from "@std/assert";
import { Buffer } from "node:buffer";
import { scryptSync } from "node:crypto";
import { DkvError } from "../../base/errors.ts";
import { PasswordHasher } from "../../service/passwords.ts";

/** Verifies a password with the parameters in the hash. */
function verify(password: string, hash: string): boolean {
  const [, cost = "", salt = "", expected = ""] =
    /^\$scrypt\$(.*)\$(.*)\$(.*)$/.exec(hash) ?? [];
  const [, ln, r, p] = /^ln=(\d+),r=(\d+),p=(\d+)$/.exec(cost) ?? [];
  const made = scryptSync(password, Buffer.from(salt, "base64"), 32, {
    N: 2 ** Number(ln),
    r: Number(r),
    p: Number(p),
    maxmem: 2 ** 26,
  });
  return made.toString("base64") === expected;
}

Deno.test("passwords: hashes are salted and verify only their own password", async () => {
  const passwords = new PasswordHasher();
  const hashes = await Promise.all(
    ["sésame", "sésame", ""].map((one) => passwords.hash(one)),
  );
  const [first = "", second = "", empty = ""] = hashes;
  assertNotEquals(first, second);
  assert(
    verify("sésame", first) && verify("sésame", second) && verify("", empty),
  );
  assert(!verify("sesame", first));
  for (const hash of hashes) assertMatch(hash, /^[\x20-\x7e]+$/);
});

Deno.test("passwords: no password matches a hash in an unknown format", async () => {
  const passwords = new PasswordHasher();
  const hash = await passwords.hash("x");
  for (const other of ["x", hash.slice(0, -8), hash.replace("=15", "=40")]) {
    assertEquals(await passwords.verify("x", other), false, other);
  }
  assert(await passwords.verify("x", hash));
});

Deno.test("passwords: limits how many wait", async () => {
  const passwords = new PasswordHasher(2);
  const asked = Array.from(
    { length: 3 },
    () => passwords.hash("x"),
  );
  const settled = await Promise.allSettled(asked);
  const refused = settled.filter(({ status }) => status === "rejected");
  assertEquals(refused.length, 1);
  const [{ reason }] = refused as [PromiseRejectedResult];
  assert(reason instanceof DkvError && reason.code === "OVERLOADED", reason);
  assert(verify("y", await passwords.hash("y")));
});

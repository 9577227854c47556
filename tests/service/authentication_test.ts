import {
  assertEquals,
  assertLess,
  assertRejects,
  assertThrows,
} from "@std/assert";
import { createHmac } from "node:crypto";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { AttemptLimiter } from "../../service/attempt_limiter.ts";
import {
  Authentication,
  createAccessToken,
} from "../../service/authentication.ts";
import { PasswordHasher } from "../../service/passwords.ts";
import { Digest } from "../../store/digest.ts";
import { Users } from "../../store/users.ts";
import { NOBODY } from "../../tls/subject.ts";

const ADDRESS = "10.0.0.1";

/** With the user ann, whose password is "right". */
async function start() {
  const users = new Users(
    { putUser: () => {}, removeUser: () => {}, users: () => [] },
    {
      limits: LIMITS,
      digest: new Digest(0),
      state: { userRevision: 1, tokenSecret: "" },
    },
  );
  const passwords = new PasswordHasher();
  const password = await passwords.hash("right");
  users.apply({ type: "addUser", user: "ann", password });
  users.apply({ type: "enableAuth", secret: "secret", addRoot: true });
  const attempts = new AttemptLimiter(() => 0);
  const authentication = new Authentication({
    users: () => users,
    passwords,
    attempts,
  });
  return { authentication, users };
}

Deno.test("authentication: a token is valid until it expires, and only with its signature", async () => {
  const { authentication } = await start();
  const login = { name: "ann", password: "right", address: ADDRESS };
  const token = await authentication.logIn(login);
  const [name, credential, expiresMs, signature] = token.split(".");
  const callerOf = (token: string) =>
    authentication.callerOf({ ...NOBODY, token });
  assertEquals(callerOf(token).type, "user");
  assertLess(Number(expiresMs), Date.now() + LIMITS.tokenMs + 1);

  const old = [name, credential, Date.now() - 1].join(".");
  const valid = createHmac("sha256", "secret").update(old).digest("base64url");
  assertThrows(() => callerOf(`${old}.${valid}`), DkvError, "has expired");
  for (const forged of [`${old}.${signature}`, old, "", "."]) {
    assertThrows(() => callerOf(forged), DkvError, "not from this cluster");
  }
});

Deno.test("authentication: many programs of a machine can log in at the same time", async () => {
  const { authentication } = await start();
  const login = { name: "ann", password: "right", address: ADDRESS };
  const logins = Array.from(
    { length: LIMITS.passwordsMax },
    () => authentication.logIn(login),
  );
  assertEquals((await Promise.all(logins)).length, LIMITS.passwordsMax);
});

Deno.test("authentication: wrong passwords at the same time are limited", async () => {
  const { authentication } = await start();
  const login = { name: "ann", password: "wrong", address: ADDRESS };
  const codes = await Promise.all(
    Array.from(
      { length: LIMITS.passwordsMax },
      () => authentication.logIn(login).catch(({ code }) => code),
    ),
  );
  const checked = codes.filter((code) => code === "AUTH_FAILED").length;
  assertEquals(checked, 10);
});

Deno.test("authentication: a name that no user can have isn't remembered", async () => {
  const { authentication } = await start();
  const name = "n".repeat(LIMITS.userNameBytesMax + 1);
  for (let at = 0; at < 20; at++) {
    const login = { name, password: "x", address: ADDRESS };
    const error = await assertRejects(
      () => authentication.logIn(login),
      DkvError,
    );
    assertEquals(error.code, "AUTH_FAILED");
  }
});

Deno.test("authentication: wrong access tokens don't use up the attempts to log in", async () => {
  const { authentication, users } = await start();
  const { token, tokenDigest } = createAccessToken("web");
  const access = {
    database: "main",
    isReadOnly: false,
    isInCatalogue: false,
    tokenDigest,
  };
  const check = (text: string) => authentication.checkToken(text, () => {});
  users.apply({ type: "addTokenUser", user: "web", ...access });
  const credential = users.revision;
  const caller = { type: "user", name: "web", credential } as const;
  const { tokenDigest: _, isReadOnly: __, ...database } = access;
  assertEquals(await check(token), { caller, ...database });
  const { token: other } = createAccessToken("web");
  for (const wrong of [other, `${token}x`, "x", ".", "a-token-of-no-user"]) {
    assertEquals(authentication.userOfToken(wrong), null);
    for (let at = 0; at < 20; at++) assertEquals(await check(wrong), null);
  }
  const login = { name: "ann", password: "right", address: ADDRESS };
  await authentication.logIn(login);

  users.apply({ type: "disableAuth" });
  assertThrows(() => authentication.userOfToken(token), DkvError, "enabled");
});

Deno.test("authentication: few unknown tokens may wait until the node knows all users", async () => {
  const { authentication } = await start();
  const { promise, resolve } = Promise.withResolvers<void>();
  const check = () => authentication.checkToken("unknown", () => promise);
  const waiting = Array.from({ length: LIMITS.unknownTokensMax }, check);
  const error = await assertRejects(check, DkvError, "Too many unknown");
  assertEquals(error.code, "OVERLOADED");
  resolve();
  assertEquals(new Set(await Promise.all(waiting)), new Set([null]));
  assertEquals(await check(), null);
});

Deno.test("attempt_limiter: nobody can lock out a user where it has logged in before", () => {
  const attempts = new AttemptLimiter(() => 0);
  const ann = { name: "ann", address: ADDRESS };
  attempts.begin(ann);
  attempts.succeeded(ann);
  const guess = (at: number) =>
    attempts.begin({ name: "ann", address: `10.1.0.${at}` });
  for (let at = 0; at < 100; at++) guess(at);
  assertThrows(() => guess(100), DkvError, "Too many wrong passwords");
  attempts.begin(ann);
});

Deno.test("authentication: a token counts as revoked only if this node knows its revision", async () => {
  const { authentication, users } = await start();
  const check = (credential: number) =>
    authentication.checkNotRevoked({ type: "user", name: "ann", credential });
  const { credential } = users.passwordOf("ann")!;
  check(credential);
  users.apply({ type: "deleteUser", user: "ann" });
  assertThrows(() => check(credential), DkvError, "has been deleted");
  check(users.revision + 1);
});

import { emptyBase } from "../store/fake_rows.ts";
import {
  assertEquals,
  assertLess,
  assertRejects,
  assertThrows,
} from "@std/assert";
import { createHmac } from "node:crypto";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import {
  Authentication,
  createAccessToken,
} from "../../service/authentication.ts";
import { PasswordHasher } from "../../service/passwords.ts";
import { REVOKED_LOGINS_MAX } from "../../store/users/logins.ts";
import { Users } from "../../store/users/users.ts";
import { NOBODY } from "../../base/tls/subject.ts";

/** With the user ann, whose password is "right". */
async function start() {
  const users = new Users(emptyBase(LIMITS));
  const passwords = new PasswordHasher();
  const password = await passwords.hash("right");
  users.apply({ type: "addUser", user: "ann", password });
  users.apply({ type: "enableAuth", secret: "secret", addRoot: true });
  const clock = { aheadMs: 0 };
  const newNode = () =>
    new Authentication({
      users: () => users,
      passwords,
      audit: () => {},
      catchUp: () => Promise.resolve(),
      wallMs: () => Date.now() + clock.aheadMs,
    });
  return { authentication: newNode(), newNode, users, clock };
}

Deno.test("authentication: a token is valid until it expires, and only with its signature", async () => {
  const { authentication } = await start();
  const login = { name: "ann", password: "right" };
  const { token } = await authentication.logIn(login);
  const [name, credential, expiresMs, , signature] = token.split(".");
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

Deno.test("authentication: a token expires only while it is idle, also behind a proxy", async () => {
  const { authentication, newNode, clock } = await start();
  const { token, caller } = await authentication.logIn({
    name: "ann",
    password: "right",
  });
  const credentials = { ...NOBODY, token };
  for (let uses = 0; uses < 5; uses++) {
    clock.aheadMs += LIMITS.tokenMs / 2;
    assertEquals(authentication.callerOf(credentials), caller);
  }
  const passedOn = { ...NOBODY, token: authentication.renew(credentials) };
  assertEquals(newNode().callerOf(passedOn), caller);
  clock.aheadMs += LIMITS.tokenMs;
  assertEquals(authentication.renew(credentials), undefined);
  assertThrows(
    () => authentication.callerOf(credentials),
    DkvError,
    "has expired",
  );
});

Deno.test("authentication: the login of a short-lived program needs no extension", async () => {
  const { authentication, clock } = await start();
  const { token } = await authentication.logIn({
    name: "ann",
    password: "right",
  });
  clock.aheadMs += 1000;
  assertEquals(authentication.renew({ ...NOBODY, token }), token);
});

Deno.test("authentication: a name that was claimed while authentication was disabled gives no permission", async () => {
  const { authentication, users } = await start();
  users.apply({ type: "disableAuth" });
  const caller = authentication.callerOf({ ...NOBODY, token: btoa("root") });
  users.apply({ type: "enableAuth", secret: "new", addRoot: true });
  const privileges = users.privilegesOf(caller);
  assertEquals("code" in privileges && privileges.code, "AUTH_TOKEN_INVALID");
});

Deno.test("authentication: a name that no user can have isn't remembered", async () => {
  const { authentication } = await start();
  const name = "n".repeat(LIMITS.userNameBytesMax + 1);
  for (let at = 0; at < 20; at++) {
    const login = { name, password: "x" };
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
  users.apply({ type: "addTokenUser", user: "web", access });
  const credential = users.revision;
  const caller = { type: "user", name: "web", credential } as const;
  const { tokenDigest: _, isReadOnly: __, ...database } = access;
  assertEquals(await check(token), { caller, ...database });
  const { token: other } = createAccessToken("web");
  for (const wrong of [other, `${token}x`, "x", ".", "a-token-of-no-user"]) {
    assertEquals(authentication.userOfToken(wrong), null);
    for (let at = 0; at < 20; at++) assertEquals(await check(wrong), null);
  }
  const login = { name: "ann", password: "right" };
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

Deno.test("authentication: a logout ends the renewed tokens of its login, and no other login", async () => {
  const { authentication, newNode, users, clock } = await start();
  const logIn = () => authentication.logIn({ name: "ann", password: "right" });
  const [ended, other] = [await logIn(), await logIn()];
  clock.aheadMs += LIMITS.tokenMs / 2;
  const copies = [
    ended.token,
    authentication.renew({ ...NOBODY, token: ended.token }),
    authentication.credentialsOf(ended.caller).token,
  ];
  const check = (token: string | undefined) => {
    const node = newNode();
    node.checkNotRevoked(node.callerOf({ ...NOBODY, token }));
  };
  copies.forEach(check);
  const revoke = (id: number) =>
    users.apply({ type: "revokeLogin", user: "ann", id });
  const id = Number(ended.token.split(".")[3]);
  revoke(id);
  const assertEnded = () => {
    for (const token of copies) {
      assertThrows(() => check(token), DkvError, "logged out");
    }
  };
  assertEnded();
  check(other.token);

  // A full list forgets the id, but still refuses it, and accepts a new login.
  const later = Number((await logIn()).token.split(".")[3]);
  for (let at = 0; at < REVOKED_LOGINS_MAX; at++) revoke(later + at);
  assertEnded();
  check((await logIn()).token);
});

import type { StoreLimits } from "../../../store.ts";
import { assert, assertEquals, assertNotEquals } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import type { Permission, UserChange } from "../../../proto/generated/entry.ts";
import { Digest } from "../../../store/verification/digest.ts";
import { type UserDirectory, Users } from "../../../store/users/users.ts";
import { EMPTY_STATE } from "../../../store/rows.ts";
import { runs, userChanges } from "../arbitrary.ts";
import { plain } from "../../harness/bytes.ts";
import { FakeRows, TEST_LIMITS } from "../fake_rows.ts";

class Fixture {
  readonly rows = new FakeRows();
  readonly digest = new Digest(0);
  readonly state = { ...EMPTY_STATE };
  readonly limits: StoreLimits;
  users: Users;

  constructor(limits: Partial<StoreLimits> = {}) {
    this.limits = { ...TEST_LIMITS, ...limits };
    this.users = new Users(this);
  }

  /** Returns "ok" or the error code. */
  do(change: UserChange): string {
    const result = this.users.apply(change);
    return result.type === "error" ? result.code : "ok";
  }

  reload(): void {
    this.users = new Users(this);
  }
}

function addUser(user: string, password = ""): UserChange {
  return { type: "addUser", user, password };
}

function addRole(role: string): UserChange {
  return { type: "addRole", role };
}

function grant(role: string, permission: Permission): UserChange {
  return { type: "grantPermission", role, permission };
}

function revoke(role: string, permission: Permission): UserChange {
  return { type: "revokePermission", role, ...permission };
}

function permission(
  key: string,
  rangeEnd = "",
  access: Permission["access"] = "read",
): Permission {
  return { access, key, rangeEnd };
}

function shown(users: UserDirectory) {
  return {
    revision: users.revision,
    users: users.userNames().map((name) => [name, users.rolesOf(name)]),
    roles: users.roleNames().map((name) => [name, users.permissionsOf(name)]),
  };
}

Deno.test("users: each change increases the revision by one, errors don't", () => {
  const fixture = new Fixture();
  const p = permission("k", "m");
  const steps: [UserChange, string, number][] = [
    [addUser(""), "USER_NAME_EMPTY", 1],
    [addRole(""), "ROLE_NAME_EMPTY", 1],
    [addUser("u"), "ok", 2],
    [addUser("u"), "USER_EXISTS", 2],
    [addUser("a"), "ok", 3],
    [{ type: "setPassword", user: "x", password: "h" }, "USER_NOT_FOUND", 3],
    [{ type: "setPassword", user: "u", password: "h" }, "ok", 4],
    [{ type: "grantRole", user: "x", role: "r" }, "USER_NOT_FOUND", 4],
    [{ type: "grantRole", user: "u", role: "r" }, "ROLE_NOT_FOUND", 4],
    [{ type: "grantRole", user: "u", role: "root" }, "ok", 5],
    [addRole("r"), "ok", 6],
    [addRole("r"), "ROLE_EXISTS", 6],
    [{ type: "grantRole", user: "u", role: "r" }, "ok", 7],
    [{ type: "grantRole", user: "u", role: "r" }, "ok", 7],
    [{ type: "grantRole", user: "a", role: "r" }, "ok", 8],
    [grant("x", p), "ROLE_NOT_FOUND", 8],
    [grant("r", p), "ok", 9],
    [revoke("r", permission("k")), "PERMISSION_NOT_GRANTED", 9],
    [revoke("x", p), "ROLE_NOT_FOUND", 9],
    [{ type: "revokeRole", user: "a", role: "root" }, "ROLE_NOT_GRANTED", 9],
    [{ type: "revokeRole", user: "x", role: "r" }, "USER_NOT_FOUND", 9],
  ];
  for (const [change, expected, revision] of steps) {
    assertEquals(fixture.do(change), expected, JSON.stringify(change));
    assertEquals(fixture.users.revision, revision, JSON.stringify(change));
  }
  assertEquals(shown(fixture.users), {
    revision: 9,
    users: [["a", ["r"]], ["u", ["r", "root"]]],
    roles: [["r", [p]]],
  });
  // Deleting a role also revokes it from all users.
  assertEquals(fixture.do({ type: "deleteRole", role: "r" }), "ok");
  assertEquals(fixture.do({ type: "deleteRole", role: "r" }), "ROLE_NOT_FOUND");
  assertEquals(fixture.do({ type: "deleteUser", user: "a" }), "ok");
  assertEquals(fixture.do({ type: "deleteUser", user: "a" }), "USER_NOT_FOUND");
  const left = { revision: 11, users: [["u", ["root"]]], roles: [] };
  assertEquals(shown(fixture.users), left);
  fixture.reload();
  assertEquals(shown(fixture.users), left);
  assertEquals(fixture.users.rolesOf("a"), null);
  assertEquals(fixture.users.permissionsOf("r"), null);
});

Deno.test("users: a permission replaces an earlier one for the same range", () => {
  const fixture = new Fixture();
  fixture.do(addRole("r"));

  for (
    const one of [
      permission("b", "c"),
      permission("b"),
      permission("a", "\0", "write"),
      permission("", "\0"),
      permission("b", "c", "readWrite"),
    ]
  ) assertEquals(fixture.do(grant("r", one)), "ok");
  assertEquals(fixture.users.permissionsOf("r"), [
    permission("", "\0"),
    permission("a", "\0", "write"),
    permission("b", "c", "readWrite"),
    permission("b"),
  ]);
});

Deno.test("users: a user added without a password never gets one", () => {
  const [without, wanted, other] = [new Fixture(), new Fixture(), ""];
  without.do(addUser("u", other));
  wanted.do(addUser("u", "old"));
  for (const fixture of [without, wanted]) {
    fixture.do({ type: "setPassword", user: "u", password: "new" });
  }
  const stored = (fixture: Fixture) =>
    new TextDecoder().decode(fixture.rows.users()[0]?.data);
  assertEquals(stored(without), "");
  assert(stored(wanted).includes("new"), stored(wanted));
});

Deno.test("users: root can get a password later, as certificates come without one", () => {
  const fixture = new Fixture();
  fixture.do({ type: "enableAuth", secret: "secret", addRoot: true });
  assertEquals(fixture.users.passwordOf("root"), null);
  const password = "hash";
  assertEquals(
    fixture.do({ type: "setPassword", user: "root", password }),
    "ok",
  );
  assertEquals(fixture.users.passwordOf("root"), {
    hash: password,
    credential: fixture.users.revision,
  });
});

Deno.test("users: a user with an access token has no password and no roles, and uses one database", () => {
  const fixture = new Fixture();
  const token = {
    tokenDigest: "\xff",
    database: "main",
    isReadOnly: false,
    isInCatalogue: false,
  };
  const add = (user: string, isReadOnly = false) =>
    fixture.do({
      type: "addTokenUser",
      user,
      access: { ...token, isReadOnly },
    });
  assertEquals(add("root"), "MALFORMED", "an administrator with a token");
  fixture.do({ type: "enableAuth", secret: "secret", addRoot: true });
  assertEquals(add("web"), "ok");
  const credential = fixture.users.revision;
  assertEquals(add("web"), "USER_EXISTS");
  assertEquals(add(""), "USER_NAME_EMPTY");
  assertEquals(add("reader", true), "ok");
  const role = { type: "grantRole", user: "web", role: "root" } as const;
  assertEquals(fixture.do(role), "MALFORMED");
  assertEquals(add("root"), "USER_EXISTS");
  fixture.reload();
  const { users } = fixture;
  assertEquals(users.tokenOf("web"), { ...token, credential });
  assertEquals([users.passwordOf("web"), users.rolesOf("web")], [null, []]);

  const mayOf = (name: string, credential: number) => {
    const privileges = users.privilegesOf({ type: "user", name, credential });
    if ("type" in privileges) return privileges.code;
    const may = (access: "read" | "write", key: string) =>
      privileges.refusal(access, { start: key, end: `${key}\0` }) === null;
    return ["denokv/main/k", "denokv/main2/k", "denokv/mai/k", "k"].map((key) =>
      `${may("read", key) ? "r" : "-"}${may("write", key) ? "w" : "-"}`
    ).join(" ");
  };
  assertEquals(mayOf("web", credential), "rw -- -- --");
  assertEquals(mayOf("reader", credential + 1), "r- -- -- --");
  assertEquals(mayOf("web", 0), "PERMISSION_DENIED", "with a certificate");

  // A user with the same name and another token is another one.
  assertEquals(fixture.do({ type: "deleteUser", user: "web" }), "ok");
  assertEquals(mayOf("web", credential), "AUTH_TOKEN_INVALID");
  assertEquals(add("web"), "ok");
  assertEquals(mayOf("web", credential), "AUTH_TOKEN_INVALID");
});

Deno.test("users: the digest doesn't depend on whether a replica has restarted", () => {
  const digests = [false, true].map((hasRestarted) => {
    const fixture = new Fixture();
    const permissions = { ...permission("k"), database: "orders" };
    for (const name of ["b", "a"]) {
      fixture.do(addUser(name));
      fixture.do(addRole(name));
      fixture.do(grant(name, permissions));
      fixture.do({ type: "grantRole", user: name, role: "b" });
    }
    fixture.do({ type: "grantRole", user: "b", role: "b" });
    if (hasRestarted) fixture.reload();
    fixture.users.databaseDeleted("orders");
    fixture.do({ type: "deleteRole", role: "b" });
    return fixture.digest.seal();
  });
  assertEquals(digests[0], digests[1]);
});

Deno.test("users: names, counts and sizes are limited", () => {
  const fixture = new Fixture({
    usersMax: 2,
    userNameBytesMax: 3,
    userBytesMax: 20,
  });
  const codes = (changes: UserChange[]) =>
    changes.map((one) => fixture.do(one)).join(" ");
  const names = ["four", "n1", "n2", "n3"];
  for (const add of [addUser, addRole]) {
    assertEquals(
      codes(names.map((name) => add(name))),
      "USER_LIMIT ok ok USER_LIMIT",
    );
  }
  const before = shown(fixture.users);
  const hash = fixture.digest.seal();
  const large = "x".repeat(20);
  const changes: UserChange[] = [
    grant("n1", permission(large)),
    { type: "setPassword", user: "n1", password: "" },
    { type: "deleteUser", user: "n2" },
    addUser("n2", large),
  ];
  assertEquals(codes(changes), "USER_LIMIT ok ok USER_LIMIT");
  assertEquals(shown(fixture.users), {
    ...before,
    revision: before.revision + 2,
    users: [["n1", []]],
  });
  assertNotEquals(fixture.digest.seal(), hash);
});

Deno.test("users: errors and changes without effect don't change the digest", () => {
  const fixture = new Fixture();
  fixture.do(addUser("u"));
  fixture.do({ type: "grantRole", user: "u", role: "root" });
  const hash = fixture.digest.seal();
  fixture.do(addUser("u"));
  fixture.do({ type: "grantRole", user: "u", role: "root" });
  fixture.do({ type: "deleteUser", user: "x" });
  assertEquals(fixture.digest.seal(), hash);
  fixture.do({ type: "revokeRole", user: "u", role: "root" });
  assertNotEquals(fixture.digest.seal(), hash);
});

Deno.test("users: loading users from disk changes neither state nor digest", async () => {
  const names = fc.constantFrom("", "a", "b", "root", "\xff");
  await fc.assert(
    fc.property(fc.array(userChanges(names), { maxLength: 60 }), (changes) => {
      const [steady, restless] = [new Fixture(), new Fixture()];
      for (const [at, change] of changes.entries()) {
        assertEquals(restless.do(change), steady.do(change));
        if (at % 3 === 0) restless.reload();
      }
      restless.reload();

      const [left, right] = [restless, steady].map(({ users }) =>
        plain(shown(users))
      );
      assertEquals(left, right);
      assertEquals(restless.digest.seal(), steady.digest.seal());
    }),
    runs(300),
  );
});

import { allSteps } from "../../base/resources/scheduler.ts";
import { bookkeepingKey } from "../../proto/formats/bookkeeping.ts";
import { BACKUP_ROLE } from "../../proto/formats/roles.ts";
import { LeaseIndex, Leases } from "../../store/deadlines/leases.ts";
import { KeyIndex } from "../../store/key_index/key_index.ts";
import type { Footprint } from "../../store/users/footprint.ts";
import { assert, assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../harness/seed.ts";
import { EVERY_TENANT } from "../../proto/formats/tenant.ts";
import { type Caller, TRUSTED } from "../../store/users/caller.ts";
import type { Request } from "../../store/command.ts";
import type { Permission } from "../../proto/generated/entry.ts";
import type {
  Compare,
  Operation,
  Range,
} from "../../proto/generated/kvstore.ts";
import { prefixRange } from "../../store/indexes/layout.ts";
import { atOnce } from "../../store/budgets/maybe_steps.ts";
import { StepBudget } from "../../store/budgets/step_budget.ts";
import { Privileges } from "../../store/users/privileges.ts";
import {
  deletions,
  puts,
  rangeReads,
  reads,
  runs,
  transactions,
} from "./arbitrary.ts";
import {
  applyEntry,
  changeUsers,
  grant,
  outcome,
  put,
  secure,
  transact,
} from "./requests.ts";
import { emptyBase, emptyStore, TEST_LIMITS } from "./fake_rows.ts";

const ANN: Caller = { type: "user", name: "ann", credential: 0 };

/** The simple model of a permission: a set of keys. */
function includes({ key: start, rangeEnd }: Permission, key: string): boolean {
  if (rangeEnd === "") return key === start;
  return key >= start && (rangeEnd === "\0" || key < rangeEnd);
}

function isGranted(
  permissions: readonly Permission[],
  access: "read" | "write",
  key: string,
  database?: string,
): boolean {
  return permissions.some((one) =>
    one.database === database &&
    (one.access === access || one.access === "readWrite") && includes(one, key)
  );
}

/** All strings of up to three of these characters. */
const UNIVERSE = ["", "\0", "a", "b"].flatMap((first) =>
  ["", "\0", "a", "b"].flatMap((second) =>
    ["", "\0", "a", "b"].map((third) => first + second + third)
  )
);
const bound = fc.constantFrom("", "a", "b", "aa", "ab", "ba", "bb");
const permission = (bound: fc.Arbitrary<string>): fc.Arbitrary<Permission> =>
  fc.record(
    {
      access: fc.constantFrom("read", "write", "readWrite"),
      key: bound,
      rangeEnd: fc.oneof(bound, fc.constantFrom("", "\0")),
      database: fc.constant("orders"),
    },
    { requiredKeys: ["access", "key", "rangeEnd"] },
  );

Deno.test("privileges: cover a range exactly if each of its keys is granted", async () => {
  await fc.assert(
    fc.property(
      fc.array(permission(bound), { maxLength: 5 }),
      fc.constantFrom("read", "write"),
      fc.record({ start: bound, end: fc.option(bound) }),
      fc.constantFrom(undefined, "orders", "events"),
      (permissions, access, range, database) => {
        const { start, end } = range;
        fc.pre(end === null || start < end);
        const keys = UNIVERSE.filter((key) =>
          key >= start && (end === null || key < end)
        );
        const privileges = new Privileges("ann", { roles: [], permissions })
          .in(database ?? "default");
        assertEquals(
          privileges.refusal(access, range) === null,
          keys.every((key) => isGranted(permissions, access, key, database)),
        );
      },
    ),
    runs(2000),
  );
});

// ------------------------------------------------------------------ whole requests

const KEYS = ["a", "b", "c", "d", "e"] as const;
const LEASES = [1n, 2n] as const;
const key = fc.constantFrom(...KEYS);
const end: fc.Arbitrary<string | null> = fc.option(key);
const lease = fc.constantFrom(0n, ...LEASES);
const range: fc.Arbitrary<Range> = fc.oneof(
  key.map((start) => ({ start, end: `${start}\0` })),
  fc.record({ start: key, end }),
);
const value = fc.constantFrom("1", "2").map((text) =>
  new TextEncoder().encode(text)
);
const returnPrevious = fc.boolean();
const anyPut = puts({ key, value, lease });
const deletion = deletions(range);
const operation: fc.Arbitrary<Operation> = fc.oneof(
  anyPut,
  deletion,
  fc.record({ type: fc.constant("rename" as const), from: key, to: key }),
  { weight: 2, arbitrary: reads(key, range) },
  rangeReads(range, fc.nat(3)),
  fc.record({
    type: fc.constant("modify" as const),
    key,
    function: fc.constantFrom("add", "append", "keep", "set", "touch"),
    encoding: fc.constant("decimal" as const),
    operand: value,
    lease: fc.option(lease, { nil: undefined }),
    returnPrevious,
  }),
);
const compare: fc.Arbitrary<Compare> = fc.tuple(
  fc.record({
    key,
    end,
    relation: fc.constantFrom("equal", "notEqual", "less", "greater"),
  }),
  fc.oneof(fc.record({ modRevision: fc.nat(5) }), fc.record({ value })),
).map(([condition, target]) => ({ ...condition, ...target }));
const request: fc.Arbitrary<Request> = fc.oneof(
  anyPut,
  deletion,
  operation.map((one) => transact(one)),
  transactions(compare, { operation, comparesMax: 2, operationsMax: 3 }),
  fc.record({
    type: fc.constantFrom("revoke" as const, "keepAlive" as const),
    lease: fc.constantFrom(...LEASES),
  }),
);

class World {
  readonly store = emptyStore().store;

  do(request: Request, caller = TRUSTED) {
    const { results, events } = applyEntry(this.store, [request], 0, caller);
    return { result: results[0]!.result, events };
  }

  /** Returns "ok" or the error code. */
  try(request: Request, caller = TRUSTED): string {
    return outcome(this.do(request, caller).result);
  }

  secure(permissions: readonly Permission[]): void {
    for (const request of secure(permissions)) this.do(request);
  }
}

Deno.test("authorization: a user changes nothing and learns nothing beyond its permissions", async () => {
  let allowed = 0;
  const entry = fc.record({ key, lease, isPresent: fc.boolean() });
  await fc.assert(
    fc.property(
      fc.array(permission(key), { maxLength: 6 }),
      fc.array(entry, { maxLength: 8 }),
      fc.array(request, { minLength: 1, maxLength: 4 }),
      (permissions, entries, requests) => {
        // The two stores differ only in the values of keys that ann may not read.
        const worlds = ["1", "2"].map((secret) => {
          const world = new World();
          for (const lease of LEASES) {
            world.do(grant(lease, 60_000));
          }
          for (const { key, lease } of entries) {
            const isReadable = isGranted(permissions, "read", key);
            world.do(put(key, isReadable ? "1" : secret, lease));
          }
          world.secure(permissions);
          return world;
        });
        for (const request of requests) {
          const [one, two] = worlds.map((world) => world.do(request, ANN));
          assertEquals(one!.result, two!.result);
          for (const { key } of one!.events) {
            assert(isGranted(permissions, "write", key), `${key} was changed`);
          }
          if (one!.result.type !== "error") allowed++;
        }
      },
    ),
    runs(1500),
  );
  assert(allowed > 250, `only ${allowed} requests were allowed`);
});

Deno.test("privileges: a declaration needs all keys, even if a range includes the placeholder", () => {
  const ranges = [
    prefixRange(`${EVERY_TENANT}member/`),
    prefixRange(bookkeepingKey("queue", `${EVERY_TENANT}queue:mail/`)),
    { start: bookkeepingKey("queue", "m"), end: null },
    { start: "m", end: null },
  ];
  const allowedFrom = (key: string) => {
    const permissions = [{ access: "read", key, rangeEnd: "\0" }] as const;
    const privileges = new Privileges("ann", { roles: [], permissions });
    return ranges.map((range) => privileges.refusal("read", range) === null);
  };
  assertEquals(allowedFrom("m"), [false, false, false, true]);
  assertEquals(allowedFrom("\0"), [true, true, true, true]);
});

Deno.test("authorization: the role for backups allows backups, and no change", async () => {
  const world = new World();
  const refusalOf = (footprint: Footprint) => {
    const { store } = world;
    return atOnce(store.refusalOf(footprint, ANN, {
      users: store.users,
      database: "default",
    }))?.code;
  };
  for (const key of KEYS) world.do(put(key, "1"));
  world.do(grant(1n, 60_000));
  world.secure([]);
  world.do(changeUsers({ type: "addRole", role: "backup" }));
  world.do(changeUsers({ type: "grantRole", user: "ann", role: "backup" }));
  assertEquals(refusalOf({ type: "backUp" }), "PERMISSION_DENIED");

  const membership = { user: "ann", role: BACKUP_ROLE };
  world.do(changeUsers({ type: "grantRole", ...membership }));
  assertEquals(refusalOf({ type: "backUp" }), undefined);
  const forbidden: Footprint[] = [
    { type: "grantLease" },
    { type: "renewLease", lease: 1n },
    { type: "revokeLease", lease: 1n },
    { type: "useQueue", queue: "mail", addedBytes: 0 },
    { type: "useDenoKv", database: "default" },
    { type: "administer", action: "change users" },
  ];
  for (const footprint of forbidden) {
    assertEquals(refusalOf(footprint), "PERMISSION_DENIED", footprint.type);
  }
  await fc.assert(
    fc.property(
      request,
      (request) => world.do(request, ANN).events.length === 0,
    ),
    runs(300),
  );

  world.do(changeUsers({ type: "revokeRole", ...membership }));
  assertEquals(refusalOf({ type: "backUp" }), "PERMISSION_DENIED");
});

Deno.test("authorization: only root changes the catalogue", () => {
  const world = new World();
  world.secure([{ access: "readWrite", key: "", rangeEnd: "\0" }]);
  const request: Request = {
    type: "changeCatalogue",
    change: { type: "drainNode", node: "n1", isDraining: true },
  };
  assertEquals(world.try(request, ANN), "PERMISSION_DENIED");
  assertEquals(world.store.catalogue.isDraining("n1"), false);
  const root = { ...ANN, name: "root" };
  assertEquals(world.do(request, root).result, { type: "done" });
  assertEquals(world.store.catalogue.isDraining("n1"), true);
});

Deno.test("authorization: permissions for a database end with it", () => {
  const world = new World();
  const quota = { bytes: 0, keys: 0, requestsPerSecond: 0 };
  const create = {
    type: "createDatabase",
    name: "orders",
    isSharded: false,
    replicas: 1,
    shards: [{ hosts: ["n1"] }],
    quota,
  } as const;
  const permission = {
    access: "read",
    key: "a",
    rangeEnd: "",
    database: "orders",
  } as const;
  const permit = { type: "grantPermission", role: "r", permission } as const;
  const isAllowed = () => {
    const privileges = world.store.users.privilegesOf(ANN);
    const range = { start: "a", end: "a\0" };
    return !("type" in privileges) &&
      privileges.in("orders").refusal("read", range) === null;
  };
  world.secure([]);
  const web = {
    type: "addTokenUser",
    user: "web",
    access: {
      tokenDigest: "digest",
      database: "orders",
      isReadOnly: false,
      isInCatalogue: true,
    },
  } as const;
  for (const change of [permit, web]) {
    assertEquals(world.try(changeUsers(change)), "DATABASE_NOT_FOUND");
  }
  world.do({ type: "changeCatalogue", change: create });
  world.do(changeUsers(permit));
  assert(isAllowed());
  world.do(changeUsers(web));
  const credential = world.store.users.revision;
  const owned = world.store.users.privilegesOf({
    ...ANN,
    name: "web",
    credential,
  });
  const range = { start: "denokv/orders/k", end: "denokv/orders/k\0" };
  assert(!("type" in owned));
  assertEquals(owned.in("orders").refusal("write", range), null);
  assertEquals(owned.refusal("read", range)?.code, "PERMISSION_DENIED");
  world.do({
    type: "changeCatalogue",
    change: { type: "deleteDatabase", name: "orders" },
  });
  world.do({ type: "changeCatalogue", change: create });
  assertEquals(isAllowed(), false, "it is another database");
  assertEquals(world.store.users.tokenOf("web"), null);
});

Deno.test("authorization: a key can't be attached to a lease whose keys the user may not delete", () => {
  const world = new World();
  world.do(grant(1n, 60_000));
  for (const key of ["b", "aa"]) world.do(put(key, "v", 1n));
  world.secure([{ access: "readWrite", key: "a", rangeEnd: "b" }]);
  const rename = { type: "rename", from: "aa", to: "ab" } as const;
  const own = put("a", "v", 1n);
  for (const request of [own, transact(own), transact(rename)]) {
    const { result } = world.do(request, ANN);
    assert(result.type === "error" && result.code === "PERMISSION_DENIED");
    assert(!result.message.includes('"b"'), result.message);
  }
  assertEquals(world.do({ ...own, lease: 0n }, ANN).result.type, "put");
});

Deno.test("authorization: the user of a Deno KV database can only use that database", () => {
  const world = new World();
  world.secure([]);
  const [web = ANN, reader = ANN] = ["web", "reader"].map((user): Caller => {
    const isReadOnly = user === "reader";
    const access = {
      tokenDigest: "digest",
      database: "main",
      isReadOnly,
      isInCatalogue: false,
    };
    const change = { type: "addTokenUser", user, access } as const;
    world.do(changeUsers(change));
    return { type: "user", name: user, credential: world.store.users.revision };
  });
  const outcomeOf = (database: string, caller: Caller) =>
    world.try(
      { type: "atomicWrite", database, checks: [], mutations: [] },
      caller,
    );
  assertEquals(outcomeOf("main", web), "ok");
  for (const database of ["", "mai", "main2"]) {
    assertEquals(outcomeOf(database, web), "PERMISSION_DENIED", database);
  }
  for (const caller of [reader, ANN, { ...web, credential: 0 } as Caller]) {
    assertEquals(outcomeOf("main", caller), "PERMISSION_DENIED");
  }
  world.do(changeUsers({ type: "deleteUser", user: "web" }));
  assertEquals(outcomeOf("main", web), "AUTH_TOKEN_INVALID");
});

Deno.test("authorization: the check of a lease looks at one key per permitted range", () => {
  const base = emptyBase(TEST_LIMITS);
  const index = allSteps(KeyIndex.open(base.rows.pages));
  const leases = new Leases(
    { ...base, index, stepBudget: new StepBudget() },
    new LeaseIndex(),
  );
  let position = 0;
  const putWith = (key: string, lease: bigint) => {
    const numbers = { version: 1, createRevision: 1, valueBytes: 0 };
    index.append({
      ...numbers,
      key,
      lease,
      position: ++position,
      modRevision: position,
    }, index.get(key));
  };
  leases.grant({ lease: 1n, ttlMs: 1000 }, { index: 1, offset: 0, timeMs: 0 });
  for (let at = 0; at < 1000; at++) {
    for (const key of [`a${at}`, `c${at}`, bookkeepingKey("lock", `a${at}`)]) {
      putWith(key, 1n);
    }
  }
  let looks = 0;
  const ranges = new Proxy([
    { start: "a", end: "b" },
    { start: "c", end: null },
  ], {
    get: (target, name) => (looks++, Reflect.get(target, name)),
  });
  assert(leases.isWithin(1n, ranges));
  assert(looks < 50, `${looks} looks for 3000 keys`);
  for (
    const key of [
      "0",
      "b",
      bookkeepingKey("lock", "b"),
      bookkeepingKey("queue", "0"),
    ]
  ) {
    putWith(key, 1n);
    assertEquals(leases.isWithin(1n, ranges), false, key);
    putWith(key, 0n);
  }
});

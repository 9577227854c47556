/** What `model_test.ts` doesn't check: limits, sessions, the digest, and invalid input. */

import {
  assert,
  assertEquals,
  assertLess,
  assertNotEquals,
  assertThrows,
} from "@std/assert";
import type { Request } from "../../store/command.ts";
import type { Operation, WriteId } from "../../proto/generated/kvstore.ts";
import { AssertionError, DkvError } from "../../base/errors.ts";
import { type Applied, applyAtOnce, loadStore } from "../harness/store.ts";
import {
  EMPTY_STATE,
  type Result,
  type Store,
  type StoreLimits,
} from "../../store.ts";
import { rangeOf, readOf } from "../../store/range.ts";
import { FakeRows, TEST_LIMITS } from "./fake_rows.ts";
import { listPage } from "./list_page.ts";
import {
  ALL,
  applyEntry,
  atomic,
  bytes,
  changeUsers,
  compact,
  del,
  delRange,
  get,
  grant,
  LIST,
  list,
  type ModifyOperation,
  outcome,
  put,
  transact,
} from "./requests.ts";

function addUser(user: string, password: string): Request {
  return changeUsers({ type: "addUser", user, password });
}

/** The first change gets revision 1 instead of 2, which is easier to follow. */
const START = { ...EMPTY_STATE, revision: 0 };

/** A store with its rows in memory. */
class TestStore {
  readonly rows = new FakeRows();
  readonly limits: StoreLimits;
  store: Store;
  timeMs = 0;

  constructor(limits: Partial<StoreLimits> = {}) {
    this.limits = { ...TEST_LIMITS, ...limits };
    this.store = loadStore(this.rows, START, this.limits);
  }

  apply(...commands: (Request | [WriteId, Request])[]): Applied {
    return applyEntry(this.store, commands, this.timeMs);
  }

  /** Applies one command and returns its result. */
  do(command: Request | [WriteId, Request]): Result {
    return this.apply(command).results[0]!.result;
  }

  /** Applies one command, and returns "ok" or the error code. */
  try(command: Request | [WriteId, Request]): string {
    return outcome(this.do(command));
  }

  /** Tries a put with this id. */
  send(id: WriteId): string {
    return this.try([id, put("k")]);
  }

  reload(): void {
    this.store = loadStore(this.rows, this.store.state, this.limits);
  }
}

function codeOf(read: () => unknown): string {
  try {
    read();
    return "ok";
  } catch (error) {
    assert(error instanceof DkvError, `${error}`);
    return error.code;
  }
}

function write(client: string, sequence: number, doneBelow = 0): WriteId {
  return { client, sequence, doneBelow };
}

Deno.test("store: reads at invalid, future and compacted revisions fail with different codes", () => {
  const test = new TestStore();
  test.apply(put("a"), put("a"), put("a"), compact(2));
  const expected: [number, string][] = [
    [-1, "REVISION_INVALID"],
    [0.5, "REVISION_INVALID"],
    [0, "ok"],
    [1, "REVISION_COMPACTED"],
    [2, "ok"],
    [3, "ok"],
    [4, "REVISION_FUTURE"],
  ];
  for (const [revision, code] of expected) {
    const reads = [
      () => test.store.keys.get("a", revision),
      () => test.store.keys.count(ALL, revision),
      () => listPage(test.store, ALL, { ...LIST, revision }),
    ];
    assertEquals(reads.map(codeOf), [code, code, code], `at ${revision}`);
  }
});

Deno.test("store: compaction can continue from the revisions of another cluster", () => {
  const test = new TestStore();
  test.apply(put("a"));
  const raise = (revision: number) =>
    test.try({ type: "compact", revision, raise: true });
  assertEquals(raise(2 ** 50 + 1), "REVISION_INVALID");
  assertEquals(raise(1_000_000), "ok");
  test.apply(put("b"));
  assertEquals(test.store.keys.get("b", 0)?.createRevision, 1_000_001);
  assertEquals(test.store.keys.get("a", 0)?.createRevision, 1);
  // A watch of the other cluster is told that it has missed changes.
  assertEquals(codeOf(() => test.store.keys.get("a", 3)), "REVISION_COMPACTED");
  assertEquals(raise(2 ** 50), "ok");
  test.do([write("c", 1), put("a")]);
  test.reload();
  assertEquals(test.store.revision, 2 ** 50 + 1);
});

Deno.test("store: only a store without history raises its revision for an import", () => {
  const request = {
    type: "compact",
    revision: 1000,
    raise: false,
    raiseIfUnused: true,
  } as const;
  assertEquals(new TestStore().try(request), "ok");
  const emptied = new TestStore();
  emptied.apply(put("a"), del("a"));
  assertEquals(emptied.try(request), "REVISION_FUTURE");
});

Deno.test("store: listing only keys reads no values", () => {
  const test = new TestStore();
  test.apply(put("a"), put("b"), put("a"));
  for (const revision of [0, 2]) {
    const { entries } = listPage(test.store, ALL, {
      ...LIST,
      revision,
      keysOnly: true,
    });
    assertEquals(entries.map((entry) => entry.key), ["a", "b"]);
    assertEquals(entries[0]!.version, revision === 2 ? 1 : 2);
  }
  assertEquals(test.rows.valuesRead, 0);
});

Deno.test("store: pages of a list respect the maximum size and are complete together", () => {
  const test = new TestStore();
  for (let i = 0; i < 20; i++) {
    test.do(put(`k${String(i).padStart(2, "0")}`, "x".repeat(i * 20)));
  }
  for (const reverse of [false, true]) {
    const keys: string[] = [];
    let range = ALL;
    for (let more = true; more;) {
      const page = listPage(test.store, range, {
        ...LIST,
        reverse,
        bytesMax: 600,
      });
      const size = page.entries.reduce(
        (sum, one) => sum + one.key.length + one.value.length,
        0,
      );
      assert(page.entries.length > 0 && size <= 600, `page of ${size} bytes`);
      keys.push(...page.entries.map((entry) => entry.key));
      const last = keys.at(-1)!;
      range = reverse
        ? { start: "", end: last }
        : { start: last + "\0", end: null };
      more = page.more;
    }
    assertEquals(new Set(keys).size, 20);
    assertEquals(
      keys,
      keys.toSorted((a, b) => (a < b ? -1 : 1) * (reverse ? -1 : 1)),
    );
  }
  const page = listPage(test.store, ALL, {
    ...LIST,
    reverse: true,
    bytesMax: 1,
  });
  assertEquals([page.entries.length, page.more], [1, true]);
});

Deno.test("store: the sizes of a computed value and of all computed values in a transaction are limited", () => {
  const test = new TestStore({ valueBytesMax: 400, responseBytesMax: 1000 });
  const append = (key: string, count: number, previous = false) =>
    atomic(key, "x".repeat(count), {
      function: "append",
      returnPrevious: previous,
    });
  assertEquals(test.try(transact(append("a", 399))), "ok");
  assertEquals(test.try(transact(append("a", 2))), "VALUE_TOO_LARGE");
  assertEquals(test.try(transact(append("a", 1))), "ok");
  assertEquals(test.store.keys.get("a", 0)!.value.length, 400);
  test.apply(put("b", "x".repeat(399)), put("c", "x".repeat(399)));
  const two = [append("b", 1), append("c", 1)];
  assertEquals(
    test.try(transact(...two, append("d", 201))),
    "REQUEST_TOO_LARGE",
  );
  assertEquals(test.store.keys.get("b", 0)!.version, 1);
  // Previous entries count as well.
  assertEquals(
    test.try(transact(append("b", 1, true), append("c", 1, true))),
    "REQUEST_TOO_LARGE",
  );
  assertEquals(test.try(transact(...two, append("d", 200))), "ok");
});

Deno.test("store: a write whose result would be too large changes nothing", () => {
  const test = new TestStore({ responseBytesMax: 1000 });
  for (const key of ["a", "b", "c"]) test.do(put(key, "x".repeat(300)));
  const all = delRange(ALL, true);
  assertEquals(test.try(all), "REQUEST_TOO_LARGE");
  const reads = [put("d"), get("a"), get("a")];
  assertEquals(test.try(transact(...reads, get("a"))), "REQUEST_TOO_LARGE");
  assertEquals(test.store.usage.metrics.keys, 3);
  assertEquals(test.try(transact(...reads)), "ok");
  assertEquals(test.try({ ...all, returnPrevious: false }), "ok");
  assertEquals(test.store.usage.metrics.keys, 0);
});

Deno.test("store: the size of a result includes what earlier operations of the transaction change", () => {
  const large = "x".repeat(300);
  const first = list({ limit: 1 });
  const cases: [Operation, Operation][] = [
    [put("b", large), get("b")],
    [put("b", large), readOf(rangeOf("b"))],
    [atomic("b", large, { function: "append" }), get("b")],
    [{ type: "rename", from: "c", to: "b" }, get("b")],
    // The first entry is now the large one.
    [del("a"), first],
    [del("a"), readOf({ start: "", end: "d" }, { limit: 1 })],
    [{ type: "rename", from: "a", to: "d" }, first],
  ];
  for (const [at, [change, read]] of cases.entries()) {
    const test = new TestStore({ responseBytesMax: 1000 });
    test.apply(put("a"), put("c", large));
    const codes = [4, 1].map((count) =>
      test.try(transact(change, ...Array<Operation>(count).fill(read)))
    );
    assertEquals(codes, ["REQUEST_TOO_LARGE", "ok"], `case ${at}`);
  }
});

Deno.test("store: invalid input leads to an error result, not to an exception", () => {
  const test = new TestStore();
  const bad: [Request, string][] = [
    [put(""), "KEY_EMPTY"],
    [put("a", "v", 5n), "LEASE_NOT_FOUND"],
    [{ type: "revoke", lease: 0n }, "LEASE_NOT_FOUND"],
    [{ type: "keepAlive", lease: -1n }, "LEASE_NOT_FOUND"],
    [grant(1n, 0), "LEASE_INVALID"],
    [grant(1n, -5), "LEASE_INVALID"],
    [
      grant(1n, Number.MAX_SAFE_INTEGER + 1),
      "LEASE_INVALID",
    ],
    [compact(NaN), "REVISION_INVALID"],
    [{ type: "identify", clusterId: "" }, "IDENTITY_MISMATCH"],
    [
      delRange({ start: "b", end: "a" }, true),
      "ok",
    ],
    [transact(list({ limit: -1, reverse: true })), "ok"],
  ];
  const modifications: [Partial<ModifyOperation>, string][] = [
    [{ key: "" }, "KEY_EMPTY"],
    [{ operand: bytes("one") }, "MALFORMED"],
    [{ operand: new Uint8Array(1 << 21) }, "MALFORMED"],
    [{ encoding: "uint64le" }, "MALFORMED"],
    [{ lease: 5n }, "LEASE_NOT_FOUND"],
    [{ lease: -1n }, "LEASE_NOT_FOUND"],
    [
      { function: "append", operand: new Uint8Array((1 << 20) + 1) },
      "VALUE_TOO_LARGE",
    ],
  ];
  for (const [part, code] of modifications) {
    bad.push([transact(atomic("a", "1", part)), code]);
  }
  for (const ttlMs of [0, -1, 0.5, Number.MAX_SAFE_INTEGER + 1]) {
    bad.push([transact(atomic("a", "1", { ttlMs })), "LEASE_INVALID"]);
  }
  for (const [request, code] of bad) {
    assertEquals(outcome(test.do(request)), code);
  }
  const ids = [write("", 1), write("c", 0), write("c", NaN), write("c", 1, -1)];
  for (const id of ids) {
    assertEquals(test.send(id), "MALFORMED");
  }
  assertEquals(test.store.revision, 0);
});

Deno.test("store: the cluster id is set once and survives a reload", () => {
  const test = new TestStore();
  assertEquals(test.try({ type: "identify", clusterId: "one" }), "ok");
  test.reload();
  assertEquals(test.try({ type: "identify", clusterId: "one" }), "ok");
  assertEquals(
    test.try({ type: "identify", clusterId: "two" }),
    "IDENTITY_MISMATCH",
  );
  assertEquals(test.store.state.clusterId, "one");
});

Deno.test("store: users have their own revision, and both survive a reload", () => {
  const test = new TestStore();
  test.do(put("a"));
  assertEquals(test.store.users.revision, 1);
  const { revision } = test.store;
  assertEquals(test.try(addUser("u", "hash")), "ok");
  assertEquals(test.try(addUser("u", "hash")), "USER_EXISTS");
  const change = { type: "grantRole", user: "u", role: "root" } as const;
  assertEquals(test.try(changeUsers(change)), "ok");
  for (let reloads = 0; reloads < 2; reloads++) {
    assertEquals(test.store.revision, revision);
    assertEquals(test.store.users.revision, 3);
    assertEquals(test.store.users.userNames(), ["u"]);
    assertEquals(test.store.users.rolesOf("u"), ["root"]);
    test.reload();
  }
});

Deno.test("store: the digest depends on the type and the content of every change", () => {
  const base: Request[] = [
    grant(1n, 100),
    put("a", "abcde"),
    put("a"),
  ];
  const last: (Request | null)[] = [
    null,
    put("b", "abcde"),
    put("b", "abcdf"),
    put("b", "abcdX"),
    put("b", ""),
    put("c", "abcde"),
    put("b", "abcde", 1n),
    transact(atomic("n", "1")),
    transact(atomic("n", "2")),
    transact(atomic("n", "2", { lease: 1n })),
    del("a"),
    grant(2n, 100),
    grant(2n, 101),
    grant(2n ** 40n, 100),
    { type: "keepAlive", lease: 1n },
    { type: "revoke", lease: 1n },
    compact(1),
    compact(2),
    { type: "identify", clusterId: "x" },
    changeUsers({ type: "addRole", role: "x" }),
    addUser("x", ""),
    addUser("y", ""),
    addUser("x", "hash"),
  ];
  const hashes = last.map((request) => {
    const test = new TestStore();
    test.apply(...base, ...(request === null ? [] : [request]));
    assert(
      Number.isSafeInteger(test.store.state.hash),
      `hash ${test.store.state.hash}`,
    );
    return test.store.state.hash;
  });
  assertEquals(new Set(hashes).size, last.length);
  const withId = new TestStore();
  withId.apply(...base, [write("c", 1), put("b", "abcde")]);
  assert(
    !hashes.includes(withId.store.state.hash),
    "a session changes the digest",
  );
  // The digest must stay the same, or nodes with different versions of dkv would report different
  // data.
  const all = new TestStore();
  all.apply(...base, ...last.filter((request) => request !== null));
  all.apply([write("c", 1), put("b")]);
  assertEquals(all.store.state.hash, 8135008715753158);
});

Deno.test("store: remembers the hashes after the last entries", () => {
  const test = new TestStore();
  const hashes = [test.store.state.hash];
  for (let index = 1; index <= 5000; index++) {
    test.apply();
    hashes.push(test.store.state.hash);
  }
  const oldest = 5000 - 4096 + 1;
  for (const index of [oldest, 4500, 5000]) {
    assertEquals(test.store.recentHashes.after(index), hashes[index]);
  }
  const unknown = [0, oldest - 1, 5001, Number.MAX_SAFE_INTEGER];
  for (const index of unknown) {
    assertEquals(test.store.recentHashes.after(index), null);
  }

  test.reload();
  assertEquals(test.store.recentHashes.after(5000), hashes[5000]);
  assertEquals(test.store.recentHashes.after(4999), null);
});

Deno.test("store: log time never goes back", () => {
  const { store } = new TestStore();
  for (const timeMs of [25, 3]) applyEntry(store, [], timeMs);
  assertEquals(store.state.timeMs, 25);
});

Deno.test("store: the number of leases is limited, and one batch of them expires with one log entry", () => {
  const test = new TestStore({ leasesMax: 2300 });
  for (let i = 1; i <= 2300; i++) {
    const lease = BigInt(i);
    test.apply(grant(lease, 10), put(`k${i}`, "v", lease));
  }
  assertEquals(test.try(grant(9999n, 10)), "OVERLOADED");
  test.timeMs = 10;
  const { length } = test.apply().events;
  assert(length > 1900 && length <= 2000, `${length}`);
  assertEquals(test.apply({ type: "expire" }).events.length, 2300 - length);
});

Deno.test("store: chosen lease ids are positive, unique and the same on all replicas", () => {
  const chosen = grant(0n, 10);
  const ids = [new TestStore(), new TestStore()].map((test) =>
    Array.from(
      { length: 100 },
      () => test.apply(chosen, chosen, chosen).results,
    )
      .flat().map(({ result }) => result.type === "lease" ? result.lease : 0n)
  );
  assertEquals(ids[0], ids[1]);
  assertEquals(new Set(ids[0]).size, 300);
  for (const id of ids[0]!) assert(id > 0n && id < 2n ** 63n, `lease ${id}`);
});

Deno.test("store: a retried write is applied once and returns the first result", () => {
  const test = new TestStore();
  const requests: Request[] = [
    put("a", "first"),
    { ...put("a", "x"), returnPrevious: true },
    delRange(ALL, true),
    transact(put("t"), get("t"), list({ limit: 1, keysOnly: true }), del("q")),
    transact(
      atomic("n", "41"),
      atomic("a", "+", { function: "append", returnPrevious: true }),
    ),
    transact(atomic("n", "1", { returnPrevious: true })),
    grant(0n, 1000),
    { type: "revoke", lease: 77n },
    compact(2),
  ];
  test.do(grant(77n, 1000));
  const sendAll = () =>
    requests.map((request, at) => test.do([write("c", at + 1), request]));
  const first = sendAll();
  for (const result of first) assertEquals(outcome(result), "ok");
  const { revision } = test.store;
  assertEquals(sendAll(), first);
  test.reload();
  assertEquals(sendAll(), first);
  assertEquals(test.store.revision, revision);
});

Deno.test("store: a retry in the same log entry is recognized, by its client", () => {
  const test = new TestStore();
  const from = (
    client: string,
  ): [WriteId, Request] => [write(client, 1), put("a")];
  const { results } = test.apply(from("c"), from("c"), from("d"));
  assertEquals(results[0]!.result, results[1]!.result);
  assertEquals(test.store.revision, 2);
});

Deno.test("store: a write whose result was confirmed is stale and not applied again", () => {
  const test = new TestStore();
  test.do([write("c", 1), put("a")]);
  test.do([write("c", 3, 3), put("a")]);
  for (const reload of [false, true]) {
    if (reload) test.reload();
    assertEquals(test.send(write("c", 1)), "SEQUENCE_STALE");
    assertEquals(test.send(write("c", 2)), "SEQUENCE_STALE");
  }
  assertEquals(test.store.revision, 2);
});

Deno.test("store: a late copy of a write that changed nothing has no effect", () => {
  const test = new TestStore();
  const refused = [write("c", 1), put("a", "v", 9n)] as const;
  const nothing = [write("c", 2), delRange({ start: "a", end: "b" })] as const;
  assertEquals(test.try([...refused]), "LEASE_NOT_FOUND");
  const first = test.do([...nothing]);
  test.do(grant(9n, 1000));
  test.do(put("a"));
  for (const reload of [false, true]) {
    if (reload) test.reload();
    assertEquals(test.try([...refused]), "LEASE_NOT_FOUND");
    assertEquals(test.do([...nothing]), first);
    assertEquals(test.store.revision, 1);
  }
});

Deno.test("store: a retry gets a large result from the history, or an error", () => {
  const test = new TestStore({ responseBytesMax: 1_000_000 });
  for (const key of ["a", "b"]) test.do(put(key, key.repeat(2000)));
  const request = transact(
    { ...put("a", "y".repeat(2000)), returnPrevious: true },
    get("a"),
    list({ keysOnly: true }),
    delRange({ start: "b", end: null }, true),
  );
  const first = test.do([write("c", 1), request]);
  assertEquals(outcome(first), "ok");
  assert(test.rows.sessions.all()[0]!.data.length < 1000, "no values are kept");
  test.do(put("a", "later"));
  test.do(compact(2));
  assertEquals(test.do([write("c", 1), request]), first);
  test.reload();
  assertEquals(test.do([write("c", 1), request]), first);
  test.do(compact(3));
  assertEquals(test.try([write("c", 1), request]), "SEQUENCE_STALE");
  assertEquals(test.store.revision, 4);
});

Deno.test("store: large results take at most half of the memory for results", () => {
  const test = new TestStore({ sessionBytesMax: 10_000 });
  const retried = ["c", "d"].map((client) => {
    for (let at = 0; at < 30; at++) test.do(put(`${at}`));
    test.do([write(client, 1), delRange(ALL, true)]);
    return test.try([write(client, 1), delRange(ALL, true)]);
  });
  assertEquals(retried, ["ok", "SEQUENCE_STALE"]);
});

Deno.test("store: the steps of a write are applied until it has a result", () => {
  const test = new TestStore();
  const step = { ...write("c", 1), isStep: true };
  for (const id of [step, step, write("c", 1), step]) test.send(id);
  assertEquals(test.store.revision, 3);
});

Deno.test("store: the number of unconfirmed results per client is limited", () => {
  const test = new TestStore({ sessionResultsMax: 2 });
  assertEquals(test.send(write("c", 1)), "ok");
  assertEquals(test.send(write("c", 2)), "ok");
  assertEquals(test.send(write("c", 3)), "OVERLOADED");
  assertEquals(
    test.send(write("c", 2)),
    "ok",
    "retries still get their results",
  );
  assertEquals(test.send(write("c", 3, 2)), "ok");
  assertEquals(test.store.revision, 3);
  for (const at of [5, 6]) test.send(write("c", at, 4));
  assertEquals(test.send(write("c", 4, 4)), "ok", "the oldest write");
});

Deno.test("store: a remembered result doesn't keep a large buffer in memory", () => {
  const test = new TestStore();
  test.do(put("a"));
  const request = { ...put("a"), returnPrevious: true };
  test.do([write("c", 1), request]);
  const again = test.do([write("c", 1), request]);
  assert(again.type === "put" && again.previous!.value.buffer.byteLength < 100);
});

for (const reloads of [false, true]) {
  const name = reloads ? ", with reloads" : "";
  Deno.test(`store: the unconfirmed results of all clients are limited${name}`, () => {
    // Room for three results.
    const test = new TestStore({ sessionBytesMax: 150, sessionIdleMsMin: 100 });
    const send = (id: WriteId) => {
      if (reloads) test.reload();
      return test.send(id);
    };
    for (const at of [1, 2, 3]) assertEquals(send(write("a", at)), "ok");
    assertEquals(send(write("b", 2, 1)), "OVERLOADED");
    assertEquals(send(write("b", 1, 1)), "ok", "the oldest write of a client");
    assertEquals(send(write("a", 4, 3)), "ok", "after confirming results");
    assertEquals(send(write("b", 2, 1)), "OVERLOADED");
    test.timeMs = 100;
    assertEquals(send(write("b", 2, 1)), "ok", "in place of an idle client");
  });
  Deno.test(`store: a new client replaces the session that has been idle for longest${name}`, () => {
    const test = new TestStore({ sessionsMax: 2, sessionIdleMsMin: 100 });
    const clients = () =>
      test.rows.sessions.all().map(({ client }) => client).sort();
    const first = test.do([write("a", 1), put("k")]);
    test.do([write("b", 1), put("k")]);
    test.timeMs = 50;
    assertEquals(test.do([write("a", 1), put("k")]), first, "a retry");
    if (reloads) test.reload();
    test.timeMs = 99;
    assertEquals(test.send(write("c", 1)), "OVERLOADED");
    test.timeMs = 100;
    assertEquals(test.send(write("c", 1)), "ok");
    if (reloads) test.reload();
    assertEquals(clients(), ["a", "c"]);
    assertEquals(test.do([write("a", 1), put("k")]), first, "still known");
    assertEquals(test.send(write("d", 1)), "OVERLOADED");
  });

  Deno.test(`store: a write that may have been forgotten is refused, and a new write is not${name}`, () => {
    const test = new TestStore({
      sessionsMax: 2,
      sessionIdleMsMin: 0,
      sessionTtlMs: 100,
    });
    const send = (id: WriteId) => {
      if (reloads) test.reload();
      return test.send(id);
    };
    const now = (client: string, sequence: number) => ({
      ...write(client, sequence),
      since: test.store.appliedIndex,
    });
    const evicted = now("a", 1);
    assertEquals(send(evicted), "ok");
    const neverSeen = now("new", 1);
    for (const client of ["b", "c"]) assertEquals(send(now(client, 1)), "ok");
    assertEquals(send(evicted), "SESSION_EXPIRED");
    assertEquals(
      send(neverSeen),
      "ok",
      "first sent after all that is forgotten",
    );
    assertEquals(
      send({ ...neverSeen, sequence: 2 }),
      "ok",
      "although its first write evicted a later one",
    );

    const expired = now("a", 2);
    assertEquals(send(expired), "ok");
    assertEquals(
      send(evicted),
      "SESSION_EXPIRED",
      "a new session doesn't vouch for the old one",
    );
    test.timeMs = 100;
    assertEquals(send(expired), "SESSION_EXPIRED");
    assertEquals(send(write("a", 3)), "ok", "without an index");
    assertEquals(send({ ...now("a", 4), since: 1000 }), "MALFORMED");
  });

  Deno.test(`store: closed clients don't get new clients refused, and their copies have no effect${name}`, () => {
    const test = new TestStore({ sessionsMax: 2, endedSessionsMax: 3 });
    const since = test.store.appliedIndex;
    const close = (client: string) => {
      assertEquals(test.send({ ...write(client, 1), since }), "ok");
      test.do({ type: "endSessions", clients: [client] });
      if (reloads) test.reload();
    };
    for (const client of "abc") close(client);
    assertEquals(test.send({ ...write("a", 1), since }), "SEQUENCE_STALE");
    close("d");
    assertEquals(test.send({ ...write("a", 1), since }), "SESSION_EXPIRED");
  });

  Deno.test(`store: sessions expire, the longest-idle ones first${name}`, () => {
    const test = new TestStore({ sessionTtlMs: 100 });
    test.do([write("a", 1), put("k")]);
    test.timeMs = 50;
    test.do([write("b", 1), put("k")]);
    if (reloads) test.reload();
    test.do([write("a", 2), put("k")]);
    test.timeMs = 149;
    test.do([write("a", 3), put("k")]);
    assertEquals(test.store.usage.metrics.sessions, 2);
    test.timeMs = 150;
    if (reloads) test.reload();
    test.apply();
    assertEquals(test.rows.sessions.all().map(({ client }) => client), ["a"]);
  });
}

Deno.test("store: the largest sequence number of a client can be stored, larger ones are refused", () => {
  const test = new TestStore();
  const max = 2 ** 52 - 1;
  assertEquals(test.send(write("a", max)), "ok");
  assertEquals(test.send(write("b", max + 1)), "MALFORMED");
  const doneBelow = max + 1;
  assertEquals(
    test.send(write("a", max, doneBelow)),
    "MALFORMED",
  );
  test.reload();
  assertEquals(test.send(write("a", max)), "ok");
  assertEquals(test.store.revision, 1);
});

Deno.test("store: a restarted replica forgets clients that have closed together in the same order", () => {
  for (const clients of ["abc", "acb", "bac", "bca", "cab", "cba"]) {
    const [running, restarted] = [false, true].map((reloads) => {
      const test = new TestStore({ endedSessionsMax: 3 });
      for (const client of "abcd") test.send(write(client, 1));
      test.do({ type: "endSessions", clients: [...clients] });
      if (reloads) test.reload();
      test.do({ type: "endSessions", clients: ["d"] });
      const kept = test.rows.sessions.all().map(({ client }) => client).sort();
      return { kept, hash: test.store.state.hash };
    });
    assertEquals(restarted, running, clients);
  }
});

Deno.test("store: clients can end their sessions", () => {
  const test = new TestStore({ sessionsMax: 2, endedSessionsMax: 3 });
  for (let at = 0; at < 10; at++) {
    const client = `c${at}`;
    assertEquals(test.send(write(client, 1)), "ok");
    const hash = test.store.state.hash;
    test.do({ type: "endSessions", clients: [client, "unknown"] });
    assertNotEquals(test.store.state.hash, hash);
    assertEquals(test.store.usage.metrics.sessions, 0);
    assertEquals(test.rows.sessions.all().length, Math.min(at + 1, 3));
  }
});

Deno.test("store: removing the history of a single key takes linear work", () => {
  const test = new TestStore();
  const { rows } = test;
  const versions = 50_000;
  for (let at = 0; at < versions; at += 1000) {
    test.apply(...Array.from({ length: 1000 }, () => put("counter")));
  }
  test.do(compact(test.store.revision));
  const pages = rows.pages.pages.size;
  const bytes = rows.pages.bytesWritten;
  rows.pages.pagesRead = rows.pages.bytesWritten = rows.rowsRead = 0;
  // Without a cache, a step that looked at all versions would read all their pages.
  while (test.store.compactor.removeCompacted(500)) rows.pages.share.release();
  assertEquals(rows.size, 1);
  assertLess(rows.pages.pagesRead, pages);
  assertLess(rows.pages.bytesWritten, bytes);
  assertLess(rows.rowsRead, versions);
});

Deno.test("store: apply throws disk errors instead of returning them as results", () => {
  const test = new TestStore();
  test.rows.failure = new DkvError("DISK_FULL", "no space");
  assertThrows(() => test.do(put("a")), DkvError, "no space");
  assertThrows(
    () => test.do(transact(put("a"))),
    DkvError,
  );
});

Deno.test("store: log entries must be applied in order", () => {
  const { store } = new TestStore();
  for (const index of [0, 2]) {
    assertThrows(
      () => applyAtOnce(store, { index, term: 1, batch: null }),
      AssertionError,
    );
  }
});

Deno.test("store: a transaction can't compare the values of very many keys", () => {
  const test = new TestStore({ transactionWorkMax: 10_000 });
  for (let i = 0; i <= 10_000; i++) test.do(put(`k${i}`, "v"));
  const compare = (key: string) =>
    test.do({
      type: "transact",
      compares: [{
        key,
        end: "l",
        relation: "equal",
        value: bytes("v"),
      }],
      then: [],
      else: [],
    });
  assertEquals(outcome(compare("k")), "REQUEST_TOO_LARGE");
  assertEquals(outcome(compare("k2")), "ok");
});

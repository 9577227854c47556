import { UNLIMITED } from "../../../store/catalogue/catalogue.ts";
import { encode } from "../../../base/encoding/protobuf.ts";
import {
  assert,
  assertEquals,
  assertGreater,
  assertLess,
  assertNotEquals,
  assertThrows,
} from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { DkvError } from "../../../base/errors.ts";
import { RowRemoval } from "../../../cluster/group/compaction.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { Block, blockOf } from "../../../cluster/disk/version_block.ts";
import type { Store } from "../../../store.ts";
import { encodeBlocks } from "../../../store/restore/restore_block.ts";
import { EMPTY_STATE, EXPIRED } from "../../../store/rows.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import {
  decodeCommand,
  encodeCommand,
  type Request,
} from "../../../store/command.ts";
import type { BackupVersion } from "../../../cluster/backup/backup.ts";
import {
  type MessageHead,
  type MessageRow,
  readMessageBody,
  type RestoreStep,
  writeMessageBody,
  writeRole,
  writeUser,
} from "../../../proto/generated/entry.ts";
import { decodeRow } from "../../../store/decode_row.ts";
import { EMPTY_HEAD } from "../../../store/queues/head.ts";
import { runs } from "../arbitrary.ts";
import { emptyStore, TEST_LIMITS } from "../fake_rows.ts";
import { listPage } from "../list_page.ts";
import {
  ALL,
  applyEntry,
  applyOne,
  bytes,
  changeUsers,
  compact,
  del,
  encodeVersions,
  grant,
  LIST,
  outcome,
  put,
  transact,
} from "../requests.ts";
import { assertKeyIndex, loadStore } from "../../harness/store.ts";

const REVISION = 2e14;
const BEGIN = {
  type: "begin",
  id: "a",
  revision: REVISION,
  databases: [],
} as const;
const LOAD = {
  type: "load",
  id: "a",
  block: 0,
  value: bytes(""),
  leases: [],
  messages: [],
} as const;
const COMMIT = {
  type: "commit",
  id: "a",
  blocks: 0,
  databases: [],
  users: [],
  secret: "",
  quota: null,
} as const;

function databaseOf(name: string) {
  return {
    name,
    isSharded: false,
    replicas: 1,
    quota: UNLIMITED,
    shards: [{ hosts: ["n1"] }],
  };
}

function versionOf(key: string, revision: number, lease = 0n): BackupVersion {
  return {
    type: "put",
    key,
    value: bytes("v"),
    revision,
    createRevision: 1,
    version: 1,
    lease,
  };
}

function userOf(name: string, password: string) {
  return {
    kind: "user",
    name,
    data: encode(writeUser, { password, credential: 99, roles: [] }),
  } as const;
}

/**
 * Applies a request as it arrives from the log. Returns its error code, or the type of its result.
 */
function outcomeOf(store: Store, request: Request, timeMs = 0): string {
  const command = { origin: 1, id: 1, writeId: null, caller: TRUSTED, request };
  const { result } = applyEntry(store, [
    decodeCommand(encodeCommand(command)).request,
  ], timeMs).results[0]!;
  return result.type === "error" ? result.code : result.type;
}

function run(store: Store, ...steps: RestoreStep[]): string {
  return steps.map((step) => outcomeOf(store, { type: "restore", step }))
    .join();
}

Deno.test("restore: refuses keys and databases that exist, and then creates nothing", () => {
  const { store } = emptyStore();
  const begin = (id: string, ...names: string[]) => ({
    ...BEGIN,
    id,
    databases: names.map(databaseOf),
  });
  applyEntry(store, [put("k")]);
  assertEquals(run(store, begin("a", "x")), "RESTORE_REFUSED");
  assert(store.keys.has("k"));
  applyEntry(store, [del("k")]);
  assertEquals(
    run(store, begin("a", "x"), { ...COMMIT, databases: ["x"] }),
    "done,done",
  );
  assertEquals(
    run(store, begin("b", "y", "x"), begin("b", ..."klmnop")),
    "RESTORE_REFUSED,DATABASE_LIMIT",
  );
  assertEquals(run(store, { type: "cancel" }), "done");
  assertEquals(store.catalogue.databases().map(({ name }) => name), [
    "default",
    "x",
  ]);
  assertEquals(outcomeOf(store, put("k")), "put");
});

Deno.test("restore: undoing a failed restore spares other restores, and leaves default hidden", () => {
  const { store } = emptyStore();
  run(
    store,
    { ...BEGIN, databases: [databaseOf("x")] },
    { ...LOAD, value: encodeVersions([versionOf("k", 2, 0n)]) },
    { type: "begin", id: "other", databases: [databaseOf("y")] },
    { type: "cancel", failedId: BEGIN.id },
  );
  assertEquals(
    [store.keys.has("k"), store.restore.hiddenDatabases],
    [false, [
      "default",
      "y",
    ]],
  );
  run(
    store,
    { ...BEGIN, databases: [databaseOf("x")] },
    { ...COMMIT, databases: ["x"] },
  );
  run(store, { type: "cancel", failedId: BEGIN.id });
  assertEquals(
    [store.catalogue.database("x")?.name, store.restore.hiddenDatabases],
    ["x", [
      "y",
    ]],
  );
});

Deno.test("restore: commits only with all blocks, leases and databases", () => {
  const { store } = emptyStore();
  const leases = [{ lease: 7n, ttlMs: 9, remainingMs: 5 }];
  const commit = { ...COMMIT, blocks: 2, databases: ["x"] };
  run(store, { ...BEGIN, databases: [databaseOf("x")] });
  assertEquals(
    run(store, commit, { ...LOAD, block: 1 }),
    "MALFORMED,SEQUENCE_STALE",
  );
  run(store, { ...LOAD, value: encodeVersions([versionOf("k", 2, 7n)]) });
  assertEquals(
    run(store, { ...commit, blocks: 1 }, { ...LOAD, block: 1, leases }),
    "MALFORMED,done",
  );
  outcomeOf(store, {
    type: "changeCatalogue",
    change: { type: "deleteDatabase", name: "x" },
  });
  assertEquals(run(store, commit), "RESTORE_REFUSED");
  assertEquals(outcomeOf(store, put("j")), "DATABASE_RESTORING");
  run(store, { type: "cancel" });
  assertEquals(
    [store.keys.has("k"), [...store.leases.rows()], outcomeOf(store, put("j"))],
    [
      false,
      [],
      "put",
    ],
  );
});

Deno.test("restore: keeps existing users, but gives root its first password", () => {
  const { store } = emptyStore();
  for (const [user, password] of [["root", ""], ["ann", "new"]] as const) {
    outcomeOf(store, changeUsers({ type: "addUser", user, password }));
  }
  const names = ["root", "ann", "bob"];
  run(store, BEGIN, {
    ...COMMIT,
    users: names.map((name) => userOf(name, "old")),
  });
  assertEquals(names.map((name) => store.users.passwordOf(name)?.hash), [
    "old",
    "new",
    "old",
  ]);
  assertEquals(store.users.passwordOf("bob")?.credential, store.users.revision);
});

Deno.test("restore: the ids of leases don't recur", () => {
  const [first, second] = [REVISION, REVISION + 1000].map((revision) => {
    const { store } = emptyStore();
    run(store, { ...BEGIN, revision }, COMMIT);
    outcomeOf(store, grant(0n, 9));
    return Array.from(store.leases.rows(), ({ lease }) => lease);
  });
  assertNotEquals(first, second);
});

Deno.test("restore: replaced versions leave the disk during the load, and after the jump of the revision", () => {
  const { store, rows } = emptyStore();
  const removal = new RowRemoval();
  const keys = [..."abcdefghij"];
  const check = () => {
    while (removal.isDue(store) && removal.step(store));
    assert(rows.size <= 3 * keys.length, `${rows.size} rows`);
  };
  run(store, BEGIN);
  for (let block = 0; block < 20; block++, check()) {
    run(store, {
      ...LOAD,
      block,
      value: encodeVersions(keys.map((key) => versionOf(key, block + 2))),
    });
  }
  assertEquals(run(store, { ...COMMIT, blocks: 20 }), "done");
  for (let round = 0; round < 20; round++, check()) {
    applyEntry(store, [
      transact(...keys.map((key) => put(key))),
      compact(store.revision + 1),
    ]);
  }
});

Deno.test("restore: the old versions of a large value leave the disk, although few keys are replaced", () => {
  const large = { ...versionOf("large", 0), value: new Uint8Array(10_000) };
  const histories = {
    rewritten: (revision: number) => [{ ...large, revision }],
    deleted: (revision: number): BackupVersion[] => [
      { ...large, key: `large${revision}`, revision },
      { ...versionOf(`large${revision}`, revision + 1), type: "delete" },
    ],
  };
  for (const [name, versionsAt] of Object.entries(histories)) {
    const { store } = emptyStore();
    const removal = new RowRemoval();
    const small = Array.from({ length: 500 }, (_, at) => versionOf(`${at}`, 2));
    run(store, BEGIN, { ...LOAD, value: encodeVersions(small) });
    for (let block = 1; block < 50; block++) {
      const value = encodeVersions(versionsAt(2 * block + 1));
      assertEquals(run(store, { ...LOAD, block, value }), "done");
      while (removal.isDue(store) && removal.step(store));
      assertLess(store.usage.historyBytes, 2 * large.value.length, name);
    }
  }
});

Deno.test("restore: an invalid version discards the loaded keys, which stay hidden until a new restore", () => {
  const { store, rows } = emptyStore();
  const load = (block: number, ...versions: BackupVersion[]) => ({
    ...LOAD,
    block,
    value: encodeVersions(versions),
  });
  const [j, k] = [versionOf("j", 2, 7n), versionOf("k", 3)];
  assertEquals(
    run(store, BEGIN, load(0, j), load(1, k, k), load(1, k), COMMIT),
    "done,done,MALFORMED,RESTORE_REFUSED,RESTORE_REFUSED",
  );
  assertEquals([store.usage.metrics.keys, rows.size], [0, 0]);
  assertEquals(outcomeOf(store, put("j")), "DATABASE_RESTORING");
  assertEquals(
    run(store, BEGIN, load(0, k), { ...COMMIT, blocks: 1 }),
    "done,done,done",
  );
  assertEquals([store.keys.has("j"), store.keys.has("k")], [false, true]);
});

Deno.test("restore: a changed byte in a block is refused, or leaves a file that a replica can use", () => {
  const rows = new SqliteRows({ path: ":memory:" });
  using _ = { [Symbol.dispose]: () => rows.close() };
  const deleted = { version: 0, createRevision: EXPIRED, value: bytes("") };
  // Like blocks after a compaction, they have gaps.
  const blocks = [
    [
      { ...versionOf("j", 2, 7n), position: 1 },
      { ...versionOf("k", 2), position: 4 },
      { ...versionOf("j", 3), ...deleted, position: 5 },
    ],
    [{ ...versionOf("l", 3), value: bytes(""), position: 0 }],
    [{ ...versionOf("k", 4), value: bytes("new"), position: 0 }],
  ].map((versions) => new Block(blockOf(0, versions), "test"));
  const valid = encodeBlocks(blocks);
  const restored = (value: Uint8Array) => {
    rows.clearKeys();
    const store = loadStore(rows, EMPTY_STATE, TEST_LIMITS);
    const outcome = run(store, BEGIN, { ...LOAD, value });
    assert(/^done,(done|MALFORMED)$/.test(outcome), outcome);
    run(store, { ...COMMIT, blocks: 1 });
    const { entries } = listPage(store, ALL, LIST);
    while (store.compactor.removeCompacted(3));
    rows.verify();
    const reloaded = loadStore(rows, store.state, TEST_LIMITS);
    assertEquals(listPage(reloaded, ALL, LIST).entries, entries);
    for (const { key, value } of entries) {
      assertEquals(value.length, store.keys.valueBytesOf(key));
    }
    return entries.map(({ key, value }) => [key, value]);
  };
  for (const [at, byte] of valid.entries()) {
    restored(valid.subarray(0, at));
    const others = Uint8Array.of(0, 1, byte - 2, byte + 1, byte + 2, 126, 255);
    for (const other of new Set(others)) {
      if (other !== byte) restored(valid.with(at, other));
    }
  }
  assertEquals(restored(valid), [["k", bytes("new")], ["l", bytes("")]]);
});

const lease = fc.constantFrom(0n, 0n, 1n, 2n);
const small = fc.integer({ min: -1, max: 6 });
const version = fc.tuple(fc.constantFrom("j", "k"), small, lease, fc.boolean())
  .map(([key, revision, lease, isPut]): BackupVersion =>
    isPut
      ? versionOf(key, revision, lease)
      : { ...versionOf(key, revision), type: "delete" }
  );
const names = fc.array(fc.constantFrom("x", "default", "X"), { maxLength: 2 });
const users = fc.array(
  fc.record({
    kind: fc.constantFrom("user", "role"),
    name: fc.constantFrom("", "root"),
    data: fc.uint8Array({ maxLength: 3 }),
  }),
  { maxLength: 1 },
);
const load = fc.record({
  value: fc.oneof({
    weight: 9,
    arbitrary: fc.array(version, { maxLength: 2 }).map(encodeVersions),
  }, fc.uint8Array()),
  leases: fc.oneof(
    fc.constant([]),
    fc.array(
      fc.record({ lease, ttlMs: small, remainingMs: small }),
      { maxLength: 2 },
    ),
  ),
});
const anyStep: fc.Arbitrary<RestoreStep> = fc.oneof(
  fc.record({
    id: fc.constantFrom("a", "b", ""),
    revision: fc.oneof(small, fc.maxSafeInteger()),
    databases: names.map((all) => all.map(databaseOf)),
  })
    .map((fields) => ({ ...BEGIN, ...fields })),
  { weight: 20, arbitrary: load.map((fields) => ({ ...LOAD, ...fields })) },
  {
    weight: 3,
    arbitrary: fc.record({ databases: names, users }).map((fields) => ({
      ...COMMIT,
      ...fields,
    })),
  },
  fc.constant({ type: "cancel" } as const),
);

Deno.test("restore: invalid steps neither stop a replica nor make replicas differ", async () => {
  const property = fc.property(
    fc.array(anyStep, { minLength: 10, maxLength: 30 }),
    (steps) => {
      const { store: twin } = emptyStore();
      let { store, rows } = emptyStore();
      for (const [timeMs, one] of [BEGIN, ...steps, COMMIT].entries()) {
        // After an invalid block, the later steps would all be refused.
        if (store.restore.isLoading && store.state.restore?.id === "") {
          assertEquals(run(store, BEGIN), run(twin, BEGIN));
        }
        const { blocks = 0 } = store.state.restore ?? {};
        const step = { ...one, blocks, block: blocks };
        for (const request of [{ type: "restore", step } as const, del("k")]) {
          assertEquals(
            outcomeOf(store, request, timeMs),
            outcomeOf(twin, request, timeMs),
          );
        }
        store.compactor.removeCompacted(3);
        store = loadStore(rows, store.state, TEST_LIMITS);
        assertKeyIndex(store);
        assertEquals([
          store.state.hash,
          store.state.restore,
          store.usage.metrics,
        ], [
          twin.state.hash,
          twin.state.restore,
          twin.usage.metrics,
        ]);
      }
    },
  );
  await fc.assert(property, runs(60));
});

Deno.test("restore: refuses a message that the queues couldn't handle, and loads the others", () => {
  const body = encode(writeMessageBody, {
    ...decodeRow(readMessageBody, bytes("")),
    value: bytes("job"),
  });
  const rowOf = (head: Partial<MessageHead>, parts = {}): MessageRow => ({
    head: {
      ...EMPTY_HEAD,
      queue: "queue:q/",
      id: "b",
      state: "ready",
      turn: 70,
      ...head,
    },
    body,
    note: bytes(""),
    ...parts,
  });
  const invalid = [
    rowOf({ id: "a" }),
    rowOf({ id: "" }),
    rowOf({ queue: "q" }),
    rowOf({ priority: 1e9 }),
    rowOf({ dueAtMs: -1 }),
    rowOf({ turn: 2 ** 52 }),
    rowOf({ isRerun: true }),
    rowOf({ hasSucceeded: true }),
    rowOf({ hasCancel: true }),
    rowOf({ state: "blocked" }),
    rowOf({}, { head: null }),
    rowOf({}, { body: bytes("") }),
    rowOf({}, { body: body.subarray(0, -1) }),
    rowOf({}, { note: Uint8Array.of(10, 9) }),
  ];
  const { store, rows } = emptyStore();
  const apply = (step: RestoreStep) =>
    outcome(applyOne(store, { type: "restore", step }));
  apply(BEGIN);
  assertEquals(apply({ ...LOAD, messages: [rowOf({ id: "a" })] }), "ok");
  for (const [at, row] of invalid.entries()) {
    assertEquals(
      apply({ ...LOAD, block: 1, messages: [row] }),
      "MALFORMED",
      `${at}`,
    );
  }
  // The valid messages have the same number in the backup. A job that has succeeded is completed.
  const succeeded = rowOf({ id: "c", state: "running", hasSucceeded: true });
  const cancelled = rowOf({ id: "d", state: "running", hasCancel: true });
  const messages = [rowOf({}), succeeded, cancelled];
  assertEquals(apply({ ...LOAD, block: 1, messages }), "ok");
  assertEquals(apply({ ...COMMIT, blocks: 2 }), "ok");
  assertEquals(rows.messages.heads(0, 9).map(({ id }) => id), ["a", "b"]);
  assertGreater(store.state.sequence, 70);
  assertEquals(apply({ ...BEGIN, id: "again" }), "RESTORE_REFUSED");
});

Deno.test("restore: roles of an interrupted restore keep their permissions when it is repeated", () => {
  const { store } = emptyStore();
  const permissions = [
    { access: "read", key: "k", rangeEnd: "", database: "x" } as const,
  ];
  const role = {
    kind: "role",
    name: "r",
    data: encode(writeRole, { permissions }),
  } as const;
  for (const id of ["b", "a"]) {
    run(
      store,
      { ...BEGIN, id, databases: [databaseOf("x")] },
      { type: "addUsers", users: [role] },
    );
  }
  assertEquals(store.users.permissionsOf("r")?.length, 1);
  run(store, { type: "cancel" });
  assertEquals(store.users.permissionsOf("r"), []);
});

Deno.test("restore: a slow read from before it fails, and doesn't see restored keys", () => {
  const { store, rows } = emptyStore();
  applyEntry(store, [put("k")]);
  const at = store.keys.pointOf(0);
  applyEntry(store, [del("k")]);
  run(store, BEGIN, { ...LOAD, value: encodeVersions([versionOf("j", 2)]) });
  for (
    const { keys } of [store, loadStore(rows, store.state, TEST_LIMITS)]
  ) {
    assertThrows(
      () => keys.scan({ start: "", end: null }, { at, keysMax: 9 }),
      DkvError,
    );
  }
});

/** How the store checks writes against indexes, and creates, builds and drops indexes. */

import {
  assert,
  assertEquals,
  assertLess,
  assertMatch,
  assertThrows,
} from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import { atOnce } from "../../../store/budgets/maybe_steps.ts";
import { translateError } from "../../../cluster/disk/errors.ts";
import { BOOKKEEPING } from "../../../proto/formats/bookkeeping.ts";
import type { Index, WriteId } from "../../../proto/generated/kvstore.ts";
import type { Result, Store } from "../../../store.ts";
import { encodeMeta } from "../../../store/versions/block_meta.ts";
import type { StepOf } from "../../../store/restore/restore.ts";
import { encodeBlocks } from "../../../store/restore/restore_block.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import type { Request } from "../../../store/command.ts";
import { accessesOf, largestSum } from "../../../store/users/footprint.ts";
import { commandOf } from "../../../store/operations/table.ts";
import { Coverage } from "../../../store/indexes/coverage.ts";
import {
  entriesRange,
  entryKey,
  INDEX_KEYS,
  isEntryKey,
  recordKeyOfEntry,
} from "../../../store/indexes/layout.ts";
import { checkRequest } from "../../../store/operations/table.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { emptyStore, TEST_LIMITS } from "../fake_rows.ts";
import { listPage } from "../list_page.ts";
import {
  ALL,
  applyEntry,
  applyOne,
  del,
  delRange,
  encodeVersions,
  grant,
  indexQuery,
  LIST,
  outcome,
  predicted,
  put,
  restoreSteps,
  transact,
} from "../requests.ts";
import { applyAtOnce, assertKeyIndex, loadStore } from "../../harness/store.ts";

const UNIQUE: Index = { prefix: "u/", name: "n", fields: ["n"], unique: true };
const PLAIN: Index = { ...UNIQUE, unique: false };
const ADVANCE: Request = { type: "advanceIndexes" };
/** More records than a step of a build adds, or a step of a drop deletes. */
const MANY = 2300;

const create = (...indexes: Index[]): Request => (
  { type: "createIndexes", indexes }
);
const drop = (index: Index): Request => ({ type: "dropIndex", index });
const record = (name: string | number, n: unknown, lease = 0n) =>
  put(`u/${name}`, JSON.stringify({ n }), lease);

function outcomes(store: Store, ...requests: Request[]): string[] {
  return applyEntry(store, requests).results.map(({ result }) =>
    outcome(result)
  );
}

function violationOf(result: Result) {
  return result.type === "error" ? result.violation : undefined;
}

function definitionOf(store: Store, index: Index) {
  return store.indexes.find(index, store.revision);
}

/** The records of an index's entries, in order, without the prefix. */
function entriesOf(store: Store, index: Index): string[] {
  const found = definitionOf(store, index);
  const range = entriesRange(found.id);
  return listPage(store, range, { ...LIST, keysOnly: true }).entries.map((
    { key },
  ) => recordKeyOfEntry(key, found).slice(index.prefix.length));
}

/** Does what the leader does. */
function finishWork(store: Store): void {
  const work = store.indexWork;
  for (let steps = 0; work.hasBuilds || work.hasDiscarded; steps++) {
    assertLess(steps, 100);
    applyOne(store, ADVANCE);
  }
}

/** A store with the records u/0, u/1 and so on, whose values descend. */
function filledStore() {
  const filled = emptyStore();
  const records = Array.from({ length: MANY }, (_, at) => record(at, -at));
  applyEntry(filled.store, records);
  return filled;
}

const DESCENDING = Array.from({ length: MANY }, (_, at) => `${at}`).reverse();

Deno.test("indexes: only the state after a command must be unique", () => {
  const { store } = emptyStore();
  applyEntry(store, [create(UNIQUE), record("a", 1), record("b", 2)]);
  const { revision } = store;
  for (
    const [request, key, otherKey] of [
      [record("c", [3, 1]), "u/c", "u/a"],
      [transact(record("c", 3), record("d", 3)), "u/d", "u/c"],
      [transact(record("c", 1), record("a", 1)), "u/c", "u/a"],
      [transact(del("u/b"), record("c", 1)), "u/c", "u/a"],
    ] as const
  ) {
    const violation = violationOf(applyOne(store, request));
    assertEquals(violation, { index: "n", key, otherKey });
  }
  assertEquals(store.revision, revision);
  for (
    const [request, expected] of [
      [transact(record("a", 2), record("b", 1)), "b,a"],
      [transact(record("c", 1), del("u/b")), "c,a"],
      [transact({ type: "rename", from: "u/c", to: "u/d" }), "d,a"],
      [transact(record("0", 2), delRange({ start: "u/a", end: null })), "0"],
      [transact(put("u/0", "no JSON"), record("e", [2, 2, 3])), "e,e"],
    ] as const
  ) {
    assertEquals(outcomes(store, request), ["ok"]);
    assertEquals(entriesOf(store, UNIQUE).join(), expected);
  }
});

Deno.test("indexes: an ended lease or TTL frees its unique value, and entries make no events", () => {
  const { store } = emptyStore();
  const expiring = { ...record("b", 2), ttlMs: 1000 };
  const first = [create(UNIQUE), grant(7n, 1000), record("a", 1, 7n), expiring];
  applyEntry(store, first, 1);
  const { events } = applyEntry(store, [record("c", [1, 2])], 2000);
  assertEquals(events.map(({ key }) => key), ["u/a", "u/b", "u/c"]);
  assertEquals(entriesOf(store, UNIQUE), ["c", "c"]);
});

Deno.test("indexes: a put that changes no indexed field writes no entry", () => {
  const { store, rows } = emptyStore();
  applyEntry(store, [create(UNIQUE, PLAIN), record("a", [1, 2])]);
  const before = rows.size;
  applyOne(store, put("u/a", '{"n":[2,1],"other":true}'));
  assertEquals(rows.size, before + 1);
});

Deno.test("indexes: a retry gets the whole violation, also after a restart", () => {
  const { store, rows } = emptyStore();
  applyEntry(store, [create(UNIQUE), record("a", 1)]);
  const writeId: WriteId = { client: "c", sequence: 1, doneBelow: 0 };
  applyEntry(store, [[writeId, record("b", 1)], del("u/a")]);
  const restarted = loadStore(rows, store.state, TEST_LIMITS);
  const { results } = applyEntry(restarted, [[writeId, record("b", 1)]]);
  assertEquals(violationOf(results[0]!.result)?.otherKey, "u/a");
});

Deno.test("indexes: the results that sessions keep of them count for the sessions' memory", () => {
  const { store } = emptyStore({ sessionBytesMax: 100_000 });
  applyEntry(store, [create(UNIQUE)]);
  const writeId: WriteId = { client: "c", sequence: 1, doneBelow: 0 };
  const invalid = record("k".repeat(100_000), {});
  const [first, retry] = applyEntry(store, [
    [writeId, invalid],
    [writeId, invalid],
  ]).results.map(({ result }) => [outcome(result), violationOf(result)?.key]);
  assertEquals(first, ["INDEX_VALUE_INVALID", invalid.key]);
  assertEquals(retry, ["INDEX_VALUE_INVALID", undefined]);
});

Deno.test("indexes: a delete without a filter must say that it means all records", () => {
  const check = (filter: object, all?: boolean) => {
    const range = { index: PLAIN, equals: [], ...filter };
    checkRequest({ type: "deleteMatches", range, all }, LIMITS);
  };
  assertEquals(assertThrows(() => check({}), DkvError).code, "INDEX_INVALID");
  check({}, true);
  check({ equals: ["1"] });
  check({ anyOf: { alternatives: [] } });
  for (const name of ["start", "end", "startsWith"]) check({ [name]: '"a"' });
});

Deno.test("indexes: a build goes on beside writes, after restarts and compactions", () => {
  const filled = filledStore();
  let { store } = filled;
  applyOne(store, create(UNIQUE));
  assertEquals(definitionOf(store, UNIQUE).state, "building");
  // The build has passed u/0 and u/1, and hasn't reached u/98 and u/99.
  assertEquals(
    outcomes(store, record("x", 0), del("u/0"), del("u/99"), record(98, 5)),
    ["UNIQUE_VIOLATION", "ok", "ok", "ok"],
  );
  while (store.indexWork.hasBuilds) {
    const { revision } = store;
    applyEntry(store, [ADVANCE, { type: "compact", revision, raise: false }]);
    while (store.compactor.removeCompacted(1000));
    store = loadStore(filled.rows, store.state, TEST_LIMITS);
  }
  const kept = DESCENDING.filter((name) => !["0", "98", "99"].includes(name));
  assertEquals(entriesOf(store, UNIQUE), [...kept, "98"]);
  assertEquals(definitionOf(store, UNIQUE).state, "ready");
});

/** A `load` step of the restore "r". */
function loadStep(block: number, contents: Partial<StepOf<"load">>): Request {
  const empty = { value: new Uint8Array(0), leases: [], messages: [] };
  const step = { type: "load", id: "r", block, ...empty, ...contents } as const;
  return { type: "restore", step };
}

function commitStep(blocks: number): Request {
  const empty = { databases: [], users: [], secret: "", quota: null };
  return {
    type: "restore",
    step: { type: "commit", id: "r", blocks, ...empty },
  };
}

const BEGIN_RESTORE: Request = {
  type: "restore",
  step: { type: "begin", id: "r", revision: 1e6, databases: [] },
};

Deno.test("indexes: a restore derives the entries that a build has, and continues the build", () => {
  const { store, rows } = filledStore();
  // The build has passed u/0, and not yet u/98 and u/99.
  applyEntry(store, [create(UNIQUE), record(98, 98), del("u/0")]);
  const length = store.state.position;
  const versions = Array.from({ length }, (_, at) => rows.readVersion(at + 1));
  assertEquals(versions.filter(({ key }) => isEntryKey(key)), []);
  const target = emptyStore();
  let restored = target.store;
  applyOne(restored, create({ ...PLAIN, name: "replaced" }));
  applyOne(restored, drop({ ...PLAIN, name: "replaced" }));
  const value = encodeVersions(versions);
  assertEquals(
    outcomes(restored, BEGIN_RESTORE, loadStep(0, { value }), commitStep(1)),
    ["ok", "ok", "MALFORMED"],
  );
  let blocks = 1;
  while (restored.restore.state?.entryCursor !== null) {
    assert(!restored.indexWork.hasBuilds);
    const step = loadStep(blocks++, { derivesEntries: true });
    assertEquals(
      outcomes(restored, step, step, loadStep(blocks, { value })),
      ["ok", "ok", "MALFORMED"],
    );
    restored = loadStore(target.rows, restored.state, TEST_LIMITS);
  }
  assertEquals(outcomes(restored, commitStep(blocks)), ["ok"]);
  assertEquals(entriesOf(restored, UNIQUE), entriesOf(store, UNIQUE));
  applyEntry(restored, [del("u/98"), del("u/99")]);
  finishWork(restored);
  assertKeyIndex(restored);
  assertEquals(
    entriesOf(restored, UNIQUE),
    DESCENDING.filter((name) => !["0", "98", "99"].includes(name)),
  );
  assertEquals(outcomes(restored, record("x", -7)), ["UNIQUE_VIOLATION"]);
});

Deno.test("indexes: a restore refuses a row for an entry, which may have no record", () => {
  const { store } = emptyStore();
  const counters = { revision: 2, createRevision: 2, version: 1, lease: 0n };
  const row = { type: "put", key: entryKey(0, "N1"), ...counters } as const;
  const bytes = new Uint8Array(0);
  const meta = encodeMeta(0, [{ ...row, position: 0, value: bytes }]);
  const value = encodeBlocks([{ meta, values: bytes }]);
  assertEquals(outcomes(store, BEGIN_RESTORE, loadStep(0, { value })), [
    "ok",
    "MALFORMED",
  ]);
});

Deno.test("indexes: a failed build names the records, and starts again after one has changed", () => {
  const { store } = filledStore();
  applyEntry(store, [record("y", -1), record("z", -2), create(UNIQUE)]);
  finishWork(store);
  const { state, error } = definitionOf(store, UNIQUE);
  assertEquals([state, error?.code], ["failed", "UNIQUE_VIOLATION"]);
  assertMatch(error!.message, /"u\/1" and "u\/y"; "u\/2" and "u\/z"$/);
  assertEquals(store.usage.metrics.keys, store.usage.contents.keys + 1);

  applyEntry(store, [record("x", {}), create(UNIQUE)]);
  assert(!store.indexWork.hasBuilds);
  applyEntry(store, [del("u/y"), del("u/z"), create(UNIQUE)]);
  finishWork(store);
  assertEquals(definitionOf(store, UNIQUE).error?.code, "INDEX_VALUE_INVALID");

  // This index gets the id of the failed index, whose drop must not delete its entries.
  applyEntry(store, [del("u/x"), create(PLAIN), drop(UNIQUE)]);
  finishWork(store);
  assertEquals(entriesOf(store, PLAIN), DESCENDING);
});

Deno.test("indexes: a failed build says if it hasn't named all records", () => {
  const { store } = emptyStore();
  const twins = Array.from({ length: 20 }, (_, at) => record(`t${at}`, 1));
  applyEntry(store, [...twins, create(UNIQUE)]);
  const { error } = definitionOf(store, UNIQUE);
  assertMatch(error!.message, /"\. More records may need a repair$/);
});

Deno.test("indexes: without room, a build pauses and a drop goes on", () => {
  const { store } = filledStore();
  applyOne(store, create(UNIQUE));
  finishWork(store);
  applyEntry(store, [drop(UNIQUE), create(UNIQUE)]);
  assert(store.indexWork.hasDiscarded);
  const built = entriesOf(store, UNIQUE).length;
  const command = { origin: 1, id: 1, writeId: null, caller: TRUSTED };
  const commands = [{ ...command, request: ADVANCE }];
  const batch = { timeMs: 0, commands, isFull: true };
  applyAtOnce(store, { index: store.appliedIndex + 1, term: 1, batch });
  assertEquals(store.usage.metrics.keys, MANY + built + 1);
  finishWork(store);
  assertEquals(entriesOf(store, UNIQUE), DESCENDING);
});

Deno.test("indexes: builds take turns", () => {
  const { store } = filledStore();
  applyEntry(store, [create(UNIQUE, PLAIN), ADVANCE, ADVANCE]);
  const { cursor } = definitionOf(store, UNIQUE);
  assertEquals(definitionOf(store, PLAIN).cursor, cursor);
});

Deno.test("indexes: puts with many entries and deletes of large values pause", () => {
  const { store } = emptyStore();
  applyOne(store, create(PLAIN));
  const pausesOf = (...requests: Request[]) => {
    const commands = requests.map((request, id) => (
      { origin: 1, id, writeId: null, caller: TRUSTED, request }
    ));
    const index = store.appliedIndex + 1;
    const batch = { timeMs: 0, commands };
    const steps = store.applyInSteps({ index, term: 1, batch });
    for (let pauses = 0;; pauses++) {
      store.stepBudget.beginStep(500);
      if (steps.next().done) return pauses;
    }
  };
  const elements = Array.from({ length: 1000 }, (_, at) => at);
  const puts = (names: string) => [...names].map((n) => record(n, elements));
  assertLess(0, pausesOf(...puts("abcdefg")));
  assertLess(0, pausesOf(transact(...puts("hijklmn"))));
  assertLess(10, pausesOf(delRange(ALL)));
  assertEquals(entriesOf(store, PLAIN), []);
  const large = JSON.stringify({ text: "x".repeat(200_000) });
  applyEntry(store, [put("u/a", large), put("u/b", large)]);
  assertLess(0, pausesOf(delRange(ALL)));
  // This transaction changes nothing, so only its search for duplicates can pause.
  applyOne(store, create({ ...UNIQUE, name: "unique" }));
  const distinct = [..."cdefghijk"].map((name) =>
    record(name, elements.map((at) => name + at))
  );
  assertLess(0, pausesOf(transact(...distinct, ...puts("ab"))));
});

Deno.test("indexes: a quota counts the writes beyond a transaction's work only once", () => {
  using _limits = smallerLimits({ transactionWorkMax: 10_000 });
  const { store } = emptyStore();
  applyOne(store, create(PLAIN));
  const elements = Array.from({ length: 1000 }, (_, at) => at);
  const request = transact(
    ...elements.slice(0, 60).map((at) => record(at, elements)),
    record("flat", 1),
  );
  const footprint = commandOf(request).footprint(request);
  const growthOf = predicted(store.usage.indexGrowth(footprint));
  const bytes = largestSum(footprint, (access) => growthOf(access).addedBytes);
  assertEquals(Math.floor(bytes / LIMITS.derivedBytesMax), 1);
  assertEquals(growthOf(accessesOf(footprint)[0]!).net, elements.length);
});

Deno.test("indexes: their number, and the size of their entries, are limited", () => {
  const { store } = emptyStore();
  const most = Array.from(
    { length: LIMITS.indexesPerKeyMax },
    (_, at) => ({ ...PLAIN, name: `${at}` }),
  );
  const elements = Array.from({ length: 1000 }, (_, at) => at);
  const puts = [..."abcdefghijklmnop"].map((name) => record(name, elements));
  assertEquals(
    outcomes(
      store,
      create(...most),
      create(...most),
      create({ ...PLAIN, prefix: "" }),
      create({ ...PLAIN, prefix: "u/x" }),
      create({ ...PLAIN, prefix: "v/" }),
      record("k".repeat(1000), elements),
      transact(...puts),
    ).join(),
    "ok,ok,INDEX_LIMIT,INDEX_LIMIT,ok,INDEX_VALUE_INVALID,REQUEST_TOO_LARGE",
  );
});

Deno.test("indexes: not even root can read their keys", () => {
  const { store } = emptyStore();
  for (const range of [...INDEX_KEYS, { start: BOOKKEEPING, end: null }]) {
    const refusal = atOnce(store.refusalOf({ type: "read", range }, TRUSTED));
    assertEquals(refusal?.code, "MALFORMED");
  }
});

Deno.test("indexes: a key is covered by exactly the prefixes with which it begins", () => {
  const prefixes = ["", "a", "a", "ab/", "abc", "b\xff", "\xff"];
  const keys = [
    "0",
    "a",
    "ab",
    "ab/1",
    "abcd",
    "ac",
    "b\xff\xff",
    "c",
    "\xff1",
  ];
  for (const some of [prefixes, prefixes.slice(1)]) {
    const coverage = new Coverage(
      some.toReversed().map((prefix) => ({ prefix })),
    );
    for (const key of keys) {
      assertEquals(
        (coverage.of(key) ?? []).map(({ prefix }) => prefix),
        some.filter((prefix) => key.startsWith(prefix)),
      );
    }
    assertEquals(coverage.of(BOOKKEEPING + "l"), null);
  }
});

Deno.test("indexes: the entries that were dropped first are deleted first, also after a restart", () => {
  const { store, rows } = emptyStore();
  applyEntry(store, [create(UNIQUE, PLAIN)]);
  applyEntry(store, Array.from({ length: MANY }, (_, n) => record(n, n)));
  const ranges = [UNIQUE, PLAIN].map((index) =>
    entriesRange(definitionOf(store, index).id)
  );
  applyEntry(store, [drop(PLAIN), drop(UNIQUE)]);
  const loaded = loadStore(rows, store.state, TEST_LIMITS);
  applyOne(loaded, ADVANCE);
  const left = ranges.map((range) => loaded.keys.count(range, 0));
  assertEquals(left, [MANY - LIMITS.indexDeleteStepEntries, 0]);
});

Deno.test("indexes: a restore of rows that lack some records leaves no entry of these records", () => {
  const source = emptyStore();
  const records = Array.from({ length: 50 }, (_, at) => record(at, at));
  applyEntry(source.store, [create(PLAIN), ...records]);
  const lost = source.rows.scanVersions(1, Infinity).filter(({ key }) =>
    key.startsWith("u/")
  );
  for (const { position } of lost) source.rows.removeVersions([position]);
  const { store } = emptyStore();
  for (const step of restoreSteps(source, { id: "r", revision: 100 })) {
    applyOne(store, { type: "restore", step });
  }
  applyEntry(store, records.slice(0, 40));
  assertKeyIndex(store);
  assertEquals(store.usage.contents.indexes?.entries, 40);
  const query = indexQuery(PLAIN);
  assertEquals(outcomes(store, transact(query)), ["ok"]);
  const result = applyOne(store, {
    type: "deleteMatches",
    range: query.range,
    all: true,
  });
  assertEquals(result.type === "deleteMatches" && result.deleted, 40);
});

Deno.test("indexes: an error of the disk during a query stops the replica, and is never a result", () => {
  const query = indexQuery(PLAIN);
  const requests: Request[] = [transact(query), {
    type: "deleteMatches",
    range: query.range,
    all: true,
  }];
  for (
    const fault of [
      "malformed",
      "is full",
      "disk I/O",
      "is locked",
      "out of memory",
    ]
  ) {
    // SQLITE_IOERR_READ is the only code that the message doesn't tell.
    const cause = Object.assign(
      new Error(fault),
      fault === "disk I/O" && { errcode: 266 },
    );
    for (const request of requests) {
      const { store } = emptyStore();
      applyEntry(store, [create(PLAIN), record("a", 1)]);
      store.indexes.findReady = () => {
        throw translateError("file", cause);
      };
      assertThrows(() => applyOne(store, request), DkvError, "file");
    }
  }
});

/** Applies a log entry with the rule `limitsJsonParts`. */
function limited(store: Store, ...requests: Request[]): string[] {
  const commands = requests.map((request, id) => (
    { origin: 1, id, caller: TRUSTED, writeId: null, request }
  ));
  const batch = { timeMs: 0, commands, limitsJsonParts: true };
  const entry = { index: store.appliedIndex + 1, term: 1, batch };
  return applyAtOnce(store, entry).results.map(({ result }) => outcome(result));
}

/** A record with this many objects, arrays and commas. */
function withParts(key: string, parts: number) {
  return put(key, JSON.stringify({ n: 1, rest: Array(parts - 2).fill(0) }));
}

Deno.test("indexes: a new value has fewer parts than a stored record may have", () => {
  const { store } = emptyStore(), max = LIMITS.indexedJsonPartsMax;
  const large = (key: string) => withParts(key, max + 1);
  const rename = (from: string, to: string) =>
    transact({ type: "rename", from, to });
  const modify = (name: "touch" | "set", operand: Uint8Array) =>
    transact(
      {
        type: "modify",
        key: "u/old",
        function: name,
        operand,
        encoding: "decimal",
        returnPrevious: false,
      },
    );
  assertEquals(limited(store, large("u/built"), large("plain")), [
    "ok",
    "ok",
  ]);
  limited(store, create(PLAIN));
  for (let steps = 0; store.indexWork.hasBuilds; steps++) {
    assertLess(steps, 100);
    limited(store, ADVANCE);
  }
  // An entry without the rule, as in an old journal.
  assertEquals(outcomes(store, large("u/old")), ["ok"]);

  const refused = [
    large("u/new"),
    large("u/old"),
    transact(record("small", 1), large("u/new")),
    modify("set", large("").value),
    rename("plain", "u/new"),
  ];
  assertEquals(
    limited(store, ...refused),
    refused.map(() => "INDEX_VALUE_INVALID"),
  );
  const allowed = [
    withParts("u/most", max),
    modify("touch", new Uint8Array()),
    rename("u/old", "u/renamed"),
    record("built", 0),
  ];
  assertEquals(limited(store, ...allowed), allowed.map(() => "ok"));
  assertEquals(entriesOf(store, PLAIN), ["built", "most", "renamed"]);

  const { key, value } = large("u/renamed");
  const takeBack: (() => Request)[] = [
    () => ({
      type: "undo",
      revision: store.revision,
      keys: [{ key, value, lease: 0n }],
    }),
    () => ({ type: "revert", transaction: transact(large(key)) }),
  ];
  for (const request of takeBack) {
    assertEquals(limited(store, del(key)), ["ok"]);
    assertEquals(entriesOf(store, PLAIN), ["built", "most"]);
    assertEquals(limited(store, request()), ["ok"]);
    assertEquals(entriesOf(store, PLAIN), ["built", "most", "renamed"]);
  }
});

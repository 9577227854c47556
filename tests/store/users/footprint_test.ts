/**
 * Full disks and quotas know only the footprint of a request. These tests weigh the rows that
 * random requests of every kind write, and compare them with the footprints.
 */

import { assert, assertEquals, assertLessOrEqual } from "@std/assert";
import { serialize } from "node:v8";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS, MIB } from "../../../base/limits.ts";
import { bookkeepingKey } from "../../../proto/formats/bookkeeping.ts";
import { commitKey } from "../../../proto/formats/denokv_keys.ts";
import { denoKvQueuePath } from "../../../proto/formats/queue_path.ts";
import { EVERY_TENANT } from "../../../proto/formats/tenant.ts";
import type { RestoreStep } from "../../../proto/generated/entry.ts";
import type { Operation, WriteId } from "../../../proto/generated/kvstore.ts";
import { EMPTY_STATE, type Store } from "../../../store.ts";
import { ANONYMOUS } from "../../../store/users/caller.ts";
import type { Request } from "../../../store/command.ts";
import {
  type Access,
  accessesOf,
  type Footprint,
  growsStore,
  largestSum,
  type SpaceNeed,
  spaceNeedOf,
} from "../../../store/users/footprint.ts";
import { checkRequest } from "../../../store/operations/table.ts";
import { baseOfKey, isQueueKey, KIND } from "../../../store/queues/keys.ts";
import { isWithin } from "../../../store/range.ts";
import type {
  MessagePart,
  SettingRow,
  VersionRow,
} from "../../../store/rows.ts";
import { STEP } from "../../../store/indexes/build.ts";
import type { Growth, GrowthOf } from "../../../store/indexes/growth.ts";
import { INDEX_KEYS, prefixRange } from "../../../store/indexes/layout.ts";
import {
  catalogueChanges,
  deletions,
  puts,
  rangeReads,
  runs,
  transactions,
  userChanges,
} from "../arbitrary.ts";
import { FakeMessageRows } from "../fake_message_rows.ts";
import { FakeRows } from "../fake_rows.ts";
import { messagesIn } from "../queues/queue_model.ts";
import {
  atomic,
  bytes,
  del,
  delRange,
  encodeVersions,
  enqueue,
  get,
  grant,
  indexQuery,
  list,
  outcome,
  predicted,
  put as putRequest,
  transact,
} from "../requests.ts";
import { applyAtOnce, loadStore } from "../../harness/store.ts";

/** What a value may have beyond its footprint, such as the carry of a sum or a tag of Deno KV. */
const VALUE_SLACK_BYTES = 24;
/**
 * The most that one record of bookkeeping takes, with the longest ids and ordering keys: the
 * progress or the state of a message, a listener, a timer, or the placement of a group.
 */
const RECORD_BYTES_MAX = 2000;
/** Every part of a request that can be large is sometimes larger than a record of bookkeeping. */
const LARGE_BYTES = 3 * RECORD_BYTES_MAX;

// ---------------------------------------------------------------- requests

const DENO_KV_QUEUE = denoKvQueuePath("d");
const QUEUES = ["queue:jobs/", DENO_KV_QUEUE];
const KEEP = { ageMs: 1000, bytes: 4 * LARGE_BYTES };
const LONG_NAME = "n".repeat(LIMITS.messageIdBytesMax);

const { constant, constantFrom, record } = fc;
const key = constantFrom("a", "b", "k".repeat(500));
const range = constantFrom({ start: "a", end: "b" }, { start: "", end: null });
/** Values with entries in indexes. Appending `1}` completes the last of them. */
const RECORDS = [
  '{"n":1,"tags":[1,2]}',
  JSON.stringify({ n: 2, tags: [2, 3, 4, 5, 6], text: "t".repeat(1000) }),
  '{"tags":[7,8,9],"n":',
];
const value = constantFrom("", "1", "7".repeat(LARGE_BYTES), "1}", ...RECORDS)
  .map((text) => new Uint8Array(bytes(text)));
const lease = constantFrom(1n, 2n);
const queue = constantFrom(...QUEUES, ...QUEUES, `${EVERY_TENANT}queue:jobs/`);
const name = constantFrom("", "a", LONG_NAME);
const backoff = record({
  pausesMs: constantFrom([], [], [0], [15], Array(100).fill(0)),
});
const message = record({
  queue,
  value,
  id: name,
  orderingKey: name,
  traceParent: name,
  delayMs: constantFrom(0, 0, 15),
  backoff: fc.option(backoff, { freq: 8 }),
  timeoutMs: constantFrom(undefined, undefined, 15),
  rerun: fc.boolean(),
  keysIfUndelivered: constantFrom([], ["x", "y", "z".repeat(2048)], ["x", "y"]),
}).map(({ queue, keysIfUndelivered: keys, ...rest }) =>
  enqueue(queue, {
    ...rest,
    rerun: rest.rerun && rest.id !== "",
    keysIfUndelivered: queue === DENO_KV_QUEUE ? keys : [],
  })
);
const errorText = constantFrom("", "no", "€".repeat(LARGE_BYTES / 3));
const failure = record({
  name: errorText,
  message: errorText,
  stack: errorText,
});
/** The fields of `finish` and `report` that `withHeldMessages` replaces with a running message. */
const held = { queue, lease, id: constant(""), delivery: constant(0) };
const progress = constantFrom(
  undefined,
  new Uint8Array(1),
  new Uint8Array(LIMITS.messageProgressBytesMax),
);
const scheduleName = constantFrom("s", "s".repeat(LIMITS.scheduleNameBytesMax));
const v8Value = constantFrom(1n, 2n ** 4000n).map((number) => ({
  encoding: "v8" as const,
  data: new Uint8Array(serialize(number)),
}));
const v8Bound = fc.oneof(constant(bytes("")), v8Value.map(({ data }) => data));
const put = puts({ key, value, lease: constantFrom(0n, 0n, 1n) });

type Kinds<Some extends { type: string }> = {
  readonly [Kind in Some as Kind["type"]]: fc.Arbitrary<Some>;
};

/** The compiler rejects an operation that has no line here. */
const OPERATIONS: Omit<Kinds<Operation>, "transact"> = {
  changeMessages: fc.oneof(
    record({
      type: constant("changeMessages"),
      queue,
      action: constantFrom("cancel", "drop", "retry"),
      id: constant(""),
      allThrough: constant(2 ** 40),
    }),
    record({
      type: constant("changeMessages"),
      queue,
      action: constantFrom("runSchedule", "promote"),
      id: scheduleName,
      allThrough: constant(0),
    }),
  ),
  configureQueue: record({
    type: constant("configureQueue"),
    queue,
    isPaused: constantFrom(undefined, false, false, true),
    rateLimit: constantFrom(
      null,
      null,
      { count: 0, perMs: 0 },
      { count: 2, perMs: 100 },
    ),
    defaults: fc.oneof(constant(null), record({ backoff: fc.option(backoff) })),
    keep: constantFrom(null, { ageMs: 0, bytes: 0 }, KEEP, KEEP),
  }),
  delete: deletions(range),
  enqueue: message,
  finish: fc.oneof(
    record({
      type: constant("finish"),
      ...held,
      errors: constant([]),
      result: fc.option(value, { nil: undefined, freq: 2 }),
    }),
    fc.tuple(
      record({
        type: constant("finish" as const),
        ...held,
        errors: fc.array(failure, { minLength: 1, maxLength: 2 }),
      }),
      constantFrom({}, {}, { giveUp: true }, { retryAfterMs: 15 }),
    ).map(([failed, choice]) => ({ ...failed, ...choice })),
  ),
  get: key.map(get),
  list: constant(list()),
  modify: fc.tuple(
    record({
      type: constant("modify" as const),
      key,
      encoding: constant("decimal" as const),
      lease: constantFrom(undefined, 0n, 1n),
      returnPrevious: fc.boolean(),
    }),
    fc.oneof(
      record({ function: constantFrom("set", "append"), operand: value }),
      record({
        function: constantFrom("add", "min", "max"),
        operand: constant(bytes("9")),
      }),
      record({
        function: constantFrom("keep", "touch"),
        operand: constant(bytes("")),
      }),
    ),
  ).map(([target, change]) => ({ ...target, ...change })),
  put,
  query: constant(
    indexQuery({ prefix: "", name: "n", fields: [], unique: false }),
  ),
  range: rangeReads(range, fc.nat(2)),
  rename: record({ type: constant("rename"), from: key, to: key }),
  report: record({ type: constant("report"), ...held, progress }),
  schedule: fc.tuple(
    message,
    scheduleName,
    constantFrom(
      { everyMs: 0, cron: "" },
      { everyMs: LIMITS.scheduleEveryMsMin, cron: "" },
      { everyMs: 0, cron: "0 0 * * *" },
    ),
  ).map(([message, name, timing]) => ({
    type: "schedule",
    message: { ...message, id: "", delayMs: 0, rerun: false },
    name,
    timeZone: "",
    pileUp: true,
    ...timing,
  })),
  setCapacity: record({
    type: constant("setCapacity"),
    queue,
    lease,
    capacity: constant({ version: 1, credits: 1, tenantCredits: 1 }),
  }),
  stopListening: record({
    type: constant("stopListening"),
    startedDeliveries: constantFrom(
      [],
      Array.from({ length: 50 }, (_, at) => at),
    ),
    queue,
    lease,
    leave: fc.boolean(),
  }),
};

const RESTORE = { id: "r", databases: [], users: [], secret: "", quota: null };

const index = constantFrom(
  { prefix: "", name: "n", fields: ["n"], unique: true },
  { prefix: "", name: "tags", fields: ["tags", "text"], unique: false },
  { prefix: "k", name: "tags", fields: ["tags"], unique: false },
);

/** The compiler rejects a command that has no line here. */
const COMMANDS: Kinds<Request> = {
  advanceIndexes: constant({ type: "advanceIndexes" }),
  split: constant({
    type: "split",
    cut: 1,
    child: 1,
    group: "g2",
    founders: [],
  }),
  expire: constant({ type: "expire" }),
  trimShard: constant({ type: "trimShard", shardsMin: 2 }),
  revert: record({
    type: constant("revert"),
    transaction: record({
      compares: constant([]),
      then: fc.array(put, { maxLength: 1 }),
      else: constant([]),
    }),
  }),
  undo: record({
    type: constant("undo"),
    revision: fc.integer({ min: 2, max: 9 }),
    keys: fc.array(put, { maxLength: 1 }),
  }),
  createIndexes: record({
    type: constant("createIndexes"),
    indexes: fc.array(index, { minLength: 1, maxLength: 2 }),
  }),
  deleteMatches: record({
    type: constant("deleteMatches"),
    all: constant(true),
    range: record({ index, equals: constantFrom([], ["1"]) }),
  }),
  noteCheck: record({
    type: constant("noteCheck"),
    index,
    upgrades: constant(1),
    revision: constant(0),
  }),
  dropIndex: record({ type: constant("dropIndex"), index }),
  enqueue: message,
  eraseTenant: constant({ type: "eraseTenant", tenant: "denokv" }),
  closeTenant: constant({ type: "closeTenant", tenant: "denokv" }),
  reopenTenant: constant({ type: "reopenTenant", tenant: "denokv" }),
  atomicWrite: record({
    type: constant("atomicWrite"),
    database: constant("d"),
    checks: constant([]),
    mutations: fc.array(
      fc.oneof(
        record({
          type: constantFrom("set", "setSuffixed"),
          key,
          value: v8Value,
          expireAtMs: constant(0),
        }),
        record({ type: constant("delete"), key }),
        record({ type: constantFrom("min", "max"), key, value: v8Value }),
        record({
          type: constant("sum"),
          key,
          value: v8Value,
          min: v8Bound,
          max: v8Bound,
          clamp: constant(true),
        }),
      ),
      { maxLength: 2 },
    ),
    enqueues: fc.array(message, { maxLength: 1 }),
  }),
  changeCatalogue: record({
    type: constant("changeCatalogue"),
    change: catalogueChanges({
      database: constant("d1"),
      host: constantFrom("n1", "n2", "n".repeat(LARGE_BYTES)),
      group: constant("g1"),
      member: constantFrom("n1/1", "n2/1"),
      number: fc.nat(2),
    }),
  }),
  changeUsers: record({
    type: constant("changeUsers"),
    change: userChanges(constant("ann")),
  }),
  compact: record({
    type: constant("compact"),
    revision: fc.nat(20),
    raise: constant(false),
  }),
  delete: deletions(range),
  endSessions: constant({ type: "endSessions", clients: ["c"] }),
  refuse: constant({ type: "refuse", code: "QUOTA_EXCEEDED", message: "" }),
  grant: record({ type: constant("grant"), lease, ttlMs: constant(1000) }),
  identify: constant({ type: "identify", clusterId: "c" }),
  keepAlive: record({ type: constant("keepAlive"), lease }),
  listen: record({
    type: constant("listen"),
    stream: constant(1),
    request: record({
      queue,
      lease,
      ttlMs: constant(1000),
      concurrency: constant(2),
      prefetch: constantFrom(0, 2),
      holder: name,
    }),
  }),
  pauseListener: record({
    type: constant("pauseListener"),
    queue,
    lease,
    stream: constant(1),
    sentThrough: constant(0),
  }),
  planSchedules: constant({ type: "planSchedules", occurrences: [] }),
  put,
  // After the step `begin`, the store would refuse all other requests. So a whole restore has a
  // test of its own.
  restore: constant({
    type: "restore",
    step: {
      ...RESTORE,
      type: "load",
      block: 0,
      value: encodeVersions([]),
      leases: [],
      messages: [],
    },
  }),
  revoke: record({ type: constant("revoke"), lease }),
  transact: transactions(
    record({ key, relation: constant("equal"), version: fc.nat(1) }),
    {
      operation: fc.oneof(...Object.values(OPERATIONS)),
      comparesMax: 1,
      operationsMax: 2,
    },
  ),
};

const request = fc.oneof(
  ...Object.values(COMMANDS),
  ...Object.values(OPERATIONS).map((kind) =>
    kind.map((operation) => transact(operation))
  ),
  // A job only reports or ends after an enqueue and a listen, so these requests come more often.
  { weight: 3, arbitrary: COMMANDS.listen },
  {
    weight: 18,
    arbitrary: fc.oneof(
      OPERATIONS.enqueue,
      OPERATIONS.finish,
      OPERATIONS.report,
    )
      .map((operation) => transact(operation)),
  },
);

/** Makes each `finish` and `report` name a running message, if there is one. */
function withHeldMessages(request: Request, store: Store): Request {
  if (request.type !== "transact") return request;
  const [held] = QUEUES.flatMap((queue) =>
    [1n, 2n].flatMap((lease) =>
      store.queues.deliveries(queue, lease, { after: 0, bytesMax: 0 }).messages
        .map(({ id, delivery }) => ({ queue, id, delivery, lease }))
    )
  );
  const then = request.then.map((operation) =>
    operation.type === "finish" || operation.type === "report"
      ? { ...operation, ...held }
      : operation
  );
  return { ...request, then };
}

// ---------------------------------------------------------------- weighing

/**
 * Lists the bodies and the notes of messages that are written. A note replaces the message's
 * previous note and leaves no history, so only its growth counts.
 */
class MeteredMessageRows extends FakeMessageRows {
  written: { part: MessagePart; bytes: number }[] = [];
  readonly #noteBytes = new Map<number, number>();

  override putPart(number: number, part: MessagePart, data: Uint8Array): void {
    super.putPart(number, part, data);
    const replacedBytes = part === "note" ? this.#noteBytes.get(number) : 0;
    if (part === "note") this.#noteBytes.set(number, data.length);
    const bytes = data.length - (replacedBytes ?? 0);
    if (bytes > 0) this.written.push({ part, bytes });
  }
}

/** Rows that list what is written to them. */
class MeteredRows extends FakeRows {
  override readonly messages = new MeteredMessageRows();
  versions: VersionRow[] = [];
  settings: SettingRow[] = [];

  override appendVersion(row: VersionRow): void {
    super.appendVersion(row);
    this.versions.push({ ...row, value: row.value.slice() });
  }

  override putSetting(row: SettingRow): void {
    super.putSetting(row);
    this.settings.push(row);
  }
}

function bytesOf(rows: readonly VersionRow[]): number {
  return rows.reduce((sum, row) => sum + row.key.length + row.value.length, 0);
}

/** The letter that says what a key of a queue holds; undefined for other keys. */
function kindOf(key: string): string | undefined {
  return isQueueKey(key) ? key[baseOfKey(key).length] : undefined;
}

/** A store that checks the rows of each request against its footprint. */
class WeighedStore {
  readonly #rows = new MeteredRows();
  readonly store = loadStore(this.#rows, EMPTY_STATE, LIMITS);
  /** The kinds of the keys of queues that were written, to show what the requests have reached. */
  readonly kinds = new Set<string | undefined>();
  /** What the footprints of messages have announced for `keysIfUndelivered`, and is unwritten. */
  #undeliveredBytes = 0;
  #timeMs = 1;

  /** The size of the stored sessions. */
  get sessionBytes(): number {
    return this.#rows.sessions.all().reduce(
      (sum, { data }) => sum + data.length,
      0,
    );
  }

  /** Applies a log entry. Returns the versions that it has written, and the outcomes. */
  apply(
    requests: readonly Request[],
    isFull: boolean,
    writeIds: readonly WriteId[] = [],
  ) {
    const rows = this.#rows;
    [rows.versions, rows.settings, rows.messages.written] = [[], [], []];
    const commands = requests.map((request, id) => (
      {
        origin: 1,
        id,
        caller: ANONYMOUS,
        writeId: writeIds[id] ?? null,
        request,
      }
    ));
    const timeMs = this.#timeMs;
    const { results } = applyAtOnce(this.store, {
      index: this.store.appliedIndex + 1,
      term: 1,
      batch: { timeMs, wallTimeMs: timeMs, commands, isFull },
    });
    for (const { key } of rows.versions) this.kinds.add(kindOf(key));
    const outcomes = results.map(({ result }) => outcome(result));
    return { versions: rows.versions, outcomes };
  }

  /** Lets time pass. Without room, delays, timers and expiries may only write small records. */
  wait(ms: number, isFull: boolean): void {
    this.#timeMs += ms;
    const { versions } = this.apply([], isFull);
    if (!isFull) return;
    for (const row of versions) {
      assertLessOrEqual(bytesOf([row]), RECORD_BYTES_MAX);
    }
    assertEquals(this.#messageBytes, 0, "A timer adds to the messages");
  }

  /** What the last log entry has written to messages, apart from heads and small notes. */
  get #messageBytes(): number {
    return this.#rows.messages.written
      .filter(({ part, bytes }) => part === "body" || bytes > RECORD_BYTES_MAX)
      .reduce((sum, { bytes }) => sum + bytes, 0);
  }

  check(request: Request, footprint: Footprint, isFull: boolean): void {
    const allowedBytes = largestSum(
      footprint,
      (access) => this.#allowedBytes(access, isFull),
    );
    const leasesBefore = this.store.usage.metrics.leases;
    const growthOf = predicted(this.store.usage.indexGrowth(footprint));
    const { versions: all } = this.apply([request], isFull);
    const ofIndexes = all.filter(({ key }) => isIndexKey(key));
    if (request.type === "advanceIndexes") checkIndexStep(ofIndexes, isFull);
    else checkIndexGrowth(ofIndexes, footprint, growthOf);
    const versions = all.filter(({ key }) => !isIndexKey(key));
    const accesses = accessesOf(footprint);
    const weighed = versions.filter((row) => {
      assert(accesses.some((access) => covers(access, row)), row.key);
      // The reserve of the disk has room for a delete of each key.
      if (row.version === 0) return false;
      if (row.key === commitKey("d") && !isFull) return false;
      if (!isUnannounced(row.key, { footprint, isFull })) return true;
      assertLessOrEqual(bytesOf([row]), RECORD_BYTES_MAX, "A record is large");
      return false;
    });
    const undelivered = weighed.filter(({ key }) =>
      /^denokv\/d\/[xyz]/.test(key)
    );
    assert(!isFull || undelivered.length === 0, "A value is multiplied");
    const writtenBytes = bytesOf(weighed) - bytesOf(undelivered) +
      this.#messageBytes;
    assertLessOrEqual(writtenBytes, allowedBytes, "It exceeds its footprint");
    if (accesses.some(({ type }) => type === "useDenoKv")) {
      this.#undeliveredBytes += allowedBytes - writtenBytes;
    }
    this.#undeliveredBytes -= bytesOf(undelivered);
    assert(this.#undeliveredBytes >= 0, "keysIfUndelivered weren't announced");
    if (growsStore(footprint)) return;
    for (const { name, data } of this.#rows.settings) {
      assertLessOrEqual(name.length + data.length, RECORD_BYTES_MAX);
    }
    const newLeases = this.store.usage.metrics.leases - leasesBefore;
    assertLessOrEqual(newLeases, Number(request.type === "listen"));
  }

  #allowedBytes(access: Access, isFull: boolean): number {
    if (access.type === "useQueue") {
      const { queue, addsMessage, runsSchedule = "" } = access;
      const copied = this.store.keys.valueBytesOf(runsSchedule) +
        (addsMessage ? this.store.queues.settingsBytes(queue) : 0);
      return access.addedBytes + copied +
        (isFull ? 0 : access.optionalBytes ?? 0);
    }
    if (access.type !== "store") return 0;
    const from = access.rewritesValue ? access.key : access.from;
    const keptBytes = from === undefined
      ? 0
      : this.store.keys.valueBytesOf(from);
    return access.key.length + access.valueBytes + keptBytes +
      VALUE_SLACK_BYTES;
  }
}

/**
 * True for a key that a request may write without announcing its size: a listener, or the settings
 * and the declaration of a queue that is only paused or resumed.
 */
function isUnannounced(
  key: string,
  { footprint, isFull }: { footprint: Footprint; isFull: boolean },
): boolean {
  const kind = kindOf(key);
  if (kind !== KIND.settings && kind !== KIND.declared) {
    return kind === KIND.listener;
  }
  // A put in the same transaction grows the store, but doesn't announce the settings either.
  return isFull ||
    !accessesOf(footprint).some((access) =>
      access.type === "useQueue" &&
      access.addedBytes + (access.optionalBytes ?? 0) > 0
    );
}

const ENTRIES = prefixRange(bookkeepingKey("indexEntry", ""));

function isIndexKey(key: string): boolean {
  return INDEX_KEYS.some((keys) => isWithin(keys, key));
}

/** The new entries among the rows of indexes. Each other row must be a delete, or be small. */
function entriesAmong(rows: readonly VersionRow[]): VersionRow[] {
  const written = rows.filter(({ version }) => version > 0);
  for (const row of written.filter(({ key }) => !isWithin(ENTRIES, key))) {
    assertLessOrEqual(bytesOf([row]), 2 * RECORD_BYTES_MAX);
  }
  return written.filter(({ key }) => isWithin(ENTRIES, key));
}

/** Compares the index entries that a request has written with the predicted growth. */
function checkIndexGrowth(
  rows: readonly VersionRow[],
  footprint: Footprint,
  growthOf: GrowthOf,
): void {
  const predicted = (field: keyof Growth) =>
    largestSum(footprint, (access) => Math.max(0, growthOf(access)[field]));
  const entries = entriesAmong(rows);
  const deleted = rows.filter(({ version }) => version === 0);
  assertLessOrEqual(entries.length, predicted("added"));
  assertLessOrEqual(bytesOf(entries), predicted("addedBytes"));
  assertLessOrEqual(entries.length - deleted.length, predicted("net"));
  assert(entries.length === 0 || growsStore(footprint), "It needs room");
}

/** A step of a build has a bounded size, and without room it adds no entry. */
function checkIndexStep(rows: readonly VersionRow[], isFull: boolean): void {
  const bytesMax = STEP.entryBytes + LIMITS.indexBytesPerRecordMax;
  assertLessOrEqual(bytesOf(entriesAmong(rows)), isFull ? 0 : bytesMax);
}

/** True if an access announces a change of the row's key. */
function covers(access: Access, { key, version }: VersionRow): boolean {
  const isOfQueue = isQueueKey(key) || key.startsWith("denokv/d/");
  switch (access.type) {
    case "store":
      // The footprint of `setSuffixed` has a placeholder for the end of the key.
      return key.startsWith(access.key.replace(/\xff+$/, "")) ||
        (version === 0 && key === access.from);
    case "delete":
      return version === 0 && isWithin(access.range, key);
    case "revokeLease":
      return version === 0 || isOfQueue;
    case "useQueue":
      return isOfQueue;
    case "useDenoKv":
      return key === commitKey(access.database);
    default:
      return access.type === "administer" && isQueueKey(key);
  }
}

/** Null for an invalid request, which never gets into the log. */
function footprintOf(request: Request): Footprint | null {
  try {
    return checkRequest(request, LIMITS);
  } catch (error) {
    if (error instanceof DkvError) return null;
    throw error;
  }
}

// ---------------------------------------------------------------- tests

Deno.test("footprints: every request writes within its footprint, also without room", async () => {
  const step = record({
    request,
    waitMs: constantFrom(0, 0, 10, 200),
    isFull: constantFrom(false, false, true),
  });
  const kinds = new Set<string | undefined>();
  const steps = fc.array(step, { maxLength: 60, size: "max" });
  const property = fc.property(steps, (steps) => {
    const weighed = new WeighedStore();
    for (const { waitMs, isFull, ...step } of steps) {
      weighed.wait(waitMs, isFull);
      const request = withHeldMessages(step.request, weighed.store);
      const footprint = footprintOf(request);
      if (footprint === null || (isFull && growsStore(footprint))) continue;
      weighed.check(request, footprint, isFull);
      const need = spaceNeedOf(footprint);
      if (need === "free" || need === "reserved" || isCompound(request)) {
        continue;
      }
      // A full disk accepts this request, so repeating it must not add to the history.
      assertEquals(weighed.apply([request], true).versions, []);
    }
    for (const kind of weighed.kinds) kinds.add(kind);
  });
  await fc.assert(property, runs(200));
  const missed = Object.values(KIND).filter((kind) => !kinds.has(kind));
  assertEquals(missed, [], "The requests must write every kind of key");
});

Deno.test("footprints: a modify that keeps a large value counts that value", () => {
  const changes = [
    { function: "touch", operand: bytes(""), lease: 1n },
    { function: "keep", operand: bytes(""), lease: 1n },
    { function: "append", operand: bytes("7") },
  ] as const;
  for (const change of changes) {
    const weighed = new WeighedStore();
    const large = putRequest("a", "7".repeat(LARGE_BYTES));
    weighed.apply([grant(1n, 1000), large], false);
    const request = transact(atomic("a", "", change));
    weighed.check(request, footprintOf(request)!, false);
    assertEquals(weighed.store.keys.get("a", 0)?.version, 2);
  }
});

Deno.test("footprints: records, builds and drops write within their footprints, and a delete of all within the reserve", async () => {
  const { createIndexes, dropIndex, advanceIndexes, deleteMatches } = COMMANDS;
  const { modify, rename } = OPERATIONS;
  const putRecord = fc.tuple(key, constantFrom(...RECORDS))
    .map(([key, text]) => putRequest(key, text));
  const write = fc.oneof(
    { weight: 4, arbitrary: putRecord },
    { weight: 3, arbitrary: fc.oneof(modify, rename) },
    key.map(del),
  );
  const step = record({
    request: fc.oneof(
      createIndexes,
      createIndexes,
      dropIndex,
      advanceIndexes,
      deleteMatches,
      {
        weight: 9,
        arbitrary: fc.array(write, { minLength: 1, maxLength: 2 })
          .map((operations) => transact(...operations)),
      },
    ),
    isFull: constantFrom(false, false, true),
  });
  // These records sort before all other keys, and have more entries than a step builds or drops. So
  // the requests also meet records that a build hasn't reached.
  const tags = Array.from({ length: 900 }, (_, at) => at);
  const older = ["0", "1", "2", "3", "4"]
    .map((key) => putRequest(key, JSON.stringify({ tags })));
  const steps = fc.array(step, { maxLength: 40, size: "max" });
  const isLarge = constantFrom(false, false, false, false, true);
  const property = fc.property(steps, isLarge, (steps, isLarge) => {
    const weighed = new WeighedStore();
    if (isLarge) weighed.apply(older, false);
    for (const { request, isFull } of steps) {
      const footprint = footprintOf(request);
      if (footprint === null || (isFull && growsStore(footprint))) continue;
      weighed.check(request, footprint, isFull);
    }
    const all = delRange({ start: "", end: "z" });
    const { outcomes } = weighed.apply([all], true);
    assertEquals(outcomes, ["ok"]);
  });
  await fc.assert(property, runs(60));
});

/** True for a transaction whose repetition may have other work to do, such as another branch. */
function isCompound(request: Request): boolean {
  return request.type === "transact" &&
    (request.else.length > 0 || request.then.length > 1 ||
      request.compares.length > 0 ||
      request.then.some(({ type }) => type === "transact"));
}

Deno.test("footprints: without room, a queue can be paused and resumed, but pausing creates no queue", () => {
  const weighed = new WeighedStore();
  weighed.apply([transact(enqueue("queue:old/"))], false);
  const unset = { rateLimit: null, defaults: null, keep: null };
  const configure = (queue: string, isPaused: boolean) =>
    transact({ type: "configureQueue", queue, isPaused, ...unset });
  const requests = ["queue:old/", "queue:new/"]
    .flatMap((queue) => [configure(queue, true), configure(queue, false)]);
  assertEquals(
    weighed.apply(requests, true).outcomes,
    ["ok", "ok", "QUOTA_EXCEEDED", "ok"],
  );
  assertEquals([...weighed.store.queues.names()], ["queue:old/"]);
});

Deno.test("footprints: without room, unconfirmed results take little space, and clients go on", () => {
  const weighed = new WeighedStore();
  weighed.apply([putRequest("a", "v".repeat(900))], false);
  /** Sends transactions that only read, and whose results the client never confirms. */
  const send = (client: string, isFull: boolean) => {
    const writeIds = Array.from(
      { length: 3000 },
      (_, at) => ({ client, sequence: at + 1, doneBelow: 1 }),
    );
    const reads = writeIds.map(() => transact(get("a")));
    return weighed.apply(reads, isFull, writeIds).outcomes;
  };
  assertEquals(new Set(send("c", true)), new Set(["ok", "OVERLOADED"]));
  assertEquals(send("d", true).slice(0, 2), ["ok", "OVERLOADED"]);
  assertLessOrEqual(weighed.sessionBytes, 1.1 * MIB);
  assertEquals(new Set(send("e", false)), new Set(["ok"]));
});

Deno.test("footprints: a restore writes what its steps carry, and a full disk can still cancel it", async () => {
  const version = record({ key, value });
  const blocks = fc.array(fc.array(version, { minLength: 1, maxLength: 3 }));
  const property = fc.property(blocks, fc.boolean(), (blocks, isCancelled) => {
    const weighed = new WeighedStore();
    /** Applies a step, and returns the bytes of the versions that it has written. */
    const run = (step: RestoreStep, need: SpaceNeed) => {
      const request = { type: "restore", step } as const;
      assertEquals(spaceNeedOf(checkRequest(request, LIMITS)), need);
      const { versions, outcomes } = weighed.apply([request], need === "none");
      assertEquals(outcomes, ["ok"]);
      return bytesOf(versions);
    };
    assertEquals(run({ ...RESTORE, type: "begin", revision: 1000 }, "free"), 0);
    let revision = 1;
    for (const [block, entries] of blocks.entries()) {
      const value = encodeVersions(entries.map((entry) => ({
        ...entry,
        type: "put",
        revision: ++revision,
        createRevision: 2,
        version: 1,
        lease: 0n,
      })));
      const load = {
        ...RESTORE,
        type: "load",
        block,
        value,
        leases: [],
        messages: [],
      } as const;
      const carriedBytes = entries.reduce(
        (sum, { key, value }) => sum + key.length + value.length,
        0,
      );
      assertEquals(run(load, "free"), carriedBytes);
      assertEquals(run(load, "free"), 0, "A repeated step writes again");
    }
    const endBytes = isCancelled
      ? run({ ...RESTORE, type: "cancel" }, "none")
      : run({ ...RESTORE, type: "commit", blocks: blocks.length }, "free");
    assertEquals(endBytes, 0);
    const keys = new Set(blocks.flat().map(({ key }) => key));
    assertEquals(weighed.store.usage.metrics.keys, isCancelled ? 0 : keys.size);
  });
  await fc.assert(property, runs(30));
});

Deno.test("footprints: a job keeps its whole error, but without room only the beginning", () => {
  const error = { name: "Error", message: "x".repeat(500), stack: "at a" };
  for (const isFull of [false, true]) {
    const weighed = new WeighedStore();
    const [queue = "", lease] = [QUEUES[0], 1n] as const;
    const listener = { queue, lease, ttlMs: 1000, concurrency: 1, holder: "" };
    weighed.apply([
      transact(enqueue(queue, { backoff: { pausesMs: [] } })),
      { type: "listen", request: listener, stream: 1 },
    ], false);
    const { id, delivery } = messagesIn(weighed.store, "running", queue)[0]!;
    const held = { queue, lease, id, delivery };
    const errors = [error, error];
    weighed.apply([transact({ type: "finish", ...held, errors })], isFull);
    assertEquals(
      messagesIn(weighed.store, "dead", queue)[0]?.errors,
      isFull ? [{ ...error, message: "x".repeat(160), stack: "" }] : errors,
    );
  }
});

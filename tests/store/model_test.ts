import { ANONYMOUS } from "../../store/users/caller.ts";
import { assertEquals, assertGreater, assertThrows } from "@std/assert";
import { serialize } from "node:v8";
import * as fc from "fast-check";
import "../harness/seed.ts";
import { plain } from "../harness/bytes.ts";
import type { AtomicWriteRequest, Request } from "../../store/command.ts";
import type {
  Compare,
  Entry,
  Operation,
  Range,
} from "../../proto/generated/kvstore.ts";
import { isBookkeeping } from "../../proto/formats/bookkeeping.ts";
import { IndexMemory } from "../../store/lsm/memory.ts";
import { DkvError } from "../../base/errors.ts";
import { atOnce } from "../../store/budgets/maybe_steps.ts";
import { EMPTY_STATE, type Rows, type Store } from "../../store.ts";
import {
  catalogueChanges,
  deletions,
  puts,
  rangeReads,
  reads,
  runs,
  transactions,
} from "./arbitrary.ts";
import { CachedFiles } from "./cached_rows.ts";
import { FakeRows, TEST_LIMITS } from "./fake_rows.ts";
import { stamp } from "./denokv_model.ts";
import { listPage } from "./list_page.ts";
import { Model, type ModelEvent } from "./model.ts";
import type { RestoreStep } from "../../proto/generated/entry.ts";
import { shownCatalogue } from "./catalogue/catalogue_model.ts";
import {
  ALL,
  applyOne,
  compact,
  LIST,
  restoreSteps,
  transact,
} from "./requests.ts";
import { applyAtOnce, assertKeyIndex, loadStore } from "../harness/store.ts";
import { tinyMemory } from "./fake_page_rows.ts";

const key = fc.constantFrom("a", "ab", "b", "b\0", "b/c", "c", "\xff");
const bound = fc.constantFrom("", "a", "aa", "b", "b\0", "c", "\xff");
const range: fc.Arbitrary<Range> = fc.oneof(
  key.map((start) => ({ start, end: start + "\0" })),
  fc.record({ start: bound, end: fc.option(bound) }),
);
const lease = fc.constantFrom(0n, 0n, 1n, 2n, 2n ** 62n + 3n);
const bytes = fc.uint8Array({ maxLength: 3 });
/** Includes numbers whose sums overflow, and invalid ones. */
const decimal = fc.oneof(
  fc.constantFrom("0", "1", "-1", "7", "12345"),
  fc.constantFrom(`${2n ** 63n - 1n}`, `${-(2n ** 63n)}`),
  fc.constantFrom("01", "+1", "-0", " 1", "1\n", "1e3", "0x1", `${2n ** 63n}`),
).map((text) => new TextEncoder().encode(text));
const uint64 = fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }).map((number) => {
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setBigUint64(0, number, true);
  return bytes;
});
const value = fc.oneof(bytes, decimal, uint64);
const returnPrevious = fc.boolean();
const ttl = fc.oneof(
  { weight: 3, arbitrary: fc.constant({}) },
  fc.record({ ttlMs: fc.nat(9) }),
);
/** Adds a TTL to some operations without a lease. */
function withTtl<One extends { readonly lease: bigint | undefined }>(
  operation: fc.Arbitrary<One>,
): fc.Arbitrary<One & { readonly ttlMs?: number }> {
  return fc.tuple(operation, ttl).map(([one, ttl]) =>
    one.lease ? one : { ...one, ...ttl }
  );
}
const put = withTtl(puts({ key, value, lease }));
const deletion = deletions(range);
const atomicOperation = withTtl(fc.record({
  type: fc.constant("modify" as const),
  key,
  function: fc.constantFrom(
    "add",
    "add",
    "min",
    "max",
    "append",
    "keep",
    "set",
    "touch",
  ),
  encoding: fc.constantFrom("decimal", "decimal", "uint64le"),
  operand: value,
  lease: fc.option(lease, { nil: undefined }),
  returnPrevious,
})).filter((one) => {
  // The model has no renewals, which change a deadline without a new version.
  const keepsValue = one.function === "keep" || one.function === "touch";
  return !keepsValue || one.returnPrevious || one.ttlMs === undefined;
});
const rename = fc.record({
  type: fc.constant("rename" as const),
  from: key,
  to: key,
});
const operation: fc.Arbitrary<Operation> = fc.oneof(
  put,
  { weight: 2, arbitrary: atomicOperation },
  deletion,
  rename,
  rangeReads(range, fc.nat(8)),
  { weight: 2, arbitrary: reads(key, range) },
);
const compare: fc.Arbitrary<Compare> = fc.tuple(
  fc.record({
    key,
    relation: fc.constantFrom("equal", "notEqual", "less", "greater"),
    end: fc.oneof(fc.constant(undefined), fc.option(bound)),
  }),
  fc.oneof(
    fc.record({ version: fc.nat(8) }),
    fc.record({ createRevision: fc.nat(8) }),
    fc.record({ modRevision: fc.nat(8) }),
    fc.record({ value }),
    fc.record({ lease }),
  ),
).map(([condition, target]) => ({ ...condition, ...target }));
const someLease = fc.constantFrom(1n, 2n, 2n ** 62n + 3n);

/** Replaced by the versionstamp that the key has before the batch. */
const CURRENT = "current";
const denoKvKey = fc.constantFrom("x", "x", "y");
/** Includes numbers whose sums exceed the maximum value size. */
const v8Number = fc.oneof(
  fc.constantFrom<unknown>(0, 1, -1, 3, 2 ** 31, -0.5, NaN, Infinity),
  fc.constantFrom<unknown>(0n, 1n, -1n, 2n ** 64n - 1n, 2n ** 64n),
  fc.constantFrom<unknown>(2n ** 127n, 2n ** 128n - 1n),
).map((one) => new Uint8Array(serialize(one)));
const denoKvValue = fc.oneof(
  {
    weight: 3,
    arbitrary: v8Number.map((data) => ({ encoding: "v8" as const, data })),
  },
  {
    weight: 3,
    arbitrary: uint64.map((data) => ({ encoding: "u64" as const, data })),
  },
  bytes.map((data) => ({ encoding: "bytes" as const, data })),
  fc.constant({
    encoding: "v8" as const,
    data: new Uint8Array(serialize("1")),
  }),
);
const limit = fc.oneof(
  { weight: 2, arbitrary: fc.constant(new Uint8Array(0)) },
  v8Number,
);
const expireAtMs = fc.oneof(fc.constant(0), fc.integer({ min: 1, max: 40 }));
const mutation: fc.Arbitrary<AtomicWriteRequest["mutations"][number]> = fc
  .oneof(
    {
      weight: 2,
      arbitrary: fc.record({
        type: fc.constantFrom(
          "set" as const,
          "set" as const,
          "setSuffixed" as const,
        ),
        key: denoKvKey,
        value: denoKvValue,
        expireAtMs,
      }),
    },
    fc.record({ type: fc.constant("delete" as const), key: denoKvKey }),
    {
      weight: 2,
      arbitrary: fc.record({
        type: fc.constant("sum" as const),
        key: denoKvKey,
        value: denoKvValue,
        min: limit,
        max: limit,
        clamp: fc.boolean(),
      }),
    },
    fc.record({
      type: fc.constantFrom("min" as const, "max" as const),
      key: denoKvKey,
      value: denoKvValue,
    }),
  );
const atomicWrite: fc.Arbitrary<AtomicWriteRequest> = fc.record({
  type: fc.constant("atomicWrite" as const),
  database: fc.constantFrom("d", "d", "d", "e"),
  checks: fc.array(
    fc.record({
      key: denoKvKey,
      versionstamp: fc.oneof(
        { weight: 3, arbitrary: fc.constant(CURRENT) },
        fc.constant(""),
        fc.nat(12).map(stamp),
      ),
    }),
    { maxLength: 2 },
  ),
  mutations: fc.array(mutation, { maxLength: 4 }),
});
/** Writes to the keys of Deno KV through another API. */
const foreignPut = fc.record({
  type: fc.constant("put" as const),
  key: fc.constantFrom("denokv/d/x", "denokv/d/y"),
  value: fc.oneof(bytes, denoKvValue.map(({ data }) => data)),
  lease,
  returnPrevious,
});
/** Most names and epochs are valid. */
const catalogueChange = catalogueChanges({
  database: fc.constantFrom("d1", "d2", "default", "D"),
  host: fc.constantFrom("n1", "n2", "n3", "n4", "n1/7f", "n1/7f/3a"),
  group: fc.constantFrom("g1", "g2", "g3", "default"),
  member: fc.constantFrom("n1/1", "n2/1", "n3/1", "n3/2"),
  number: fc.constantFrom(0, 1, 2, 9, 99, -1),
});
const request: fc.Arbitrary<Request> = fc.oneof(
  {
    weight: 4,
    arbitrary: catalogueChange.map((change) => ({
      type: "changeCatalogue" as const,
      change,
    })),
  },
  { weight: 6, arbitrary: atomicWrite },
  { weight: 1, arbitrary: foreignPut },
  { weight: 5, arbitrary: put },
  { weight: 2, arbitrary: deletion },
  {
    weight: 2,
    arbitrary: fc.oneof(atomicOperation, rename).map((one) => transact(one)),
  },
  {
    weight: 3,
    arbitrary: transactions(compare, {
      operation,
      comparesMax: 2,
      operationsMax: 4,
    }),
  },
  fc.record({
    type: fc.constant("grant" as const),
    lease: someLease,
    ttlMs: fc.nat(9),
  }),
  fc.record({
    type: fc.constantFrom("revoke" as const, "keepAlive" as const),
    lease: someLease,
  }),
  fc.record({
    type: fc.constant("compact" as const),
    revision: fc.nat(40),
    raise: fc.boolean(),
  }),
  fc.record({
    type: fc.constantFrom(
      "eraseTenant" as const,
      "closeTenant" as const,
      "reopenTenant" as const,
    ),
    tenant: fc.constantFrom("b", "denokv"),
  }),
);

type Action =
  | {
    readonly type: "batch";
    readonly afterMs: number;
    readonly requests: readonly Request[];
  }
  | { readonly type: "empty" | "reload" }
  | { readonly type: "slice"; readonly rows: number };

const action: fc.Arbitrary<Action> = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({
      type: fc.constant("batch" as const),
      afterMs: fc.nat(4),
      requests: fc.array(request, { maxLength: 4 }),
    }),
  },
  fc.record({ type: fc.constantFrom("empty" as const, "reload" as const) }),
  fc.record({
    type: fc.constant("slice" as const),
    rows: fc.integer({ min: 1, max: 6 }),
  }),
);

/** Converts byte arrays to arrays of numbers, and removes error messages. */
function comparable(value: unknown): unknown {
  return plain(value, "message");
}

/** A few appends exceed the maximum value size. */
const LIMITS = { ...TEST_LIMITS, valueBytesMax: 24 };

/** Replaces the placeholders for current versionstamps. */
function withStamps(
  request: Request,
  now: ReadonlyMap<string, Entry>,
): Request {
  if (request.type !== "atomicWrite") return request;
  const { database } = request;
  const checks = request.checks.map(({ key, versionstamp }) => {
    const entry = now.get(`denokv/${database}/${key}`);
    const current = entry === undefined ? "" : stamp(entry.modRevision);
    return {
      key,
      versionstamp: versionstamp === CURRENT ? current : versionstamp,
    };
  });
  return { ...request, checks };
}

/**
 * A store with its model, and a twin that applies the same log but is never reloaded, never
 * removes rows, and has so much memory that it never merges its key index.
 */
class Pair {
  readonly model = new Model(LIMITS);
  readonly rows: Rows;
  store: Store;
  readonly twin = loadStore(
    new FakeRows(new IndexMemory()),
    EMPTY_STATE,
    LIMITS,
  );
  #timeMs = 0;

  constructor(rows: Rows = new FakeRows(tinyMemory())) {
    this.rows = rows;
    this.store = loadStore(rows, EMPTY_STATE, LIMITS);
  }

  perform(action: Action): void {
    switch (action.type) {
      case "batch":
        this.#timeMs += action.afterMs;
        return this.#batch(action.requests);
      case "empty": {
        this.model.tick(this.#timeMs);
        return this.#apply(null, []);
      }
      case "reload": {
        const before = this.store.state;
        this.store = loadStore(this.rows, before, LIMITS);
        return assertEquals(this.store.state, before);
      }
      case "slice":
        this.store.compactor.removeCompacted(action.rows);
        return;
    }
  }

  #batch(requests: readonly Request[]): void {
    this.model.tick(this.#timeMs);
    this.model.wallTimeMs = this.#timeMs;
    if (requests.length === 0) this.model.expireKeys();
    const { now } = this.model;
    const resolved = requests.map((request) => withStamps(request, now));
    const expected = resolved.map((request) => {
      this.model.expireKeys();
      return this.model.apply(request);
    });
    this.#apply(resolved, expected);
  }

  #apply(requests: readonly Request[] | null, expected: unknown[]): void {
    const from = this.store.revision;
    const index = this.store.appliedIndex + 1;
    // Every other entry changes sessions, too.
    const commands = requests?.map((request, id) => {
      const doneBelow = Math.max(0, index - 4);
      const writeId = index % 2 === 0
        ? null
        : { client: `c${id}`, sequence: index, doneBelow };
      return { origin: 1, id, caller: ANONYMOUS, writeId, request };
    });
    const timeMs = this.#timeMs;
    const rules = { closesErasedTenants: true, keepsTenantsClosed: true };
    const stamp = { timeMs, wallTimeMs: timeMs, ...rules };
    const batch = commands ? { ...stamp, commands } : null;
    const applyTo = (store: Store) =>
      applyAtOnce(store, { index, term: 1, batch });
    const { results, events } = applyTo(this.store);
    applyTo(this.twin);
    assertEquals(
      comparable(results.map((one) => one.result)),
      comparable(expected),
    );
    const expectedEvents = this.model.events.filter((event) =>
      event.revision > from
    );
    const found = events.map((event) => ({
      ...event,
      previous: this.store.keys.previousOf(event),
      previousPosition: 0,
    }));
    assertEquals(
      comparable(found),
      comparable(expectedEvents.map(toWatchEvent)),
    );
  }

  check(): void {
    const { model, store, twin } = this;
    assertKeyIndex(store);
    assertEquals(store.revision, model.revision);
    const unremoved = {
      physicalRevision: 0,
      physicalPosition: 0,
      removedDeletes: [],
    };
    assertEquals(
      { ...store.state, ...unremoved },
      { ...twin.state, removedDeletes: [] },
    );
    assertEquals(store.usage.metrics.keys, model.now.size);
    assertEquals(
      comparable(shownCatalogue(store.catalogue)),
      comparable(model.catalogue.shown()),
    );
    for (const [lease, { ttlMs, deadlineMs }] of model.leases) {
      const remainingMs = Math.max(0, deadlineMs - model.timeMs);
      assertEquals(store.timers.leaseInfo(lease), {
        lease,
        ttlMs,
        remainingMs,
      });
      const keys = [...model.now.values()].filter((entry) =>
        entry.lease === lease
      );
      assertEquals(
        [...store.leases.keys(lease)].sort(),
        keys.map((entry) => entry.key).sort(),
      );
    }
    assertEquals(store.usage.metrics.leases, model.leases.size);
    assertEquals([...store.leases.rows()].length, model.leases.size);
    const deadlines = [...model.leases.values()].map((one) => one.deadlineMs);
    assertEquals(
      store.timers.nextLeaseDeadlineMs,
      deadlines.length ? Math.min(...deadlines) : null,
    );
  }

  /** Checks reads at every revision: reads before the compact revision must fail. */
  checkReads(ranges: readonly Range[]): void {
    const { model, store } = this;
    for (let revision = 0; revision <= model.revision; revision++) {
      if (revision !== 0 && revision < model.compactRevision) {
        const error = assertThrows(
          () => store.keys.get("a", revision),
          DkvError,
        );
        assertEquals((error as DkvError).code, "REVISION_COMPACTED");
        continue;
      }
      const keys = model.at(revision);
      for (const key of ["a", "ab", "b", "b\0", "c", "\xff", "none"]) {
        assertEquals(
          comparable(store.keys.get(key, revision)),
          comparable(keys.get(key) ?? null),
        );
      }
      for (const range of ranges) this.#checkList(range, revision);
    }
  }

  #checkList(range: Range, revision: number): void {
    const { model, store } = this;
    for (const limit of [0, 2]) {
      for (const part of [{}, { keysOnly: true }, { reverse: true }]) {
        const options = { ...LIST, revision, limit, ...part };
        const { entries, more } = listPage(store, range, options);
        assertEquals(
          comparable({ entries, more }),
          comparable(model.list(range, options)),
        );
      }
    }
    const count = model.list(range, { ...LIST, revision }).entries.length;
    assertEquals(store.keys.count(range, revision), count);
  }

  /** Checks that history is complete from the compact revision on, with small pages. */
  checkHistory(eventsMax: number): void {
    const { model, store } = this;
    const first = Math.max(1, model.compactRevision);
    const found: unknown[] = [];
    for (let next = first, position = 0; next <= store.revision;) {
      const page = store.eventHistory.page({
        fromRevision: next,
        fromPosition: position,
        range: ALL,
        withPrevious: true,
        noPuts: false,
        noDeletes: false,
        eventsMax,
        bytesMax: Infinity,
        rowsMax: 8 * eventsMax,
      });
      found.push(
        ...page.events.map((event) => ({ ...event, previousPosition: 0 })),
      );
      const isPart = page.throughRevision < next;
      next = page.throughRevision + 1;
      // Without a position, every other page has to search for its first row.
      position = isPart || next % 2 === 0 ? page.nextPosition : 0;
    }
    const expected = model.events.filter((event) =>
      event.revision >= first && !isBookkeeping(event.key)
    )
      .map((event) =>
        toWatchEvent(
          event.revision > model.compactRevision
            ? event
            : { ...event, previous: null },
        )
      );
    assertEquals(comparable(found), comparable(expected));
  }
}

function toWatchEvent(event: ModelEvent): unknown {
  const { type, revision, key, entry, previous } = event;
  const bare: Entry = {
    key,
    value: new Uint8Array(0),
    createRevision: 0,
    modRevision: revision,
    version: 0,
    lease: 0n,
  };
  const cause = event.isExpired && { isExpired: true };
  return { type, ...entry ?? bare, previousPosition: 0, previous, ...cause };
}

/** The property that a store with these rows behaves like the model. */
function followsModel(newRows: () => Rows) {
  return fc.property(
    fc.array(action, { minLength: 5, maxLength: 40 }),
    fc.array(range, { maxLength: 2 }),
    fc.integer({ min: 1, max: 5 }),
    (actions, ranges, eventsMax) => {
      const pair = new Pair(newRows());
      for (const action of actions) {
        pair.perform(action);
        pair.check();
      }
      pair.checkReads([...ranges, ALL]);
      pair.checkHistory(eventsMax);
      pair.perform({ type: "reload" });
      while (pair.store.compactor.removeCompacted(3));
      pair.checkReads(ranges);
      pair.checkHistory(eventsMax);
    },
  );
}

Deno.test("store: behaves like the model, also after reloads and removal of rows", async () => {
  await fc.assert(followsModel(() => new FakeRows(tinyMemory())), runs(200));
});

Deno.test("store: behaves like the model on SQLite, with a tiny cache of values", async () => {
  using files = new CachedFiles(200);
  await fc.assert(followsModel(() => files.open()), runs(30));
  assertGreater(files.hits, 0);
});

Deno.test("store: removes all rows that can't be read anymore", async () => {
  const property = fc.property(
    fc.array(fc.oneof(put, deletion), { minLength: 1, maxLength: 40 }),
    fc.array(fc.nat(40), { maxLength: 4 }),
    (requests, compactions) => {
      const rows = new FakeRows(tinyMemory());
      const pair = new Pair(rows);
      const plainPuts = requests.map((one) =>
        one.type === "put" ? { ...one, lease: 0n } : one
      );
      pair.perform({ type: "batch", afterMs: 0, requests: plainPuts });
      for (const revision of compactions) {
        pair.perform({
          type: "batch",
          afterMs: 0,
          requests: [compact(revision)],
        });
        while (pair.store.compactor.removeCompacted(2));
      }
      const { events, compactRevision } = pair.model;
      const reachable = events.filter((event, i) => {
        if (event.revision >= compactRevision) return true;
        const next = events.find((later, j) =>
          j > i && later.key === event.key
        );
        return event.type === "put" &&
          (next === undefined || next.revision > compactRevision);
      });
      assertEquals(rows.size, reachable.length);
    },
  );
  await fc.assert(property, runs(50));
});

Deno.test("store: a restore yields the model, despite an interrupted one, retries and reloads", async () => {
  const source = fc.array(action, { minLength: 8, maxLength: 30 }).map(
    (actions) => {
      const pair = new Pair();
      for (const action of actions) pair.perform(action);
      return pair;
    },
  );
  const property = fc.property(source, source, fc.nat(), (other, pair, cut) => {
    const rows = new FakeRows(tinyMemory());
    let store = loadStore(rows, EMPTY_STATE, LIMITS);
    const apply = (step: RestoreStep) =>
      applyOne(store, { type: "restore", step }).type;
    const late = restoreSteps(other, { id: "interrupted", revision: 2e14 });
    late.splice(0, 1 + cut % (late.length - 1)).forEach(apply);
    const steps = restoreSteps(pair, { id: "repeated", revision: 2e14 });
    for (const [at, step] of steps.entries()) {
      assertEquals(
        atOnce(store.refusalOf({ type: "read", range: ALL }, ANONYMOUS))?.code,
        "DATABASE_RESTORING",
      );
      assertEquals([step, late[0]!, step].map(apply), [
        "done",
        "error",
        "done",
      ]);
      store.compactor.removeCompacted(2);
      if (at % 4 === cut % 5) store = loadStore(rows, store.state, LIMITS);
    }
    while (store.compactor.removeCompacted(3));
    assertKeyIndex(store);
    const { now, leases } = pair.model;
    assertEquals(
      [rows.size, [...store.leases.rows()].length],
      [now.size, leases.size],
    );
    for (const [key, entry] of now) {
      assertEquals(comparable(store.keys.get(key, 0)), comparable(entry));
    }
    for (const lease of leases.keys()) {
      assertEquals(
        store.timers.leaseInfo(lease),
        pair.store.timers.leaseInfo(lease),
      );
      assertEquals(
        [...store.leases.keys(lease)],
        [...pair.store.leases.keys(lease)],
      );
    }
    assertThrows(() => store.keys.get("a", 2e14 - 1), DkvError, "compacted");
  });
  await fc.assert(property, runs(50));
});

/** What reads and watches show of a shard that has split, against a model of its own keys. */

import { assert, assertEquals, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { Budget } from "../../../base/resources/budget.ts";
import { DkvError } from "../../../base/errors.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { KEYS_PER_STEP } from "../../../base/resources/work.ts";
import {
  INITIAL_WIDTH,
  positionOfLatin1,
} from "../../../proto/formats/shard_layout.ts";
import { EMPTY_STATE, Store } from "../../../store.ts";
import { type Caller, TRUSTED } from "../../../store/users/caller.ts";
import type { Request } from "../../../store/command.ts";
import { childState } from "../../../store/ownership.ts";
import { type Key, rangeAfter, readOf } from "../../../store/range.ts";
import type { Range } from "../../../proto/generated/kvstore.ts";
import { browse, rangeBelow } from "../../../store/reads/browse.ts";
import { HistoryView } from "../../../store/reads/history.ts";
import { View } from "../../../store/reads/view.ts";
import { Watchers, type WatchOptions } from "../../../store/watches/watch.ts";
import { FakeRows, TEST_LIMITS } from "../fake_rows.ts";
import { ALL, applyEntry, del, put } from "../requests.ts";
import { loadStore } from "../../harness/store.ts";

const CUT = INITIAL_WIDTH / 2;
const SPLIT: Request = {
  type: "split",
  cut: CUT,
  child: 1,
  group: "g2",
  founders: [],
};
const TRIM: Request = { type: "trimShard", shardsMin: 2 };
/** The client that hasn't heard of the split, and the client that has. */
const STALE: Caller = { type: "anonymous", knownShards: 1 };
const CURRENT: Caller = { type: "anonymous", knownShards: 2 };
const READ_ALL = { type: "read", range: ALL } as const;

const USERS = ["ann", "bob", "cat", "dan", "eve", "fay", "gus", "hal"];
const KEYS = USERS.flatMap((user) => [user, `${user}/1`, `${user}/2`]);
const isInParent = (key: Key) => positionOfLatin1(key, 1) < CUT;
const OWN = USERS.find(isInParent)!;
const FOREIGN = USERS.find((user) => !isInParent(user))!;

/** What a watcher has received. */
interface Received {
  /** Such as `7 put ann/1`. */
  readonly changes: string[];
  throughRevision: number;
  error: string | null;
}

/** The only shard of a database, with its watchers and a record of all its writes. */
class TestShard {
  readonly rows = new FakeRows();
  store = new Store(this.rows, {
    state: EMPTY_STATE,
    limits: TEST_LIMITS,
    initialShard: {
      range: { base: 1, start: 0, end: INITIAL_WIDTH },
      shardsMin: 1,
    },
  });
  readonly watchers = new Watchers(this.store, {
    watchSliceBytes: 200,
    electionTicksMin: 1,
    tickMs: 50,
    historyMs: 10_000,
    historyRevisionsMax: 100,
  }, new Budget(100));
  readonly writes: { revision: number; key: Key; isPut: boolean }[] = [];
  /** False while entries are skipped, as if a snapshot covered them. */
  isPublishing = true;

  apply(...requests: Request[]): void {
    const { events } = applyEntry(this.store, requests, 0, TRUSTED);
    if (this.isPublishing) this.watchers.publish(events);
  }

  /** Deletes the key if it exists, and else creates it. */
  toggle(key: Key): void {
    const isPut = !this.store.keys.has(key);
    this.apply(isPut ? put(key) : del(key));
    this.writes.push({ revision: this.store.revision, key, isPut });
  }

  trim(): void {
    while (this.store.ownership.shard!.trimCursor !== null) this.apply(TRIM);
  }

  /** The sorted keys that the recorded writes leave at a revision. Trimming doesn't count. */
  keysAt(revision: number): Key[] {
    const keys = new Set<Key>();
    for (const write of this.writes) {
      if (write.revision > revision) break;
      if (write.isPut) keys.add(write.key);
      else keys.delete(write.key);
    }
    return [...keys].sort();
  }

  view(caller: Caller, revision: number): View {
    const filter = this.store.ownership.filterFor(READ_ALL, caller, revision);
    return new View(() => this.store, { revision, filter });
  }

  watch(caller: Caller, options: Partial<WatchOptions> = {}): Received {
    const received: Received = { changes: [], throughRevision: 0, error: null };
    this.watchers.add({
      caller,
      range: ALL,
      fromRevision: 0,
      withPrevious: false,
      noPuts: false,
      noDeletes: false,
      hasRoom: () => true,
      deliver(events, throughRevision) {
        for (const { modRevision, type, key } of events) {
          received.changes.push(`${modRevision} ${type} ${key}`);
        }
        received.throughRevision = throughRevision;
        return true;
      },
      progressed: (revision) => received.throughRevision = revision,
      cancel: ({ code }) => received.error = code,
      ...options,
    });
    return received;
  }

  deliverHistory(): void {
    while (this.watchers.deliverHistory());
  }
}

/** Lists all keys in pages, and checks that `more` is true exactly if another page follows. */
function listAll(view: View, limit: number, reverse: boolean): Key[] {
  const options = { limit, reverse, keysOnly: true, bytesMax: Infinity };
  const keys: Key[] = [];
  for (let range = ALL;;) {
    const { entries, more } = allSteps(view.page(range, options));
    assert(entries.length > 0 || (range === ALL && !more), "an empty page");
    keys.push(...entries.map(({ key }) => key));
    if (!more) return keys;
    range = rangeAfter(range, { entries, reverse });
  }
}

/** Every way to read a view must find exactly these keys. */
function checkView(view: View, expected: readonly Key[]): void {
  assertEquals(listAll(view, 2, false), expected);
  assertEquals(listAll(view, 3, true), expected.toReversed());
  assertEquals(allSteps(view.count(ALL)), expected.length);
  assertEquals(KEYS.filter((key) => view.get(key) !== null), expected);
  const query = { operation: readOf(ALL), at: view.point };
  const { count, pages } = allSteps(view.newReader().select(query));
  assertEquals(count, expected.length);
  assertEquals([...pages()].flat().map(({ key }) => key), expected);
  const tree = allSteps(browse(view, { prefix: "", start: "", search: "" }));
  const inTree = tree.nodes.reduce((sum, node) => sum + node.keys, 0);
  assertEquals(inTree, expected.length);
  for (const user of USERS) {
    assertEquals(
      allSteps(view.count(rangeBelow(`${user}/`))),
      expected.filter((key) => key.startsWith(`${user}/`)).length,
    );
  }
}

/** At every revision, the shard must show the keys that it `owns` now, and only their changes. */
function checkShard(shard: TestShard, owns: (key: Key) => boolean): void {
  const { store } = shard;
  const history = new HistoryView(
    () => store,
    (revision) => store.ownership.filterFor(READ_ALL, CURRENT, revision),
  );
  const writes = shard.writes.filter(({ key }) => owns(key));
  checkView(shard.view(CURRENT, 0), shard.keysAt(Infinity).filter(owns));
  for (let revision = 1; revision <= store.revision; revision++) {
    const then = shard.keysAt(revision).filter(owns);
    checkView(shard.view(CURRENT, revision), then);

    const later = writes.filter((write) => write.revision > revision);
    const now = shard.keysAt(Infinity).filter(owns);
    const query = { range: ALL, fromRevision: revision, toRevision: 0 };
    const { differences } = allSteps(
      history.diff({ ...query, limit: 100, wallMs: 0 }),
    );
    assertEquals(
      differences.map(({ key }) => key),
      KEYS.filter((key) => then.includes(key) !== now.includes(key)),
    );
    const bounds = [revision, store.revision];
    assertEquals(
      allSteps(history.countChanges({ range: ALL, bounds })),
      [new Set(later.map(({ key }) => key)).size],
    );
    assertEquals(
      allSteps(history.lastChange({ range: ALL, revision })),
      writes.findLast((write) => write.revision <= revision)?.revision ?? 0,
    );
  }
}

function changesOf(writes: TestShard["writes"]): string[] {
  return writes.map(({ revision, isPut, key }) =>
    `${revision} ${isPut ? "put" : "delete"} ${key}`
  );
}

function assertWrongShard(call: () => unknown): void {
  assertEquals(assertThrows(call, DkvError).code, "WRONG_SHARD");
}

const keyLists = fc.array(fc.constantFrom(...KEYS), {
  minLength: 4,
  maxLength: 20,
});

Deno.test("split: both shards show only their own keys, at all revisions", async () => {
  const check = (before: Key[], after: Key[], isChild: boolean) => {
    const shard = new TestShard();
    const owns = (key: Key) => isInParent(key) !== isChild;
    for (const key of before) shard.toggle(key);
    shard.apply(SPLIT);
    if (isChild) {
      const state = childState(shard.store.state);
      shard.store = loadStore(shard.rows, state, TEST_LIMITS);
      shard.watchers.replaceStore(shard.store);
    }
    const live = shard.watch(CURRENT);
    const splitRevision = shard.store.revision;
    for (const key of after.filter(owns)) shard.toggle(key);
    checkShard(shard, owns);
    shard.trim();
    checkShard(shard, owns);

    const late = shard.watch(CURRENT, { fromRevision: 1 });
    shard.deliverHistory();
    const writes = shard.writes.filter(({ key }) => owns(key));
    assertEquals(late.changes, changesOf(writes));
    assertEquals(
      live.changes,
      changesOf(writes.filter(({ revision }) => revision > splitRevision)),
    );
    if (isChild) return;
    // A list that began before the split goes on.
    checkView(shard.view(STALE, splitRevision), shard.keysAt(splitRevision));
    assertWrongShard(() => shard.view(STALE, 0));
  };
  await fc.assert(fc.property(keyLists, keyLists, fc.boolean(), check), {
    numRuns: 15,
  });
});

Deno.test("split: a page skips a long run of foreign keys in steps, and is never empty", () => {
  const shard = new TestShard();
  // Braces put a key into the shard of the name between them, wherever the key sorts.
  const run = (prefix: string) =>
    Array.from({ length: 5000 }, (_, n) => put(`${prefix}{${FOREIGN}}${n}`));
  const own = [`b{${OWN}}`, `d{${OWN}}`];
  shard.apply(...["a", "c", "e"].flatMap(run), ...own.map((key) => put(key)));
  shard.apply(SPLIT);
  const view = shard.view(CURRENT, 0);
  assertEquals(listAll(view, 0, false), own);
  assertEquals(listAll(view, 1, true), own.toReversed());
  const options = { limit: 0, reverse: false, keysOnly: true, bytesMax: 1e9 };
  assert([...view.page(ALL, options)].length >= 8, "a step per 1000 keys");
  assert([...view.count(ALL)].length >= 15, "a step per 1000 keys");
});

Deno.test("split: a count across tenants is exact, and scans only until the shard is trimmed", () => {
  const shard = new TestShard();
  const length = 2 * KEYS_PER_STEP;
  for (const user of [OWN, FOREIGN]) {
    shard.apply(...Array.from({ length }, (_, n) => put(`${user}/${n}`)));
  }
  shard.apply(SPLIT);
  const countOf = (range: Range) => shard.view(CURRENT, 0).count(range);
  const pausesOf = (range: Range) => [...countOf(range)].length;
  assert(pausesOf(ALL) >= 3, "the keys of both tenants take four steps");
  assertEquals(pausesOf(rangeBelow(`${OWN}/`)), 0);
  while (shard.store.ownership.shard!.trimCursor !== null) {
    assertEquals(allSteps(countOf(ALL)), length);
    shard.apply(TRIM);
  }
  assertEquals(allSteps(countOf(ALL)), length);
  assertEquals(pausesOf(ALL), 0);
});

for (const isInSnapshot of [false, true]) {
  const how = isInSnapshot ? "a snapshot" : "the log";
  Deno.test(`split: a watch gets all changes up to a split in ${how}, and then ends`, () => {
    const shard = new TestShard();
    let hasRoom = false;
    const stale = shard.watch(STALE);
    const countless = shard.watch({ type: "anonymous" });
    const slow = shard.watch(STALE, {
      fromRevision: 1,
      hasRoom: () => hasRoom,
    });
    const quiet = shard.watch(STALE, { range: rangeBelow("nobody/") });
    const trusted = shard.watch(TRUSTED);
    for (const key of KEYS) shard.toggle(key);
    shard.isPublishing = !isInSnapshot;
    // The split takes effect at the end of its entry, so the put after it counts, too.
    shard.apply(SPLIT, put(`${FOREIGN}/last`));
    const { revision } = shard.store;
    const changes = [
      ...changesOf(shard.writes),
      `${revision} put ${FOREIGN}/last`,
    ];
    shard.toggle(OWN);
    shard.trim();
    if (isInSnapshot) shard.watchers.replaceStore(shard.store);
    shard.deliverHistory();
    assertEquals(slow.error, null, "a slow watch ends only after its changes");
    hasRoom = true;
    const resumed = shard.watch(STALE, { fromRevision: revision });
    shard.deliverHistory();

    const end = { changes, throughRevision: revision, error: "WRONG_SHARD" };
    assertEquals([stale, countless, slow], [end, end, end]);
    assertEquals(quiet, { ...end, changes: [] });
    assertEquals(resumed, { ...end, changes: changes.slice(-1) });
    assertEquals([trusted.error, shard.watchers.size], [null, 1]);
    assertWrongShard(() => shard.watch(STALE));
    // A watch from after the split opens, so that its client learns the id of the history. It ends
    // without any change.
    const late = shard.watch(STALE, { fromRevision: revision + 1 });
    shard.deliverHistory();
    assertEquals(late, { ...end, changes: [] });
    const range = rangeBelow(`${FOREIGN}/`);
    assertWrongShard(() => shard.watch(CURRENT, { range }));
  });
}

Deno.test("split: a watch that resumes within a revision skips only the shard's own changes", () => {
  const shard = new TestShard();
  shard.apply(...KEYS.map((key) => put(key)));
  shard.apply({ type: "delete", range: ALL, returnPrevious: false });
  const { revision } = shard.store;
  shard.apply(SPLIT);
  const options = { fromRevision: revision, skip: 4 };
  const stale = shard.watch(STALE, options);
  const current = shard.watch(CURRENT, options);
  shard.deliverHistory();
  const deletes = (keys: Key[]) =>
    keys.slice(4).map((key) => `${revision} delete ${key}`);
  assertEquals(stale.changes, deletes(KEYS));
  assertEquals(current.changes, deletes(KEYS.filter(isInParent)));
});

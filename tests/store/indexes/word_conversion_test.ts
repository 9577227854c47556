/**
 * Converts indexes of words while records change. After each step, searches of both cluster
 * versions must have the answers of one set of rules, and a restore must derive the same entries.
 */

import { assert, assertEquals, assertGreater } from "@std/assert";
import * as fc from "fast-check";
import { toLatin1 } from "../../../base/encoding/latin1.ts";
import { LIMITS, MIB } from "../../../base/limits.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { UNMETERED } from "../../../base/resources/work.ts";
import { wordsField } from "../../../proto/formats/index_field.ts";
import { IndexSelection } from "../../../proto/formats/index_selection.ts";
import { WORDS_VERSION } from "../../../proto/formats/index_words.ts";
import { EVERY_TENANT } from "../../../proto/formats/tenant.ts";
import type {
  Index,
  IndexRange,
  ScanRequest,
} from "../../../proto/generated/kvstore.ts";
import { EMPTY_STATE, Store } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { ALL_ENTRIES } from "../../../store/indexes/layout.ts";
import { IndexMemory } from "../../../store/lsm/memory.ts";
import { scanRecords } from "../../../store/reads/scan.ts";
import { View } from "../../../store/reads/view.ts";
import { smallerLimits } from "../../harness/limits.ts";
import "../../harness/seed.ts";
import {
  matches,
  SEARCH,
  TEXT,
  textOf,
  type Token,
} from "../../proto/formats/search_model.ts";
import { FakeRows } from "../fake_rows.ts";
import {
  applyEntry,
  bytes,
  del,
  outcome,
  put,
  raiseVersion,
  restoreSteps,
  transact,
} from "../requests.ts";

const indexOf = (prefix: string): Index => ({
  prefix,
  name: "text",
  fields: [wordsField(["text"])],
  unique: false,
});
/** `ann/note/` inherits its index. */
const PREFIXES = ["own:", "ann/note/"];
const INDEXES = [indexOf("own:"), indexOf(`${EVERY_TENANT}note/`)];
const CONVERT: Request = {
  type: "advanceIndexes",
  wordsVersion: WORDS_VERSION,
};
const COUNT = { totals: {} };

class World {
  readonly rows = new FakeRows(new IndexMemory(64 * MIB));
  readonly store = new Store(this.rows, { state: EMPTY_STATE, limits: LIMITS });

  constructor() {
    raiseVersion(this.store, 17);
  }

  apply(request: Request) {
    const caller = { type: "trusted" } as const;
    const { result } = applyEntry(this.store, [request], 0, caller).results[0]!;
    assertEquals(outcome(result), "ok", JSON.stringify(result));
    return result;
  }

  createIndexes(wordsVersion?: number): void {
    this.apply({
      type: "createIndexes",
      indexes: INDEXES,
      tracksDoubts: true,
      wordsVersion,
    });
    while (this.store.indexWork.hasBuilds) {
      this.apply({ type: "advanceIndexes" });
    }
  }

  get entries(): string[] {
    const view = new View(() => this.store);
    return view.scan(ALL_ENTRIES, { at: view.point, keysMax: Infinity }).metas
      .map(({ key }) => key);
  }

  restored(): World {
    const copy = new World(), revision = this.store.revision + 1;
    for (const step of restoreSteps(this, { id: "id", revision })) {
      copy.apply({ type: "restore", step });
    }
    return copy;
  }

  /** Makes all calls of a scan. */
  scan(query: IndexRange, parts: Partial<ScanRequest> = {}) {
    const request = {
      query,
      reverse: false,
      conditions: [],
      limit: 0,
      ignored: [],
      revision: 0,
      allowStale: false,
      ...parts,
    };
    const keys: string[] = [];
    for (let cursor = "", count = 0, scanned = 0;;) {
      const step = allSteps(
        scanRecords({ ...request, cursor }, new View(() => this.store)),
      );
      keys.push(...step.entries.map(({ key }) => key));
      count += step.totals[0]?.count ?? 0;
      scanned += step.scanned;
      if (!step.more || keys.length === parts.limit) {
        const { wordsVersion, doubts } = step;
        return { keys, count, scanned, wordsVersion, doubts };
      }
      cursor = step.cursor;
    }
  }

  /** Whether a commit would find that a search still has `count` matches. */
  holds(range: IndexRange, count: number): boolean {
    const revision = Number.MAX_SAFE_INTEGER;
    const queried = {
      range,
      reverse: false,
      cursor: "",
      last: "",
      count,
      revision,
    };
    const result = this.apply({
      ...transact(del("none")),
      compares: [{ key: "", relation: "equal", queried }],
    });
    return result.type === "transact" && result.succeeded;
  }
}

const valueOf = (tokens: readonly Token[]) =>
  toLatin1(new TextEncoder().encode(JSON.stringify({ text: textOf(tokens) })));
const CHANGE = fc.tuple(
  fc.tuple(fc.constantFrom(...PREFIXES, "bob/note/"), fc.nat(9)).map((parts) =>
    parts.join("")
  ),
  fc.option(TEXT, { freq: 8 }),
);

/** By the old rules, without any entry. */
function hadMatched(
  range: IndexRange,
  [key, tokens]: [string, Token[]],
): boolean {
  const selection = new IndexSelection(range.index, {
    range: { ...range, wordsVersion: undefined },
    reverse: false,
  });
  const record = { key, value: bytes(valueOf(tokens)) };
  return allSteps(selection.positionsInIndex(record, UNMETERED)).length > 0;
}

/** Searches by list, by count and at a commit, and adds the number of matches to `found`. */
function compare(world: World, { model, found, search, prefix, wordsVersion }: {
  model: ReadonlyMap<string, Token[]>;
  found: Record<"old" | "new", number>;
  search: Token[];
  prefix: string;
  wordsVersion?: number;
}): void {
  const range = {
    index: indexOf(prefix),
    equals: [],
    search: textOf(search),
    wordsVersion,
  };
  const answer = world.scan(range),
    isNew = answer.wordsVersion !== undefined;
  const keys = [...model].filter((record) =>
    record[0].startsWith(prefix) &&
    (isNew ? matches([record[1]], search) : hadMatched(range, record))
  ).map(([key]) => key).sort();
  const { count, scanned } = world.scan(range, COUNT);
  assertEquals(
    [answer.keys, count, scanned],
    [keys, keys.length, keys.length],
  );
  assertEquals(world.holds(range, count), isNew || !wordsVersion);
  if (!world.store.indexWork.hasOldWords) {
    assertEquals(answer.wordsVersion, wordsVersion);
  }
  found[isNew ? "new" : "old"] += count;
}

Deno.test("word conversion: each answer has the old rules or the new ones", async () => {
  using _ = smallerLimits({
    indexBuildStepRecords: 3,
    indexWordsPerRecordMax: 12,
    scanRecordsMax: 2,
  });
  const found = { old: 0, new: 0 };
  const steps = fc.tuple(
    CHANGE,
    fc.array(SEARCH, { minLength: 2, maxLength: 2 }),
  );
  const property = fc.property(
    fc.array(CHANGE, { minLength: 30, maxLength: 30 }),
    fc.array(steps, { minLength: 18, maxLength: 18 }),
    fc.nat(10),
    (first, steps, restoreAt) => {
      let world = new World();
      const model = new Map<string, Token[]>();
      const change = ([key, tokens]: [string, Token[] | null]) => {
        if (tokens) model.set(key, tokens);
        else model.delete(key);
        world.apply(tokens ? put(key, valueOf(tokens)) : del(key));
      };
      first.forEach(change);
      world.createIndexes();
      for (const [at, [changed, searches]] of steps.entries()) {
        for (const [at, prefix] of PREFIXES.entries()) {
          const asked = { model, found, search: searches[at]!, prefix };
          compare(world, asked);
          compare(world, { ...asked, wordsVersion: WORDS_VERSION });
        }
        change(changed);
        world.apply(CONVERT);
        if (at !== restoreAt) continue;
        const { entries } = world;
        world = world.restored();
        assertEquals(world.entries, entries);
      }
      assert(!world.store.indexWork.hasOldWords);
      const fresh = new World();
      fresh.createIndexes(WORDS_VERSION);
      assert(!fresh.store.indexWork.hasOldWords);
      for (const [key, tokens] of model) fresh.apply(put(key, valueOf(tokens)));
      assertEquals(world.entries, fresh.entries);
    },
  );
  await fc.assert(property, { numRuns: 25, endOnFailure: true });
  assertGreater(Math.min(found.old, found.new), 100);
});

Deno.test("word conversion: only a step that names the rules converts", () => {
  const world = new World();
  world.apply(put("own:1", '{"text":"Wi-Fi"}'));
  world.createIndexes();
  world.apply({ type: "advanceIndexes" });
  world.apply({ ...CONVERT, pauseReason: "the disk is full" });
  assertEquals(world.entries.length, 3);
  world.apply(CONVERT);
  assertEquals(world.entries.length, 4);
});

Deno.test("word conversion: a check by the old rules covers no record afterwards", () => {
  const world = new World(), index = INDEXES[0]!;
  world.apply(put("own:1", '{"text":"Wi-Fi"}'));
  world.createIndexes();
  const note = (wordsVersion?: number) => {
    const mark = { upgrades: 1, revision: world.store.revision, wordsVersion };
    world.apply({ type: "noteCheck", index, isProved: true, ...mark });
  };
  const check = { upgrades: 1, revisions: [], harmlessKinds: [] };
  const isCovered = () =>
    !world.scan({ index, equals: [] }, { check }).doubts!.remain;
  note();
  assert(isCovered());
  while (world.store.indexWork.hasOldWords) world.apply(CONVERT);
  assert(!isCovered());
  note();
  assert(!isCovered());
  note(WORDS_VERSION);
  note();
  assert(isCovered());
});

Deno.test("searches: read no record for a count, and a huge text only once", () => {
  const world = new World(), { rows } = world;
  world.createIndexes(WORDS_VERSION);
  for (let n = 0; n < 300; n++) {
    world.apply(put(`own:${n}`, '{"text":"paper jam"}'));
  }
  const putHuge = (end: string) => {
    const text = Array.from({ length: 30_000 }, (_, n) => `w${n}`).join(" ");
    world.apply(put("own:huge", JSON.stringify({ text: `${text} ${end}` })));
  };
  /** The result, and how many values it has read. */
  const search = (search: string, parts: Partial<ScanRequest> = COUNT) => {
    const before = rows.valuesRead;
    const { count, scanned } = world.scan({
      index: INDEXES[0]!,
      equals: [],
      search,
      wordsVersion: WORDS_VERSION,
    }, parts);
    return [parts.totals ? count : scanned, rows.valuesRead - before];
  };
  search("reads the definition");
  assertEquals(search("paper "), [300, 0]);
  assertEquals(search("paper jam ", { limit: 21 }), [21, 21]);
  putHuge("paper-jam");
  assertEquals(search("paper "), [301, 1]);
  assertEquals(
    [search("jam "), search("paperjam"), search("toner")],
    [[301, 0], [1, 0], [0, 0]],
  );
  putHuge("toner");
  assertEquals([search("jam "), search("toner")], [[300, 1], [1, 0]]);
});

Deno.test("searches: look up the entries of a far more common word", () => {
  const world = new World();
  world.createIndexes(WORDS_VERSION);
  for (let n = 100; n < 300; n++) {
    const text = `${n % 3 ? "common" : ""} ${n % 40 ? "" : "rare"}`;
    world.apply(put(`own:${n}`, JSON.stringify({ text })));
  }
  world.apply(put("own:200", '{"text":"rare"}'));
  const query = { index: INDEXES[0]!, equals: [], wordsVersion: WORDS_VERSION };
  const { keys } = world.scan({ ...query, search: "common rare " });
  assertEquals(keys, ["own:160", "own:280"]);
  const reversed = world.scan(
    { ...query, search: "rare common " },
    { reverse: true },
  );
  assertEquals(reversed.keys, keys.toReversed());
  assertEquals(world.scan({ ...query, search: "common none " }).keys, []);
});

/**
 * Checks what a journal returns after a sync, after a crash at any byte and from damaged files, and
 * that it reuses its segments.
 *
 * @module
 */

import { simpleConfiguration } from "../../../replicate/members.ts";
import { KIB, MIB } from "../../../base/limits.ts";
import { assert, assertEquals, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { AssertionError, DkvError } from "../../../base/errors.ts";
import type { GroupLog, JournalMark } from "../../../cluster/disk/group_log.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { Journal } from "../../../cluster/disk/journal.ts";
import { FIRST_FRAME_AT } from "../../../cluster/disk/journal_salt.ts";
import type { LogEntry } from "../../../replicate/message.ts";
import {
  type Segment,
  SegmentFiles,
  type Segments,
} from "../../../cluster/disk/journal_segments.ts";
import { SegmentsInMemory } from "./segments_in_memory.ts";
import { plain } from "../../harness/bytes.ts";
import { directoryTest } from "../../harness/needs.ts";

const NEW: JournalMark = { index: 0, frame: 0, voidFrame: 0 };
/** Large segments, two of them allocated in advance. */
const RESERVED = { segmentBytes: 4 * MIB, reserveBytes: 8 * MIB };

interface Options {
  readonly mark?: JournalMark;
  readonly segmentBytes?: number;
  readonly reserveBytes?: number;
  readonly releaseSpace?: () => boolean;
}

function openJournal(segments: Segments, options: Options = {}): Journal {
  const path = "group.db";
  return allSteps(
    Journal.load({ path, segments, segmentBytes: 4 * KIB, ...options }),
  );
}

function open(segments: Segments, options: Options = {}): OneGroup {
  const journal = openJournal(segments, options);
  return { journal, log: journal.open("default", options.mark ?? NEW) };
}

/** A journal with a single group. */
interface OneGroup {
  readonly journal: Journal;
  readonly log: GroupLog;
}

function batch(index: number, term = 1, bytes = 20): LogEntry {
  const data = new Uint8Array(bytes).fill(index % 251);
  return { index, term, type: "batch", data };
}

/**
 * Writes entries, each in a frame of its own. Unless `isBusy`, it refills the reserve after each
 * frame.
 */
function fill(
  { journal, log }: OneGroup,
  { count = 1, bytes = 500, isBusy = false },
): void {
  for (let at = 0; at < count; at++) {
    log.append(batch(log.lastIndex + 1, 1, bytes));
    journal.sync();
    while (!isBusy && journal.reserve());
  }
}

/** What a commit of the SQLite file does after the entries up to `start` were dropped. */
function release({ journal, log }: OneGroup, start: number): void {
  log.mark = { index: start, frame: journal.frame, voidFrame: 0 };
  journal.release();
}

/** The log of a journal: index, term and size of each entry. */
function logOf(
  { log: source }: OneGroup,
  first = 1,
): [number, number, number][] {
  const log: [number, number, number][] = [];
  for (let index = first; index <= source.lastIndex; index++) {
    const entry = source.entry(index);
    assertEquals([entry.index, entry.term], [index, source.term(index)]);
    const bytes = entry.type === "batch" ? entry.data.length : 0;
    log.push([index, entry.term, bytes]);
  }
  return log;
}

/**
 * A journal with one frame for each of `counts`, which is its number of entries; where frames end.
 */
function framesOf(segments: SegmentsInMemory, counts: readonly number[]) {
  const { journal, log } = open(segments, { segmentBytes: MIB });
  const ends: number[] = [];
  for (const count of counts) {
    for (let i = 0; i < count; i++) {
      log.append(batch(log.lastIndex + 1));
    }
    journal.sync();
    ends.push(segments.open(1).bytes);
  }
  return { journal, log, ends };
}

Deno.test("journal: entries of every type, the term and the vote survive a restart", () => {
  const segments = new SegmentsInMemory();
  const { journal, log } = open(segments);
  const configuration = simpleConfiguration(["a", "b"], ["ü"]);
  const entries: LogEntry[] = [
    { index: 1, term: 1, type: "empty" },
    { index: 2, term: 1, type: "configuration", configuration },
    batch(3, 2, 0),
    batch(4, 2 ** 40, 3000),
  ];
  log.saveHardState({ term: 2, vote: "ä", commit: 1 });
  log.append(entries[0]!);
  log.append(entries[1]!);
  journal.sync();
  log.saveHardState({ term: 2 ** 40, vote: null, commit: 3 });
  log.append(entries[2]!);
  log.append(entries[3]!);
  assert(journal.dirty);
  // Entries can be read before they are synced.
  assertEquals(log.entry(4), entries[3]);
  journal.sync();
  assert(!journal.dirty);
  for (const one of [{ journal, log }, open(segments)]) {
    assertEquals(one.journal.frame, 2);
    assertEquals(one.log.lastIndex, 4);
    const read = entries.map(({ index }) => one.log.entry(index));
    assertEquals(plain(read), plain(entries));
  }
  const again = open(segments);
  assertEquals(again.log.hardStateAt(Infinity), {
    term: 2 ** 40,
    vote: null,
    commit: 3,
  });
  assertEquals(again.log.bytes, log.bytes);
  assertThrows(() => again.log.term(5), AssertionError, "the log holds 1 to 4");
});

/** Files whose syncs in the background last until the test ends them. */
class SlowSegments extends SegmentsInMemory {
  /** Ends a sync, with an error or null. */
  readonly running: ((error: unknown) => void)[] = [];

  override open(number: number) {
    const segment = super.open(number);
    segment.startSync = (done) =>
      this.running.push((error) => {
        if (error === null) segment.sync();
        done(error, 0);
      });
    return segment;
  }
}

/** A journal whose `append` adds an entry, and records in `ended` when it is durable. */
function syncingInBackground() {
  const segments = new SlowSegments();
  const { journal, log } = open(segments);
  const ended: unknown[] = [];
  const append = () => {
    const index = log.lastIndex + 1;
    log.append(batch(index));
    journal.afterSync((error) => ended.push(error ?? index));
  };
  const afterCrash = () => open(segments.copy()).log.lastIndex;
  return { running: segments.running, journal, append, ended, afterCrash };
}

Deno.test("journal: records that arrive during a sync share the next frame", () => {
  const { running, journal, append, ended, afterCrash } = syncingInBackground();
  for (let i = 0; i < 3; i++) append();
  assertEquals([ended, journal.frame, afterCrash()], [[], 0, 0]);
  running.shift()!(null);
  assertEquals([ended, journal.frame, afterCrash()], [[1], 1, 1]);
  running.shift()!(null);
  assertEquals([ended, journal.frame, afterCrash()], [[1, 2, 3], 2, 3]);
  assertEquals([running, journal.dirty], [[], false]);
});

Deno.test("journal: releases segments only after the sync in the background has succeeded", () => {
  for (const error of [null, new Error("Input/output error")]) {
    const segments = new SlowSegments();
    const { journal, log } = open(segments);
    log.append(batch(1, 1, 3 * KIB));
    journal.sync();
    log.append(batch(2, 1, 3 * KIB));
    const outcomes: unknown[] = [];
    journal.afterSync((outcome) => outcomes.push(outcome));
    release({ journal, log }, 1);
    assertEquals([segments.list(), journal.dirty], [[1, 2], true]);
    segments.running.shift()!(error);
    assertEquals(outcomes, [error]);
    assertEquals(segments.list(), error === null ? [2, 3] : [1, 2]);
    if (error !== null) {
      assertThrows(() => journal.release(), Error, error.message);
    }
  }
});

Deno.test("journal: a blocking sync doesn't hide the failure of one in the background", () => {
  const { running, journal, append, ended, afterCrash } = syncingInBackground();
  append();
  append();
  journal.sync();
  assertEquals([ended, afterCrash()], [[], 2]);
  const error = new Error("The disk has failed");
  running.shift()!(error);
  append();
  assertEquals([ended, running], [[error, error, error], []]);
  assertThrows(() => journal.sync(), Error, error.message);
});

directoryTest(
  "journal: never blocks for the sync of a frame, however small",
  async (directory) => {
    const { journal, log } = open(new SegmentFiles(`${directory}/group.db`));
    using stack = new DisposableStack();
    stack.defer(() => journal.close());
    for (let index = 1; index <= 5; index++) {
      log.append(batch(index));
      const synced = new Promise((resolve) => journal.afterSync(resolve));
      assertEquals(journal.frame, index - 1);
      assertEquals([await synced, journal.frame], [null, index]);
    }
  },
);

const GROUPS = ["default", "g1", "g20"] as const;

/** Repeated actions are more likely. */
const ACTIONS = [
  ...["append", "append", "append", "truncate", "truncate", "drop", "drop"],
  ...["sync", "commit", "commit", "crash", "restart"],
] as const;

/** What one group of the next test has written. */
interface GroupModel {
  entries: [number, number, number][];
  vote: string | null;
}

interface Action {
  readonly type: typeof ACTIONS[number];
  readonly count: number;
  readonly bytes: number;
}

interface ModeledGroup {
  readonly group: typeof GROUPS[number];
  log: ReturnType<Journal["open"]>;
  mark: typeof NEW;
  /** The entries up to this index were dropped. */
  start: number;
  model: GroupModel;
  /** What a crash leaves of the model. */
  synced: GroupModel;
}

/** Applies each action to a journal and to the models of its groups. */
class ModeledJournal {
  readonly segments = new SegmentsInMemory();
  /** The most segments that were released. */
  released = 0;
  #journal = openJournal(this.segments);
  #term = 1;
  readonly #groups: ModeledGroup[];

  constructor(groupCount: number) {
    this.#groups = GROUPS.slice(0, groupCount).map((group) => {
      const model: GroupModel = { entries: [], vote: null };
      const log = this.#journal.open(group, NEW);
      return { group, log, mark: NEW, start: 0, model, synced: model };
    });
  }

  apply(at: number, action: Action): void {
    const target = this.#groups[at % this.#groups.length]!;
    switch (action.type) {
      case "append":
        return this.#append(target, action);
      case "truncate":
        return this.#truncate(target, action);
      case "drop":
        target.start = Math.min(
          target.start + 2 * action.count,
          target.log.lastIndex,
        );
        target.log.drop(target.start);
        return;
      case "sync":
        return this.#sync();
      case "commit":
        return this.#commit(target);
      case "restart":
        this.#sync();
        return this.#crash();
      case "crash":
        return this.#crash();
    }
  }

  assertLogsMatchModels(): void {
    for (const { log, start, model } of this.#groups) {
      assertEquals(
        logOf({ journal: this.#journal, log }, start + 1),
        model.entries.filter(([index]) => index > start),
      );
    }
  }

  #append(target: ModeledGroup, { count, bytes }: Action): void {
    for (let i = 0; i < count; i++) {
      const index = target.log.lastIndex + 1;
      target.log.append(batch(index, this.#term, bytes));
      const { entries, vote } = target.model;
      target.model = {
        vote,
        entries: [...entries, [index, this.#term, bytes]],
      };
    }
  }

  #truncate(target: ModeledGroup, { count }: Action): void {
    const { log, model } = target;
    const index = Math.max(target.start + 1, log.lastIndex - count);
    if (index > log.lastIndex) return;
    const term = ++this.#term;
    log.truncate(index);
    log.saveHardState({ term, vote: `v${term}`, commit: 0 });
    const entries = model.entries.filter(([index_]) => index_ < index);
    target.model = { entries, vote: `v${term}` };
  }

  #sync(): void {
    this.#journal.sync();
    for (const group of this.#groups) group.synced = group.model;
  }

  #commit(target: ModeledGroup): void {
    this.#sync();
    const { frame } = this.#journal;
    target.mark = { index: target.start, frame, voidFrame: 0 };
    target.log.mark = target.mark;
    this.#journal.release();
    this.released = Math.max(this.released, (this.segments.list()[0] ?? 1) - 1);
  }

  #crash(): void {
    this.#journal.close();
    this.segments.crash();
    this.#journal = openJournal(this.segments);
    for (const each of this.#groups) {
      each.log = this.#journal.open(each.group, each.mark);
      each.model = each.synced;
      each.start = each.mark.index;
      // Null if the mark covers it, because then the SQLite file has it.
      const hardState = each.log.hardStateAt(Infinity);
      if (hardState !== null) {
        assertEquals(hardState.vote, each.model.vote);
      }
    }
  }
}

Deno.test("journal: each group has a list of entries through truncation, crashes and restarts", async () => {
  const action = fc.record({
    type: fc.constantFrom(...ACTIONS),
    count: fc.nat(4),
    bytes: fc.nat(1500),
  });
  const seen = { segments: 0, released: 0, crashes: 0 };
  const run = (groupCount: number, actions: readonly [number, Action][]) => {
    const journal = new ModeledJournal(groupCount);
    for (const [at, action] of actions) {
      journal.apply(at, action);
      journal.assertLogsMatchModels();
      if (action.type === "crash") seen.crashes++;
    }
    seen.released = Math.max(seen.released, journal.released);
    seen.segments = Math.max(seen.segments, ...journal.segments.list());
  };
  await fc.assert(
    fc.property(
      fc.integer({ min: 1, max: GROUPS.length }),
      fc.array(fc.tuple(fc.nat(5), action), { minLength: 40, maxLength: 120 }),
      run,
    ),
    { numRuns: 80 },
  );
  assert(
    seen.segments > 5 && seen.released > 3 && seen.crashes > 50,
    JSON.stringify(seen),
  );
});

Deno.test("journal: ignores a last frame that a crash interrupted at any byte", () => {
  const whole = new SegmentsInMemory();
  const { ends } = framesOf(whole, [1, 3]);
  const [kept = 0, end = 0] = ends;
  const bytes = whole.open(1).read(0, end);
  for (let at = kept; at < end; at++) {
    const torn = new SegmentsInMemory();
    torn.open(1).write(0, bytes.subarray(0, at));
    torn.open(1).write(at, new Uint8Array(500));
    const { journal, log } = open(torn);
    assertEquals(log.lastIndex, 1, `torn at ${at}`);
    log.append(batch(2));
    journal.sync();
    assertEquals(logOf(open(torn)).length, 2);
  }
  // A disk may write sectors in any order.
  for (let at = kept; at < end - 8; at += 8) {
    const torn = new SegmentsInMemory();
    torn.open(1).write(0, bytes);
    torn.open(1).write(at, new Uint8Array(8).fill(0xa5));
    assertEquals(open(torn).log.lastIndex, 1, `hole at ${at}`);
  }
});

Deno.test("journal: a broken frame before an intact one is damage, never ignored", () => {
  const whole = new SegmentsInMemory();
  const { ends } = framesOf(whole, [1, 2, 1, 1]);
  const bytes = whole.open(1).read(0, ends[3]!);
  for (let at = 0; at < ends[2]!; at++) {
    const damaged = new SegmentsInMemory();
    damaged.open(1).write(0, bytes);
    damaged.open(1).write(at, Uint8Array.of(bytes[at]! ^ 0x10));
    const { code } = assertThrows(() => open(damaged), DkvError);
    assertEquals(code, "DATA_CORRUPT", `byte ${at}`);
  }
});

Deno.test("journal: a lost sector is damage, also with the salt of the last segment in it", () => {
  const segments = new SegmentsInMemory();
  fill(open(segments), { count: 10 });
  for (const at of [0, FIRST_FRAME_AT, 512]) {
    const damaged = segments.copy();
    damaged.open(damaged.list().at(-1)!).write(at, new Uint8Array(512));
    assertEquals(
      assertThrows(() => open(damaged), DkvError).code,
      "DATA_CORRUPT",
    );
  }
});

/** Writes an entry whose data is the last segment of a journal, after `offset` zeros. */
function storeFile(
  { journal, log }: OneGroup,
  { of: source, offset }: { of: Segments; offset: number },
): void {
  const file = source.open(source.list().at(-1)!).read(0, 2 * KIB);
  const data = Uint8Array.of(...new Uint8Array(offset), ...file);
  log.append({ index: log.lastIndex + 1, term: 1, type: "batch", data });
  journal.sync();
}

Deno.test("journal: a stored journal doesn't pass as frames in a reused segment", () => {
  const other = new SegmentsInMemory();
  fill(open(other), { count: 500, bytes: 10 });
  const segments = new SegmentsInMemory();
  const group = open(segments);
  const { log } = group;
  for (let offset = 0; offset < 32; offset++) {
    storeFile(group, { of: offset < 16 ? other : segments, offset });
    release(group, log.lastIndex - 1);
    assertEquals(
      open(segments.copy(), { mark: log.mark }).log.lastIndex,
      log.lastIndex,
    );
  }
});

Deno.test("journal: a stored copy of the same segment doesn't make a torn frame damage", () => {
  for (let offset = 0; offset < 8; offset++) {
    const segments = new SegmentsInMemory();
    const { ends, ...group } = framesOf(segments, [1]);
    const later = segments.copy();
    framesOf(later, [1, 1, 1]);
    storeFile(group, { of: later, offset });
    segments.open(1).write(ends[0]!, new Uint8Array(16));
    assertEquals(open(segments).log.lastIndex, 1);
  }
});

Deno.test("journal: starts after a crash in the reuse or the creation of a segment", () => {
  const segments = new SegmentsInMemory();
  const group = open(segments);
  fill(group, { count: 20 });
  segments.renumber = () => {
    throw new Error("crash");
  };
  assertThrows(() => release(group, 15), Error, "crash");
  const crashed = segments.copy();
  // The new file has its size, but not its salt.
  crashed.open(crashed.list().at(-1)! + 1).write(
    0,
    new Uint8Array(FIRST_FRAME_AT),
  );
  assertThrows(() => open(crashed), DkvError, "has lost its last commits");
  const again = open(crashed, { mark: group.log.mark });
  release(again, 15);
  fill(again, { count: 30 });
  assertEquals(logOf(open(crashed, { mark: again.log.mark }), 16).length, 35);
});

Deno.test("journal: the frames before the last commit must exist", () => {
  const segments = new SegmentsInMemory();
  const { journal, ends } = framesOf(segments, [1, 1, 1]);
  const mark = { index: 0, frame: journal.frame, voidFrame: 0 };
  assertEquals(open(segments, { mark }).log.lastIndex, 3);
  segments.open(1).write(ends[1]!, new Uint8Array(100));
  assertThrows(
    () => open(segments, { mark }),
    DkvError,
    "its journal ends at frame 2, but the last commit of default was made after frame 3",
  );
  assertThrows(
    () => open(new SegmentsInMemory(), { mark }),
    DkvError,
    "its journal ends at frame 0",
  );
});

Deno.test("journal: detects a frame that is damaged while the node is running", () => {
  const segments = new SegmentsInMemory();
  const { log } = framesOf(segments, [1, 1]);
  segments.open(1).write(70, Uint8Array.of(0xee));
  assertThrows(() => log.entry(1), DkvError, "fails its checksum");
  assertEquals(log.entry(2).index, 2);
});

Deno.test("journal: returns a term and vote only if they are newer than the last commit", () => {
  const segments = new SegmentsInMemory();
  const { journal, log } = open(segments);
  log.saveHardState({ term: 1, vote: "a", commit: 0 });
  journal.sync();
  const mark = { index: 0, frame: journal.frame, voidFrame: 0 };
  assertEquals(open(segments, { mark }).log.hardStateAt(Infinity), null);
  log.saveHardState({ term: 2, vote: "b", commit: 0 });
  journal.sync();
  assertEquals(open(segments, { mark }).log.hardStateAt(Infinity)?.vote, "b");
});

Deno.test("journal: after a snapshot, no old entry comes back", () => {
  const segments = new SegmentsInMemory();
  const { journal, log } = framesOf(segments, [4, 4]);
  log.saveHardState({ term: 3, vote: "a", commit: 0 });
  log.append(batch(9));
  journal.sync();
  const mark = { index: 20, frame: journal.frame, voidFrame: journal.frame };
  // The mark decides, whether the crash comes before or after the reset.
  assertEquals(open(segments, { mark }).log.lastIndex, 20);
  log.reset(mark);
  assert(!journal.dirty);
  assertEquals([log.lastIndex, log.bytes], [20, 0]);
  log.append(batch(21, 4));
  journal.sync();
  release({ journal, log }, 20);
  const again = open(segments, { mark });
  assertEquals(logOf(again, 21).map(([index]) => index), [21]);
  // Truncates the whole log, which begins after the snapshot.
  again.log.truncate(21);
  again.log.append(batch(21, 5));
  again.journal.sync();
  assertEquals(open(segments, { mark }).log.term(21), 5);
});

Deno.test("journal: reuses the segments of a log that a snapshot has replaced", () => {
  const segments = new SegmentsInMemory();
  const { journal, log } = open(segments);
  fill({ journal, log }, { count: 40 });
  log.reset({ index: 20, frame: journal.frame, voidFrame: journal.frame });
  journal.release();
  assert(segments.list().length <= 3, `${segments.list()}`);
});

Deno.test("journal: a missing segment is damage", () => {
  const segments = new SegmentsInMemory();
  const { journal, log } = open(segments);
  fill({ journal, log }, { count: 40 });
  for (const number of segments.list().slice(0, -1)) {
    const copy = segments.copy();
    copy.remove(number);
    assertThrows(
      () => open(copy),
      DkvError,
      number === 1 ? "its journal has lost frame" : "fails its checksum",
    );
  }
});

Deno.test("journal: reuses the segments of dropped entries, but not before the commit", () => {
  const segments = new SegmentsInMemory();
  const { journal, log } = open(segments);
  fill({ journal, log }, { count: 100 });
  const before = segments.list();
  assert(before.length > 10, `${before}`);
  log.drop(90);
  assertEquals(segments.list(), before);
  release({ journal, log }, 90);
  const after = segments.list();
  assert(after.length <= 5 && after[0]! > before[0]!, `${after}`);
  assert(after.at(-1)! > before.at(-1)!, "some are spare");
  // The spare segments contain old frames. The journal must not continue into them.
  const mark = { index: 90, frame: journal.frame, voidFrame: 0 };
  assertEquals(logOf(open(segments, { mark }), 91).length, 10);
  fill({ journal, log }, { count: 20 });
  assertEquals(segments.list().length <= 8, true);
  assertEquals(logOf(open(segments, { mark }), 91).length, 30);
});

Deno.test("journal: under steady load it writes each byte once, and gives surplus segments back when asked", () => {
  const disk = new SmallDisk(Infinity);
  const group = open(disk, { segmentBytes: 4 * MIB, reserveBytes: 12 * MIB });
  const { journal, log } = group;
  const writeAndRelease = () => {
    fill(group, { count: 16, bytes: 500 * KIB });
    log.drop(log.lastIndex);
    release(group, log.lastIndex);
  };
  for (let round = 0; round < 3; round++) writeAndRelease();
  disk.grownBytes = 0;
  for (let round = 0; round < 5; round++) writeAndRelease();
  assertEquals(disk.grownBytes, 0);
  const before = disk.list().length;
  journal.trim();
  assert(disk.list().length < before && !journal.lacksReserve);
  const start = log.lastIndex;
  const mark = { index: start, frame: journal.frame, voidFrame: 0 };
  for (let count = 0; count < 40; count++) {
    log.append(batch(log.lastIndex + 1, 1, 500 * KIB));
  }
  journal.sync();
  assertEquals(logOf(open(disk, { mark }), start + 1).length, 40);
});

Deno.test("journal: an entry larger than a segment gets a segment of its own", () => {
  const segments = new SegmentsInMemory();
  const { journal, log } = open(segments);
  const sizes = [10, 100_000, 10, 2 * MIB, 10];
  for (const bytes of sizes) fill({ journal, log }, { bytes });
  assertEquals(logOf(open(segments)).map(([, , bytes]) => bytes), sizes);
});

/** A disk with a limited size. */
class SmallDisk extends SegmentsInMemory {
  bytesMax: number;
  grownBytes = 0;
  readonly #limited = new WeakSet<Segment>();

  constructor(bytesMax: number) {
    super();
    this.bytesMax = bytesMax;
  }

  override open(number: number) {
    const segment = super.open(number);
    if (this.#limited.has(segment)) return segment;
    this.#limited.add(segment);
    const write = segment.write.bind(segment);
    segment.write = (at, bytes) => {
      const grows = Math.max(0, at + bytes.length - segment.bytes);
      const used = this.list().reduce(
        (sum, one) => sum + this.open(one).bytes,
        0,
      );
      if (grows > 0 && used + grows > this.bytesMax) {
        throw new DkvError("DISK_FULL", "No space left");
      }
      write(at, bytes);
      this.grownBytes += grows;
    };
    return segment;
  }
}

Deno.test("journal: reports a full disk while it still has space, and recovers", () => {
  const disk = new SmallDisk(20 * MIB);

  const { journal, log } = open(disk, RESERVED);
  const write = () => fill({ journal, log }, { bytes: 512 * KIB });
  assertEquals([journal.full, journal.exhausted], [false, false]);
  while (!journal.full) write();
  const atFull = log.lastIndex;
  while (!journal.exhausted) write();
  assert(log.lastIndex > atFull + 4, `${atFull} to ${log.lastIndex}`);
  // Terms and votes still have plenty of space.
  for (let term = 1; term <= 1000; term++) {
    log.saveHardState({ term, vote: "a".repeat(100), commit: 0 });
    journal.sync();
  }
  disk.bytesMax = 64 * MIB;
  while (journal.reserve());
  assertEquals([journal.full, journal.exhausted], [false, false]);
  const again = open(disk.copy(), RESERVED);
  assertEquals(again.log.lastIndex, log.lastIndex);
  assertEquals(again.log.hardStateAt(Infinity)?.term, 1000);
});

Deno.test("journal: notices a full disk in time, even if clients are always waiting", () => {
  const disk = new SmallDisk(40 * MIB);
  const { journal, log } = open(disk, {
    segmentBytes: 4 * MIB,
    reserveBytes: 16 * MIB,
  });
  const write = () =>
    fill({ journal, log }, { bytes: 512 * KIB, isBusy: true });
  while (!journal.full) write();
  assertEquals(journal.exhausted, false);
  while (!journal.exhausted) write();
});

Deno.test("journal: on a full disk, an entry that is larger than a segment uses the node's reserve", () => {
  const disk = new SmallDisk(12 * MIB);
  const releaseSpace = () => {
    if (disk.bytesMax === 24 * MIB) return false;
    disk.bytesMax += MIB;
    return true;
  };
  const group = open(disk, { ...RESERVED, releaseSpace });
  fill(group, { count: 3, bytes: 6 * MIB });
  assertEquals(open(disk.copy(), RESERVED).log.lastIndex, 3);
  assertThrows(() => fill(group, { bytes: 8 * MIB }), DkvError);
});

Deno.test("journal: a segment that a full disk has cut short never has to grow", () => {
  for (let diskMib = 17; diskMib <= 20; diskMib++) {
    const disk = new SmallDisk(diskMib * MIB);
    const group = open(disk, RESERVED);
    const { journal, log } = group;
    const exhaust = () => {
      while (!journal.exhausted) fill(group, { bytes: 700 * KIB });
    };
    exhaust();
    disk.bytesMax = 0;
    for (let round = 0; round < 3; round++) {
      const before = log.lastIndex;
      log.drop(before - 1);
      release(group, before - 1);
      exhaust();
      assert(log.lastIndex > before, `no room in round ${round}`);
    }
    const mark = log.mark;
    assertEquals(
      open(disk.copy(), { ...RESERVED, mark }).log.lastIndex,
      log.lastIndex,
    );
  }
});

directoryTest(
  "journal: works on real files, after restarts, beside another journal",
  (directory) => {
    const paths = ["one.db", "one.db2"].map((name) => `${directory}/${name}`);
    const journals = paths.map((path) =>
      open(new SegmentFiles(path), { reserveBytes: 2 * MIB, segmentBytes: MIB })
    );
    for (const [at, { journal, log }] of journals.entries()) {
      for (let i = 0; i < 40; i++) {
        log.append(batch(log.lastIndex + 1, at + 1, 100 * KIB));
        journal.sync();
        journal.reserve();
      }
      log.drop(30);
      release({ journal, log }, 30);
      journal.close();
    }
    for (const [at, path] of paths.entries()) {
      const mark = { index: 30, frame: 40, voidFrame: 0 };
      const again = open(new SegmentFiles(path), { mark });
      assertEquals(
        logOf(again, 31).map(([, term]) => term),
        Array.from({ length: 10 }, () => at + 1),
      );
      again.journal.close();
    }
  },
);

Deno.test("journal: an idle group keeps segments until it drops its old entries", () => {
  const segments = new SegmentsInMemory();
  const journal = openJournal(segments);
  const [idle, busy] = ["g1", "g2"].map((group) => journal.open(group, NEW));
  idle!.append(batch(1));
  const write = (count: number) => {
    fill({ journal, log: busy! }, { count });
    busy!.drop(busy!.lastIndex);
    release({ journal, log: busy! }, busy!.lastIndex);
  };
  write(10);
  assertEquals(journal.outdated("g1", 8 * KIB), 0);
  write(100);
  assertEquals(segments.list()[0], 1);
  assertEquals(journal.outdated("g1", 8 * KIB), 1);
  assertEquals([...journal.holders(8 * KIB)], ["g1"]);
  assertEquals([...journal.holders(80 * KIB)], []);
  assertEquals(journal.outdated("g2", 80 * KIB), 0);
  idle!.drop(1);
  release({ journal, log: idle! }, 1);
  assert(segments.list().length <= 4, `${segments.list()}`);
});

Deno.test("journal: a removed group keeps no segments, and its records don't come back", () => {
  const segments = new SegmentsInMemory();
  const journal = openJournal(segments);
  const removed = journal.open("g1", NEW);
  removed.append(batch(1));
  removed.saveHardState({ term: 1, vote: "a", commit: 0 });
  journal.sync();
  removed.append(batch(2));
  journal.remove("g1");
  assert(!journal.dirty);
  // A later replica of the same group begins after these records.
  const { frame } = journal;
  const mark = { index: 0, frame, voidFrame: frame };
  const next = journal.open("g1", mark);
  next.append(batch(1, 7));
  journal.sync();
  const again = openJournal(segments);
  assertEquals(again.unopened, ["g1"]);
  const log = again.open("g1", mark);
  assertEquals(
    [log.lastIndex, log.term(1), log.hardStateAt(Infinity)],
    [1, 7, null],
  );
  assertEquals(again.unopened, []);
});

Deno.test("journal: reading the log of a group doesn't read the entries of others", () => {
  const segments = new SegmentsInMemory();
  const journal = openJournal(segments, { segmentBytes: MIB });
  const logs = Array.from(
    { length: 64 },
    (_, at) => journal.open(`g${at}`, NEW),
  );
  for (const [at, log] of logs.entries()) log.append(batch(1, at + 1, 100));
  journal.sync();
  const replayed = openJournal(segments).open("g9", NEW);
  const segment = segments.open(1);
  const read = segment.read.bind(segment);
  const lengths: number[] = [];
  segment.read = (at, length) => {
    lengths.push(length);
    return read(at, length);
  };
  assertEquals([logs[6]!.entry(1).term, replayed.entry(1).term], [7, 10]);
  assertEquals(lengths.map((length) => length < 200), [true, true]);
});

Deno.test("journal: a group that has lost commits is refused, even if its records were released", () => {
  const segments = new SegmentsInMemory();
  const first = openJournal(segments);
  first.open("g1", NEW).append(batch(1));
  first.sync();
  const committed = { ...NEW, index: 1, frame: 1 };
  let busy = NEW;
  for (let restarts = 0; restarts < 3; restarts++) {
    const journal = openJournal(segments);
    journal.open("g1", committed);
    const log = journal.open("g2", busy);
    fill({ journal, log }, { count: 30 });
    release({ journal, log }, log.lastIndex);
    busy = log.mark;
    for (const older of [NEW, { ...committed, index: 0 }]) {
      const reopen = () => openJournal(segments).open("g1", older);
      assertThrows(reopen, DkvError, "has lost its last commits");
    }
  }
});

Deno.test("journal: a start reads the segments in steps", () => {
  const segments = new SegmentsInMemory();
  fill(open(segments), { count: 100 });
  const steps = Journal.load({ path: "group.db", segments });
  let count = 0;
  let step = steps.next();
  for (; !step.done; step = steps.next()) count++;
  assert(count > 10, `${count} steps`);
  assertEquals(count, segments.list().length - 1);
  assertEquals(step.value.open("default", NEW).lastIndex, 100);
});

Deno.test("journal: a verification finds any damaged byte of an open journal", () => {
  const segments = new SegmentsInMemory();
  const group = open(segments, { segmentBytes: 256 });
  fill(group, { count: 6, bytes: 20 });
  assert(segments.list().length > 1);
  for (const segment of segments.list().map((one) => segments.open(one))) {
    for (let at = 0; at < segment.bytes; at++) {
      const [byte = 0] = segment.read(at, 1);
      segment.write(at, Uint8Array.of(byte ^ 1));
      assertThrows(
        () => allSteps(group.journal.verify()),
        DkvError,
        "is damaged",
      );
      segment.write(at, Uint8Array.of(byte));
    }
  }
  allSteps(group.journal.verify());
});

Deno.test("journal: segments that are reused during a verification don't look damaged", () => {
  const group = open(new SegmentsInMemory(), { segmentBytes: 256 * KIB });
  const { journal, log } = group;
  for (const bytes of [10 * KIB, 100 * KIB]) fill(group, { count: 10, bytes });
  allSteps(journal.verify());
  for (const _step of journal.verify()) {
    log.mark = { ...NEW, index: log.lastIndex, frame: journal.frame };
    journal.release();
    fill(group, { count: 10, bytes: 30 * KIB });
  }
});

/**
 * Checks the chores of a journal on a disk whose syncs the test ends by hand: that they never
 * block, that frames wait for them, and that a crash between any two steps loses nothing.
 *
 * @module
 */

import { assert, assertEquals, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import type { OnDurable } from "../../../base/files/background_files.ts";
import { KIB } from "../../../base/limits.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import type { GroupLog, JournalMark } from "../../../cluster/disk/group_log.ts";
import { Journal } from "../../../cluster/disk/journal.ts";
import type {
  Segment,
  Segments,
  Syncable,
} from "../../../cluster/disk/journal_segments.ts";
import { SegmentsInMemory } from "./segments_in_memory.ts";

const SEGMENT_BYTES = 4 * KIB;
const NEW: JournalMark = { index: 0, frame: 0, voidFrame: 0 };

/** A process with a journal of one group. Its syncs in the background last until they are ended. */
class Process {
  readonly journal: Journal;
  readonly log: GroupLog;
  readonly running: { readonly isFrame: boolean; readonly end: OnDurable }[] =
    [];
  /** The outcome for each appended entry: its index once it is durable, or an error. */
  readonly outcomes: unknown[] = [];
  /** The last entry that was reported as durable. */
  durableIndex: number;
  /** How many syncs have blocked since the journal was loaded. */
  blockingSyncs = 0;

  constructor(
    disk: SegmentsInMemory,
    { reserveBytes = 0, mark = NEW } = {},
  ) {
    const segments: Segments = {
      ...this.#byHand(disk),
      list: () => disk.list(),
      open: (number) => this.#segmentByHand(disk.open(number)),
      renumber: (from, to) => disk.renumber(from, to),
      remove: (number) => disk.remove(number),
    };
    const options = { segments, segmentBytes: SEGMENT_BYTES, reserveBytes };
    this.journal = allSteps(Journal.load({ path: "a.db", ...options }));
    this.log = this.journal.open("default", mark);
    this.durableIndex = this.log.lastIndex;
    this.blockingSyncs = 0;
  }

  append(bytes: number): void {
    const index = this.log.lastIndex + 1;
    const data = new Uint8Array(bytes).fill(index);
    this.log.append({ index, term: 1, type: "batch", data });
    this.journal.afterSync((error) => {
      this.outcomes.push(error ?? index);
      if (error === null) this.durableIndex = index;
    });
  }

  /** What a commit of the SQLite file does, after all durable entries but `kept` were dropped. */
  commit(kept: number): void {
    const index = Math.max(this.log.mark.index, this.durableIndex - kept);
    this.log.drop(index);
    this.log.mark = { index, frame: this.journal.frame, voidFrame: 0 };
    this.journal.release();
  }

  endSync(at = 0, error: unknown = null): void {
    this.running.splice(at, 1)[0]?.end(error);
  }

  endSyncs({ onlyFrames = false } = {}): void {
    const next = () =>
      this.running.findIndex(({ isFrame }) => isFrame || !onlyFrames);
    while (next() >= 0) this.endSync(next());
  }

  #byHand(target: Syncable): Syncable {
    return {
      sync: () => {
        this.blockingSyncs++;
        target.sync();
      },
      syncLater: (done) => this.#start(target, { isFrame: false, done }),
    };
  }

  #segmentByHand(segment: Segment): Segment {
    return {
      ...this.#byHand(segment),
      get bytes() {
        return segment.bytes;
      },
      read: (at, length) => segment.read(at, length),
      write: (at, bytes) => segment.write(at, bytes),
      startSync: (done) =>
        this.#start(segment, { isFrame: true, done: (e) => done(e, 0) }),
      close: () => {},
    };
  }

  #start(
    target: Syncable,
    { isFrame, done }: { isFrame: boolean; done: OnDurable },
  ): void {
    const end = (error: unknown) => {
      if (error === null) target.sync();
      done(error);
    };
    this.running.push({ isFrame, end });
  }
}

/** Checks that a start on these files finds each entry that `before` has reported as durable. */
function assertRecovers(disk: SegmentsInMemory, before: Process): void {
  const { mark } = before.log;
  const { log } = new Process(disk, { mark });
  assert(log.lastIndex >= before.durableIndex, `it ends at ${log.lastIndex}`);
  for (let index = mark.index + 1; index <= before.durableIndex; index++) {
    assertEquals(log.entry(index).index, index);
  }
}

/** Repeated actions are more likely. */
const ACTIONS = [
  ...["append", "append", "append", "append", "commit", "block"],
  ...["end", "end", "end", "end", "end", "end", "end", "end", "restart"],
] as const;

Deno.test("spare segments: chores never block, and a crash at any step loses nothing", async () => {
  const action = fc.record({
    type: fc.constantFrom(...ACTIONS),
    choice: fc.nat(5),
    bytes: fc.constantFrom(10, 700, 1500, 3000, 3000, 9000),
  });
  const actions = fc.array(action, { minLength: 100, maxLength: 200 });
  const reserves = fc.constantFrom(0, SEGMENT_BYTES, 3 * SEGMENT_BYTES);
  const coins = fc.iterator(fc.boolean(), { minLength: Infinity });
  const property = fc.property(reserves, actions, coins, (...drawn) => {
    const [reserveBytes, actions, coins] = drawn;
    const survives = () => coins.next().value as boolean;
    let disk = new SegmentsInMemory();
    let process = new Process(disk, { reserveBytes });
    for (const { type, choice, bytes } of actions) {
      const { journal, log: { mark }, running } = process;
      if (type === "append") process.append(bytes);
      else if (type === "commit") process.commit(choice);
      else if (type === "end") process.endSync(choice % running.length);
      else if (type === "block") {
        journal[(["sync", "trim", "reserve"] as const)[choice % 3]!]();
        process.blockingSyncs = 0;
      } else {
        // Either the power fails, or the process is killed and its unsynced changes stay.
        if (choice % 2 === 0) disk = disk.copy(survives);
        process = new Process(disk, { reserveBytes, mark });
      }
      assertEquals(process.blockingSyncs, 0);
      assertRecovers(disk.copy(survives), process);
    }
    process.endSyncs();
    assertEquals(process.durableIndex, process.log.lastIndex);
  });
  await fc.assert(property, { numRuns: 60, endOnFailure: true });
});

Deno.test("spare segments: frames wait for a slow chore instead of using up the reserve", () => {
  const disk = new SegmentsInMemory();
  const reserveBytes = 8 * SEGMENT_BYTES;
  const process = new Process(disk, { reserveBytes });
  for (let count = 0; count < 20; count++) {
    process.append(KIB);
    process.endSyncs({ onlyFrames: true });
  }
  const usedBytes = process.durableIndex * KIB;
  assert(usedBytes > 0 && usedBytes <= reserveBytes / 4, `${usedBytes}`);
  process.endSyncs();
  assertEquals([process.durableIndex, process.blockingSyncs], [20, 0]);
  assertEquals(process.journal.lacksReserve, false);
});

Deno.test("spare segments: the error of a chore reaches the frames that wait, and later ones", () => {
  const process = new Process(new SegmentsInMemory());
  const error = new Error("Input/output error");
  process.append(10);
  process.endSync(0, error);
  process.append(10);
  assertEquals([process.outcomes, process.running], [[error, error], []]);
  assertThrows(() => process.journal.sync(), Error, error.message);
});

Deno.test("spare segments: a closed journal changes no more files", () => {
  const disk = new SegmentsInMemory();
  const process = new Process(disk);
  for (let count = 0; count < 4; count++) {
    process.append(3 * KIB);
    process.endSyncs();
  }
  process.commit(0);
  process.journal.close();
  process.endSyncs();
  assertEquals(disk.list(), [1, 2, 3, 4]);
});

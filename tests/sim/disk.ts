/**
 * The disk of a simulated machine: the product's disk in memory, which can fail at every sync and
 * commit, and a copy of what it must contain. Checkers use the copy, and after each crash the disk
 * is compared with it.
 *
 * @module
 */

import { DatabaseSync } from "node:sqlite";
import { assert } from "../../base/errors.ts";
import { ReplicaStorage } from "../../disk/replica_storage.ts";
import { decodeFrame } from "../../disk/journal_frame.ts";
import { SegmentsInMemory } from "../../disk/journal_segments.ts";
import type { Position } from "../../replicate/log.ts";
import type {
  Configuration,
  Entry,
  HardState,
  Index,
  SnapshotMeta,
  Term,
} from "../../replicate/message.ts";
import type { Random } from "./random.ts";
import { must } from "./violation.ts";

/** The contents of a disk. Replaced as a whole by each change. */
export interface DiskContents {
  /** Precedes the first entry. */
  readonly base: Position;
  readonly entries: readonly Entry[];
  readonly hardState: HardState;
  /** The state contains everything up to here. */
  readonly applied: Index;
}

/**
 * Called before and after each sync and commit that writes something. May throw to make it fail.
 */
export type CommitHook = (phase: "before" | "after") => void;

/** Everything that survives a crash. */
export interface DiskImage {
  readonly rows: Uint8Array;
  readonly segments: SegmentsInMemory;
}

/** Small, so that many segments are started, filled and reused. */
const SEGMENT_BYTES = 16 * 1024;
/** Small, so that crashes find the rows behind the log by varying amounts. */
const COMMIT_BYTES = 2 * 1024;

/** A disk that can fail. */
export class SimDisk extends ReplicaStorage {
  /** Everything written, durable or not. */
  written: DiskContents;
  /** What remains after a crash. */
  durable: DiskContents;
  /** Called for every entry written, with the position before it. */
  onAppend: (entry: Entry, before: Position) => void = () => {};
  onCommit: CommitHook = () => {};
  /** The segments of the journal. */
  readonly segments: SegmentsInMemory;
  /** Bytes were changed, so the contents may differ from what was written. */
  readonly #isDamaged: boolean;
  /** The rows after {@linkcode abandon}. */
  #left: Uint8Array | null = null;
  /** The disks that use the same journal, this one included. */
  readonly #sharers: Set<SimDisk>;

  /**
   * An empty disk, or the damaged image of a disk that contained `held`. With `shared`, it uses the
   * journal of another one.
   */
  constructor(
    options: {
      bootstrap: Configuration;
      image?: DiskImage;
      held?: DiskContents;
      shared?: { main: SimDisk; group: string; rows: Uint8Array | undefined };
      segmentBytes?: number;
    },
  ) {
    const { bootstrap, image, held, shared } = options;
    const { segmentBytes = SEGMENT_BYTES } = options;
    const segments = image?.segments ?? new SegmentsInMemory();
    super({
      path: ":memory:",
      bootstrap,
      image: shared?.rows ?? image?.rows,
      segments,
      ...shared !== undefined && {
        group: shared.group,
        journal: shared.main.journal,
      },
      segmentBytes,
      commitBytes: COMMIT_BYTES,
    });
    this.segments = segments;
    this.#isDamaged = held !== undefined;
    this.written = options.held ?? this.#read();
    this.durable = this.written;
    this.#sharers = shared === undefined ? new Set() : shared.main.#sharers;
    this.#sharers.add(this);
  }

  override appendEntries(
    entries: readonly Entry[],
    truncateFrom: Index | null,
  ): void {
    super.appendEntries(entries, truncateFrom);
    const { base } = this.written;
    const kept = truncateFrom === null
      ? this.written.entries
      : this.written.entries.slice(0, truncateFrom - base.index - 1);
    let before = lastOf({ ...this.written, entries: kept });
    for (const entry of entries) {
      this.onAppend(entry, before);
      before = { index: entry.index, term: entry.term };
    }
    this.written = { ...this.written, entries: [...kept, ...entries] };
  }

  override dropEntries(index: Index): void {
    const term = termOf(this.written, index);
    super.dropEntries(index);
    const { base, entries } = this.written;
    this.written = {
      ...this.written,
      base: { index, term: term! },
      entries: entries.slice(index - base.index),
    };
  }

  override sync(): void {
    if (this.isSynced) return;
    this.onCommit("before");
    super.sync();
    for (const disk of this.#sharers) disk.#logIsDurable();
    this.onCommit("after");
  }

  #logIsDurable(): void {
    const { base, entries } = this.durable;
    this.#becomeDurable({
      ...this.durable,
      hardState: this.hardState,
      // The log begins where the last commit put it.
      entries: [
        ...entries.slice(0, this.written.base.index - base.index),
        ...this.written.entries,
      ],
    });
  }

  override commit(): void {
    if (!this.dirty) return;
    this.onCommit("before");
    super.commit();
    this.written = {
      ...this.written,
      hardState: this.hardState,
      applied: this.storeState.appliedIndex,
    };
    this.#becomeDurable(this.written);
    this.onCommit("after");
  }

  /** A copy of everything that would survive a crash now. */
  image(): DiskImage {
    return { rows: this.copy(), segments: this.segments.copy() };
  }

  /** Records durable contents and checks that a node could start from them. */
  #becomeDurable(held: DiskContents): void {
    const { hardState: before } = this.durable;
    this.durable = held;
    const { hardState } = this.durable;
    const last = lastOf(this.durable);
    must(
      last.term <= hardState.term,
      "the disk holds a legal state",
      () =>
        `the log ends in term ${last.term}, but the hard state has ${hardState.term}`,
    );
    must(
      before.term < hardState.term ||
        before.term === hardState.term &&
          (before.vote === null || before.vote === hardState.vote),
      "the disk holds a legal state",
      () => `${JSON.stringify(hardState)} after ${JSON.stringify(before)}`,
    );
  }

  /** Simulates a crash. The disk must contain exactly what was durable. */
  override reopen(): void {
    super.reopen();
    this.#sharers.clear();
    this.#sharers.add(this);
    this.written = this.durable;
    if (!this.#isDamaged) this.mustContain(this.durable);
  }

  /** The durable rows of a disk that uses the journal of another one. Closes it. */
  crash(): Uint8Array {
    this.abandon();
    return this.#left!;
  }

  override abandon(): void {
    if (this.#left !== null) return;
    this.rows.rollback();
    this.#left = this.copy();
    this.#sharers.delete(this);
    super.abandon();
  }

  /** Checks what is left after a crash. */
  mustContain(expected: DiskContents): void {
    const read = this.#read();
    const { base, entries, hardState, applied } = expected;
    assert(
      read.base.index === base.index && read.base.term === base.term &&
        read.entries.length === entries.length && read.applied === applied &&
        read.entries.every(({ term }, i) => term === entries[i]!.term),
      `After a crash the log is ${show(read)}, expected ${show(expected)}`,
    );
    assert(
      JSON.stringify(read.hardState) === JSON.stringify(hardState),
      `After a crash the hard state is ${JSON.stringify(read.hardState)}, ` +
        `expected ${JSON.stringify(hardState)}`,
    );
  }

  override installCopy(image: Uint8Array, meta: SnapshotMeta): void {
    this.onCommit("before");
    super.installCopy(image, meta);
    this.written = this.#read();
    this.#becomeDurable(this.written);
    this.onCommit("after");
  }

  #read(): DiskContents {
    const { firstIndex, lastIndex } = this;
    const index = firstIndex - 1;
    return {
      base: { index, term: this.term(index) },
      entries: this.entries(firstIndex, lastIndex + 1, Infinity),
      hardState: this.hardState,
      applied: this.storeState.appliedIndex,
    };
  }
}

/** The term of the entry at `index`; null outside the log. */
export function termOf(
  { base, entries }: Pick<DiskContents, "base" | "entries">,
  index: Index,
): Term | null {
  if (index === base.index) return base.term;
  return entries[index - base.index - 1]?.term ?? null;
}

/** The position of the last entry. */
export function lastOf(
  { base, entries }: Pick<DiskContents, "base" | "entries">,
) {
  const last = entries.at(-1);
  return last === undefined ? base : { index: last.index, term: last.term };
}

/** True if the log or the state contains the entry. */
export function contains(
  held: DiskContents,
  { index, term }: Position,
): boolean {
  return index < held.base.index || termOf(held, index) === term;
}

function show(held: DiskContents): string {
  const last = lastOf(held);
  return `${held.base.index}/${held.base.term} to ${last.index}/${last.term}, applied ${held.applied}`;
}

const DAMAGES = [
  "UPDATE event SET value = CAST(x'7f' || value AS BLOB) WHERE position = (SELECT position FROM event ORDER BY position DESC LIMIT 1 OFFSET ?)",
  "UPDATE event SET value_crc = 4294967295 - value_crc WHERE position = (SELECT position FROM event ORDER BY position DESC LIMIT 1 OFFSET ?)",
  "UPDATE event SET meta = CAST(meta || x'31' AS BLOB) WHERE position = (SELECT position FROM event ORDER BY position DESC LIMIT 1 OFFSET ?)",
  "UPDATE lease SET deadline_ms = deadline_ms + 4096",
  "UPDATE session SET data = CAST(data || x'00' AS BLOB)",
  "UPDATE state SET data = replace(data, '1', '3')",
] as const;

/** Changes some bytes in a copy of a disk; returns null if nothing matched. */
export function damage(
  { rows, segments }: DiskImage,
  random: Random,
): { image: DiskImage; what: string } | null {
  if (random.chance(400)) {
    const what = damageJournal(segments, random);
    return what === null ? null : { image: { rows, segments }, what };
  }
  const db = new DatabaseSync(":memory:");
  const serial = db as unknown as {
    serialize(): Uint8Array;
    deserialize(image: Uint8Array): void;
  };
  serial.deserialize(rows);
  const sql = random.pick(DAMAGES);
  const statement = db.prepare(sql);
  const { changes } = sql.includes("?")
    ? statement.run(random.below(8))
    : statement.run();
  const damaged = serial.serialize();
  db.close();
  if (Number(changes) === 0) return null;
  return { image: { rows: damaged, segments }, what: sql };
}

/**
 * Flips one bit of a frame. Spares the last frame, because the disk can't tell a damaged last frame
 * from one that a crash interrupted.
 */
function damageJournal(
  segments: SegmentsInMemory,
  random: Random,
): string | null {
  const frames = framesOf(segments);
  const last = Math.max(...frames.map(({ frame }) => frame));
  const others = frames.filter(({ frame }) => frame < last);
  if (others.length === 0) return null;
  const { number, frame, at, bytes } = random.pick(others);
  const segment = segments.open(number);
  const place = at + random.below(bytes);
  const [byte = 0] = segment.read(place, 1);
  segment.write(place, Uint8Array.of(byte ^ 1 << random.below(8)));
  segment.sync();
  return `a bit in frame ${frame} of ${last} of the journal`;
}

/** All valid frames, including old ones in spare segments. */
function framesOf(segments: SegmentsInMemory) {
  return segments.list().flatMap((number) => {
    const segment = segments.open(number);
    const bytes = segment.read(0, segment.bytes);
    const found: {
      number: number;
      frame: number;
      at: number;
      bytes: number;
    }[] = [];
    let frame = decodeFrame(bytes, 0);
    for (let at = 0; frame !== null; frame = decodeFrame(bytes, at)) {
      found.push({ number, frame: frame.number, at, bytes: frame.bytes });
      at += frame.bytes;
    }
    return found;
  });
}

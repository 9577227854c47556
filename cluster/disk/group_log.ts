/**
 * The part of a node's journal that belongs to one group: its log, term and vote. Memory holds only
 * the location of each written entry.
 *
 * @module
 */

import type { JournalRecord } from "../../proto/generated/journal.ts";
import { assert } from "../../base/errors.ts";
import { entryBytes } from "../../replicate/log.ts";
import type { Entry, HardState, Index, Term } from "../../replicate/message.ts";
import { type EntryLocation, readEntry } from "./journal_frame.ts";

/** What the last commit of a group's SQLite file recorded about the journal. */
export interface JournalMark {
  /** The entries up to this index were dropped from the log. */
  readonly index: Index;
  /**
   * The last frame at that time. It must exist. A term and vote in a later frame are newer than the
   * term and vote in the SQLite file.
   */
  readonly frame: number;
  /**
   * The frames up to this number are void, because a snapshot replaced them, or because an earlier
   * replica of the group wrote them.
   */
  readonly voidFrame: number;
}

/** A record that was read when the journal was opened; without the data of entries. */
export type ReplayedRecord =
  & { readonly frame: number }
  & (
    | Extract<JournalRecord, { type: "state" | "truncate" }>
    | {
      readonly type: "entry";
      readonly index: Index;
      readonly term: Term;
      readonly bytes: number;
      readonly location: EntryLocation;
    }
  );

/** How a {@linkcode GroupLog} uses its journal. */
export interface GroupLogOptions {
  readonly group: string;
  readonly mark: JournalMark;
  /** Adds a record to the next frame. */
  readonly write: (record: JournalRecord) => void;
  /** Throws an error about a damaged journal. */
  readonly fail: (what: string) => never;
}

/** What the journal keeps in memory for each log entry. */
interface LogSlot {
  readonly term: Term;
  readonly bytes: number;
  /** Null until the entry is written. */
  location: EntryLocation | null;
  /** Null once the entry is written. */
  entry: Entry | null;
}

export class GroupLog {
  readonly group: string;
  /** What the SQLite file covers: its last commit. */
  mark: JournalMark;
  readonly #options: GroupLogOptions;
  #hardState: HardState | null = null;
  /** The index of the first entry in `#slots`. */
  #first: Index = 0;
  /** One for each entry of the log. */
  #slots: LogSlot[] = [];
  #bytes = 0;

  /** Continues from the records of this group in the journal. */
  constructor(records: readonly ReplayedRecord[], options: GroupLogOptions) {
    this.group = options.group;
    this.mark = options.mark;
    this.#options = options;
    for (const record of records) this.#replay(record);
    this.#dropAgain(options.mark.index);
  }

  // ---------------------------------------------------------------- reading

  /** The last term, vote and commit index; null if the SQLite file has the newest. */
  get hardState(): HardState | null {
    return this.#hardState;
  }

  /** The index of the last entry; if the log is empty, the index before its first entry. */
  get lastIndex(): Index {
    return this.#first + this.#slots.length - 1;
  }

  /** Size of all entries. */
  get bytes(): number {
    return this.#bytes;
  }

  /** The term of an entry, which must exist. */
  term(index: Index): Term {
    return this.#slotOf(index).term;
  }

  /** @throws {DkvError} DATA_CORRUPT */
  entry(index: Index): Entry {
    const { location, entry } = this.#slotOf(index);
    if (entry !== null) return entry;
    assert(
      location !== null,
      () => `Entry ${index} was neither written nor kept`,
    );
    const found = readEntry(location) ??
      this.#options.fail(`entry ${index} of its journal fails its checksum`);
    assert(
      found.index === index,
      () => `Read entry ${found.index}, not ${index}`,
    );
    return found;
  }

  /**
   * The index of the last entry before the entries that end at `last` and fit into these limits.
   */
  before(
    last: Index,
    { entriesMax, bytesMax }: { entriesMax: number; bytesMax: number },
  ): Index {
    if (this.#bytes <= bytesMax) {
      return Math.max(this.#first - 1, last - entriesMax);
    }
    let index = last;
    let bytes = 0;
    while (index >= this.#first && last - index < entriesMax) {
      bytes += this.#slotOf(index).bytes;
      if (bytes > bytesMax) break;
      index--;
    }
    return index;
  }

  // ---------------------------------------------------------------- writing

  saveHardState({ term, vote, commit }: HardState): void {
    const { group } = this;
    this.#options.write({
      group,
      type: "state",
      term,
      vote: vote ?? undefined,
      commit,
    });
  }

  /** Removes the entries from `index` on. */
  truncate(index: Index): void {
    const gone = this.#slots.splice(index - this.#first);
    this.#bytes -= bytesOf(gone);
    this.#options.write({ group: this.group, type: "truncate", index });
  }

  append(entry: Entry): void {
    const bytes = entryBytes(entry);
    this.#slots.push({ term: entry.term, bytes, location: null, entry });
    this.#bytes += bytes;
    this.#options.write({ group: this.group, type: "entry", entry });
  }

  /** Records where an entry was written, and drops it from memory. */
  written(entry: Entry, location: EntryLocation): void {
    const slot = this.#slots[entry.index - this.#first];
    // A truncated or dropped entry has no slot, or its slot belongs to a later entry.
    if (slot?.entry !== entry) return;
    slot.location = location;
    slot.entry = null;
  }

  /** Drops the entries up to `index`. Their files are kept until the journal releases them. */
  drop(index: Index): void {
    const gone = this.#slots.splice(0, index + 1 - this.#first);
    this.#bytes -= bytesOf(gone);
    this.#first = index + 1;
  }

  /** Discards all entries: a snapshot has replaced the log. */
  reset(mark: JournalMark): void {
    this.mark = mark;
    this.#first = mark.index + 1;
    this.#slots = [];
    this.#bytes = 0;
    this.#hardState = null;
  }

  // ---------------------------------------------------------------- private

  #slotOf(index: Index): LogSlot {
    const slot = this.#slots[index - this.#first];
    assert(
      slot !== undefined,
      () =>
        `No log entry ${index}: the log holds ${this.#first} to ${this.lastIndex}`,
    );
    return slot;
  }

  #replay(record: ReplayedRecord): void {
    const { frame } = record;
    const { mark } = this;
    if (frame <= mark.voidFrame) return;
    if (record.type === "state") {
      const { term, vote = null, commit } = record;
      if (frame > mark.frame) this.#hardState = { term, vote, commit };
    } else if (record.type === "truncate") {
      this.#slots.splice(Math.max(0, record.index - this.#first));
    } else {
      const { index, term, bytes, location } = record;
      if (this.#slots.length === 0) this.#first = index;
      if (index !== this.lastIndex + 1) {
        this.#options.fail(
          `entry ${index} follows entry ${this.lastIndex} in its journal`,
        );
      }
      this.#slots.push({ term, bytes, location, entry: null });
    }
  }

  /** Drops the entries up to `index`, as before the restart. The log must continue after it. */
  #dropAgain(index: Index): void {
    if (this.#slots.length === 0 || this.lastIndex <= index) this.#slots = [];
    else if (this.#first > index + 1) {
      this.#options.fail(
        `its journal begins at entry ${this.#first} instead of ${index + 1}`,
      );
    } else this.#slots.splice(0, index + 1 - this.#first);
    this.#first = index + 1;
    this.#bytes = bytesOf(this.#slots);
  }
}

function bytesOf(slots: readonly LogSlot[]): number {
  return slots.reduce((sum, { bytes }) => sum + bytes, 0);
}

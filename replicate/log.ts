/**
 * The replicated log as the Raft core uses it: recent entries in memory, older ones read through
 * {@linkcode LogStorage}, and the indexes that advance over them. The log writes nothing itself:
 * the core tells "the group" (`cluster/group/group.ts`) in _effects_ what to write and to apply,
 * and the group reports when it has done so (`effect.ts`).
 *
 * ```text
 *   base   applied  applying   commit            lastIndex
 *    |        |        |         |                  |
 *    v        v        v         v                  v
 *   [.][x][x][x][x][x][x][x][x][x][x][x][x][x][x][x]
 *       ^        ^                    ^        ^
 *       |        |                    |        |
 *   firstIndex  recent (in memory   stable   emitted
 *               from here on)       (on disk) (in a persist effect)
 * ```
 *
 * Invariants: applied <= applying <= commit <= lastIndex, and stable <= emitted <= lastIndex.
 * `commit` may be ahead of `stable`, because a majority of other members can have an entry on disk
 * first.
 *
 * @module
 */

import { assert, unreachable } from "../base/errors.ts";
import type { Index, LogEntry, SnapshotMeta, Term } from "./message.ts";
import { membersOf } from "./members.ts";

/** Reads back entries that were written by persist effects. Synchronous. */
export interface LogStorage {
  /**
   * Index of the first readable entry: 1 in a new log, otherwise one above the last dropped entry.
   */
  readonly firstIndex: Index;
  /** Index of the last entry; `firstIndex - 1` if there is none. */
  readonly lastIndex: Index;
  /** The term of the entry at `index`. Also works for `firstIndex - 1`, the last dropped entry. */
  term(index: Index): Term;
  /** Entries [from, to). Stops after `bytesMax` bytes, but returns at least one entry. */
  entries(from: Index, to: Index, bytesMax: number): LogEntry[];
}

/** The index and term of an entry. */
export interface Position {
  readonly index: Index;
  readonly term: Term;
}

/** What the next "persist" effect must write. */
interface Unwritten {
  /** Delete the entries from this index on before the write; null if none must be deleted. */
  readonly truncateFrom: Index | null;
  readonly entries: readonly LogEntry[];
}

/**
 * The log caches its newest entries in memory up to this size, so that the leader needn't read the
 * disk for a follower that is slightly behind. Entries that aren't durable or aren't applied yet
 * stay in memory in any case.
 */
const RECENT_BYTES_MAX = 8 * 1024 * 1024;

/** The size of an entry as all limits count it: its content, plus a constant for the header. */
export function entryBytes(entry: LogEntry): number {
  switch (entry.type) {
    case "empty":
      return 16;
    case "batch":
      return 16 + entry.data.byteLength;
    case "configuration":
      return 16 + 32 * membersOf(entry.configuration).length;
    default:
      return unreachable(entry);
  }
}

/** The log; see the drawing at the top of the module. */
export class Log {
  readonly #storage: LogStorage;
  readonly #recentBytesMax: number;
  /**
   * The index and term of the entry before the first: (0, 0) in a new log, otherwise the last entry
   * that was dropped or that a snapshot includes. An append of the first entry is checked against
   * it.
   */
  #base: Position;
  /**
   * The entries from the index `#recentFirst` to the end of the log. They include every entry that
   * isn't durable yet.
   */
  #recent: LogEntry[] = [];
  #recentFirst: Index;
  #recentBytes = 0;
  /**
   * The lowest index at which an entry was replaced after the group had been told to write it; null
   * if there is none. The next "persist" effect deletes the entries on disk from there on.
   */
  #truncateFrom: Index | null = null;
  /** The group has been told to write the log up to this index. */
  #emitted: Index;
  /** The log is durable on this replica up to this index. It falls if entries are replaced. */
  #stable: Index;
  /**
   * The highest index that is known to be committed. It never falls, and no entry up to it is ever
   * replaced.
   */
  #commit: Index;
  /** The group has been told to apply the log up to this index. */
  #applying: Index;
  /** The group has reported that its store has applied the log up to this index. */
  #applied: Index;

  constructor(
    storage: LogStorage,
    options: { applied: Index; commit: Index; recentBytesMax?: number },
  ) {
    this.#storage = storage;
    this.#recentBytesMax = options.recentBytesMax ?? RECENT_BYTES_MAX;
    const base = storage.firstIndex - 1;
    this.#base = { index: base, term: storage.term(base) };
    this.#recentFirst = storage.lastIndex + 1;
    this.#emitted = storage.lastIndex;
    this.#stable = storage.lastIndex;
    this.#applied = options.applied;
    this.#applying = options.applied;
    this.#commit = Math.max(options.commit, options.applied);
    this.assertInvariants();
  }

  get stable(): Index {
    return this.#stable;
  }
  get commit(): Index {
    return this.#commit;
  }
  get applied(): Index {
    return this.#applied;
  }
  get firstIndex(): Index {
    return this.#base.index + 1;
  }
  get lastIndex(): Index {
    return this.#recentFirst + this.#recent.length - 1;
  }
  get lastTerm(): Term {
    return this.mustTerm(this.lastIndex);
  }

  /** The term of the entry at `index`; null outside the log. */
  term(index: Index): Term | null {
    if (index === this.#base.index) return this.#base.term;
    if (index < this.#base.index || index > this.lastIndex) return null;
    if (index >= this.#recentFirst) {
      return this.#recent[index - this.#recentFirst]!.term;
    }
    return this.#storage.term(index);
  }

  /** The term of the entry at `index`, which must be in the log. */
  mustTerm(index: Index): Term {
    const term = this.term(index);
    assert(
      term !== null,
      () =>
        `No term at ${index}: the log is ${this.firstIndex}..${this.lastIndex}`,
    );
    return term;
  }

  /**
   * True if this log has an entry with this index and term. Two logs that share such an entry are
   * equal up to that entry (Log Matching; Raft thesis, 3.5).
   */
  has({ index, term }: Position): boolean {
    return this.term(index) === term;
  }

  /**
   * True if a log that ends in `last` is at least as up-to-date as this log: its last term is
   * higher, or the same and the log is at least as long. Only such a candidate gets a vote (Raft
   * thesis, 3.6.1).
   */
  isUpToDate(last: Position): boolean {
    return last.term > this.lastTerm ||
      (last.term === this.lastTerm && last.index >= this.lastIndex);
  }

  /**
   * Entries [from, to). Stops at `bytesMax` bytes, but returns at least one entry unless the range
   * is empty.
   */
  entries(from: Index, to: Index, bytesMax: number): LogEntry[] {
    assert(
      from >= this.firstIndex && to <= this.lastIndex + 1,
      () =>
        `Entries ${from}..${
          to - 1
        } outside ${this.firstIndex}..${this.lastIndex}`,
    );
    if (from >= to) return [];
    if (from < this.#recentFirst) {
      const end = Math.min(to, this.#recentFirst);
      const read = this.#storage.entries(from, end, bytesMax);
      assert(
        read.length > 0 && read[0]!.index === from,
        `Storage has no entry ${from}`,
      );
      return read;
    }
    const first = from - this.#recentFirst;
    const last = to - this.#recentFirst;
    let bytes = 0;
    let end = first;
    while (end < last) {
      bytes += entryBytes(this.#recent[end]!);
      if (bytes > bytesMax && end > first) break;
      end += 1;
    }
    return this.#recent.slice(first, end);
  }

  /**
   * The offset in `entries` of the first entry that this log lacks, or has with another term;
   * `entries.length` if this log has them all.
   */
  findConflict(entries: readonly LogEntry[]): number {
    const position = entries.findIndex((entry) => !this.has(entry));
    return position === -1 ? entries.length : position;
  }

  /**
   * Another log has an entry of `term` at `index`. Returns the last entry at which this log may
   * match that log: the last entry at or below `index` whose term is at most `term`. Terms never
   * fall along a log, so no entry with a higher term can match. A leader thus finds the match in
   * about one round trip per conflicting term, instead of one per entry (as in etcd's raft).
   *
   * ```text
   *   leader    1 3 3 3 5 5 5 5 5
   *   follower  1 1 1 1 2 2        rejects at 6, hint (6, 2); the leader's last term <= 2 is at 1
   * ```
   */
  findConflictByTerm({ index, term }: Position): Position {
    let at = Math.min(index, this.lastIndex);
    for (; at > this.#base.index; at -= 1) {
      const found = this.mustTerm(at);
      if (found <= term) return { index: at, term: found };
    }
    return at === this.#base.index ? this.#base : { index: at, term: 0 };
  }

  /** Appends entries. They replace all entries from the first new index on. */
  append(entries: readonly LogEntry[]): void {
    const from = entries[0]?.index;
    if (from === undefined) return;
    assert(
      from > this.#commit,
      () =>
        `Entry ${from} would replace one that is committed (up to ${this.#commit})`,
    );
    assert(
      from <= this.lastIndex + 1,
      () => `Entry ${from} would leave a hole after ${this.lastIndex}`,
    );
    if (from <= this.lastIndex) this.#truncate(from);
    for (const entry of entries) {
      assert(
        entry.index === this.lastIndex + 1,
        () => `Entry ${entry.index} does not follow ${this.lastIndex}`,
      );
      this.#recent.push(entry);
      this.#recentBytes += entryBytes(entry);
    }
  }

  /** Returns what must be written since the last call; null if nothing. */
  takeUnwritten(): Unwritten | null {
    if (this.#emitted === this.lastIndex && this.#truncateFrom === null) {
      return null;
    }
    const truncateFrom = this.#truncateFrom;
    const entries = this.#recent.slice(this.#emitted + 1 - this.#recentFirst);
    this.#truncateFrom = null;
    this.#emitted = this.lastIndex;
    return { truncateFrom, entries };
  }

  /**
   * Call when an fsync has made the log durable up to this entry. Ignored if the entry was replaced
   * during the fsync, since the new entry at that index isn't durable yet. Returns true if all
   * entries that the group was told to write are durable.
   */
  persisted({ index, term }: Position): boolean {
    if (index > this.#emitted || !this.has({ index, term })) return false;
    this.#stable = Math.max(this.#stable, index);
    this.#trimRecent();
    return index === this.#emitted;
  }

  /** Raises the commit index; returns true if it rose. */
  commitTo(index: Index): boolean {
    if (index <= this.#commit) return false;
    assert(
      index <= this.lastIndex,
      () => `Commit ${index} is beyond the last entry ${this.lastIndex}`,
    );
    this.#commit = index;
    return true;
  }

  /**
   * Returns the next committed entries to apply. Returns none while the group is still applying the
   * previous entries, which bounds the memory for a large backlog.
   */
  takeCommitted(bytesMax: number): LogEntry[] {
    if (this.#applying !== this.#applied) return [];
    if (this.#applying === this.#commit) return [];
    const entries = this.entries(
      this.#applying + 1,
      this.#commit + 1,
      bytesMax,
    );
    this.#applying = entries.at(-1)?.index ?? this.#applying;
    return entries;
  }

  /** Call when the state contains everything up to `index`. */
  appliedTo(index: Index): void {
    if (index < this.#applied) return; // A snapshot was installed in the meantime.
    assert(
      index <= this.#applying,
      () => `Applied ${index}, but only ${this.#applying} was emitted`,
    );
    this.#applied = index;
    this.#trimRecent();
  }

  /** Call when the storage has dropped the entries up to and including `index`. */
  compactedTo(index: Index): void {
    if (index <= this.#base.index) return;
    assert(
      index <= this.#applied && index <= this.#stable,
      `Compacted to ${index}, beyond applied ${this.#applied} or stable ${this.#stable}`,
    );
    this.#base = { index, term: this.mustTerm(index) };
    this.#dropRecent(Math.max(index + 1 - this.#recentFirst, 0));
  }

  /**
   * Starts an empty log after a snapshot. No entry is kept, because this log didn't match the
   * snapshot, so its later entries may be wrong, too.
   */
  reset({ index, term }: SnapshotMeta): void {
    assert(
      index > this.#commit,
      `Snapshot ${index} is not beyond commit ${this.#commit}`,
    );
    this.#base = { index, term };
    this.#recent = [];
    this.#recentBytes = 0;
    this.#recentFirst = index + 1;
    this.#truncateFrom = null;
    this.#emitted = index;
    this.#stable = index;
    this.#commit = index;
    this.#applying = index;
    this.#applied = index;
  }

  /** See `Replica.dump`. */
  dump() {
    return {
      base: { ...this.#base },
      truncateFrom: this.#truncateFrom,
      emitted: this.#emitted,
      stable: this.#stable,
      commit: this.#commit,
      applying: this.#applying,
      applied: this.#applied,
    };
  }

  assertInvariants(): void {
    const { base, applying } = this.dump();
    const { applied, commit, lastIndex } = this;
    assert(
      0 <= base.index && base.index <= applied && applied <= applying &&
        applying <= commit && commit <= lastIndex,
      `base ${base.index}, applied ${applied}, applying ${applying}, commit ${commit}, lastIndex ${lastIndex} out of order`,
    );
    assert(
      this.#stable <= this.#emitted && this.#emitted <= this.lastIndex,
      `stable ${this.#stable}, emitted ${this.#emitted}, lastIndex ${this.lastIndex} out of order`,
    );
    assert(
      this.#recentFirst <= this.#stable + 1,
      `Entries after ${this.#stable} are neither on disk nor in memory`,
    );
  }

  /** Removes the entries from `from` on, which conflict with the log of the leader. */
  #truncate(from: Index): void {
    if (from <= this.#emitted) {
      this.#truncateFrom = Math.min(from, this.#truncateFrom ?? from);
      this.#emitted = from - 1;
    }
    this.#stable = Math.min(this.#stable, from - 1);
    this.#recentFirst = Math.min(this.#recentFirst, from);
    for (const entry of this.#recent.splice(from - this.#recentFirst)) {
      this.#recentBytes -= entryBytes(entry);
    }
  }

  /** Drops the oldest durable and applied entries from memory when they exceed the limit. */
  #trimRecent(): void {
    if (this.#recentBytes <= this.#recentBytesMax) return;
    const settled = Math.min(this.#stable, this.#applied);
    // Drop a quarter of the cache at once, because each removal moves the rest of the array.
    const target = this.#recentBytesMax * 3 / 4;
    let bytes = this.#recentBytes;
    let count = 0;
    while (bytes > target && this.#recentFirst + count <= settled) {
      bytes -= entryBytes(this.#recent[count]!);
      count += 1;
    }
    this.#dropRecent(count);
  }

  #dropRecent(count: number): void {
    for (const entry of this.#recent.splice(0, count)) {
      this.#recentBytes -= entryBytes(entry);
    }
    this.#recentFirst += count;
  }
}

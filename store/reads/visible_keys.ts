/**
 * The keys as everything outside a command may see them: after the last complete command.
 *
 * A long command, such as the delete of a million keys, pauses between its steps, so that the node
 * can serve reads. `Mvcc` then has a part of the command's changes. This module is the only one
 * that knows about that part, and leaves it out by reading the revision before the command.
 *
 * @module
 */

import {
  deadlineOf,
  isDeadline,
  leaseOfDeadline,
} from "../../proto/formats/deadline.ts";
import type { KeyRecord } from "../index/key_index.ts";
import {
  futureError,
  type ListOptions,
  type ListPage,
  type Mvcc,
  type ScanOptions,
  type ScanPart,
} from "../mvcc.ts";
import type {
  EntryMeta,
  Key,
  KeyRange,
  ReadPoint,
  StoredEntry,
} from "../range.ts";
import type { Renewals } from "../renewals.ts";

/** The methods for readers. A method without a comment does what its namesake in `Mvcc` does. */
export type KeyReader = Omit<VisibleKeys, "markComplete" | "pause" | "resume">;

export class VisibleKeys {
  readonly #mvcc: Mvcc;
  readonly #renewals: Pick<Renewals, "deadlineMsOf">;
  /** The state at the last call of {@linkcode markComplete}. */
  readonly #complete = { revision: 0, nextPosition: 0, size: 0 };
  #isPaused = false;

  constructor(mvcc: Mvcc, renewals: Pick<Renewals, "deadlineMsOf">) {
    this.#mvcc = mvcc;
    this.#renewals = renewals;
  }

  // ---------------------------------------------------------------- for the store

  /** Call before each command: all changes so far may be seen. */
  markComplete(): void {
    this.#complete.revision = this.#mvcc.revision;
    this.#complete.nextPosition = this.#mvcc.nextPosition;
    this.#complete.size = this.#mvcc.size;
  }

  /** Hides the changes since {@linkcode markComplete}. Nothing may change until `resume`. */
  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    this.#isPaused = false;
  }

  // ---------------------------------------------------------------- for readers

  get isPaused(): boolean {
    return this.#isPaused;
  }

  get revision(): number {
    return this.#isPaused ? this.#complete.revision : this.#mvcc.revision;
  }

  get nextPosition(): number {
    return this.#isPaused
      ? this.#complete.nextPosition
      : this.#mvcc.nextPosition;
  }

  get size(): number {
    return this.#isPaused ? this.#complete.size : this.#mvcc.size;
  }

  pointOf(revision: number): ReadPoint {
    return this.#mvcc.pointOf(this.#visible(revision));
  }

  find(key: Key): KeyRecord | undefined {
    if (!this.#isPaused) return this.#mvcc.find(key);
    const record = this.#mvcc.findAt(key, this.revision);
    return record && this.#withRenewal(record);
  }

  visit(range: KeyRange, visit: (record: KeyRecord) => boolean): void {
    if (!this.#isPaused) return this.#mvcc.visit(range, visit);
    this.#mvcc.visitAt(
      range,
      this.revision,
      (record) => visit(this.#withRenewal(record)),
    );
  }

  get(key: Key, revision: number): StoredEntry | null {
    const entry = this.#mvcc.get(key, this.#visible(revision));
    return entry && this.#withVisibleDeadline(entry);
  }

  read(position: number): StoredEntry {
    return this.#withVisibleDeadline(this.#mvcc.read(position));
  }

  count(range: KeyRange, revision: number): number {
    return this.#mvcc.count(range, this.#visible(revision));
  }

  list(range: KeyRange, options: ListOptions): ListPage {
    if (!this.#isPaused) return this.#mvcc.list(range, options);
    const revision = this.#visible(options.revision);
    const page = this.#mvcc.list(range, { ...options, revision });
    const entries = page.entries
      .map((entry) => this.#withVisibleDeadline(entry));
    return { ...page, entries };
  }

  scan(range: KeyRange, options: ScanOptions): ScanPart {
    const part = this.#mvcc.scan(range, options);
    if (!this.#isPaused) return part;
    const metas = part.metas.map((meta) => this.#withVisibleDeadline(meta));
    return { ...part, metas };
  }

  metaAt(key: Key, at: ReadPoint): EntryMeta {
    return this.#withVisibleDeadline(this.#mvcc.metaAt(key, at));
  }

  values(metas: readonly EntryMeta[], at: ReadPoint): Uint8Array[] {
    return this.#mvcc.values(metas, at);
  }

  countAt(range: KeyRange, at: ReadPoint): number {
    return this.#mvcc.countAt(range, at);
  }

  countIfCurrent(range: KeyRange, at: ReadPoint): number | null {
    return this.#mvcc.countIfCurrent(range, at);
  }

  /** Only the newest versions are indexed by lease, so it includes the paused command's changes. */
  visitLeased(visit: (key: Key, lease: bigint) => void): Generator<void> {
    return this.#mvcc.visitLeased(visit);
  }

  /** When the TTL of a version ends, with its renewals, also if the version has been replaced. */
  lastDeadlineMsOf({ position, lease }: EntryMeta): number {
    return this.#renewals.deadlineMsOf(position) ?? deadlineOf(lease);
  }

  /** The revision to ask `Mvcc` for, to which 0 and the next revision would show too much. */
  #visible(revision: number): number {
    if (!this.#isPaused) return revision;
    if (revision > this.revision) throw futureError(revision, this.revision);
    return revision || this.revision;
  }

  /**
   * The index has the renewed deadline of a key only for its newest version. If the paused command
   * has replaced that version, the row would give the deadline of the put, which may be over.
   */
  #withRenewal(record: KeyRecord): KeyRecord {
    if (!isDeadline(record.lease)) return record;
    const renewedMs = this.#renewals.deadlineMsOf(record.position);
    return renewedMs
      ? { ...record, lease: leaseOfDeadline(renewedMs) }
      : record;
  }

  /** Like `#withRenewal`, for a version of any revision. Only the visible version is renewed. */
  #withVisibleDeadline<Version extends Omit<StoredEntry, "value">>(
    version: Version,
  ): Version {
    if (!this.#isPaused || !isDeadline(version.lease)) return version;
    const visible = this.find(version.key);
    return visible?.modRevision === version.modRevision
      ? { ...version, lease: visible.lease }
      : version;
  }
}

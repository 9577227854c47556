/**
 * The files of a journal on a simulated disk, where a crash undoes every write that was not synced.
 *
 * @module
 */

import { allSteps } from "../../../base/scheduler.ts";
import { Journal } from "../../../cluster/disk/journal.ts";
import { assert } from "../../../base/errors.ts";
import type {
  Segment,
  Segments,
} from "../../../cluster/disk/journal_segments.ts";

/** Reverts one write. */
interface Undo {
  readonly at: number;
  readonly before: Uint8Array;
  readonly bytes: number;
}

/** The files of a simulated disk. */
export class SegmentsInMemory implements Segments {
  #segments = new Map<number, SegmentInMemory>();

  list(): number[] {
    return [...this.#segments.keys()].sort((a, b) => a - b);
  }

  open(number: number): SegmentInMemory {
    const segment = this.#segments.get(number) ?? new SegmentInMemory();
    this.#segments.set(number, segment);
    return segment;
  }

  renumber(from: number, to: number): void {
    const segment = this.#segments.get(from);
    assert(segment !== undefined, `No segment ${from} to renumber to ${to}`);
    this.#segments.delete(from);
    this.#segments.set(to, segment);
  }

  remove(number: number): void {
    this.#segments.delete(number);
  }

  /** Reverts every write that was not synced. */
  crash(): void {
    for (const segment of this.#segments.values()) segment.crash();
  }

  /** A copy of the files, without the writes that were not synced. */
  copy(): SegmentsInMemory {
    const copy = new SegmentsInMemory();
    for (const [number, segment] of this.#segments) {
      copy.#segments.set(number, segment.copy());
    }
    return copy;
  }
}

/** A file of {@linkcode SegmentsInMemory}. */
class SegmentInMemory implements Segment {
  /** The contents, and space to grow. */
  #data = new Uint8Array(0);
  #bytes = 0;
  /** One for each write since the last sync. */
  #undo: Undo[] = [];

  get bytes(): number {
    return this.#bytes;
  }

  read(at: number, length: number): Uint8Array {
    return this.#data.slice(at, Math.min(at + length, this.#bytes));
  }

  write(at: number, bytes: Uint8Array): void {
    const end = at + bytes.length;
    if (end > this.#data.length) {
      const data = new Uint8Array(Math.max(end, 2 * this.#data.length));
      data.set(this.#data.subarray(0, this.#bytes));
      this.#data = data;
    }
    const before = this.read(at, bytes.length);
    this.#undo.push({ at, before, bytes: this.#bytes });
    this.#data.set(bytes, at);
    this.#bytes = Math.max(this.#bytes, end);
  }

  sync(): void {
    this.#undo = [];
  }

  startSync(done: (error: unknown, durationMs: number) => void): void {
    this.sync();
    done(null, 0);
  }

  close(): void {}

  crash(): void {
    for (const { at, before, bytes } of this.#undo.toReversed()) {
      this.#data.set(before, at);
      this.#data.fill(0, bytes, this.#bytes);
      this.#bytes = bytes;
    }
    this.#undo = [];
  }

  copy(): SegmentInMemory {
    const copy = new SegmentInMemory();
    copy.#data = this.#data.slice();
    copy.#bytes = this.#bytes;
    copy.#undo = [...this.#undo];
    copy.crash();
    return copy;
  }
}

export function journalInMemory(): Journal {
  return allSteps(
    Journal.load({ path: ":memory:", segments: new SegmentsInMemory() }),
  );
}

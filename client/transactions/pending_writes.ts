/**
 * The writes of a run, which wait in memory for the commit. The run's reads must show them.
 *
 * @module
 */

import { fromLatin1 } from "../../base/encoding/latin1.ts";
import { keyOf, toBytes, toKeys, type Value } from "../calls/keys.ts";
import { Entry } from "../calls/result.ts";
import { includes, overlap, rangeOfSpan, type Span } from "../calls/span.ts";
import type { Atomic } from "../operations/atomic.ts";
import type { Expiry, Increment } from "../operations/options.ts";
import type {
  CollectionIndexes,
  RequiredIndexes,
} from "../operations/required_indexes.ts";
import { PendingIncrement } from "./pending_increment.ts";
import { WrittenKeys } from "./written_keys.ts";

/** @internal */
export interface Put {
  readonly value: Value;
  readonly expiry: Expiry;
  /** Set if a collection made the put. */
  readonly indexes?: CollectionIndexes | undefined;
}

/** Null for a delete. */
type Write = Put | null;

/** What the commit will do to a key: either a write or an increment. @internal */
export interface KeyChange {
  /** The name of the key. */
  readonly position: string;
  readonly write: Write | undefined;
  readonly increment: PendingIncrement | undefined;
}

/** Only the methods of this class change its fields. @internal */
export class PendingWrites {
  /** The puts and deletes, by the name of their key. */
  readonly writes: Map<string, Write> = new Map();
  /** What the commit adds to stored values, by the name of their key, which isn't in `writes`. */
  readonly increments: Map<string, PendingIncrement> = new Map();
  /** The ranges that the function has deleted. A write in `writes` is newer. */
  readonly cleared: Span[] = [];
  /**
   * The name of the key for each change of `writes` or `increments` so far, in their order. Lists,
   * counts and queries need the changes sorted, so `byName` and each queried index follow this log.
   */
  readonly log: string[] = [];
  /**
   * Where `log` has the first put or delete of each key. With this, a query ignores the writes that
   * the function makes after the query has begun.
   */
  readonly replacedAt: Map<string, number> = new Map();
  readonly byName: WrittenKeys<KeyChange> = new WrittenKeys(
    this.log,
    (name) => {
      const write = this.writes.get(name);
      const increment = this.increments.get(name);
      const isChanged = write !== undefined || increment !== undefined;
      return isChanged ? [{ position: name, write, increment }] : [];
    },
  );

  get isEmpty(): boolean {
    return this.writes.size + this.increments.size + this.cleared.length === 0;
  }

  write(name: string, write: Write): void {
    this.increments.delete(name);
    this.writes.set(name, write);
    if (!this.replacedAt.has(name)) {
      this.replacedAt.set(name, this.log.length);
    }
    this.log.push(name);
  }

  increment(name: string, options: Increment): void {
    const increment = new PendingIncrement(keyOf(name), options);
    if (this.own(name) === undefined) {
      this.increments.set(name, increment.after(this.increments.get(name)));
      this.log.push(name);
    } else this.write(name, increment.applyTo(this.writes.get(name) ?? null));
  }

  /** Deletes a range, and drops the earlier writes and increments in it. */
  clear(span: Span): void {
    for (const name of this.namesIn(span)) {
      this.writes.delete(name);
      this.increments.delete(name);
      this.log.push(name);
    }
    this.cleared.push(span);
  }

  /**
   * The entry that this run has written; null if it has deleted the key; undefined if it has done
   * neither.
   */
  own(name: string): Entry | null | undefined {
    const write = this.writes.get(name);
    if (write === undefined) {
      return this.cleared.some((deleted) => includes(deleted, name))
        ? null
        : undefined;
    }
    return write && entryOf(name, write);
  }

  /** The names in a span that have a write or an increment waiting for the commit, sorted. */
  namesIn(span: Span): string[] {
    return this.byName.within(span).map(({ position }) => position);
  }

  hasCleared(span: Span): boolean {
    return this.cleared.some((deleted) => overlap(span, deleted));
  }

  hasChanges(span: Span): boolean {
    return this.byName.count(span) > 0 || this.hasCleared(span);
  }

  /** Adds all changes to a commit. Returns the indexes of the collections that have put a key. */
  addTo(atomic: Atomic): CollectionIndexes[] {
    for (const span of this.cleared) this.#deleteAroundWrites(span, atomic);
    const collections = new Map<RequiredIndexes, CollectionIndexes>();
    for (const [name, write] of this.writes) {
      if (write === null) {
        atomic.delete(keyOf(name));
        continue;
      }
      const { value, expiry, indexes } = write;
      // A refused put fails the whole commit, so only the first put of a collection names its
      // indexes. Thousands of copies of their definitions would not fit into the request.
      const isFirst = indexes !== undefined &&
        !collections.has(indexes.required);
      if (isFirst) collections.set(indexes.required, indexes);
      atomic.put(keyOf(name), value, {
        ...expiry,
        ...isFirst && indexes.required,
      });
    }
    for (const [name, { options }] of this.increments) {
      atomic.increment(keyOf(name), options);
    }
    return [...collections.values()];
  }

  /**
   * Adds the delete of a range to the commit, in pieces that leave out the keys that the run has
   * written since. The store would refuse a transaction that changes a key twice.
   */
  #deleteAroundWrites(span: Span, atomic: Atomic): void {
    let { start } = span;
    for (const end of [...this.namesIn(span), span.end]) {
      atomic.deleteRange(toKeys(rangeOfSpan({ start, end })));
      start = `${end}\0`;
    }
  }
}

/** Takes the due changes from the end of the array, and yields their entries. @internal */
export function* takeChanges(
  changes: KeyChange[],
  { isDue, stored = null, keysOnly }: {
    isDue: (name: string) => boolean;
    stored?: Write;
    /** True if the entries have no values, and so `stored` has none either. */
    keysOnly: boolean | undefined;
  },
): Generator<Entry> {
  while (changes.length > 0 && isDue(changes.at(-1)!.position)) {
    const { position, write, increment } = changes.pop()!;
    if (write === null) continue;
    if (keysOnly) {
      const expiry = write?.expiry ?? increment!.expiryAfter(stored?.expiry);
      yield entryOf(position, { value: "", expiry });
    } else yield entryOf(position, write ?? increment!.applyTo(stored));
  }
}

/** The entry that a run shows for its own write of the key with this name. @internal */
export function entryOf(name: string, { value, expiry }: Put): Entry {
  return new Entry({
    keyBytes: fromLatin1(name),
    value: new Uint8Array(toBytes(value)),
    createRevision: 0,
    modRevision: 0,
    version: 0,
    lease: expiry.lease ?? 0n,
  });
}

/** The value and the expiry of a stored entry, in the form of a write. @internal */
export function contentOf(entry: Entry | null): Write {
  return entry && { value: entry.value, expiry: { lease: entry.lease } };
}

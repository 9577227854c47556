/**
 * A watch delivers exactly the history of its range, in order and in whole revisions or their
 * parts, however often it moves between nodes. It may end only because of a compaction or a missing
 * leader.
 *
 * @module
 */

import type { Key } from "../../../store/range.ts";
import type { Range } from "../../../proto/generated/kvstore.ts";
import type { WatchEvent } from "../../../store.ts";
import { isPart } from "../../../store/watches/watch.ts";
import type { Oracle } from "../oracle.ts";
import { must } from "../violation.ts";
import { isSameEntry, show } from "./states.ts";

/** The changes that a watch must deliver. Both grow during the run. */
interface Source {
  readonly model: Readonly<Pick<Oracle["model"], "events" | "compactRevision">>;
}

/** One watch and the events it must still deliver. */
export class WatchCheck {
  readonly #oracle: Source;
  readonly #name: string;
  readonly #range: Range;
  /** False for the keys in the range that belong to other shards. */
  readonly #includes: (key: Key) => boolean;
  /** All events below this revision were delivered. */
  nextRevision: number;
  /** How many events of that revision were delivered in parts. */
  skip = 0;
  /** Position in the model's events; all earlier ones were delivered. */
  #position = 0;

  constructor(
    oracle: Source,
    options: {
      name: string;
      range: Range;
      fromRevision: number;
      includes?: (key: Key) => boolean;
    },
  ) {
    this.#oracle = oracle;
    this.#name = options.name;
    this.#range = options.range;
    this.#includes = options.includes ?? (() => true);
    this.nextRevision = options.fromRevision;
  }

  /**
   * Checks delivered events. Call it once the oracle contains everything the node has committed.
   */
  delivered(events: readonly WatchEvent[], throughRevision: number): void {
    const expected = isPart(events, throughRevision)
      ? this.#take(throughRevision + 1, events.length)
      : this.#take(throughRevision);
    const isExpected = (event: WatchEvent, at: number) => {
      const { type, key, revision, entry, previous } = expected[at]!;
      return event.type === type && event.key === key &&
        event.modRevision === revision &&
        (entry === null || isSameEntry(event, entry)) &&
        (event.previous === null ||
          (previous !== null && isSameEntry(event.previous, previous)));
    };
    must(
      events.length === expected.length && events.every(isExpected),
      "watch delivers history",
      () => {
        const got = events.map((one) =>
          `${one.type} ${show(one)} after ${show(one.previous)}`
        );
        return `${this.#name} gets [${
          got.join(", ")
        }] from ${this.nextRevision} ` +
          `through ${throughRevision}, expected [${showEvents(expected)}]`;
      },
    );
    if (throughRevision >= this.nextRevision) this.skip = 0;
    if (isPart(events, throughRevision)) this.skip += events.length;
    this.nextRevision = Math.max(this.nextRevision, throughRevision + 1);
  }

  /** The watch ended because its next revision was compacted, and continues at `revision`. */
  compacted(revision: number): void {
    const { compactRevision } = this.#oracle.model;
    must(
      this.nextRevision < compactRevision,
      "watches end only for a known reason",
      () =>
        `${this.#name} needs ${this.nextRevision}, which the history still has (from ${compactRevision})`,
    );
    this.nextRevision = revision;
    this.skip = 0;
  }

  /** Checks at the end of a run that nothing up to this revision is missing. */
  complete(revision: number): void {
    const missing = this.#take(revision);
    must(
      missing.length === 0,
      "watches deliver everything",
      () =>
        `${this.#name} got everything below ${this.nextRevision} of ${revision}, but not ` +
        showEvents(missing),
    );
  }

  #take(throughRevision: number, countMax = Infinity) {
    const { events } = this.#oracle.model;
    const { start, end } = this.#range;
    const taken = [];
    for (; this.#position < events.length; this.#position++) {
      const event = events[this.#position]!;
      if (event.revision > throughRevision || taken.length === countMax) break;
      if (event.revision < this.nextRevision) continue;
      if (event.key < start || (end !== null && event.key >= end)) continue;
      if (this.#includes(event.key)) taken.push(event);
    }
    return taken;
  }
}

function showEvents(events: Oracle["model"]["events"]): string {
  return events.map(({ type, key, revision, entry, previous }) =>
    `${type} of ${key} at ${revision}: ${show(entry)} after ${show(previous)}`
  ).join(", ");
}

/**
 * A store that applies the committed log without faults. It tells the models what the design
 * leaves to the store: how far a step of an index's build gets, and which expired keys of a backlog
 * go in which revision. The models check these choices, and predict everything else.
 *
 * @module
 */

import { toAppliedEntry } from "../../cluster/disk/applied_entry.ts";
import { deadlineOf } from "../../proto/formats/deadline.ts";
import type { LogEntry } from "../../replicate/message.ts";
import type { Result, Store, WatchEvent } from "../../store.ts";
import { isIndexKey } from "../../store/indexes/layout.ts";
import type { Model } from "../store/model.ts";
import { must } from "./violation.ts";
import { applyAtOnce } from "../harness/store.ts";

/** What the reference store has done with one command, and with the expired keys in its way. */
export interface ReferenceOutcome {
  readonly result: Result;
  readonly revisionBefore: number;
  readonly revision: number;
}

/** What the reference store has done in one log entry. */
export class ReferenceEntry {
  readonly #index: number;
  readonly #results: readonly Result[];
  /** The revision before each command, and the revision after the last command. */
  readonly #revisions: number[] = [];
  /** The changes of each revision, without the entries of indexes. */
  readonly #changes: Map<number, WatchEvent[]>;

  /** Applies the last entry of a log, after the earlier entries that the store still lacks. */
  constructor(store: Store, log: readonly LogEntry[]) {
    for (const entry of log.slice(store.appliedIndex, -1)) {
      applyAtOnce(store, toAppliedEntry(entry));
    }
    const { batch, ...entry } = toAppliedEntry(log.at(-1)!);
    const commands = batch?.commands ?? [];
    const revisions = this.#revisions;
    // The store takes one command after the other, so each getter runs between two commands. An
    // array with its own iterator would make V8 iterate all arrays slowly from then on.
    const observed = [...commands];
    for (const [offset, command] of commands.entries()) {
      Object.defineProperty(observed, offset, {
        get() {
          revisions[offset] = store.revision;
          return command;
        },
      });
    }
    const { results, events } = applyAtOnce(store, {
      ...entry,
      batch: batch && { ...batch, commands: observed },
    });
    revisions.push(store.revision);
    this.#index = entry.index;
    this.#results = results.map(({ result }) => result);
    this.#changes = Map.groupBy(
      events.filter(({ key }) => !isIndexKey(key)),
      ({ modRevision }) => modRevision,
    );
  }

  outcomeAt(offset: number): ReferenceOutcome {
    return {
      result: this.#results[offset]!,
      revisionBefore: this.#revisions[offset]!,
      revision: this.#revisions[offset + 1]!,
    };
  }

  /**
   * Adopts the model's next revisions as long as they delete expired keys, but no revision after
   * the start of the command at `offset`.
   */
  followExpiry(model: Model, offset: number): void {
    while (model.revision < this.#revisions[offset]!) {
      const changes = this.#changes.get(model.revision + 1) ?? [];
      const entries = changes.flatMap(({ key, isExpired }) =>
        (isExpired && model.now.get(key)) || []
      );
      const isOfTtls = entries.length > 0 &&
        entries.every(({ lease }) => deadlineOf(lease) < Infinity);
      if (!isOfTtls) return;
      const { hidden } = model;
      const text = () =>
        `[${changes.map(({ key }) => key)}] at index ${this.#index}`;
      must(!model.isExpiryPaused, "a paused expiry deletes nothing", text);
      must(
        entries.length === changes.length &&
          entries.every((entry) => hidden.includes(entry)),
        "keys don't expire early",
        text,
      );
      model.deleteExpired(entries);
    }
  }
}

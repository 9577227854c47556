/**
 * Log matching, by induction: two entries with the same index and term are equal, and so are their
 * predecessors. A committed entry never changes (Raft paper, 5.3).
 *
 * @module
 */

import { assert } from "../../../base/errors.ts";
import type { Position } from "../../../replicate/log.ts";
import type { Index, LogEntry } from "../../../replicate/message.ts";
import { termOf } from "../disk.ts";
import type { SimReplica } from "../replica.ts";
import type { Oracle } from "../oracle.ts";
import { must } from "../violation.ts";

interface Known {
  readonly entry: LogEntry;
  readonly before: Position;
}

/** Every entry that any replica has written. */
export class Logs {
  readonly #known = new Map<string, Known>();
  readonly #oracle: Oracle;
  /** Up to which index each replica's log was compared with the oracle, in its current run. */
  readonly #compared = new Map<
    SimReplica,
    { generation: number; index: Index }
  >();

  constructor(oracle: Oracle) {
    this.#oracle = oracle;
  }

  /** Checks an entry that was written after the position `before`. */
  appended(replica: SimReplica, entry: LogEntry, before: Position): void {
    const name = `${entry.index}/${entry.term}`;
    const known = this.#known.get(name);
    if (known === undefined) {
      this.#known.set(name, { entry, before });
      return;
    }
    must(
      known.before.term === before.term && isSame(known.entry, entry),
      "log matching",
      () =>
        `${replica.member} has another entry ${name} (after term ${before.term}) than was ` +
        `written before (after term ${known.before.term})`,
    );
  }

  /**
   * Adds newly committed entries to the oracle, and compares the replica's committed entries with
   * it.
   */
  afterCycle(replica: SimReplica): void {
    const { commit } = replica.group!.core;
    const held = replica.disk.written;
    while (this.#oracle.index < commit) {
      const next = this.#oracle.index + 1;
      const entry = held.entries[next - held.base.index - 1];
      assert(entry !== undefined, `Committed entry ${next} is missing`);
      this.#oracle.commit(entry);
    }
    const compared = this.#compared.get(replica);
    const start = compared?.generation === replica.generation
      ? compared.index
      : 0;
    const first = Math.max(start, held.base.index) + 1;
    for (let index = first; index <= commit; index++) {
      const term = termOf(held, index);
      const expected = this.#oracle.entry(index)?.term;
      must(
        term === expected,
        "log matching",
        () =>
          `${replica.member} committed ${index} of term ${term}, others of term ${expected}`,
      );
    }
    const { generation } = replica;
    this.#compared.set(replica, { generation, index: commit });
  }
}

function isSame(a: LogEntry, b: LogEntry): boolean {
  if (a === b) return true;
  if (a.type === "batch" && b.type === "batch") {
    return a.data === b.data || (a.data.length === b.data.length &&
      a.data.every((byte, i) => byte === b.data[i]));
  }
  if (a.type !== "configuration" || b.type !== "configuration") {
    return a.type === b.type;
  }
  return JSON.stringify(a.configuration) === JSON.stringify(b.configuration);
}

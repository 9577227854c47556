/**
 * Changes the Raft log and the history of configurations (`members.ts`) together. A configuration
 * lists the members of the group, and is in effect as soon as its entry is in the log (Raft thesis,
 * 4.1). If the log changed alone, a replica would count majorities by a configuration that its log
 * doesn't have.
 *
 * @module
 */

import type { Log } from "./log.ts";
import type { ConfigurationHistory } from "./members.ts";
import type { Index, LogEntry, SnapshotMeta } from "./message.ts";
import type { Outbox } from "./outbox.ts";

/** Bytes of the log to read at a time while scanning it for configuration entries on startup. */
const SCAN_BYTES_MAX = 1024 * 1024;

interface LogWriterParts {
  readonly log: Log;
  readonly history: ConfigurationHistory;
  readonly outbox: Pick<Outbox, "emit">;
}

/** The only way in which a leader or a follower appends, commits or replaces entries. */
export class LogWriter {
  readonly #parts: LogWriterParts;

  /** Adds the configurations to the history that the log on disk has after the history's latest. */
  constructor(parts: LogWriterParts) {
    this.#parts = parts;
    const { log, history } = parts;
    let next = Math.max(history.latest.index + 1, log.firstIndex);
    while (next <= log.lastIndex) {
      const entries = log.entries(next, log.lastIndex + 1, SCAN_BYTES_MAX);
      this.#pushConfigurations(entries);
      next += entries.length;
    }
    history.committed(log.commit);
  }

  /**
   * Appends entries, which replace all entries from the first new index on. Returns true if another
   * configuration is in effect now: a new configuration, or an earlier configuration because the
   * entry of the latest was replaced.
   */
  append(entries: readonly LogEntry[]): boolean {
    const { log, history, outbox } = this.#parts;
    const from = entries[0]?.index;
    if (from === undefined) return false;
    const isRolledBack = history.truncate(from);
    log.append(entries);
    if (!this.#pushConfigurations(entries) && !isRolledBack) return false;
    outbox.emit({ type: "configuration", ...history.latest });
    return true;
  }

  /**
   * Raises the commit index to `index`. Returns false if the commit index was that high already.
   */
  commitTo(index: Index): boolean {
    const { log, history } = this.#parts;
    if (!log.commitTo(index)) return false;
    history.committed(index);
    return true;
  }

  /** Discards the whole log, and continues after a snapshot, with the snapshot's configuration. */
  reset(meta: SnapshotMeta): void {
    const { log, history, outbox } = this.#parts;
    const { index, configuration } = meta;
    log.reset(meta);
    history.reset({ index, configuration });
    outbox.emit({ type: "configuration", configuration, index });
  }

  /** Adds the configurations among these entries to the history; false if there are none. */
  #pushConfigurations(entries: readonly LogEntry[]): boolean {
    const { history } = this.#parts;
    const { latest } = history;
    for (const entry of entries) {
      if (entry.type !== "configuration") continue;
      const { index, configuration } = entry;
      history.push({ index, configuration });
    }
    return history.latest !== latest;
  }
}

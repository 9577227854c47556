/**
 * The part of a replica's SQLite file that belongs to queues: the messages (`message_table.ts`) and
 * the log of their changes (`message_log.ts`). This module decides when their buffers are written.
 * Messages have no versions, so backups learn from that log how the messages have changed.
 *
 * A message has a small head, and up to two larger _parts_ (`store/queues/message_index.ts`): its
 * body has the value and the options, and its note has errors, progress and result.
 *
 * @module
 */

import type {
  MessageChange,
  MessageHead,
} from "../../proto/generated/entry.ts";
import type { Key } from "../../store/range.ts";
import type {
  MessagePart,
  MessageRows,
  QueueRow,
  StoreState,
} from "../../store/rows.ts";
import {
  MessageLog,
  type MessageLogBlock,
  type MessageLogRetention,
} from "./message_log.ts";
import { MessageTable } from "./message_table.ts";
import type { Statements } from "./schema.ts";
import type { BlockPage, BlockRange } from "./version_table.ts";

/** What the messages need from the open file. */
export interface MessageFile {
  /** The path of the file, for error messages. */
  readonly path: string;
  /** Runs a function that uses SQLite, and converts and remembers its errors. */
  run<T>(run: () => T): T;
  /** Notes that the next commit has something to write. */
  changed(): void;
}

/** The messages of one replica. The object stays the same when a snapshot replaces the file. */
export class SqliteMessageRows implements MessageRows {
  readonly #file: MessageFile;
  #table!: MessageTable;
  #log!: MessageLog;

  /** The caller must call {@linkcode reset} before any other method. */
  constructor(file: MessageFile) {
    this.#file = file;
  }

  // ---------------------------------------------------------------- for the store

  putHead(head: MessageHead): void {
    this.#table.putHead(head);
    this.#afterChange();
  }

  putPart(number: number, part: MessagePart, data: Uint8Array): void {
    this.#table.putPart(number, part, data);
    this.#afterChange();
  }

  readPart(number: number, part: MessagePart): Uint8Array {
    return this.#table.bufferedPart(number, part) ??
      this.#readStoredPart(number, part);
  }

  remove(head: MessageHead): void {
    this.#table.remove(head);
    this.#afterChange();
  }

  /**
   * Call before the parts of a message are replaced. Freeing large parts takes time, so their size
   * counts towards the work of the next flush.
   */
  countFreed(head: MessageHead): void {
    this.#table.countFreed(head);
  }

  log(change: MessageChange): void {
    this.#log.add(change);
  }

  heads(after: number, limit: number): MessageHead[] {
    this.#flushMessages();
    return this.#file.run(() => this.#table.heads(after, limit));
  }

  putQueue(queue: Key, data: (() => Uint8Array) | null): void {
    this.#table.putQueue(queue, data);
    if (this.#table.mustFlushQueues) {
      this.#file.run(() => this.#table.flushQueues());
    }
    this.#file.changed();
  }

  removeQueue(queue: Key): void {
    this.putQueue(queue, null);
  }

  queues(): QueueRow[] {
    this.#file.run(() => this.#table.flushQueues());
    return this.#file.run(() => this.#table.queues());
  }

  clear(): void {
    this.#file.run(() => this.#table.clear());
    // The log doesn't list the removed messages. A gap makes a backup copy the whole group again.
    this.#log.leaveGap();
    this.#file.changed();
  }

  // ---------------------------------------------------------------- for backups

  /** Reads whole messages, including the buffered ones: see {@linkcode MessageTable.page}. */
  page(range: BlockRange): BlockPage {
    this.#flushMessages();
    return this.#file.run(() => this.#table.page(range));
  }

  /** See {@linkcode MessageLog.after}. */
  logAfter(index: number): MessageLogBlock | "end" | "gap" {
    return this.#file.run(() => this.#log.after(index));
  }

  /** Writes the buffered changes of complete entries to the log's table. */
  endLogBlock(): void {
    this.#file.run(() => this.#log.flush());
  }

  /** Removes some of the oldest blocks of the log, unless `retention` needs them. */
  pruneLog(retention: MessageLogRetention): void {
    if (this.#file.run(() => this.#log.prune(retention))) this.#file.changed();
  }

  // ---------------------------------------------------------------- for the file

  /** Discards all buffers, after the file was opened or replaced. */
  reset(sql: Statements): void {
    this.#table = new MessageTable(sql, this.#file.path);
    this.#log = new MessageLog(sql, this.#file.path);
  }

  /** Call after each applied log entry. Errors of SQLite are left to the caller. */
  endEntry(state: StoreState): void {
    this.#log.endEntry(state);
  }

  /** Writes the buffered messages and queues. Call before each commit. */
  flush(): void {
    this.#flushMessages();
    this.#file.run(() => this.#table.flushQueues());
  }

  /** Call after each commit. */
  committed(): void {
    this.#table.committed();
  }

  /** The size of the messages that wait in the buffer. */
  get bufferBytes(): number {
    return this.#table.bufferBytes;
  }

  /** The size of the log in the file. */
  get logBytes(): number {
    return this.#file.run(() => this.#log.bytes);
  }

  /** About how many bytes of pages the next commit writes, beyond what `redo_log.ts` counts. */
  get pendingBytes(): number {
    return this.#table.pendingBytes + this.#log.bufferBytes;
  }

  #afterChange(): void {
    this.#file.changed();
    if (this.#table.mustFlush) this.#flushMessages();
  }

  #flushMessages(): void {
    this.#file.run(() => this.#table.flush());
  }

  #readStoredPart(number: number, part: MessagePart): Uint8Array {
    return this.#file.run(() => this.#table.storedPart(number, part));
  }
}

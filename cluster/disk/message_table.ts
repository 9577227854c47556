/**
 * The messages of queues in a replica's SQLite file, and a buffer for their newest changes. Each
 * message has a row in table `message_head`, and may have one in `message_body` and `message_note`.
 * All three are keyed by the message's number. The head is small and changes often. The other two
 * are the message's _parts_: the body has the value and the options, and the note has errors,
 * progress and result. Table `queue` has the state of each queue.
 *
 * The buffer is written at the next commit, or when it is large. Most jobs end before then, and
 * never touch the tables.
 *
 * @module
 */

import { crc32 } from "node:zlib";
import { fromLatin1 } from "../../base/encoding/latin1.ts";
import { MIB } from "../../base/limits.ts";
import { encode, NO_BYTES, Reader } from "../../base/encoding/protobuf.ts";
import {
  type MessageHead,
  type MessageRow,
  readMessageHead,
  writeMessageHead,
  writeMessagePage,
} from "../../proto/generated/entry.ts";
import type { Key } from "../../store/range.ts";
import type { MessagePart, QueueRow } from "../../store/rows.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { corruptError } from "./errors.ts";
import {
  isBlob,
  type MessageColumns,
  namedColumns,
  namedRowOf,
} from "./row_codec.ts";
import { MESSAGE_INSERT_ROWS, type Statements } from "./schema.ts";
import type { BlockPage, BlockRange } from "./version_table.ts";

/**
 * The buffer must be written when it has this size, or this many heads and removals. Writing a full
 * buffer blocks the node for some tens of milliseconds.
 */
const BUFFER_MAX = { bytes: 4 * MIB, changes: 8192 } as const;
/** The approximate size of a head's row, without the names in the head. */
const HEAD_BYTES = 100;
/**
 * Estimates the pages that a commit writes for each stored row that is replaced or deleted. The row
 * changes a whole page, which it usually shares with other changed rows.
 */
const CHANGED_ROW_BYTES = 1024;
/**
 * The limit of that estimate for one commit. Very many changed rows are neighbours, and share more
 * pages. Without the limit, a queue that drains quickly would make the disk look full.
 */
const CHANGED_BYTES_MAX = 8 * MIB;
/** The most messages that one page of a backup has. */
const PAGE_MESSAGES_MAX = 1024;
/** How much {@linkcode MessageTable.verify} reads at a time. */
const VERIFIED_BYTES = MIB;

type TableName = "head" | MessagePart;
const TABLE_NAMES = ["head", "body", "note"] as const;

/** The messages and the queues of one open SQLite file. */
export class MessageTable {
  readonly #sql: Statements;
  /** The path of the SQLite file, for error messages. */
  readonly #path: string;
  /** The buffer: rows to write, and the numbers of the rows to delete before that. */
  readonly #heads = new Map<number, MessageHead>();
  readonly #parts: Record<MessagePart, Map<number, Uint8Array>> = {
    body: new Map(),
    note: new Map(),
  };
  readonly #removed: Record<TableName, number[]> = {
    head: [],
    body: [],
    note: [],
  };
  /** The changed queues, each with a function that encodes its state; null if it was removed. */
  readonly #queues = new Map<Key, (() => Uint8Array) | null>();
  #bufferBytes = 0;
  #removals = 0;
  /** The size of the stored parts that wait to be deleted. SQLite reads a row to free its pages. */
  #removedBytes = 0;
  /** How many stored rows were replaced or deleted since the last commit, or are about to be. */
  #changedRows = 0;
  /**
   * No row of the tables has a higher number; Infinity until the first flush has looked it up. A
   * message with a higher number exists only in the buffer, and is removed without a statement.
   */
  #storedNumberMax = Infinity;

  constructor(sql: Statements, path: string) {
    this.#sql = sql;
    this.#path = path;
  }

  /** About how many bytes the buffered rows will take in the tables. */
  get bufferBytes(): number {
    return this.#bufferBytes;
  }

  /** The size of the buffer, plus an estimate for the pages of replaced and deleted rows. */
  get pendingBytes(): number {
    const changedBytes = this.#changedRows * CHANGED_ROW_BYTES;
    return this.#bufferBytes + Math.min(changedBytes, CHANGED_BYTES_MAX);
  }

  /** True if the buffer has reached its limit. */
  get mustFlush(): boolean {
    return this.#bufferBytes + this.#removedBytes >= BUFFER_MAX.bytes ||
      this.#heads.size + this.#removals >= BUFFER_MAX.changes;
  }

  /** Like {@linkcode mustFlush}, for the states of queues. Each tenant can have its own queues. */
  get mustFlushQueues(): boolean {
    return this.#queues.size >= BUFFER_MAX.changes;
  }

  /** Call after each commit. */
  committed(): void {
    this.#changedRows = 0;
  }

  putHead(head: MessageHead): void {
    const { size } = this.#heads;
    this.#heads.set(head.number, head);
    if (this.#heads.size === size) return;
    this.#bufferBytes += headBytes(head);
    if (head.number <= this.#storedNumberMax) this.#changedRows++;
  }

  putPart(number: number, part: MessagePart, data: Uint8Array): void {
    if (data.length === 0) return this.#removePart(number, part);
    const parts = this.#parts[part];
    this.#bufferBytes += data.length - (parts.get(number)?.length ?? 0);
    parts.set(number, data);
  }

  /** A part, if it is in the buffer. */
  bufferedPart(number: number, part: MessagePart): Uint8Array | undefined {
    return this.#parts[part].get(number);
  }

  /** @throws {DkvError} DATA_CORRUPT if the table lacks the part, or it fails its checksum */
  storedPart(number: number, part: MessagePart): Uint8Array {
    const row = this.#sql.message[part].get.get(number);
    if (row === undefined) throw this.#missingError(number, part);
    return this.#dataOf(row, part);
  }

  /** Counts the stored parts of a message towards the work of the next flush. */
  countFreed({ number, bodyBytes, noteBytes }: MessageHead): void {
    if (number > this.#storedNumberMax) return;
    this.#removedBytes += bodyBytes + noteBytes;
  }

  remove(head: MessageHead): void {
    const { number } = head;
    if (this.#heads.delete(number)) this.#bufferBytes -= headBytes(head);
    this.#removeRow(number, "head");
    this.countFreed(head);
    if (head.bodyBytes > 0) this.#removePart(number, "body");
    if (head.noteBytes > 0) this.#removePart(number, "note");
  }

  /**
   * Reads up to `limit` heads with numbers above `after`, in ascending order. It doesn't see the
   * buffer.
   *
   * @throws {DkvError} DATA_CORRUPT
   */
  heads(after: number, limit: number): MessageHead[] {
    let previous = after;
    return this.#sql.message.head.page.all(after, limit).map((row) => {
      // In a damaged file that isn't verified yet, rows can be out of order. Without this check, a
      // caller that reads page after page might never end.
      if (row[0] <= previous) {
        throw corruptError(this.#path, "its messages are out of order");
      }
      previous = row[0];
      const data = this.#dataOf(row, "head");
      return readMessageHead(new Reader(data, this.#path, "DATA_CORRUPT"));
    });
  }

  /**
   * Reads whole messages, as an encoded MessagePage. It doesn't see the buffer.
   *
   * @throws {DkvError} DATA_CORRUPT
   */
  page(range: BlockRange): BlockPage {
    const { rows, last } = this.#rows(range);
    return { packed: encode(writeMessagePage, { rows }), last };
  }

  /** Buffers the state of a queue, or with null, its removal. */
  putQueue(queue: Key, data: (() => Uint8Array) | null): void {
    this.#queues.set(queue, data);
  }

  /** Reads the states of all queues. It doesn't see the buffer. */
  queues(): QueueRow[] {
    return this.#sql.queue.all.all().map((columns) => {
      const where = { table: "queue", path: this.#path } as const;
      const { name, data } = namedRowOf(columns, where);
      return { name, data };
    });
  }

  /** Removes all messages and queues, from the buffer and from the tables. */
  clear(): void {
    this.#emptyBuffer();
    this.#queues.clear();
    for (const table of TABLE_NAMES) this.#sql.message[table].clear.run();
    this.#sql.queueClear.run();
  }

  /** Writes the buffered messages to the tables. */
  flush(): void {
    if (this.#bufferBytes === 0 && this.#removals === 0) return;
    for (const table of TABLE_NAMES) {
      const numbers = this.#removed[table];
      if (numbers.length === 0) continue;
      this.#sql.message[table].remove.run(JSON.stringify(numbers));
    }
    const heads = this.#heads.values()
      .map((head) => [head.number, encode(writeMessageHead, head)] as const);
    this.#insert("head", heads);
    this.#insert("body", this.#parts.body);
    this.#insert("note", this.#parts.note);
    this.#emptyBuffer();
    this.#storedNumberMax = this.#sql.messageNumberMax.get()![0];
  }

  /** Writes the buffered states of queues to their table. */
  flushQueues(): void {
    const { put, remove } = this.#sql.queue;
    // In the order of the table, the queues of many tenants load each page only once.
    for (const name of [...this.#queues.keys()].sort()) {
      const data = this.#queues.get(name);
      if (!data) remove.run("queue", fromLatin1(name));
      else put.run(...namedColumns({ kind: "queue", name, data: data() }));
    }
    this.#queues.clear();
  }

  /** @throws {DkvError} DATA_CORRUPT unless all messages are whole, and pass their checksums */
  *verify(): Steps<void> {
    const [last] = this.#sql.messageNumberMax.get()!;
    for (let after = 0; after < last;) {
      after = this.#rows({ after, last, bytesMax: VERIFIED_BYTES }).last;
      yield;
    }
  }

  /** Reads the first messages of a range, and returns the last number that they cover. */
  #rows(range: BlockRange): { rows: MessageRow[]; last: number } {
    const { heads, last } = this.#firstHeads(range);
    const bodies = this.#partReader("body", range.after, last);
    const notes = this.#partReader("note", range.after, last);
    const rows = heads.map((head) => ({
      head,
      body: head.bodyBytes === 0 ? NO_BYTES : bodies(head.number),
      note: head.noteBytes === 0 ? NO_BYTES : notes(head.number),
    }));
    return { rows, last };
  }

  /** The heads of the first messages of a range, as many as fit into its size with their parts. */
  #firstHeads(range: BlockRange): { heads: MessageHead[]; last: number } {
    const heads = this.heads(range.after, PAGE_MESSAGES_MAX);
    let bytes = 0;
    for (const [at, head] of heads.entries()) {
      bytes += headBytes(head) + head.orderingKey.length + head.bodyBytes +
        head.noteBytes;
      if (head.number > range.last || (at > 0 && bytes > range.bytesMax)) {
        const last = Math.min(range.last, head.number - 1);
        return { heads: heads.slice(0, at), last };
      }
    }
    const isEnd = heads.length < PAGE_MESSAGES_MAX;
    return { heads, last: isEnd ? range.last : heads.at(-1)!.number };
  }

  /** Fetches the parts of many messages at once, and returns a function that looks one up. */
  #partReader(part: MessagePart, after: number, last: number) {
    const rows = this.#sql.message[part].range.all(after, last);
    const byNumber = new Map(rows.map((row) => [row[0], row]));
    return (number: number): Uint8Array => {
      const row = byNumber.get(number);
      if (row === undefined) throw this.#missingError(number, part);
      return this.#dataOf(row, part);
    };
  }

  #removePart(number: number, part: MessagePart): void {
    const parts = this.#parts[part];
    this.#bufferBytes -= parts.get(number)?.length ?? 0;
    parts.delete(number);
    this.#removeRow(number, part);
  }

  #removeRow(number: number, table: TableName): void {
    if (number > this.#storedNumberMax) return;
    this.#removed[table].push(number);
    this.#removals++;
    this.#changedRows++;
  }

  /** Inserts or replaces rows, with one statement for many of them. */
  #insert(
    table: TableName,
    rows: Iterable<readonly [number: number, data: Uint8Array]>,
  ): void {
    const { put, putMany } = this.#sql.message[table];
    const batch: MessageColumns[] = [];
    for (const [number, data] of rows) {
      batch.push([number, checksumOf(number, data), data]);
      if (batch.length < MESSAGE_INSERT_ROWS) continue;
      putMany.run(...batch.splice(0).flat());
    }
    for (const columns of batch) put.run(...columns);
  }

  #emptyBuffer(): void {
    this.#heads.clear();
    this.#parts.body.clear();
    this.#parts.note.clear();
    for (const table of TABLE_NAMES) this.#removed[table].length = 0;
    this.#bufferBytes = this.#removedBytes = this.#removals = 0;
  }

  #missingError(number: number, part: MessagePart): Error {
    return corruptError(
      this.#path,
      `the ${part} of message ${number} is missing`,
    );
  }

  /** @throws {DkvError} DATA_CORRUPT */
  #dataOf([number, crc, data]: MessageColumns, table: TableName): Uint8Array {
    if (isBlob(data) && checksumOf(number, data) === crc) return data;
    throw corruptError(
      this.#path,
      `the ${table} of message ${number} fails its checksum`,
    );
  }
}

/** Estimates the size of a head's row from the fields that never change. */
function headBytes({ queue, id }: MessageHead): number {
  return HEAD_BYTES + queue.length + id.length;
}

/** The checksum begins with the number, so that it also notices data in the wrong row. */
function checksumOf(number: number, data: Uint8Array): number {
  return crc32(data, number % 2 ** 32);
}

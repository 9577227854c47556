/**
 * Keeps the messages of a store's queues in memory, for tests. It is stricter than SQLite: it
 * encodes everything at once, so a change that the store doesn't report is missing after a reload.
 * It also checks the sizes that a head gives for its parts.
 *
 * @module
 */

import { encode, NO_BYTES, Reader } from "../../base/encoding/protobuf.ts";
import { assert } from "../../base/errors.ts";
import {
  type MessageChange,
  type MessageHead,
  type MessageRow,
  readMessageChange,
  readMessageHead,
  writeMessageChange,
  writeMessageHead,
} from "../../proto/generated/entry.ts";
import type { Key } from "../../store/range.ts";
import type { MessagePart, MessageRows, QueueRow } from "../../store/rows.ts";

export class FakeMessageRows implements MessageRows {
  readonly #heads = new Map<number, Uint8Array>();
  readonly #parts = {
    body: new Map<number, Uint8Array>(),
    note: new Map<number, Uint8Array>(),
  };
  readonly #queues = new Map<Key, Uint8Array>();
  /** The log of changes since the last `clear`. */
  readonly changes: MessageChange[] = [];
  /** Counts the bodies and notes that were read. */
  partsRead = 0;
  /** The size of all bodies and notes that were written. */
  writtenBytes = 0;

  /** The number of heads, bodies and notes. */
  get size(): number {
    return this.#heads.size + this.#parts.body.size + this.#parts.note.size;
  }

  /** All messages with their parts, in the order of their numbers. */
  all(): MessageRow[] {
    return this.heads(0, Infinity).map((head) => ({
      head,
      body: this.#parts.body.get(head.number) ?? NO_BYTES,
      note: this.#parts.note.get(head.number) ?? NO_BYTES,
    }));
  }

  putHead(head: MessageHead): void {
    this.#heads.set(head.number, encode(writeMessageHead, head));
  }

  putPart(number: number, part: MessagePart, data: Uint8Array): void {
    this.writtenBytes += data.length;
    if (data.length === 0) this.#parts[part].delete(number);
    else this.#parts[part].set(number, data.slice());
  }

  readPart(number: number, part: MessagePart): Uint8Array {
    this.partsRead++;
    const data = this.#parts[part].get(number);
    assert(data !== undefined, `Message ${number} has no ${part}`);
    return data;
  }

  countFreed(): void {}

  remove(head: MessageHead): void {
    const { number } = head;
    assert(this.#heads.delete(number), `No message ${number}`);
    for (const part of ["body", "note"] as const) {
      const bytes = this.#parts[part].get(number)?.length ?? 0;
      assert(
        bytes === head[`${part}Bytes`],
        `The head of message ${number} is wrong about its ${part}`,
      );
      this.#parts[part].delete(number);
    }
  }

  log(change: MessageChange): void {
    const data = encode(writeMessageChange, change);
    this.changes.push(readMessageChange(readerOf(data)));
  }

  heads(after: number, limit: number): MessageHead[] {
    return [...this.#heads]
      .filter(([number]) => number > after)
      .sort(([a], [b]) => a - b)
      .slice(0, limit)
      .map(([, data]) => readMessageHead(readerOf(data)));
  }

  putQueue(queue: Key, data: () => Uint8Array): void {
    this.#queues.set(queue, data());
  }

  removeQueue(queue: Key): void {
    this.#queues.delete(queue);
  }

  queues(): QueueRow[] {
    return [...this.#queues].map(([name, data]) => ({ name, data })).reverse();
  }

  clear(): void {
    this.#heads.clear();
    this.#parts.body.clear();
    this.#parts.note.clear();
    this.#queues.clear();
    this.changes.length = 0;
  }
}

function readerOf(data: Uint8Array): Reader {
  return new Reader(data, "fake rows", "DATA_CORRUPT");
}

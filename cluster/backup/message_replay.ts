/**
 * Computes the messages of queues at one moment, for a restore (`chain.ts`). The sources are the
 * _scan_, in which a full section has copied the messages one after the other (`section.ts`), and
 * the changes of messages since that scan began. A message has up to three parts: head, body and
 * note (`store/queues/message_index.ts`). Each change carries whole parts, so it doesn't matter
 * whether the scan has already seen the change.
 *
 * The bodies of the messages may not fit into memory. So a first pass over the changes keeps only
 * the heads and notes, and the bodies are streamed afterwards: from the scan, and from a second
 * pass.
 *
 * @module
 */

import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import type {
  MessageChange,
  MessageHead,
  MessageRow,
} from "../../proto/generated/entry.ts";
import { damagedBackup } from "./frame.ts";

export interface MessageHistory {
  /** The name of the backup, for error messages. */
  readonly path: string;
  /** The scan has no message with a higher number. */
  readonly lastNumber: number;
  /** The messages as the scan found them, in pages. */
  scanned(): AsyncIterable<readonly MessageRow[]>;
  /** The changes in their order, in pages. Every call yields the same changes. */
  changes(): AsyncIterable<readonly MessageChange[]>;
}

/** What the changes say about a message that still exists after the last change. */
interface Changed {
  readonly head: MessageHead;
  /** Undefined if no change has a note, so that the note of the scan is current. */
  readonly note: Uint8Array | undefined;
  /**
   * Which change has the current body, counted from 1. Undefined if no change has a body, so that
   * the body of the scan is current.
   */
  readonly bodyChange: number | undefined;
}

/**
 * Yields each message that exists after the last change, in pages.
 *
 * @throws {DkvError} BACKUP_INVALID if a message was changed, but never added
 */
export async function* replayMessages(
  history: MessageHistory,
): AsyncGenerator<MessageRow[]> {
  const { changed, removed } = await summarize(history);
  for await (const page of history.scanned()) {
    yield page.flatMap((row) => {
      const number = row.head?.number ?? 0;
      const message = changed.get(number);
      if (message === undefined) return removed.has(number) ? [] : row;
      const { head, note = row.note, bodyChange } = message;
      if (bodyChange === undefined) {
        changed.delete(number);
        return { head, body: row.body, note };
      }
      changed.set(number, { head, note: new Uint8Array(note), bodyChange });
      return [];
    });
  }
  if (changed.size === 0) return;
  let count = 0;
  for await (const page of history.changes()) {
    yield page.flatMap(({ number, body = NO_BYTES }) => {
      const message = changed.get(number);
      if (++count !== message?.bodyChange) return [];
      changed.delete(number);
      return { head: message.head, body, note: message.note ?? NO_BYTES };
    });
  }
  if (changed.size === 0) return;
  const how = `${changed.size} of its messages have changes, but no content`;
  throw damagedBackup(history.path, how);
}

/**
 * The first pass. `removed` has only the numbers that the scan may have. Other removed messages are
 * forgotten, or the memory would grow with every job that ran since the scan.
 */
async function summarize(
  { changes, lastNumber }: MessageHistory,
): Promise<{ changed: Map<number, Changed>; removed: Set<number> }> {
  const changed = new Map<number, Changed>();
  const removed = new Set<number>();
  let count = 0;
  for await (const page of changes()) {
    for (const { number, head, body, note } of page) {
      count++;
      if (head === null) {
        changed.delete(number);
        if (number <= lastNumber) removed.add(number);
        continue;
      }
      const earlier = changed.get(number);
      changed.set(number, {
        head,
        // A view would keep the whole block in memory, with all its bodies.
        note: note === undefined ? earlier?.note : new Uint8Array(note),
        bodyChange: body === undefined ? earlier?.bodyChange : count,
      });
    }
  }
  return { changed, removed };
}

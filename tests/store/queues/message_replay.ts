/**
 * Checks that the log of the messages' changes has all that a backup needs: replaying the log must
 * give the messages that the store has. Only deliveries and progress may be missing.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { latin1At } from "../../../base/encoding/latin1.ts";
import { NO_BYTES } from "../../../base/encoding/protobuf.ts";
import type { MessageRow } from "../../../proto/generated/entry.ts";
import type { FakeMessageRows } from "../fake_message_rows.ts";

export class MessageReplay {
  readonly #rows: FakeMessageRows;
  readonly #replayed: Map<number, Omit<MessageRow, "note">>;

  /** Begins with the present messages, as a full backup does. */
  constructor(rows: FakeMessageRows) {
    this.#rows = rows;
    this.#replayed = new Map(rows.all().map((row) => [row.head.number, row]));
    rows.changes.length = 0;
  }

  /** Replays the changes of the entry with this index, and compares the result with `stored`. */
  follow(index: number, stored: readonly MessageRow[]): void {
    for (const change of this.#rows.changes.splice(0)) {
      const { number, head } = change;
      assertEquals(change.index, index);
      const body = change.body ?? this.#replayed.get(number)?.body ?? NO_BYTES;
      if (head === null) this.#replayed.delete(number);
      else this.#replayed.set(number, { head, body });
    }
    assertEquals(
      [...this.#replayed.values()].map(describe).sort(),
      stored.map(describe).sort(),
      "The messages according to the log",
    );
  }
}

function describe({ head, body }: Omit<MessageRow, "note">): string {
  return [
    head.id,
    head.state === "running" ? "ready" : head.state,
    head.isRerun,
    head.hasCancel,
    head.turn,
    head.arrival,
    head.dueAtMs,
    head.keptUntilMs,
    head.attempts,
    head.failures,
    head.losses,
    body.length,
    latin1At(body, 0, Math.min(8, body.length)),
  ].join();
}

/**
 * Keeps the rows of sessions in memory, for tests. As in SQLite, reads don't see deferred rows.
 *
 * @module
 */

import type { SessionRow, SessionRows } from "../../../store/rows.ts";

export class FakeSessionRows implements SessionRows {
  readonly #rows = new Map<string, SessionRow>();
  readonly #deferred = new Map<string, () => SessionRow>();

  /** The rows that a commit would leave. */
  all(): SessionRow[] {
    this.flush();
    return [...this.#rows.values()];
  }

  get(client: string): SessionRow | undefined {
    return this.#rows.get(client);
  }

  firstFrom(place: number): SessionRow | undefined {
    return [...this.#rows.values()].filter((row) => row.place >= place)
      .sort((a, b) => a.place - b.place)[0];
  }

  put(row: SessionRow): void {
    this.#deferred.delete(row.client);
    this.#rows.set(row.client, { ...row, data: row.data.slice() });
  }

  remove(client: string): void {
    this.#deferred.delete(client);
    this.#rows.delete(client);
  }

  defer(client: string, row: () => SessionRow): void {
    this.#deferred.set(client, row);
  }

  flush(only?: string): void {
    for (const [client, row] of this.#deferred) {
      if (client === (only ?? client)) this.put(row());
    }
  }
}

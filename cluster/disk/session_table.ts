/**
 * Table `session` of a replica's SQLite file. The rows are in the order of the sessions' last
 * activity (their _places_, see `store/sessions/session_cache.ts`), so new and expired sessions
 * change only the pages at its two ends, and the small index of the clients' ids.
 *
 * @module
 */

import { fromLatin1 } from "../../base/encoding/latin1.ts";
import type { SessionRow, SessionRows } from "../../store/rows.ts";
import { type SessionColumns, sessionColumns, sessionOf } from "./row_codec.ts";
import type { Statements } from "./schema.ts";

export interface SessionTableOptions {
  /** The file, for error messages. */
  readonly path: string;
  /** Runs a function that uses SQLite, and converts its errors. */
  readonly run: <T>(run: () => T) => T;
  /** Called when there is something to commit. */
  readonly changed: () => void;
}

export class SessionTable implements SessionRows {
  readonly #options: SessionTableOptions;
  #sql!: Statements["session"];
  /**
   * The rows that are written only at the next commit or `flush`, by the id of the client. A busy
   * session changes many times until then. Reads meanwhile find the old row.
   */
  readonly #deferred = new Map<string, () => SessionRow>();
  /** Null until somebody asks, because measuring reads the whole table. */
  #bytes: number | null = null;

  constructor(options: SessionTableOptions) {
    this.#options = options;
  }

  /** Call after the file was opened or replaced. */
  reset(sql: Statements): void {
    this.#sql = sql.session;
    this.#deferred.clear();
    this.#bytes = null;
  }

  /** About how much of the file the table and its index take. */
  get bytes(): number {
    return this.#bytes ??= this.#options.run(() => this.#sql.bytes.get()![0]);
  }

  get(client: string): SessionRow | undefined {
    const id = fromLatin1(client);
    const row = this.#read(() => this.#sql.atOrAfter.get(id));
    if (row?.client === client) return row;
    // A damaged id could hide the session, and a retry would be applied again. A search that such
    // an id has misled ends next to it, so the checksums of both neighbors reveal the damage.
    this.#read(() => this.#sql.before.get(id));
    return undefined;
  }

  firstFrom(place: number): SessionRow | undefined {
    return this.#read(() => this.#sql.firstFrom.get(place));
  }

  put(row: SessionRow): void {
    this.#change(row.client, () => this.#sql.put.run(...sessionColumns(row)));
  }

  remove(client: string): void {
    this.#change(client, () => this.#sql.remove.run(fromLatin1(client)));
  }

  defer(client: string, row: () => SessionRow): void {
    this.#deferred.set(client, row);
    this.#options.changed();
  }

  flush(client?: string): void {
    const rows = client === undefined
      ? this.#deferred.values()
      : [this.#deferred.get(client)];
    for (const row of rows) if (row !== undefined) this.put(row());
  }

  #read(query: () => SessionColumns | undefined): SessionRow | undefined {
    return this.#options.run(() => {
      const columns = query();
      return columns && sessionOf(columns, this.#options.path);
    });
  }

  /** Runs a statement that changes the row of one client. */
  #change(client: string, write: () => void): void {
    const rowBytes = () => this.#sql.bytesOf.get(fromLatin1(client))![0];
    this.#deferred.delete(client);
    this.#options.run(() => {
      if (this.#bytes !== null) this.#bytes -= rowBytes();
      write();
      if (this.#bytes !== null) this.#bytes += rowBytes();
    });
    this.#options.changed();
  }
}

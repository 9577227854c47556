/**
 * Measures the inserts of `deno task bench scale`, in the same way for dkv and for PostgreSQL.
 *
 * @module
 */

import type { Work } from "../../tests/harness/memory.ts";

/** Prints a figure at once, and keeps the figure for the table. */
export type Note = (figure: string, value: number) => void;

/** A server that stores the records of `user_records.ts`, in the order of their numbers. */
export interface Loadable {
  /** The number of stored records. */
  readonly records: number;
  /** Inserts until the server has this many records. */
  insertUpTo(records: number): Promise<void>;
  /** Waits for the work that the server has put off, such as merges or a checkpoint. */
  settle(): Promise<unknown>;
  work(): Promise<Work>;
  diskBytes(): Promise<number>;
}

/** The fifths show whether inserts get more expensive. Only the total includes the work put off. */
export async function measureInserts(
  server: Loadable,
  { count, note }: { count: number; note: Note },
): Promise<void> {
  const sample = async () => ({
    ...await server.work(),
    records: server.records,
  });
  const noteSince = async (
    before: Work & { records: number },
    name: string,
  ) => {
    const after = await sample();
    const inserts = after.records - before.records;
    note(`${name}, CPU µs`, 1000 * (after.cpuMs - before.cpuMs) / inserts);
    note(
      `${name}, bytes written`,
      (after.writtenBytes - before.writtenBytes) / inserts,
    );
    return after;
  };
  await server.settle();
  const first = await sample();
  let last = first;
  for (let fifth = 1; fifth <= 5; fifth++) {
    await server.insertUpTo(first.records + Math.round(fifth * count / 5));
    last = await noteSince(last, `insert in fifth ${fifth}`);
  }
  await server.settle();
  await noteSince(first, "insert");
  note("disk per record, bytes", await server.diskBytes() / server.records);
}

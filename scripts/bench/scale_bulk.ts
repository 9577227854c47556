/**
 * Measures the part `bulk` of `deno task bench scale`, in the same way for dkv and for PostgreSQL:
 * the server's CPU time for work on a whole collection, including the work that the server puts
 * off. Each server is loaded once, and each workload gets a new copy of the loaded records.
 *
 * @module
 */

import { Figures } from "./figures.ts";
import { numberText } from "./report.ts";
import type { Loadable } from "./scale_inserts.ts";

export const BULK_WORKLOADS = [
  { name: "delete by prefix" },
  { name: "erase of a tenant" },
  { name: "build of an index" },
  { name: "split with its trimming" },
  { name: "restore" },
] as const;

export type BulkWorkload = typeof BULK_WORKLOADS[number]["name"];

export interface BulkServer extends Loadable {
  /**
   * Returns the CPU time in ms for inserts with one call each, and leaves the server empty.
   * `insertUpTo` sends batches instead.
   */
  measureSingleInserts(records: number): Promise<number>;
  /** The disk space that the server keeps from other data, besides `diskBytes`. */
  reserveBytes(): Promise<number>;
  /** Ends the inserts, and keeps the records for the workloads. */
  save(): Promise<void>;
  /** Runs a workload on a copy. Returns its CPU time in ms, or null if the server can't do it. */
  measure(workload: BulkWorkload): Promise<number | null>;
}

interface BulkOptions {
  readonly records: number;
  readonly rounds: number;
  readonly workloads: readonly BulkWorkload[];
}

/** The CPU time of a settled server for `run`, until the server has settled again. */
export async function cpuMsOf(
  server: Pick<Loadable, "work" | "settle">,
  run: () => Promise<unknown>,
): Promise<number> {
  const before = await server.work();
  await run();
  await server.settle();
  return (await server.work()).cpuMs - before.cpuMs;
}

/** The servers take turns at the workloads. All figures are per record. */
export async function measureBulk(
  servers: ReadonlyMap<string, BulkServer>,
  { records, rounds, workloads }: BulkOptions,
): Promise<Figures> {
  const figures = new Figures();
  const note = (store: string, figure: string, total: number) => {
    figures.add(figure, store, total / records);
    console.log(`${store}: ${figure}: ${numberText(total / records)}`);
  };
  for (const [store, server] of servers) {
    await server.settle();
    const singlyMs = await server.measureSingleInserts(records);
    // The inserts aren't divided into turns, because a node would merge its runs in each pause.
    const insertMs = await cpuMsOf(server, () => server.insertUpTo(records));
    note(store, "insert in batches, CPU µs", 1000 * insertMs);
    note(store, "insert one by one, CPU µs", 1000 * singlyMs);
    const reserveBytes = await server.reserveBytes();
    // Until a node is saved, its newest pages may be only in SQLite's log.
    await server.save();
    const bytes = await server.diskBytes();
    note(store, "disk, bytes", bytes);
    note(store, "disk with its reserve, bytes", bytes + reserveBytes);
  }
  const turns = [...servers];
  for (const workload of workloads) {
    for (let round = 0; round < rounds; round++) {
      for (const [store, server] of turns.reverse()) {
        const cpuMs = await server.measure(workload);
        if (cpuMs !== null) note(store, `${workload}, CPU µs`, 1000 * cpuMs);
      }
    }
  }
  return figures;
}

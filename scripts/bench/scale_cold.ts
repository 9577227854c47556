/**
 * Measures the reads of `deno task bench scale` with cold caches, in the same way for dkv and for
 * PostgreSQL. Each round restarts a server, which empties the server's own caches. Before each kind
 * of read, the server's files are evicted from the system's cache.
 *
 * A new process is also slow because it still compiles. So the same calls are made again at once,
 * and the difference between both times is about the cost of the disk.
 *
 * @module
 */

import { assert } from "@std/assert";
import { closedLoop } from "../../cli/load.ts";
import type { Work } from "../../tests/harness/memory.ts";
import { hashOf, idOf, userOf } from "../../tests/harness/user_records.ts";
import { Figures } from "./figures.ts";
import { evict } from "../../tests/harness/page_cache.ts";

/** A server with the records of `user_records.ts`. Each read returns how many it has found. */
export interface ColdReadable {
  readonly records: number;
  /** The directory with the files of the records and of their indexes. */
  readonly dir: string;
  /** Starts a new process, and waits until that process reads no files by itself. */
  reopen(): Promise<void>;
  work(): Promise<Work>;
  getById(id: string): Promise<number>;
  getByEmail(email: string): Promise<number>;
  /** Reads the oldest records of a team, at most `limit`. */
  pageOfTeam(team: string, limit: number): Promise<number>;
}

interface ColdRead {
  readonly name: string;
  /** Few, because each call fills the caches. */
  readonly calls: number;
  /** `n` is the number of a record. */
  issue(server: ColdReadable, n: number): Promise<number>;
}

const READS: readonly ColdRead[] = [{
  name: "get by key",
  calls: 200,
  issue: (server, n) => server.getById(idOf(n)),
}, {
  name: "get by a unique index",
  calls: 200,
  issue: (server, n) => server.getByEmail(userOf(n).email),
}, {
  name: "page of up to 100 by an index",
  calls: 20,
  issue: (server, n) => server.pageOfTeam(userOf(n).team, 100),
}];

/** How the figures were made, for the line below their table. */
export const COLD_CONDITIONS =
  "Each round restarts the server. Before each kind of read, its files are evicted from the " +
  "system's cache, which fincore confirms. Times are the client's median wait, with one call in " +
  `flight, of ${READS.map(({ calls }) => calls).join(", ")} calls.`;

/** The servers take turns, and read the same records in a round. */
export async function measureColdReads(
  servers: ReadonlyMap<string, ColdReadable>,
  rounds: number,
): Promise<Figures> {
  const figures = new Figures();
  const turns = [...servers];
  for (let round = 0; round < rounds; round++) {
    for (const [store, server] of turns.reverse()) {
      await server.reopen();
      for (const [at, read] of READS.entries()) {
        const seed = hashOf(round * READS.length + at);
        const measured = await measure(server, { read, seed });
        for (const [figure, value] of Object.entries(measured)) {
          figures.add(`${read.name}: ${figure}`, store, value);
        }
      }
    }
  }
  return figures;
}

async function measure(
  server: ColdReadable,
  { read: { name, calls, issue }, seed }: { read: ColdRead; seed: number },
): Promise<Record<string, number>> {
  const run = () =>
    closedLoop(async (call) => {
      const found = await issue(server, hashOf(seed + call) % server.records);
      assert(found > 0, `${name}: a record is missing`);
    }, { inFlight: 1, count: calls });
  await evict(server.dir);
  const before = await server.work();
  const cold = await run();
  const readBytes = (await server.work()).readBytes - before.readBytes;
  const again = await run();
  return {
    "cold, ms": cold.p50Ms,
    "again, ms": again.p50Ms,
    "read from the disk, KB": readBytes / 1000 / calls,
  };
}

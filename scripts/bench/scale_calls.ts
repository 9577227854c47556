/**
 * Measures the part `calls` of `deno task bench scale`, in the same way for dkv and for PostgreSQL:
 * the CPU time of an application's daily calls on a collection, in the server and in the client.
 * This process is the client. Both clients return records with dates, which the same schema has
 * checked.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { cpuUsage } from "node:process";
import { z } from "zod";
import { closedLoop } from "../../cli/load.ts";
import type { Work } from "../../tests/harness/memory.ts";
import { hashOf, idOf, userOf } from "../../tests/harness/user_records.ts";
import { Figures } from "./figures.ts";

const TEAM_SIZE = 200;

/** A user of `user_records.ts`, but with dates, and with a credit for transactions to move. */
export const MEMBER = z.object({
  email: z.string(),
  name: z.string(),
  team: z.string(),
  createdAt: z.date(),
  updatedAt: z.date(),
  role: z.string(),
  address: z.object({ street: z.string(), city: z.string(), zip: z.string() }),
  tags: z.array(z.string()),
  about: z.string(),
  credit: z.number(),
});
export type Member = z.infer<typeof MEMBER>;
/** The schema of a later release. No stored record has its new field. */
export const LATER_MEMBER = MEMBER.extend({ plan: z.string().default("free") });
export type Pair<T> = readonly [T, T];

/** A collection of dkv, or a table of PostgreSQL. */
export interface Members {
  /** Stores the records of {@linkcode memberOf}, under the keys of `idOf`. */
  load(records: number): Promise<unknown>;
  /** Reads the oldest records of a team, or with `reverse` the newest. */
  pageOfTeam(
    team: string,
    options: { limit: number; reverse: boolean },
  ): Promise<Member[]>;
  pageFrom(id: string, limit: number): Promise<Member[]>;
  /** Reads all records in the order of their keys. */
  list(visit: (member: Member) => void): Promise<void>;
  get(id: string): Promise<Member | null>;
  getMany(ids: readonly string[]): Promise<(Member | null)[]>;
  /** Replaces a record without losing a concurrent write, and returns the new record. */
  update(id: string, change: (member: Member) => Member): Promise<Member>;
  /** Reads and replaces two records in one transaction. */
  updateBoth(
    ids: Pair<string>,
    change: (members: Pair<Member>) => Pair<Member>,
  ): Promise<unknown>;
}

export interface CallServer {
  readonly members: Members;
  /** The same records again. In dkv, the collection has an upgrade, which all records have. */
  readonly upgraded: Members;
  /** The records of `members`, read with {@linkcode LATER_MEMBER}. */
  readonly later: Pick<Members, "pageOfTeam">;
  /** Waits for the work that writes have left to do. */
  settle(): Promise<unknown>;
  work(): Promise<Work>;
}

/** A server, and the keys of its records by number. Computing a key would count as client time. */
interface Scene {
  readonly server: CallServer;
  readonly ids: readonly string[];
}

interface Call {
  readonly name: string;
  readonly inFlight: number;
  /** The call reads all records, and its figures are per record. */
  readonly isPerRecord?: true;
  /** Makes one call, and checks its result. `n` is the number of a random record. */
  issue(scene: Scene, n: number): Promise<unknown>;
}

const READS: readonly Call[] = [{
  name: "page of 100 by an index",
  inFlight: 8,
  issue: ({ server, ids }, n) => pageByIndex(server.members, { ids, n }),
}, {
  name: "page of 100 by an index, with `$v`",
  inFlight: 8,
  issue: ({ server, ids }, n) => pageByIndex(server.upgraded, { ids, n }),
}, {
  name: "page of 100 that lack a default",
  inFlight: 8,
  async issue({ server, ids }, n) {
    const page = await pageByIndex(server.later, { ids, n });
    assert(page.every((member) => "plan" in member), "A default is missing");
  },
}, {
  name: "page of 20 by key",
  inFlight: 8,
  async issue({ server, ids }, n) {
    const [first] = await server.members.pageFrom(ids[n]!, 20);
    assertIsMember(first, n);
  },
}, {
  name: "list, per record",
  inFlight: 1,
  isPerRecord: true,
  async issue({ server, ids }) {
    let found = 0;
    await server.members.list(() => found++);
    assertEquals(found, ids.length, "The number of listed records");
  },
}, {
  name: "get",
  inFlight: 64,
  async issue({ server, ids }, n) {
    assertIsMember(await server.members.get(ids[n]!), n);
  },
}, {
  name: "`getMany` of 20",
  inFlight: 8,
  async issue({ server, ids }, n) {
    const numbers = Array.from(
      { length: 20 },
      (_, at) => hashOf(20 * n + at) % ids.length,
    );
    const found = await server.members.getMany(numbers.map((n) => ids[n]!));
    numbers.forEach((n, at) => assertIsMember(found[at], n));
  },
}];

const WRITES: readonly Call[] = [{
  name: "update",
  inFlight: 64,
  async issue({ server, ids }, n) {
    const touch = (member: Member) => ({ ...member, updatedAt: new Date() });
    assertIsMember(await server.members.update(ids[n]!, touch), n);
  },
}, {
  name: "transaction on two records",
  inFlight: 64,
  issue({ server, ids }, n) {
    const other = (n + 1 + hashOf(n) % (ids.length - 1)) % ids.length;
    return server.members.updateBoth([ids[n]!, ids[other]!], ([from, to]) => [
      { ...from, credit: from.credit - 1 },
      { ...to, credit: to.credit + 1 },
    ]);
  },
}];

/** How the figures were made, for the line below their tables. */
export const CALL_CONDITIONS =
  "Pages and `getMany` have 8 calls in flight, the list has 1, and the other calls have 64.";

const FIRST_CREATED_MS = userOf(0).createdAt;
const CREATED_EVERY_MS = userOf(1).createdAt - FIRST_CREATED_MS;

/** The record with the number `n`, in a collection of `records`. */
export function memberOf(n: number, records: number): Member {
  const user = userOf(n);
  return {
    ...user,
    team: idOf(founderOf(n, records)),
    createdAt: new Date(user.createdAt),
    updatedAt: new Date(user.updatedAt),
    credit: 0,
  };
}

/** A team has the id of its oldest member. Every team is large enough to fill a page. */
function founderOf(n: number, records: number): number {
  return n % Math.floor(records / TEAM_SIZE);
}

function assertIsMember(member: Member | null | undefined, n: number): void {
  const createdMs = FIRST_CREATED_MS + CREATED_EVERY_MS * n;
  assert(member?.createdAt.getTime() === createdMs, "A record is wrong");
}

async function pageByIndex(
  members: Pick<Members, "pageOfTeam">,
  { ids, n }: { ids: readonly string[]; n: number },
): Promise<Member[]> {
  const team = ids[founderOf(n, ids.length)]!;
  const reverse = hashOf(n) % 2 === 0;
  const page = await members.pageOfTeam(team, { limit: 100, reverse });
  const isFull = page.length === 100;
  assert(isFull && page.every((one) => one.team === team), "A page is wrong");
  return page;
}

/**
 * Loads `records` into each collection. The servers then take turns of `forMs` at each call. An
 * additional first round only warms up. All figures are in µs.
 */
export async function measureCalls(
  servers: ReadonlyMap<string, CallServer>,
  { records, rounds, forMs }: {
    records: number;
    rounds: number;
    forMs: number;
  },
): Promise<{ server: Figures; client: Figures }> {
  for (const [store, server] of servers) {
    console.log(`${store}: loading two collections of ${records} records`);
    await server.members.load(records);
    await server.upgraded.load(records);
    await server.settle();
  }
  const ids = Array.from({ length: records }, (_, n) => idOf(n));
  const figures = { server: new Figures(), client: new Figures() };
  const turns = [...servers];
  // The writes come last, so that all reads find the records as they were loaded.
  for (const calls of [READS, WRITES]) {
    for (let round = 0; round <= rounds; round++) {
      console.log(round === 0 ? "warming up" : `round ${round} of ${rounds}`);
      turns.reverse();
      for (const [at, call] of calls.entries()) {
        const turn = { call, seed: hashOf(round * calls.length + at), forMs };
        for (const [store, server] of turns) {
          const cpuUs = await measureTurn({ server, ids }, turn);
          if (round === 0) continue;
          figures.server.add(call.name, store, cpuUs.server);
          figures.client.add(call.name, store, cpuUs.client);
        }
      }
    }
  }
  for (const { members } of servers.values()) await assertCredits(members);
  return figures;
}

async function measureTurn(
  scene: Scene,
  { call, seed, forMs }: { call: Call; seed: number; forMs: number },
): Promise<{ server: number; client: number }> {
  const { server, ids } = scene;
  const before = await server.work();
  const clientBefore = cpuUsage();
  const { count } = await closedLoop(
    (n) => call.issue(scene, hashOf(seed + n) % ids.length),
    { inFlight: call.inFlight, forMs },
  );
  const { user, system } = cpuUsage(clientBefore);
  if (WRITES.includes(call)) await server.settle();
  const serverUs = 1000 * ((await server.work()).cpuMs - before.cpuMs);
  const units = call.isPerRecord ? count * ids.length : count;
  return { server: serverUs / units, client: (user + system) / units };
}

/** Shows that the transactions have moved credit, and that none has lost a write. */
async function assertCredits(members: Members): Promise<void> {
  let total = 0, highest = 0;
  await members.list(({ credit }) => {
    total += credit;
    highest = Math.max(highest, credit);
  });
  assert(highest > 0, "No transaction has moved credit");
  assertEquals(total, 0, "The sum of all credits");
}

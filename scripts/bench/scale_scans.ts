/**
 * The part `scans` of `deno task bench scale`: filters and totals in one node, and the same on
 * `jsonb` in PostgreSQL. Each scan passes all records, and both stores must give the same answer.
 *
 * Some records get a new title between two scans, because a node remembers what it has scanned.
 * The same writes are then measured alone, and their time is subtracted.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { z } from "zod";
import { closedLoop } from "../../cli/load.ts";
import { is } from "../../mod.ts";
import { workOf } from "../../tests/harness/memory.ts";
import { hashOf, idOf } from "../../tests/harness/user_records.ts";
import type { Cleanup } from "./cleanup.ts";
import { Figures } from "./figures.ts";
import type { Postgres } from "./postgres.ts";
import { IN_FLIGHT, startNode } from "./scale_node.ts";
import { BATCH_RECORDS, tableOf } from "./scale_postgres.ts";

const TICKET = z.object({
  title: z.string(),
  body: z.string(),
  status: z.string(),
  owner: z.string(),
  priority: z.number(),
  minutes: z.number(),
  replies: z.number(),
  tags: z.array(z.string()),
  createdAt: z.number(),
});
type Ticket = z.infer<typeof TICKET>;

const SCANS = {
  filter: "a selective filter",
  filterByIndex: "a filter in the order of an index",
  sum: "a grouped sum",
  dashboard: "three sums by two groups",
} as const;

/** One in 200 records passes the filter. */
const OWNERS = 40, PRIORITIES = 5;
const UPDATES_BETWEEN_SCANS = 20;
/** A node has compiled its code for a scan after about this many records. */
const WARM_UP_RECORDS = 1_000_000, WARM_UP_SCANS_MAX = 50;
const DASHBOARD = {
  of: ["minutes", "replies", "priority"],
  groupBy: ["owner", "status"],
} as const;
/** The gets are measured at this number of callers. */
const GETS_IN_FLIGHT = 16;

/** A store with the tickets. Each scan returns its answer as text. */
export interface ScanServer
  extends Record<keyof typeof SCANS, () => Promise<string[]>> {
  load(records: number): Promise<void>;
  /** Gives the tickets with these numbers a new title, in one write. */
  update(numbers: readonly number[]): Promise<unknown>;
  get(id: string): Promise<unknown>;
  work(): Promise<{ readonly cpuMs: number }>;
}

/** About 350 bytes of JSON. */
function ticketOf(n: number): Ticket {
  const below = (part: number, end: number) => hashOf(8 * n + part) % end;
  return {
    title: `The printer on floor ${below(0, 30)} takes no paper`,
    body: `${idOf(n + 1)} has called about it. `.repeat(3),
    status: ["open", "pending", "solved"][below(1, 3)]!,
    owner: `agent${below(2, OWNERS)}`,
    priority: below(3, PRIORITIES),
    minutes: below(4, 480),
    replies: below(5, 12),
    tags: ["hw", `floor${below(0, 30)}`],
    createdAt: 1_700_000_000_000 + n,
  };
}

function updatedTicketOf(n: number): Ticket {
  return {
    ...ticketOf(n),
    title: `The printer took no paper at ${Date.now()}`,
  };
}

export async function openScanNode(cleanup: Cleanup): Promise<ScanServer> {
  const node = await startNode(cleanup, { checkout: undefined });
  const kv = await cleanup.own(() => node.connect("default"));
  const tickets = kv.collection("ticket/", TICKET, {
    indexes: { createdAt: {} },
  });
  const where = { owner: "agent7", priority: is({ gte: PRIORITIES - 1 }) };
  const sum = { of: "minutes", groupBy: "owner" } as const;
  const keysOf = (records: AsyncIterable<{ key: string }>) =>
    Array.fromAsync(records, ({ key }) => key);
  return {
    async load(count) {
      await tickets.ready();
      const put = (n: number) => tickets.put(idOf(n), ticketOf(n));
      await closedLoop(put, { inFlight: IN_FLIGHT, count });
      await node.settle();
    },
    filter: () => keysOf(tickets.list({ where })),
    filterByIndex: () => keysOf(tickets.by("createdAt").list({ where })),
    sum: async () => (await tickets.totals(sum)).map(textOf),
    dashboard: async () => (await tickets.totals(DASHBOARD)).map(textOf),
    async update(numbers) {
      const write = kv.atomic();
      for (const n of numbers) {
        write.put(`ticket/${idOf(n)}`, JSON.stringify(updatedTicketOf(n)));
      }
      await write.commit();
    },
    get: (id) => tickets.get(id),
    work: node.work,
  };
}

export async function createScanTable(postgres: Postgres): Promise<ScanServer> {
  const run = (text: string, values: unknown[] = []) =>
    postgres.query({ text, values }) as Promise<Record<string, unknown>[]>;
  for (
    const text of [
      "ALTER SYSTEM SET max_parallel_workers_per_gather = 0",
      "ALTER SYSTEM SET autovacuum = off",
      "SELECT pg_reload_conf()",
      tableOf("tickets"),
      "CREATE UNIQUE INDEX ON tickets (id)",
      "CREATE INDEX ON tickets (((doc->'createdAt')::bigint))",
    ]
  ) await run(text);
  const where = `WHERE doc->>'owner' = 'agent7' AND (doc->'priority')::int >= ${
    PRIORITIES - 1
  }`;
  const select = `SELECT id, doc FROM tickets ${where}`;
  const idsOf = (rows: unknown[]) => rows.map((row) => `${Object(row).id}`);
  const filter = async () => idsOf(await run(select));
  const totals = async (
    { of, groupBy }: Record<"of" | "groupBy", readonly string[]>,
  ) => {
    const groups = groupBy.map((field) => `doc->>'${field}'`);
    const figures = ["sum", "min", "max"].flatMap((name) =>
      of.map((field) => `${name}((doc->'${field}')::int)`)
    );
    const columns = [...groups, "count(*)", ...figures]
      .map((column, at) => `${column} AS c${at}`);
    const text = `SELECT ${columns} FROM tickets GROUP BY ${groups}`;
    return (await run(text)).map(textOf);
  };
  return {
    async load(records) {
      for (let first = 0; first < records; first += BATCH_RECORDS) {
        const length = Math.min(BATCH_RECORDS, records - first);
        const numbers = Array.from({ length }, (_, at) => first + at);
        await run(
          "INSERT INTO tickets SELECT * FROM unnest($1::text[], $2::jsonb[])",
          [numbers.map(idOf), numbers.map(ticketOf)],
        );
      }
      await run("VACUUM ANALYZE tickets");
    },
    filter,
    async filterByIndex() {
      let rows: unknown[] = [];
      await postgres.transaction(async (query) => {
        await query({ text: "SET LOCAL enable_sort = off" });
        const text = `${select} ORDER BY (doc->'createdAt')::bigint`;
        rows = await query({ text });
      });
      return idsOf(rows);
    },
    sum: () => totals({ of: ["minutes"], groupBy: ["owner"] }),
    dashboard: () => totals(DASHBOARD),
    update: (numbers) =>
      run(
        `UPDATE tickets SET doc = new.doc FROM unnest($1::text[], $2::jsonb[]) AS new (id, doc)
          WHERE tickets.id = new.id`,
        [numbers.map(idOf), numbers.map(updatedTicketOf)],
      ),
    get: (id) => run("SELECT doc FROM tickets WHERE id = $1", [id]),
    work: () => workOf(postgres.pid()),
  };
}

/** Without the mean, which PostgreSQL rounds differently. */
function textOf(total: object): string {
  return Object.entries(total).filter(([name]) => name !== "mean").map((
    [, value],
  ) => value).join();
}

/** Returns the server's CPU time for each scanned record in µs, and the latencies of gets in ms. */
export async function measureScans(
  servers: ReadonlyMap<string, ScanServer>,
  { records, rounds, forMs }: Record<"records" | "rounds" | "forMs", number>,
): Promise<{ cpu: Figures; gets: Figures }> {
  for (const [store, server] of servers) {
    console.log(`${store}: loading ${records} records`);
    await server.load(records);
  }
  const cpu = new Figures(), gets = new Figures(), turns = [...servers];
  for (const [store, server] of turns) {
    const before = await server.work();
    await server.filter();
    const cpuUs = 1000 * ((await server.work()).cpuMs - before.cpuMs);
    cpu.add("the server's first scan, once", store, cpuUs / records);
  }
  let updates = 0;
  const update = (server: ScanServer) => {
    const numbers = new Set<number>();
    while (numbers.size < Math.min(UPDATES_BETWEEN_SCANS, records)) {
      numbers.add(hashOf(updates++) % records);
    }
    return server.update([...numbers]);
  };
  for (let round = 0; round <= rounds; round++) {
    console.log(round === 0 ? "warming up" : `round ${round} of ${rounds}`);
    turns.reverse();
    for (const scan of Object.keys(SCANS) as (keyof typeof SCANS)[]) {
      let expected: string[] | undefined;
      for (const [store, server] of turns) {
        // This scan isn't measured: it meets all updates since the last turn.
        const answer = await server[scan]();
        assertEquals(answer.sort(), expected ??= answer, SCANS[scan]);
        const prepare = () => update(server);
        if (round === 0) {
          const count = Math.min(WARM_UP_SCANS_MAX, WARM_UP_RECORDS / records);
          const both = () => prepare().then(server[scan]);
          await closedLoop(both, { inFlight: 1, count });
          continue;
        }
        const cpuUs = await cpuUsOf(server[scan], { server, prepare, forMs });
        cpu.add(SCANS[scan], store, cpuUs / records);
      }
    }
    for (const [store, server] of turns) {
      const p99Ms = await measureGets(server, { records, forMs });
      if (round === 0) continue;
      gets.add("alone", store, p99Ms.alone);
      gets.add("beside a grouped sum that never pauses", store, p99Ms.beside);
    }
  }
  return { cpu, gets };
}

/** The server's CPU time for one scan, without the time of `prepare`, which precedes each scan. */
async function cpuUsOf(
  scan: () => Promise<unknown>,
  { server, prepare, forMs }: {
    server: ScanServer;
    prepare: () => Promise<unknown>;
    forMs: number;
  },
): Promise<number> {
  const start = await server.work();
  const both = () => prepare().then(scan);
  const { count } = await closedLoop(both, { inFlight: 1, forMs });
  const middle = await server.work();
  await closedLoop(prepare, { inFlight: 1, count });
  const preparedMs = (await server.work()).cpuMs - middle.cpuMs;
  return 1000 * (middle.cpuMs - start.cpuMs - preparedMs) / count;
}

async function measureGets(
  server: ScanServer,
  { records, forMs }: Record<"records" | "forMs", number>,
): Promise<{ alone: number; beside: number }> {
  const get = (n: number) => server.get(idOf(hashOf(n) % records));
  const load = { inFlight: GETS_IN_FLIGHT, forMs };
  const alone = await closedLoop(get, load);
  const [beside] = await Promise.all([
    closedLoop(get, load),
    closedLoop(server.sum, { inFlight: 1, forMs }),
  ]);
  return { alone: alone.p99Ms, beside: beside.p99Ms };
}

/**
 * The part `words` of `deno task bench scale`: inserts and searches in one node with an index of
 * words, and in PostgreSQL with a GIN index. Both stores must give the same answers.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { z } from "zod";
import { closedLoop } from "../../cli/load.ts";
import { workOf } from "../../tests/harness/memory.ts";
import { idOf } from "../../tests/harness/user_records.ts";
import type { Cleanup } from "./cleanup.ts";
import { Figures } from "./figures.ts";
import type { Postgres } from "./postgres.ts";
import { startNode } from "./scale_node.ts";
import { BATCH_RECORDS, tableOf } from "./scale_postgres.ts";
import { randomOf, zipfOf } from "./zipf.ts";

const TICKET = z.object({
  subject: z.string(),
  body: z.string(),
  createdAt: z.number(),
});
type Ticket = z.infer<typeof TICKET>;

const VOCABULARY = 50_000;
const WORDS = { subject: 6, body: 54 };
const PAGE = 20;
/** The searches of each kind take turns among this many texts. */
const TEXTS = 50;

/** A store with the tickets. A search has whole words, or ends with a beginning and no space. */
export interface WordServer {
  insert(tickets: readonly Ticket[]): Promise<void>;
  /** Waits for the work that the server has put off. */
  settle(): Promise<unknown>;
  page(search: string): Promise<string[]>;
  count(search: string): Promise<number>;
  work(): Promise<{ readonly cpuMs: number }>;
}

/** Distinct words of three to nine letters, the most frequent first. */
function vocabularyOf(random: () => number): string[] {
  const letter = (among: string) => among[Math.floor(random() * among.length)];
  const words = new Set<string>();
  while (words.size < VOCABULARY) {
    const length = 3 + Math.floor(7 * random());
    words.add(
      Array.from(
        { length },
        (_, at) => letter(at % 2 ? "aeiouy" : "bcdfghjklmnpqrstvwxz"),
      ).join(""),
    );
  }
  return [...words];
}

function ticketsOf(words: readonly string[], length: number): Ticket[] {
  const rank = zipfOf(words.length, randomOf(2));
  const textOf = (length: number) =>
    Array.from({ length }, () => words[rank()]).join(" ");
  return Array.from({ length }, (_, n) => ({
    subject: textOf(WORDS.subject),
    body: textOf(WORDS.body),
    createdAt: 1_700_000_000_000 + n,
  }));
}

/**
 * For each row of the table, its nth call. A rare word is in 0.1% of the records, a common one in
 * 30%.
 */
function callsOf(words: readonly string[]) {
  const rare = (n: number) => `${words[5000 + n % TEXTS]} `;
  const common = (n: number) => `${words[12 + n % 5]} `;
  const middle = (n: number) => `${words[150 + n % TEXTS]} `;
  return {
    "a page for a rare word": (server, n) => server.page(rare(n)),
    "a page for a common and a rare word": (server, n) =>
      server.page(common(n) + rare(n)),
    "a page for a beginning of three letters": (server, n) =>
      server.page(rare(n).slice(0, 3)),
    "a page for two common words": (server, n) =>
      server.page(common(n) + common(n + 1)),
    "a count for a rare word": (server, n) => server.count(rare(n)),
    "a count for a word in 3% of the records": (server, n) =>
      server.count(middle(n)),
  } satisfies Record<
    string,
    (server: WordServer, n: number) => Promise<unknown>
  >;
}

export async function openWordNode(cleanup: Cleanup): Promise<WordServer> {
  const node = await startNode(cleanup, { checkout: undefined });
  const kv = await cleanup.own(() => node.connect("default"));
  const tickets = kv.collection("ticket/", TICKET, {
    indexes: { text: { words: ["subject", "body"], fields: ["-createdAt"] } },
  });
  await tickets.ready();
  const text = tickets.by("text");
  return {
    async insert(all) {
      await tickets.putMany(all.map((ticket, n) => [idOf(n), ticket]));
    },
    settle: node.settle,
    page: async (search) =>
      (await text.page({ search, limit: PAGE })).entries.map(({ key }) => key),
    count: (search) => text.count({ search }),
    work: node.work,
  };
}

export async function createWordTable(postgres: Postgres): Promise<WordServer> {
  const { query } = postgres;
  for (
    const text of [
      "ALTER SYSTEM SET max_parallel_workers_per_gather = 0",
      "ALTER SYSTEM SET autovacuum = off",
      "SELECT pg_reload_conf()",
      tableOf("tickets"),
      "ALTER TABLE tickets ADD words tsvector GENERATED ALWAYS AS " +
      "(to_tsvector('simple', (doc->>'subject') || ' ' || (doc->>'body'))) STORED",
      "CREATE UNIQUE INDEX ON tickets (id)",
      "CREATE INDEX ON tickets (((doc->'createdAt')::bigint))",
      "CREATE INDEX ON tickets USING gin (words)",
    ]
  ) await query({ text });
  const from = "FROM tickets WHERE words @@ to_tsquery('simple', $1)";
  const select = async (name: string, text: string, search: string) => {
    const terms = search.trim().replaceAll(" ", " & ");
    const values = [search.endsWith(" ") ? terms : `${terms}:*`];
    return await query({ name, text, values }) as Record<string, string>[];
  };
  const order = `ORDER BY (doc->'createdAt')::bigint DESC LIMIT ${PAGE}`;
  return {
    async insert(all) {
      for (let first = 0; first < all.length; first += BATCH_RECORDS) {
        const batch = all.slice(first, first + BATCH_RECORDS);
        await query({
          name: "insert",
          text:
            "INSERT INTO tickets SELECT * FROM unnest($1::text[], $2::jsonb[])",
          values: [batch.map((_, at) => idOf(first + at)), batch],
        });
      }
    },
    async settle() {
      await query({ text: "VACUUM ANALYZE tickets" });
      await query({ text: "CHECKPOINT" });
    },
    page: async (search) =>
      (await select("page", `SELECT id, doc ${from} ${order}`, search)).map((
        { id },
      ) => id!),
    count: async (search) =>
      Number(
        (await select("count", `SELECT count(*) ${from}`, search))[0]!.count,
      ),
    work: () => workOf(postgres.pid()),
  };
}

/** Returns the server's CPU time for each call, in µs. */
export async function measureWords(
  servers: ReadonlyMap<string, WordServer>,
  { records, rounds, forMs }: Record<"records" | "rounds" | "forMs", number>,
): Promise<Figures> {
  const words = vocabularyOf(randomOf(1)), tickets = ticketsOf(words, records);
  const cpu = new Figures(), turns = [...servers];
  const cpuUsOf = async (server: WordServer, run: () => Promise<number>) => {
    const before = await server.work(), count = await run();
    return 1000 * ((await server.work()).cpuMs - before.cpuMs) / count;
  };
  for (const [store, server] of turns) {
    console.log(`${store}: loading ${records} records`);
    const load = () =>
      server.insert(tickets).then(server.settle).then(() => records);
    cpu.add(
      "an insert, in batches",
      store,
      await cpuUsOf(server, load),
    );
  }
  for (let round = 0; round <= rounds; round++) {
    console.log(round === 0 ? "warming up" : `round ${round} of ${rounds}`);
    turns.reverse();
    for (const [name, call] of Object.entries(callsOf(words))) {
      let expected: unknown;
      for (const [store, server] of turns) {
        const answer = await call(server, round);
        assertEquals(answer, expected ??= answer, name);
        const issue = (n: number) => call(server, n);
        const loop = async () =>
          (await closedLoop(issue, { inFlight: 1, forMs })).count;
        const cpuUs = await cpuUsOf(server, loop);
        if (round > 0) cpu.add(name, store, cpuUs);
      }
    }
  }
  return cpu;
}

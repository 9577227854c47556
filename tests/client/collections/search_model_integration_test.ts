/**
 * Compares searches with a plain model on three nodes, across a build, a split and a restore.
 */

import { assert, assertEquals, assertGreater } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { type Client, connect, unchecked } from "../../../client/client.ts";
import { CommandLine } from "../../cli/command_line.ts";
import {
  matches,
  SEARCH,
  TEXT,
  textOf,
  type Token,
} from "../../proto/formats/search_model.ts";
import { clientSteps, create } from "../helpers.ts";

const TENANTS = ["ann", "bob", "cat", "dan"];
/** A record with one of these lists has too many words, or begins too many with `w`. */
const FILLERS = [4100, 300].map((length) =>
  Array.from({ length }, (_, n): Token => ({
    part: `w${n}`,
    typed: `w${n}`,
    gap: " ",
  }))
);

interface Ticket {
  subject: string;
  notes?: { text: string }[] | undefined;
  teams: number[];
  at: number;
}

/** A ticket, and the tokens of each of its texts. */
interface Known {
  readonly ticket: Ticket;
  readonly texts: readonly (readonly Token[])[];
}

const FILLED_TEXT = fc.tuple(TEXT, fc.nat(40))
  .map(([tokens, n]) => [...FILLERS[n] ?? [], ...tokens]);
const KNOWN = fc.tuple(
  fc.array(FILLED_TEXT, { minLength: 1, maxLength: 3 }),
  fc.uniqueArray(fc.nat(3), { minLength: 1, maxLength: 2 }),
  fc.nat(20),
).map(([[subject, ...notes], teams, at]): Known => ({
  ticket: {
    subject: textOf(subject!),
    ...notes.length > 0 &&
      { notes: notes.map((note) => ({ text: textOf(note) })) },
    teams,
    at,
  },
  texts: [subject!, ...notes],
}));
const CHANGE = fc.record({
  tenant: fc.constantFrom(...TENANTS),
  key: fc.nat(59).map((n) => `${n}`.padStart(2, "0")),
  known: fc.option(KNOWN, { freq: 6 }),
});
const QUERY = fc.record({
  tenant: fc.constantFrom(...TENANTS),
  search: SEARCH,
  teams: fc.option(fc.uniqueArray(fc.nat(3), { minLength: 1, maxLength: 3 })),
  reverse: fc.boolean(),
  limit: fc.integer({ min: 1, max: 9 }),
});

type Query = typeof QUERY extends fc.Arbitrary<infer Value> ? Value : never;
type Change = typeof CHANGE extends fc.Arbitrary<infer Value> ? Value : never;
/** The records by their whole keys. */
type Model = Map<string, Known>;

const WORDS = ["subject", "notes.text"] as const;
const INDEXES = {
  text: { words: WORDS, fields: ["-at"] },
  ofTeam: { words: WORDS, fields: ["teams", "-at"] },
} as const;

function ticketsOf(kv: Client) {
  return kv.tenants.collection("ticket/", unchecked<Ticket>(), {
    indexes: INDEXES,
  });
}

function expectedKeys(model: Model, query: Query): string[] {
  const { tenant, search, teams, reverse } = query;
  const keys = [...model].filter(([key, { ticket, texts }]) =>
    key.startsWith(`${tenant}/`) &&
    (teams?.some((team) => ticket.teams.includes(team)) ?? true) &&
    matches(texts, search)
  ).sort(([a, x], [b, y]) => y.ticket.at - x.ticket.at || (a < b ? -1 : 1))
    .map(([key]) => key.split("/").at(-1)!);
  return reverse ? keys.reverse() : keys;
}

function changeModel(model: Model, { tenant, key, known }: Change): void {
  if (known === null) model.delete(`${tenant}/ticket/${key}`);
  else model.set(`${tenant}/ticket/${key}`, known);
}

/** Writes as a program that knows no index. */
async function change(kv: Client, model: Model, changes: readonly Change[]) {
  await Promise.all(changes.map((change) => {
    changeModel(model, change);
    const tenant = kv.tenants.of(change.tenant), key = `ticket/${change.key}`;
    return change.known
      ? tenant.put(key, JSON.stringify(change.known.ticket))
      : tenant.delete(key);
  }));
}

/** Returns how many records the searches have found. */
async function compare(kv: Client, model: Model, queries: readonly Query[]) {
  let found = 0;
  for (const query of queries) {
    const { tenant, teams, reverse, limit } = query;
    const tickets = ticketsOf(kv).of(tenant), search = textOf(query.search);
    const expected = expectedKeys(model, query), keys: string[] = [];
    const message = JSON.stringify(query);
    for (let cursor: string | null = ""; cursor !== null;) {
      const options = { search, reverse, limit, cursor };
      const page: {
        entries: readonly { key: string }[];
        cursor: string | null;
      } =
        await (teams
          ? tickets.by("ofTeam").page({ ...options, anyOf: teams })
          : tickets.by("text").page(options));
      keys.push(...page.entries.map(({ key }) => key));
      assert(page.cursor === null || page.entries.length === limit, message);
      cursor = page.cursor;
    }
    assertEquals(keys, expected, message);
    const count = teams
      ? tickets.by("ofTeam").count({ search, anyOf: teams })
      : tickets.by("text").count({ search });
    assertEquals(await count, expected.length, message);
    found += expected.length;
  }
  return found;
}

/** Each transaction changes a record, searches, and must commit at its first attempt. */
async function compareInTransactions(
  kv: Client,
  model: Model,
  steps: readonly [Query, Change][],
) {
  for (const [{ tenant, ...rest }, { key, known }] of steps) {
    const query = { ...rest, tenant, teams: null }, { reverse } = query;
    changeModel(model, { tenant, key, known });
    let attempts = 0;
    const keys = await kv.tenants.of(tenant).transaction(async (tx) => {
      attempts++;
      const tickets = ticketsOf(kv).of(tenant).in(tx);
      await (known ? tickets.put(key, known.ticket) : tickets.delete(key));
      const list = tickets.by("text").list({
        search: textOf(query.search),
        reverse,
      });
      return await Array.fromAsync(list, ({ key }) => key);
    });
    assertEquals([keys, attempts], [expectedKeys(model, query), 1]);
  }
}

clientSteps(
  "searches",
  {
    async "agree with a model across a build, a split and a restore"(
      admin,
      cluster,
    ) {
      await using kv = await create(cluster, "desk", { shards: 1 });
      const model: Model = new Map();
      const changes = await fc.sample(CHANGE, { numRuns: 500 });
      const queries = await fc.sample(QUERY, { numRuns: 160 });
      const some = (count: number) => changes.splice(0, count);
      await change(kv, model, some(300));
      await Promise.all([ticketsOf(kv).ready(), change(kv, model, some(80))]);
      let found = await compare(kv, model, queries.splice(0, 50));
      await compareInTransactions(
        kv,
        model,
        some(20).map((change) => [queries.pop()!, change]),
      );

      const splitting = admin.databases.split("desk", { shards: 3 });
      await Promise.all([splitting, change(kv, model, some(50))]);
      found += await compare(kv, model, queries.splice(0, 45));

      const dkv = new CommandLine(cluster), file = cluster.path("desk.backup");
      await dkv.prints(`backup ${file} --timeout 60s`);
      await dkv.prints(
        `restore ${file} --database desk --as copy --timeout 60s`,
      );
      await using copy = await connect(cluster.addresses, {
        database: "copy",
        timeoutMs: 60_000,
      });
      await change(copy, model, some(50));
      found += await compare(copy, model, queries);
      assertGreater(found, 300);
    },
  },
  { nodes: 3, inProcess: true },
);

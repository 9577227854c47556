/** A query for which the client has to decide many records says why. */

import { assert, assertEquals, assertMatch, assertRejects } from "@std/assert";
import process from "node:process";
import { z } from "zod";
import {
  type Client,
  connect,
  is,
  type SlowQuery,
  type StandardSchema,
} from "../../../client/client.ts";
import { wrap } from "../../costs/counters.ts";
import { clientSteps } from "../helpers.ts";
import { tenantsBeside } from "../tenants/other_client.ts";

const RECORDS = 1100;
const OLD = z.object({
  n: z.int(),
  secret: z.string(),
  roles: z.record(z.string(), z.object({})),
});
const DEFAULTED = OLD.extend({ state: z.string().default("open") });
const where = { state: "done" };

/** Stores the records `invoice/N` in turn in each of some tenants. */
async function fill(kv: Client, ...tenants: string[]): Promise<void> {
  const write = kv.atomic();
  for (let n = 0; n < RECORDS * Math.ceil(tenants.length / 2); n++) {
    const value = { n, secret: "hush", roles: { "hush@example.com": {} } };
    write.put(
      `${tenants[n % tenants.length]}/invoice/${n}`,
      JSON.stringify(value),
    );
  }
  await write.commit();
}

clientSteps("slow queries", {
  "each cause has its reason, without values": async (plain, cluster) => {
    await fill(plain, "acme");
    const slow: SlowQuery[] = [];
    await using kv = await connect(cluster.addresses, {
      timeoutMs: 60_000,
      onSlowQuery: (query) => slow.push(query),
    });
    const joi = { vendor: "joi", validate: (value: unknown) => ({ value }) };
    const foreign = { "~standard": joi };
    const role = z.object({ level: z.int().default(0) });
    const cases: [StandardSchema, object, RegExp | null, object?][] = [
      [
        DEFAULTED,
        where,
        /^1,100 records lack `state`, which has a default: run `migrate\(\)`$/,
      ],
      [OLD.extend({ state: z.string().optional() }), where, null],
      [
        OLD.extend({ state: z.string().optional() }).refine(() => true),
        where,
        /lack `state`, which a refinement/,
      ],
      [foreign, where, /Joi's description isn't trusted/],
      [OLD.transform((old) => old), { n: -1 }, /a transform may change `n`/],
      [
        z.union([OLD, z.object({ other: z.int() })]),
        { n: -1 },
        /some branches of a union have `n`/,
      ],
      [OLD, { n: "7" }, /an unexpected type/],
      [OLD, { n: -1 }, /another version/, { upgrades: [(old: object) => old] }],
      [
        OLD.extend({ roles: z.record(z.string(), role) }),
        { roles: is({ at: ["hush@example.com", is({ some: { level: 1 } })] }) },
        /lack a field within `roles`, which has a default/,
      ],
    ];
    for (const [schema, where, reason, options] of cases) {
      const invoices = kv.collection("acme/invoice/", schema, options);
      await invoices.count({ where } as never);
      await invoices.list({ where } as never).toArray();
      assertEquals(slow.length, reason ? 2 : 0, `${reason}`);
      for (const { reason: text, durationMs, ...counts } of slow.splice(0)) {
        assertMatch(text, reason!);
        assert(durationMs > 0 && !text.includes("hush"));
        assertEquals(counts, {
          collection: "acme/invoice/",
          index: null,
          scanned: RECORDS,
          sentToClient: RECORDS,
        });
      }
    }
    const invoices = kv.collection("acme/invoice/", DEFAULTED, {
      indexes: { n: {} },
    });
    await invoices.by("n").count({ range: { lt: 1000 }, where });
    await invoices.list({ where: { n: is({ gte: 0 }) } }).toArray();
    assertEquals(slow, [], "neither 1,000 records nor matches count");
    await kv.transaction((tx) => invoices.in(tx).by("n").count({ where }));
    await kv.put("acme/invoice/last", "{}");
    await assertRejects(() => invoices.count({ where }));
    assertEquals(slow.splice(0).map(({ index }) => index), ["n", null]);
    await invoices.delete("last");
    await invoices.migrate();
    await invoices.count({ where });
    assertEquals(slow, []);
  },

  "by default, all tenants of a collection warn once": async (kv) => {
    await fill(kv, "globex");
    await fill(kv, "hooli");
    const warnings: string[] = [];
    using _ = wrap(
      process,
      "emitWarning",
      (_, [text]) => void warnings.push(`${text}`),
    );
    const invoices = tenantsBeside(kv).collection("invoice/", DEFAULTED);
    for (const tenant of ["globex", "hooli"]) {
      await invoices.of(tenant).count({ where });
    }
    await invoices.all().count({ where });
    assertEquals(warnings.length, 1);
    assertMatch(
      warnings[0]!,
      /^dkv: A query of "globex\/invoice\/" took \d+ ms. 1,100 records lack/,
    );
  },

  "small tenants add up, and a failing listener fails no query": async (
    plain,
    cluster,
  ) => {
    await fill(plain, "ann", "bob");
    const slow: SlowQuery[] = [], warned = Promise.withResolvers<string>();
    using _ = wrap(
      process,
      "emitWarning",
      (_, [text]) => warned.resolve(`${text}`),
    );
    const onSlowQuery = (query: SlowQuery) => {
      slow.push(query);
      throw new Error("broken");
    };
    await using kv = await connect(cluster.addresses, {
      timeoutMs: 60_000,
      onSlowQuery,
    });
    assertEquals(
      await kv.tenants.collection("invoice/", DEFAULTED).all().count({ where }),
      0,
    );
    assertEquals(slow.map(({ collection, scanned }) => [collection, scanned]), [
      ["*/invoice/", RECORDS],
    ]);
    assertMatch(await warned.promise, /onSlowQuery has failed: Error: broken/);
  },
});

/** The reads of all tenants, against plain lists of each tenant. */

import { assertEquals, assertRejects, assertThrows } from "@std/assert";
import { z } from "zod";
import { type Client, DkvError, is } from "../../../client/client.ts";
import { asUserOf, clientSteps, create } from "../helpers.ts";

const INVOICE = z.object({
  month: z.int(),
  euros: z.number(),
  note: z.string(),
});
const TENANTS = Array.from({ length: 40 }, (_, at) => `t${10 + at}`);

function invoicesOf(kv: Client) {
  return kv.tenants.collection("invoice/", INVOICE, {
    indexes: { month: {}, text: { words: ["note"] } },
  });
}

/** Tenant number `n` gets `n % 4` invoices of 0.1 euros, for the months from 0 on. */
async function fill(kv: Client) {
  const invoices = invoicesOf(kv);
  await invoices.ready();
  const records = TENANTS.flatMap((tenant, n) =>
    Array.from({ length: n % 4 }, (_, month) => (
      {
        key: `${month}`,
        value: { month, euros: 0.1, note: `for ${tenant}` },
        tenant,
      }
    ))
  );
  await Promise.all([
    ...records.map(({ tenant, key, value }) =>
      invoices.of(tenant).put(key, value)
    ),
    ...TENANTS.map((tenant) =>
      kv.tenants.of(tenant).put("payment/0", '{"euros":9}')
    ),
    kv.put("auth/invoice/0", '{"month":0,"euros":9,"note":""}'),
  ]);
  return { invoices, records };
}

clientSteps("all tenants", {
  "reads agree with the records, also across a split": async (
    admin,
    cluster,
  ) => {
    await using kv = await create(cluster, "reports", { shards: 1 });
    const { invoices, records } = await fill(kv);
    const listed = [];
    for await (const record of invoices.all().list()) {
      if (listed.push(record) === 1) {
        await admin.databases.split("reports", { shards: 2 });
      }
    }
    assertEquals(listed, records);
    assertEquals(
      await invoices.all().list({ limit: 5 }).toArray(),
      records.slice(0, 5),
    );
    assertEquals(await invoices.all().count(), 60);
    assertEquals(await invoices.all().count({ range: { gte: "1" } }), 30);
    assertEquals(await invoices.all().count({ where: { month: 2 } }), 10);
    const months = invoices.all("month");
    assertEquals(await months.count({ range: { gt: 0 } }), 30);
    assertEquals(
      await months.list({ equals: 2 }).toArray(),
      records.filter(({ key }) => key === "2"),
    );
    assertEquals(await invoices.all("text").count({ search: "t13" }), 3);
    const byMonth = await months.totals({ of: "euros", groupBy: "month" });
    assertEquals(
      byMonth.map(({ group, count, sum, mean }) => [group, count, sum, mean]),
      [[0, 30, 3, 0.1], [1, 20, 2, 0.1], [2, 10, 1, 0.1]],
    );
    const byTenant = await invoices.all().totalsByTenant({ of: "euros" });
    assertEquals(
      byTenant.map(({ tenant, sum }) => [tenant, sum]),
      TENANTS.map((tenant, n) => [tenant, n % 4 / 10]).filter(([, sum]) => sum),
    );
    assertEquals(await months.totalsByTenant({ equals: 7 }), []);
    assertEquals((await months.totals({ equals: 7 }))[0]!.count, 0);
  },

  "a call keeps its options, and refuses those without one meaning": async (
    kv,
  ) => {
    const all = invoicesOf(kv).all("month");
    for (const options of [
      { revision: 1 },
      { offset: 1 },
      { reverse: true },
      { where: undefined },
      { equals: undefined },
    ]) {
      assertThrows(() => all.list(options as never), TypeError);
    }
    // @ts-expect-error: the index isn't declared.
    assertThrows(() => invoicesOf(kv).all("day"), TypeError, "no index");
    await fill(kv);
    const options = { range: { gte: 1 }, where: { month: 2 } };
    const count = all.count(options);
    options.range.gte = options.where.month = 9;
    assertEquals(await count, 10);
    await assertRejects(
      () => kv.transaction(() => all.count()),
      DkvError,
      "without `.in(tx)`",
    );
  },

  "one tenant's fault fails the call, and names the tenant": async (kv) => {
    const { invoices } = await fill(kv);
    await kv.tenants.of("t30").put("invoice/0", '{"month":0,"euros":"9"}');
    await assertRejects(
      () =>
        kv.tenants.collection<{ euros: number }>("invoice/").all().totals({
          of: "euros",
        }),
      DkvError,
      't30/invoice/0": its field "euros" is a text',
    );
    await assertRejects(
      () => invoices.all().totals({ of: "euros" }),
      DkvError,
      "t30/invoice/0",
    );
    const invalid = (await invoices.all().list().toArray()).filter((
      { error },
    ) => error);
    assertEquals(invalid.map(({ tenant }) => tenant), ["t30"]);
  },

  "one timeout covers all tenants, and waits for the quota": async (
    admin,
    cluster,
  ) => {
    await using kv = await create(cluster, "limited");
    const { invoices } = await fill(kv);
    await admin.databases.setQuota("limited", { requestsPerSecond: 20 });
    assertEquals(await invoices.all().count(), 60);
    await admin.databases.setQuota("limited", { requestsPerSecond: 0 });
    const never = z.object({}).refine(() => new Promise(() => {}));
    const hanging = kv.tenants.collection("invoice/", never).all();
    await assertRejects(
      () => hanging.list({ timeoutMs: 200 }).toArray(),
      DkvError,
      "read of all tenants",
    );
    const signal = AbortSignal.abort(new Error("stopped"));
    await assertRejects(
      () => invoices.all().count({ signal }),
      Error,
      "stopped",
    );
  },

  "it needs the permission for all keys": async (kv, cluster) => {
    await fill(kv);
    await asUserOf(
      { cluster, database: "default", keys: { prefix: "t11/" } },
      async (ann) => {
        assertEquals(await invoicesOf(ann).of("t11").count(), 1);
        const error = await assertRejects(
          () => invoicesOf(ann).all().count(),
          DkvError,
        );
        assertEquals(error.code, "PERMISSION_DENIED");
      },
    );
  },

  "a tenant's transaction, view or job names the tenant": async (kv) => {
    const invoices = invoicesOf(kv), tenant = kv.tenants.of("zoë");
    const value = { month: 1, euros: 2, note: "" };
    await tenant.transaction((tx) => invoices.in(tx).put("a", value));
    assertEquals(await invoices.of("zoë").get("a"), value);
    for await (const count of tenant.live((tx) =>
      invoices.in(tx).count({ where: { euros: is({ gt: 1 }) } })
    )) {
      assertEquals(count, 1);
      break;
    }
    const jobs = kv.tenants.queue("bills"), read = Promise.withResolvers();
    await jobs.of("zoë").enqueue("a");
    await using _ = await jobs.listen((job, { transaction }) =>
      read.resolve(transaction((tx) => invoices.in(tx).get(job.text())))
    );
    assertEquals(await read.promise, value);
    await assertRejects(
      () => kv.transaction((tx) => invoices.in(tx).get("a")),
      TypeError,
      ".of(tenant).in(tx)",
    );
  },
});

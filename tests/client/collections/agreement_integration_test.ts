/** Indexes after a new default or an upgrade: what is refused, and what the checks cost. */

import { assertEquals, assertLess, assertMatch } from "@std/assert";
import { z } from "zod";
import type { Client, StandardSchema, Tx } from "../../../client/client.ts";
import { History } from "../../../client/history.ts";
import { requestsOf } from "../../../client/key_reader.ts";
import { Requests } from "../../../client/keys/requests.ts";
import { toIndex } from "../../../client/operations/index_query.ts";
import { INDEXES_NOTE_CHECK } from "../../../proto/generated/kvstore_client.ts";
import { eventually } from "../../harness/cluster.ts";
import { smallerLimits } from "../../harness/limits.ts";
import {
  asUserOf,
  clientSteps,
  create,
  open,
  rejectsWith,
} from "../helpers.ts";
import { commitsBesideWriters } from "./busy_writers.ts";
import { tenantsBeside } from "../tenants/other_client.ts";

const User = z.object({ email: z.string(), phone: z.string().optional() });
const UNIQUE = { email: { unique: true }, phone: { unique: true } } as const;
const Plan = z.object({ plan: z.string().default("free") });

const times = <Result>(length: number, run: (at: number) => Promise<Result>) =>
  Promise.all(Array.from({ length }, (_, at) => run(at)));

/** An upgrade to lower case, which counts its calls. */
function countedUpgrade() {
  const upgrade = (old: { email: string }) => {
    upgrade.calls++;
    return { ...old, email: old.email.toLowerCase() };
  };
  upgrade.calls = 0;
  return upgrade;
}

/** Users as the old release writes them. */
function putOld(kv: Client, prefix: string, count: number) {
  return times(count, (at) => kv.put(`${prefix}${at}`, `{"email":"u${at}"}`));
}

/** How many pages of doubtful records the calls of `run` ask for. */
async function checksOf(run: () => Promise<unknown>): Promise<number> {
  const { query } = Requests.prototype;
  let checks = 0;
  Requests.prototype.query = function (request) {
    if (request.listDoubts) checks++;
    return query.call(this, request);
  };
  try {
    await run();
  } finally {
    Requests.prototype.query = query;
  }
  return checks;
}

/** Stores a mark over a stale record, as a client of dkv 0.5.0 does that can't read the record. */
async function assertIgnoresMark(kv: Client): Promise<void> {
  const definition = {
    prefix: "old/",
    name: "email",
    fields: ["email"],
    unique: true,
  };
  const { revision } = await kv.put("old/ann", '{"email":"ANN"}');
  await kv.indexes.create(definition);
  const requests = requestsOf(kv), index = toIndex(definition, requests.prefix);
  await requests.ownerOfIndex(index)
    .write(INDEXES_NOTE_CHECK, { index, upgrades: 1, revision }, {});
  const options = {
    upgrades: [countedUpgrade()],
    indexes: { email: UNIQUE.email },
  };
  const users = () => kv.collection("old/", User.extend({}), options);
  await rejectsWith("INDEX_STALE", users().by("email").count());
  await rejectsWith("INDEX_STALE", users().put("bob", { email: "ann" }));
  await users().migrate();
  await kv.transaction(async (tx) => {
    const count = await users().in(tx).by("email").count();
    await users().in(tx).put("bob", { email: `bob${count}` });
  });
  assertEquals(await users().get("bob"), { email: "bob1" });
}

// Indexes outlast the keys that a step deletes, so each step has a prefix of its own.
clientSteps("stale indexes", {
  async "a stale unique index refuses queries and writes, but no read"(kv) {
    await kv.put("unique/ann", '{"email":"ANN"}');
    const users = kv.collection("unique/", User, {
      upgrades: [countedUpgrade()],
      indexes: UNIQUE,
    });
    await users.ready();
    const { revision } = (await users.get("ann", { returnRevision: true }))!;
    const bob = { email: "ann" }, byEmail = users.by("email");
    const calls = [
      () => byEmail.get("ann"),
      () => byEmail.list().toArray(),
      () => byEmail.page({ allowStale: true }),
      () => byEmail.delete({ range: {} }),
      () => users.put("bob", bob),
      () => users.putIfAbsent("bob", bob),
      () => users.update("bob", () => bob),
      () => users.update("ann", () => bob, { modRevision: revision }),
      () => kv.transaction((tx) => users.in(tx).put("bob", bob)),
      () => kv.transaction((tx) => users.in(tx).by("email").get("ann")),
      () =>
        Promise.any(Array.from({ length: 20 }, () => users.put("bob", bob)))
          .catch(({ errors }) => Promise.reject(errors[0])),
    ];
    for (const call of calls) {
      const { key, index, message } = await rejectsWith("INDEX_STALE", call());
      assertEquals([key, index], ["unique/ann", "email"]);
      assertMatch(message, /"unique\/ann".*migrate\(\)/);
    }
    assertEquals(await users.by("phone").count(), 1);
    await users.migrate();
    await rejectsWith("UNIQUE_VIOLATION", users.put("bob", bob));
    await (await new History(kv).diff({ prefix: "unique/", since: revision }))
      .revert();
    await rejectsWith("INDEX_STALE", users.put("bob", bob));
  },

  async "older records are checked once for the cluster, and then cost nothing"(
    kv,
    cluster,
  ) {
    using _limits = smallerLimits({ indexBuildStepRecords: 7 });
    const upgrade = countedUpgrade();
    const options = { upgrades: [upgrade], indexes: { email: UNIQUE.email } };
    await putOld(kv, "once/", 50);
    await times(
      5,
      () => kv.collection("once/", User, options).by("email").count(),
    );
    assertEquals(upgrade.calls, 50);
    await using other = await open(cluster);
    const users = () => other.collection("once/", User, options);
    const use = async () => {
      await users().put("new", { email: "new" });
      await users().by("email").count();
    };
    await eventually("the steady state", async () => await checksOf(use) === 0);
    assertEquals(upgrade.calls, 50);
    await kv.put("once/late", '{"email":"late"}');
    assertEquals([await checksOf(use), upgrade.calls], [1, 51]);
  },

  async "one valid record stands for a missing field, in all tenants"(kv) {
    const members = tenantsBeside(kv).collection("gap/", User, {
      indexes: UNIQUE,
    });
    await kv.put("t0/gap/invalid", "{}");
    await times(3, (at) => putOld(kv, `t${at}/gap/`, 30));
    await members.ready();
    const use = async (tenant: string) => {
      let runs = 0;
      await members.of(tenant).update("0", (old) => (runs++, old!));
      await members.of(tenant).by("phone").count();
      assertEquals(runs, 1);
    };
    assertLess(0, await checksOf(() => use("t0")));
    assertEquals(await checksOf(() => times(3, (at) => use(`t${at}`))), 0);
  },

  async "single writes succeed while the old release never pauses"(kv) {
    const options = { upgrades: [countedUpgrade()], indexes: UNIQUE };
    const users = kv.collection("busy/", User, options);
    let isDone = false;
    const oldRelease = times(4, async (at) => {
      while (!isDone) await kv.put(`busy/old${at}`, `{"email":"old${at}"}`);
    });
    try {
      await times(10, async (at) => {
        await users.put(`${at}`, { email: `${at}` });
        await users.patch(`${at}`, { email: `new${at}` });
        assertEquals(await users.by("email").count({ equals: `new${at}` }), 1);
      });
      await times(30, (at) => users.put("burst", { email: `burst${at}` }));
    } finally {
      isDone = true;
      await oldRelease;
    }
    assertEquals(await users.get("burst"), { email: "burst29" });
  },

  async "a mark never covers a record that only a later release can read, or fills"(
    kv,
  ) {
    const lower = countedUpgrade(), indexes = { email: UNIQUE.email };
    const dropNull = ({ email }: { email: string | null }) =>
      email === null ? { email: undefined } : { email };
    const fail = () => Promise.reject(new Error("no connection"));
    const Filled = z.object({ email: z.string().default("ann") });
    const stories = [
      ["ANN", [User.partial(), () => null!], [User, lower]],
      ["ANN", [User.refine(() => false), lower], [User, lower]],
      ["ANN", [User.refine(fail), lower], [User, lower]],
      [null, [User.partial(), dropNull], [Filled, dropNull]],
    ] as const;
    for (const [at, [email, ...releases]] of stories.entries()) {
      const prefix = `mark${at}/`;
      const [first, second] = releases.map(([schema, upgrade]) =>
        kv.collection(prefix, schema as StandardSchema<{ email: string }>, {
          upgrades: [upgrade],
          indexes,
        })
      );
      await kv.put(`${prefix}ann`, JSON.stringify({ email }));
      await first!.ready();
      // The second check of the first release meets only a record that its upgrade proves.
      await putOld(kv, prefix, 1);
      await first!.by("email").count();
      await rejectsWith("INDEX_STALE", second!.put("bob", { email: "ann" }));
      await rejectsWith("INDEX_STALE", second!.by("email").count());
    }
  },

  async "a record for which the schema has thrown is checked again"(kv) {
    let isDown = true;
    const schema = Plan.refine(() =>
      isDown ? Promise.reject(new Error("no connection")) : true
    );
    await kv.put("thrown/1", "{}");
    const plans = kv.collection("thrown/", schema, { indexes: { plan: {} } });
    await plans.ready();
    isDown = false;
    await rejectsWith("INDEX_STALE", plans.by("plan").count());
  },

  "a mark without a proof counts for nothing": assertIgnoresMark,

  async "one record doesn't vouch for a default in an array, or for a transform"(
    kv,
  ) {
    const lines = z.array(z.object({ state: z.string().default("open") }));
    await kv.put("array/1", '{"lines":[{},{"state":"open"}],"shop":"a"}');
    await kv.put("array/2", '{"lines":[{}],"shop":"a"}');
    const orders = kv.collection(
      "array/",
      z.object({ lines, shop: z.string() }),
      {
        indexes: { shop: { where: { "lines.state": "open" } } },
      },
    );
    await rejectsWith("INDEX_STALE", orders.by("shop").count());
    await kv.put("made/1", '{"email":"ann"}');
    await kv.put("made/2", '{"email":"+47"}');
    const schema = User.transform((user) =>
      user.email.startsWith("+") ? { ...user, phone: user.email } : user
    );
    const users = kv.collection("made/", schema, { indexes: { phone: {} } });
    await rejectsWith("INDEX_STALE", users.by("phone").count());
  },

  async "only a schema of an untrusted library reads each record with a gap"(
    kv,
  ) {
    await putOld(kv, "slow/", 30);
    const { validate, jsonSchema } = User["~standard"];
    const readsWith = async (description: object) => {
      let reads = 0;
      const counted = (value: unknown) => (reads++, validate(value));
      const schema = { "~standard": { ...description, validate: counted } };
      const users = kv.collection("slow/", schema, { indexes: UNIQUE });
      await times(3, () => users.by("phone").count());
      assertEquals(await checksOf(() => users.by("phone").count()), 0);
      return reads;
    };
    assertEquals(
      [
        await readsWith({ jsonSchema, vendor: "zod" }),
        await readsWith({ jsonSchema, vendor: "effect" }),
      ],
      [1, 30],
    );
  },

  async "a commit notices a record that has made its query stale"(kv, cluster) {
    await using old = await open(cluster);
    const options = { upgrades: [(old: object) => old], indexes: { plan: {} } };
    const plans = tenantsBeside(kv).collection("commit/", Plan, options).of(
      "ann",
    );
    const free = { equals: "free" };
    const queries = [
      (tx: Tx) => plans.in(tx).by("plan").count(free),
      (tx: Tx) => plans.in(tx).by("plan").page(free),
      (tx: Tx) => plans.in(tx).by("plan").totals(free),
      (tx: Tx) => plans.in(tx).by("plan").delete(free),
    ];
    await plans.ready();
    for (const query of queries) {
      let runs = 0;
      const closeBeside = (text: string) =>
        kv.transaction(async (tx) => {
          runs++;
          await query(tx);
          await old.put("ann/commit/1", text);
          tx.put("ann/closed", text);
        });
      await closeBeside('{"plan":"pro"}');
      assertEquals(runs, 1);
      await rejectsWith("INDEX_STALE", closeBeside("{}"));
      assertEquals(
        [runs, (await kv.get("ann/closed"))?.json()],
        [3, {
          plan: "pro",
        }],
      );
      await plans.delete("1");
    }
  },

  async "each attempt of a commit carries its checks"(kv, cluster) {
    await using old = await open(cluster);
    const options = { upgrades: [countedUpgrade()], indexes: UNIQUE };
    const users = kv.collection("starved/", User, options);
    await users.ready();
    const uses = [
      (tx: Tx) => users.in(tx).by("email").count({ equals: "ann" }),
      (tx: Tx) => users.in(tx).put("ann", { email: "ann" }),
    ];
    for (const use of uses) {
      /** The old release writes the next address right before each attempt. */
      const commitAfter = async (emails: Iterator<string>) => {
        const { transact } = Requests.prototype;
        Requests.prototype.transact = async function (request, options) {
          const email = !request.isSnapshot && emails.next().value;
          if (email) await old.put("starved/old", JSON.stringify({ email }));
          return await transact.call(this, request, options);
        };
        try {
          await kv.transaction(async (tx) => {
            await use(tx);
            tx.put("closed", "yes");
          });
        } finally {
          Requests.prototype.transact = transact;
        }
      };
      await rejectsWith("INDEX_STALE", commitAfter([..."abcdefG"].values()));
      assertEquals(await kv.get("closed"), null);
      await kv.delete("starved/old");
      await commitAfter([..."abcdefg"].values());
      assertEquals((await kv.get("closed"))?.text(), "yes");
      await kv.deleteRange({ prefix: "" });
    }
  },

  async "busy writers of the same release hold up no commit"(kv) {
    const Guest = User.extend({ isGuest: z.literal(true) });
    for (
      const [at, schema] of [User, Guest.or(User.refine(Boolean))].entries()
    ) {
      assertEquals(
        await commitsBesideWriters(kv.prefix(`same${at}/`), schema),
        100,
      );
    }
  },

  async "an old release's index is refused once a newer record lacks its field"(
    kv,
  ) {
    const rename = ({ email, ...old }: { email: string }) => (
      { ...old, mail: email }
    );
    for (const [at, schema] of [User, undefined].entries()) {
      const prefix = `renamed${at}/`, email = "ann";
      const old = kv.collection(prefix, schema as typeof User, {
        indexes: { email: UNIQUE.email },
      });
      const next = kv.collection(prefix, z.object({ mail: z.string() }), {
        upgrades: [rename],
      });
      await old.put("ann", { email });
      const byEmail = old.by("email");
      let runs = 0;
      const overtaken = kv.transaction(async (tx) => {
        await old.in(tx).by("email").count({ equals: "bob" });
        if (++runs === 1) await kv.outsideTransaction(() => next.migrate());
        tx.put("closed", "yes");
      });
      const calls = [
        () => overtaken,
        () => byEmail.count({ equals: email }),
        () => byEmail.get(email),
        () => byEmail.totals({ equals: email }),
        () => byEmail.delete({ equals: email }),
        () => old.put("eve", { email }),
        () => kv.transaction((tx) => old.in(tx).put("eve", { email })),
      ];
      for (const call of calls) {
        const { key, message } = await rejectsWith("INDEX_STALE", call());
        assertEquals(key, `${prefix}ann`);
        assertMatch(message, /a newer release has written/);
      }
      // A newer record with the indexed field has its entry, so the index needn't be refused.
      await kv.put(`${prefix}ann`, '{"email":"ann","$v":1}');
      await rejectsWith("UNIQUE_VIOLATION", old.put("eve", { email }));
      await kv.put(`${prefix}ann`, '{"mail":"ann","$v":1}');
      await rejectsWith("INDEX_STALE", old.put("eve", { email }));
    }
  },

  async "a read reveals a refinement that fills an indexed field"(kv) {
    await kv.put("refined/1", '{"email":"ann"}');
    await kv.put("refined/2", '{"email":"+47"}');
    const schema = User.superRefine((user) => {
      if (user.email.startsWith("+")) user.phone = user.email;
    });
    const users = kv.collection("refined/", schema, { indexes: { phone: {} } });
    await users.get("2");
    await rejectsWith("INDEX_STALE", users.by("phone").count());
  },

  async "a delete stops at a newer record, and at a default of one branch"(kv) {
    const indexes = { plan: {} };
    await kv.put("newer/1", '{"plan":null,"tier":"pro","$v":1}');
    const old = kv.collection("newer/", undefined, { indexes });
    const all = { equals: null };
    await rejectsWith("VALUE_INVALID", old.by("plan").delete(all));
    await rejectsWith(
      "VALUE_INVALID",
      kv.transaction((tx) => old.in(tx).by("plan").delete(all)),
    );
    await kv.put("branch/1", '{"type":"guest"}');
    await kv.put("branch/2", '{"type":"user"}');
    const open = () => {
      const guest = z.object({
        type: z.literal("guest"),
        plan: z.null().optional(),
      });
      const user = Plan.extend({ type: z.literal("user") });
      return kv.collection("branch/", z.union([guest, user]), { indexes });
    };
    await rejectsWith("INDEX_STALE", open().by("plan").delete(all));
    await rejectsWith("INDEX_STALE", open().by("plan").page(all));
    const reader = open();
    await reader.get("2");
    await rejectsWith("INDEX_STALE", reader.by("plan").count(all));
    assertEquals(await kv.count(), 3);
    await reader.migrate();
    assertEquals(await reader.by("plan").delete(all), { deleted: 1 });
  },

  async "a user who may only read finds a stale index"(admin, cluster) {
    const indexes = { email: {} }, upgrade = countedUpgrade();
    await putOld(admin, "read/", 20);
    await admin.collection("read/", User, { indexes }).ready();
    const access = {
      keys: { prefix: "read/own/" },
      readable: { prefix: "read/" },
    };
    await asUserOf({ cluster, database: "default", ...access }, async (kv) => {
      const options = { indexes, upgrades: [upgrade] };
      const count = () =>
        kv.collection("read/", User, options).by("email").count();
      assertEquals([await count(), await checksOf(count)], [20, 0]);
      await kv.put("read/own/1", '{"email":"OWN"}');
      await rejectsWith("INDEX_STALE", count());
      assertEquals(upgrade.calls, 21);
    });
  },

  async "only the tenant at fault is refused, also after a split"(
    admin,
    cluster,
  ) {
    await using kv = await create(cluster, "split", { shards: 1 });
    const options = { upgrades: [countedUpgrade()], indexes: UNIQUE };
    const members = tenantsBeside(kv).collection("m/", User, options);
    const tenants = ["a", "b", "c", "d", "e", "f"];
    for (const name of tenants) await kv.put(`${name}/m/1`, '{"email":"ann"}');
    await members.ready();
    const count = (name: string) => members.of(name).by("email").count();
    for (const name of tenants) await count(name);
    await admin.databases.split("split", { shards: 2 });
    for (const name of tenants) {
      assertEquals(await count(name), 1);
      await kv.put(`${name}/m/2`, '{"email":"BOB"}');
      await rejectsWith("INDEX_STALE", count(name));
    }
    await members.migrate();
    for (const name of tenants) assertEquals(await count(name), 2);
  },

  async "a tenant's user needs no checks once ready() has announced the upgrades"(
    admin,
    cluster,
  ) {
    const options = { upgrades: [countedUpgrade()], indexes: UNIQUE };
    await admin.tenants.collection("own/", User, options).ready();
    const keys = { prefix: "ann/" };
    await asUserOf({ cluster, database: "default", keys }, async (kv) => {
      const own = tenantsBeside(kv).collection("own/", User, options).of("ann");
      const put = () => own.put("1", { email: "a", phone: "1" });
      await eventually(
        "the steady state",
        async () => await checksOf(put) === 0,
      );
    });
  },
});

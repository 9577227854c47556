/** The functions of transactions, live views and updates work only through `tx`. */

import {
  assertEquals,
  assertRejects,
  assertStringIncludes,
  assertThrows,
} from "@std/assert";
import { z } from "zod";
import {
  type Client,
  connect,
  type Queue,
  type Tx,
} from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { clientSteps, inEachKind, rejectsWith } from "../helpers.ts";
import { tenantsBeside } from "../tenants/other_client.ts";

const Account = z.object({ owner: z.string() });
const ANN = { owner: "ann" };
const INDEXES = { indexes: { owner: { unique: true } } } as const;
const LATER = { delayMs: 3_600_000 };

type Call = () => unknown;

/** Each call that needs `tx`, for the keys of the tenant `acme`. */
function callsOf(kv: Client): Call[] {
  const acme = kv.tenants.of("acme");
  const all = tenantsBeside(kv).collection("account/", Account, INDEXES);
  const accounts = all.of("acme"), byOwner = accounts.by("owner");
  const mails = kv.tenants.queue("mails").of("acme");
  const enqueue = { type: "enqueue", queue: "mails", value: "" } as const;
  return [
    () => accounts.put("ann", ANN),
    () => accounts.putIfAbsent("ann", ANN),
    () => accounts.update("ann", () => ANN),
    () => accounts.expire("ann", 60_000),
    () => accounts.migrate(),
    () => all.migrate(),
    () => accounts.get("ann"),
    () => accounts.getMany(["ann"]),
    () => accounts.list().toArray(),
    () => accounts.page(),
    () => accounts.count(),
    () => accounts.count({ where: ANN }),
    () => accounts.totals(),
    () => byOwner.get("ann"),
    () => byOwner.getRecord("ann"),
    () => byOwner.list().toArray(),
    () => byOwner.page(),
    () => byOwner.count(),
    () => byOwner.totals(),
    () => accounts.delete("ann"),
    () => accounts.deleteMany(["ann"]),
    () => byOwner.delete({ equals: "ann" }),
    () => accounts.deleteRange({ prefix: "" }),
    () => mails.enqueue(""),
    () => acme.atomic().enqueue(mails, "").commit(),
    () => acme.atomic().cancel(mails, "1").commit(),
    () => new LowLevel(acme).transact({ else: [enqueue] }),
    () => mails.schedule("daily", "", { everyMs: 1e12 }),
    () => mails.runSchedule("daily"),
    () => mails.unschedule("daily"),
    () => mails.cancel("1"),
    () => mails.promote("1"),
    () => mails.retry("1"),
    () => mails.drop("1"),
    () => mails.cancelAll(),
    () => mails.retryAll(),
    () => mails.dropAll(),
    () => mails.clear(),
    () => acme.transaction(() => {}),
  ];
}

/** Each kind of function, as a call that runs `body` in it. */
function functionsOf(
  kv: Client,
): ((body: () => Promise<void>) => Promise<unknown>)[] {
  const hosts = kv.collection("host/", Account);
  return [
    (body) => kv.prefix("other/").transaction(body),
    async (body) => {
      await using view = kv.live(body);
      await view.next();
    },
    (body) => kv.update("plain", () => body().then(() => "")),
    (body) => hosts.update("1", () => body().then(() => ANN)),
    async (body) => {
      const { revision: modRevision } = await hosts.put("1", ANN);
      await hosts.update("1", () => body().then(() => ANN), { modRevision });
    },
    (body) =>
      kv.transaction((tx) =>
        void hosts.in(tx).update("1", () => body().then(() => ANN))
      ),
  ];
}

async function assertRefused(call: Call): Promise<void> {
  const error = await rejectsWith("MALFORMED", Promise.try(call));
  assertStringIncludes(error.advice, "outsideTransaction");
  assertEquals(error.noEffect, true);
}

async function waitingIn(queue: Queue): Promise<string[]> {
  const messages = await queue.messages("delayed").toArray();
  return messages.map((message) => `${message.id} ${message.text()}`).sort();
}

clientSteps("running functions", {
  async "each call that belongs in a transaction is refused in each kind of function"(
    kv,
  ) {
    const calls = callsOf(kv), mails = kv.tenants.queue("mails").of("acme");
    for (const run of functionsOf(kv)) {
      await run(async () => {
        for (const call of calls) await assertRefused(call);
      });
    }
    assertEquals(await kv.count({ prefix: "acme/" }), 0);
    assertEquals((await mails.status()).enqueuedTotal, 0);
  },

  async "outsideTransaction allows these calls"(kv) {
    await kv.transaction(async () => {
      for (const call of callsOf(kv)) {
        await kv.outsideTransaction(call);
        await assertRefused(call);
      }
    });
  },

  async "a synchronous function of an update is refused, too, and only while it runs"(
    kv,
  ) {
    const notes = kv.collection("note/");
    let refused: Promise<void> | undefined, later: Promise<number> | undefined;
    await notes.update("1", () => {
      refused = assertRefused(() => notes.count());
      later = refused.then(() => notes.count({ prefix: "none" }));
      return {};
    });
    assertEquals(await later, 0);
  },

  async "plain keys, schemas, mirrors, views and listeners need no tx"(kv) {
    const accounts = kv.collection("account/", Account);
    await accounts.put("ann", ANN);
    const exists = async ({ owner }: typeof ANN) =>
      await accounts.get(owner) !== null;
    const cards = kv.collection("card/", Account.refine(exists));
    const jobs = kv.queue("lookups", Account.refine(exists));
    const id = await jobs.enqueue(ANN, { backoffMs: [] });
    for (const run of functionsOf(kv)) {
      await run(async () => {
        await kv.atomic().increment("runs").commit();
        assertEquals((await accounts.raw.get("ann"))?.json(), ANN);
        assertEquals((await jobs.status()).ready, 1);
      });
    }
    assertEquals((await kv.get("runs"))?.json(), functionsOf(kv).length);
    await kv.transaction(async (tx) => {
      await cards.in(tx).put("1", ANN);
      assertEquals(await cards.in(tx).update("1", (old) => old!), ANN);
      using mirror = await accounts.mirror();
      await using view = kv.live((tx) => accounts.in(tx).get("ann"));
      assertEquals([mirror.get("ann"), (await view.next()).value], [ANN, ANN]);
      await using _ = await jobs.listen(async (_, { complete }) => {
        await complete(`${await accounts.count()}`);
      });
      assertEquals(
        new TextDecoder().decode((await jobs.result(id)).result!),
        "1",
      );
    });
  },

  async "in a job's transaction, only progress needs no tx"(kv) {
    const jobs = kv.queue("jobs"),
      id = await jobs.enqueue("", { backoffMs: [] });
    await using _ = await jobs.listen((_, job) =>
      job.transaction(async (tx) => {
        await job.progress("half");
        await assertRefused(() => job.complete("early"));
        await assertRefused(() => job.atomic().complete("early").commit());
        await assertRefused(() => job.atomic().enqueue("next", "").commit());
        await assertRefused(() => job.transaction(() => {}));
        tx.complete("done");
      })
    );
    assertEquals(
      new TextDecoder().decode((await jobs.result(id)).result!),
      "done",
    );
  },

  "a transaction cancels a job together with its writes, or does neither":
    inEachKind(async (kv) => {
      const acme = kv.tenants.of("acme");
      const reminders = kv.tenants.queue("reminders").of("acme");
      for (const id of ["1", "2", "3"]) {
        await reminders.enqueue("old", { id, ...LATER });
      }
      const solve = (tx: Tx) => {
        tx.put("ticket/1", "solved");
        tx.cancel(reminders, "1");
      };
      await assertRejects(
        () =>
          acme.transaction((
            tx,
          ) => (solve(tx), Promise.reject(new RangeError()))),
        RangeError,
      );
      let runs = 0;
      await acme.transaction(async (tx) => {
        await tx.get("busy");
        if (++runs > 1) return;
        solve(tx);
        await acme.put("busy", "");
      });
      assertEquals([runs, await acme.get("ticket/1")], [2, null]);
      assertEquals(await waitingIn(reminders), ["1 old", "2 old", "3 old"]);

      await acme.transaction(solve);
      assertEquals((await acme.get("ticket/1"))?.text(), "solved");
      await acme.transaction((tx) => tx.cancel("reminders", "2"));
      await acme.transaction((tx) => {
        tx.cancel(reminders, "3");
        tx.enqueue(reminders, "new", { id: "3", ...LATER });
        tx.enqueue(reminders, "brief", { id: "4" });
        tx.cancel(reminders, "4");
      });
      assertEquals([await waitingIn(reminders), await reminders.get("4")], [[
        "3 new",
      ], null]);

      const cancel = () =>
        acme.atomic().cancel(reminders, "3").cancel(reminders, "3");
      assertEquals((await cancel().check("busy", null).commit()).ok, false);
      assertEquals((await cancel().commit()).results, [
        { type: "cancel", count: 1 },
        { type: "cancel", count: 0 },
      ]);
    }),

  async "a job's transaction cancels another job, but no running one"(kv) {
    const jobs = kv.queue("steps");
    await jobs.enqueue("", { id: "timeout", ...LATER });
    await jobs.enqueue("", { id: "answer", backoffMs: [] });
    await using _ = await jobs.listen(async (_, job) => {
      await job.transaction((tx) => tx.cancel(jobs, "answer"));
      await job.transaction((
        tx,
      ) => (tx.cancel(jobs, "timeout"), tx.complete("done")));
    });
    assertEquals((await jobs.result("answer")).state, "completed");
    assertEquals(await waitingIn(jobs), []);
  },

  async "a cancel needs an id, a queue within reach, and a transaction that may write"(
    kv,
    cluster,
  ) {
    await using other = await connect(cluster.addresses);
    const mails = kv.queue("mails");
    await mails.enqueue("kept", { id: "1", ...LATER });
    for (const id of ["", undefined]) {
      assertThrows(() => kv.atomic().cancel(mails, id!), TypeError, "id");
    }
    const cancel = (tx: Tx) => tx.cancel(mails, "1");
    await assertRejects(() => other.transaction(cancel), TypeError, "client");
    await assertRejects(() => kv.live(cancel).next(), TypeError, "only read");
    await rejectsWith("CROSS_SHARD", kv.tenants.of("acme").transaction(cancel));
    assertEquals(await waitingIn(mails), ["1 kept"]);
  },
});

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

/** Calls that need `tx`, for the tenant `acme`. `../rules_integration_test.ts` has all methods. */
function callsOf(kv: Client): Call[] {
  const acme = kv.tenants.of("acme");
  const all = tenantsBeside(kv).collection("account/", Account, INDEXES);
  const accounts = all.of("acme"), byOwner = accounts.by("owner");
  const mails = kv.tenants.queue("mails").of("acme");
  const enqueue = { type: "enqueue", queue: "mails", value: "" } as const;
  return [
    () => accounts.put("ann", ANN),
    () => acme.increment("visits"),
    () => acme.get("visits"),
    () => accounts.raw.count(),
    () => byOwner.get("ann"),
    () => mails.enqueue(""),
    () => mails.status(),
    () => acme.atomic().cancel(mails, "1").commit(),
    () => new LowLevel(acme).transact({ else: [enqueue] }),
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
  async "a call without tx fails each kind of function, even if that catches errors"(
    kv,
  ) {
    const calls = callsOf(kv), mails = kv.tenants.queue("mails").of("acme");
    for (const run of functionsOf(kv)) {
      for (const call of calls) {
        const body = () => Promise.try(call).then(() => {}, () => {});
        await assertRefused(() => run(body));
      }
    }
    assertEquals(await kv.get("plain"), null);
    assertEquals(await kv.count({ prefix: "acme/" }), 0);
    assertEquals((await mails.status()).enqueuedTotal, 0);
  },

  async "outsideTransaction allows these calls"(kv) {
    await kv.transaction(async () => {
      for (const call of callsOf(kv)) await kv.outsideTransaction(call);
    });
  },

  async "the error of a slip replaces the error that the function has drawn from it"(
    kv,
  ) {
    await assertRefused(() =>
      kv.transaction(async () => {
        if (await kv.get("seat") === null) throw new RangeError("No such seat");
      })
    );
  },

  async "another request gets the read that it shares with a function"(kv) {
    const settings = kv.collection("setting/");
    await settings.put("tax", 19);
    for (const read of [
      () => settings.get("tax"),
      () => kv.count({ prefix: "setting/" }),
    ]) {
      let cached: Promise<unknown> | undefined;
      const error = await rejectsWith(
        "MALFORMED",
        kv.transaction(async (tx) => {
          tx.put("copy", `${await (cached ??= read())}`);
        }),
      );
      assertStringIncludes(error.advice, "a loader, a queue or a pool");
      assertEquals([await cached, await kv.get("copy")], [await read(), null]);
    }
  },

  async "a synchronous function of an update fails, too, but not its later calls"(
    kv,
  ) {
    const notes = kv.collection("note/");
    let later: Promise<unknown> | undefined;
    await assertRefused(() =>
      notes.update("1", () => {
        later = notes.count().then(() => notes.put("2", {}));
        return {};
      })
    );
    await later;
    assertEquals(await notes.getMany(["1", "2"]), [null, {}]);
  },

  async "the rule concerns only a running function, and its own client"(
    kv,
    cluster,
  ) {
    await using other = await connect(cluster.addresses);
    const put = (client = kv) => client.put("shared", "");
    const asked = Promise.withResolvers<void>();
    const otherRequest = asked.promise.then(() => put());
    const ended = Promise.withResolvers<void>();
    let later: Promise<unknown> | undefined;
    await kv.transaction(async () => {
      asked.resolve();
      await otherRequest;
      await put(other);
      await kv.outsideTransaction(() =>
        assertRefused(() => kv.transaction(() => put()))
      );
      later = ended.promise.then(() => put());
    });
    await kv.transaction(() => (ended.resolve(), later));
    await assertRefused(() =>
      kv.transaction(() => other.transaction(() => put()))
    );
    await assertRefused(() =>
      kv.transaction(() => other.outsideTransaction(put))
    );
  },

  async "a function that outlasts its transaction still can't write"(kv) {
    const stop = new AbortController(), resumed = Promise.withResolvers<void>();
    let late: Promise<unknown> | undefined;
    const body = () => {
      stop.abort();
      return late = resumed.promise.then(() => kv.put("late", ""));
    };
    await assertRejects(
      () => kv.transaction(body, { signal: stop.signal }),
      Error,
      "abort",
    );
    resumed.resolve();
    await assertRefused(() => late);
  },

  async "schemas, mirrors, views and listeners need no tx"(kv) {
    const accounts = kv.collection("account/", Account);
    await accounts.put("ann", ANN);
    const exists = async ({ owner }: typeof ANN) =>
      await accounts.get(owner) !== null;
    const cards = kv.collection("card/", Account.refine(exists));
    const jobs = kv.queue("lookups", Account.refine(exists));
    const id = await jobs.enqueue(ANN, { backoffMs: [] });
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
    await using _ = await jobs.listen(async (_, job) => {
      const calls = [
        () => job.complete("early"),
        () => job.atomic().complete("early").commit(),
        () => job.atomic().enqueue("next", "").commit(),
        () => job.atomic().put("early", "").commit(),
        () => job.transaction(() => {}),
      ];
      for (const call of calls) {
        await assertRefused(() => job.transaction<unknown>(call));
      }
      await job.transaction(async (tx) => {
        await job.progress("half");
        tx.complete("done");
      });
    });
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
        await acme.outsideTransaction(() => acme.put("busy", ""));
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
      assertEquals(
        [await waitingIn(reminders), await reminders.get("4")],
        [[
          "3 new",
        ], null],
      );

      const cancel = () =>
        acme.atomic().cancel(reminders, "3").cancel(reminders, "3");
      assertEquals((await cancel().check("busy", null).commit()).ok, false);
      assertEquals((await cancel().commit()).results, [
        { type: "cancel", count: 1 },
        { type: "cancel", count: 0 },
      ]);
    }),

  async "a job's transaction cancels another job, and frees the id of its own"(
    kv,
  ) {
    const jobs = kv.queue("steps");
    await jobs.enqueue("", { id: "timeout", ...LATER });
    await jobs.enqueue("", { id: "answer", backoffMs: [] });
    await using _ = await jobs.listen(async (_, job) => {
      await job.transaction((tx) => {
        for (const id of ["timeout", "answer"]) tx.cancel(jobs, id);
        tx.complete("done");
      });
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

/** Functions of transactions and updates that write through the client, instead of through `tx`. */

import {
  assert,
  assertEquals,
  assertRejects,
  assertStringIncludes,
} from "@std/assert";
import { z } from "zod";
import { type Client, connect, type Tx } from "../../../client/client.ts";
import { requestsOf } from "../../../client/key_reader.ts";
import { outsideWriteNoter } from "../../../client/keys/outside_writes.ts";
import { clientSteps, inEachKind, rejectsWith } from "../helpers.ts";

const Account = z.object({ owner: z.string(), euros: z.int() });
const ACCOUNT = { owner: "ann", euros: 0 };
const INDEXES = { indexes: { owner: {} } };
const credit = (old: typeof ACCOUNT | null) => ({
  ...old!,
  euros: old!.euros + 100,
});
const accountsOf = (kv: Pick<Client, "collection">) =>
  kv.collection("account/", Account, INDEXES);
/** The first run isn't watched, and the next two must both conflict with themselves. */
const RUNS_UNTIL_STOPPED = 3;

type Keys = ReturnType<Client["prefix"]>;

/** What a function reads through `tx`, and what it then does outside. `run` counts from 1. */
type Script = readonly [
  read: (tx: Tx, kv: Keys, run: number) => Promise<unknown>,
  write: (kv: Keys, run: number) => unknown,
];

const get = (tx: Tx) => tx.get("k/1");
const getNext: Script[0] = (tx, _, run) => tx.get(`k/${run}`);
const list = (tx: Tx) => tx.list({ prefix: "k/", limit: 1 }).toArray();
const count = (tx: Tx) => tx.count({ prefix: "k/" });
const query: Script[0] = (tx, kv) =>
  accountsOf(kv).in(tx).by("owner").list({ equals: "ann" }).toArray();
const countMatches: Script[0] = (tx, kv) =>
  accountsOf(kv).in(tx).by("owner").count({ equals: "ann" });

const OUTDATING: Record<string, Script> = {
  put: [get, (kv) => kv.put("k/1", "0")],
  "put without await": [get, (kv) => void kv.put("k/1", "0")],
  "put that keeps the TTL": [
    get,
    (kv) => kv.put("k/1", "0", { keepTtl: true }),
  ],
  increment: [get, (kv) => kv.increment("k/1")],
  update: [get, (kv) => kv.update("k/1", () => "0")],
  atomic: [get, (kv) => kv.atomic().put("x", "").append("k/1", "0").commit()],
  "nested transaction": [
    get,
    (kv) => kv.transaction((tx) => tx.put("k/1", "0")),
  ],
  delete: [getNext, (kv, run) => kv.delete(`k/${run}`)],
  "delete of a list": [getNext, (kv, run) => kv.deleteMany(["x", `k/${run}`])],
  "delete of a range": [
    getNext,
    (kv, run) => kv.deleteRange({ prefix: `k/${run}`, partial: true }),
  ],
  rename: [getNext, (kv, run) => kv.rename(`k/${run}`, "x")],
  "delete of a listed key": [list, (kv, run) => kv.delete(`k/${run}`)],
  "delete of a listed range": [
    list,
    (kv, run) => kv.deleteRange({ prefix: `k/${run}`, partial: true }),
  ],
  "new counted key": [count, (kv, run) => kv.put(`k/new${run}`, "")],
  "edit of a match": [query, (kv) => accountsOf(kv).update("ann", credit)],
  "new match": [query, (kv, run) => accountsOf(kv).put(`new${run}`, ACCOUNT)],
  "new counted match": [
    countMatches,
    (kv, run) => accountsOf(kv).put(`new${run}`, ACCOUNT),
  ],
  "delete by an index": [
    (tx, kv, run) => accountsOf(kv).in(tx).get(`${run}`),
    (kv, run) => accountsOf(kv).by("owner").delete({ equals: `${run}` }),
  ],
};

const HARMLESS: Record<string, Script> = {
  "key that wasn't read": [get, (kv) => kv.increment("failed-logins")],
  "same name under another prefix": [
    get,
    (kv) => kv.prefix("x/").put("k/1", ""),
  ],
  "failed check": [get, (kv) => kv.putIfAbsent("k/1", "")],
  "delete of a missing key": [(tx) => tx.get("x"), (kv) => kv.delete("x")],
  "key that comes and goes": [
    (tx) => tx.get("x"),
    (kv) => kv.put("x", "").then(() => kv.delete("x")),
  ],
  "key behind the listed part": [list, (kv) => kv.put("k/5", "")],
  "edit of a counted key": [count, (kv) => kv.increment("k/1")],
  "rename among counted keys": [
    count,
    (kv, run) => kv.rename(`k/${run}`, `k/new${run}`),
  ],
  "edit of a counted match": [
    countMatches,
    (kv) => accountsOf(kv).update("ann", credit),
  ],
  "record that doesn't match": [
    query,
    (kv) => accountsOf(kv).update("1", credit),
  ],
  "delete of other records": [
    query,
    (kv, run) => accountsOf(kv).by("owner").delete({ equals: `${run}` }),
  ],
  "one run in two": [get, (kv, run) => run % 2 === 0 && kv.increment("k/1")],
};

/** Five keys, and six accounts, under a new prefix. */
async function filled(all: Client, name: string): Promise<Keys> {
  const kv = all.prefix(`ann/${name}/`);
  await Promise.all(["1", "2", "3", "4", "5"].flatMap((id) => [
    kv.put(`k/${id}`, "0"),
    accountsOf(kv).put(id, { ...ACCOUNT, owner: id }),
  ]));
  await accountsOf(kv).put("ann", ACCOUNT);
  await accountsOf(kv).ready();
  return kv;
}

/** Returns a function that runs `write` in the present async context, like another request. */
function rival(write: () => Promise<unknown>): () => Promise<unknown> {
  let next = Promise.withResolvers<void>();
  const arm = (): Promise<unknown> =>
    next.promise.then(async () => {
      next = Promise.withResolvers();
      done = arm();
      await write();
    });
  let done = arm();
  return () => {
    next.resolve();
    return done;
  };
}

/** Checks that a call is stopped with an error that names `key`, and admits its effects. */
async function assertStopped(call: Promise<unknown>, key: string) {
  const error = await rejectsWith("MALFORMED", call);
  assertStringIncludes(error.message, key);
  assertStringIncludes(error.advice, ".in(tx)");
  assertEquals(error.noEffect, false);
}

/** Checks that a collection's write is refused for its missing `.in(tx)`. */
async function assertRefused(call: Promise<unknown>) {
  const error = await rejectsWith("MALFORMED", call);
  assertStringIncludes(error.message, ".in(tx)");
  assertStringIncludes(error.advice, "outsideTransaction");
}

clientSteps("outside writes", {
  async "the refusal concerns only a running function, and its own client"(
    kv,
    cluster,
  ) {
    await using other = await connect(cluster.addresses);
    const put = (client: Client) => accountsOf(client).put("ann", ACCOUNT);
    const putInOtherRequest = rival(() => put(kv));
    const ended = Promise.withResolvers<void>();
    let later: Promise<unknown> | undefined;
    await kv.transaction(async () => {
      await putInOtherRequest();
      await put(other);
      await other.transaction(() => assertRefused(put(kv)));
      await other.outsideTransaction(() => assertRefused(put(kv)));
      await kv.outsideTransaction(() =>
        kv.transaction(() => assertRefused(put(kv)))
      );
      later = ended.promise.then(() => put(kv));
    });
    await kv.transaction(() => (ended.resolve(), later));
  },

  async "a function that outlasts its transaction still can't write"(kv) {
    const stop = new AbortController(), resumed = Promise.withResolvers<void>();
    let late: Promise<unknown> | undefined;
    await assertRejects(
      () =>
        kv.transaction(() => {
          stop.abort();
          return late = resumed.promise.then(() =>
            accountsOf(kv).put("ann", ACCOUNT)
          );
        }, { signal: stop.signal }),
      Error,
      "abort",
    );
    resumed.resolve();
    await assertRefused(late!);
  },

  "a function that outdates its own reads is stopped": inEachKind(
    async (all) => {
      for (const [name, [read, write]] of Object.entries(OUTDATING)) {
        const kv = await filled(all, name);
        let runs = 0;
        await assertStopped(
          kv.transaction(async (tx) => {
            assert(++runs <= RUNS_UNTIL_STOPPED, `${name} isn't stopped`);
            await read(tx, kv, runs);
            await kv.outsideTransaction(() => write(kv, runs));
            tx.put("done", "");
          }),
          `ann/${name}/`,
        );
        assertEquals([runs, await kv.get("done")], [RUNS_UNTIL_STOPPED, null]);
      }
    },
  ),

  async "a function isn't blamed for the conflicts that other calls cause"(
    all,
  ) {
    for (const [name, [read, write]] of Object.entries(HARMLESS)) {
      const kv = await filled(all, name);
      const disturb = rival(() => kv.increment("busy"));
      let runs = 0;
      await kv.transaction(async (tx) => {
        runs++;
        await kv.increment("before-the-reads");
        await tx.getMany(["busy", "before-the-reads"]);
        await read(tx, kv, runs);
        await kv.outsideTransaction(() => write(kv, runs));
        if (runs < 5) await disturb();
        tx.put("done", "");
      });
      assertEquals(runs, 5, name);
    }
  },

  "a tenant's credit without in(tx) is refused, while honest credits compete":
    inEachKind(async (kv) => {
      const accounts = kv.tenants.collection("account/", Account, INDEXES).of(
        "acme",
      );
      await Promise.all(["ann", "bob"].map((id) => accounts.put(id, ACCOUNT)));
      await accounts.ready();
      const refund = (id: string, pay: (tx: Tx) => Promise<unknown>) =>
        kv.tenants.of("acme").transaction(async (tx) => {
          await accounts.in(tx).get(id);
          await pay(tx);
          tx.put(`refund/${id}`, "paid");
        });
      await Promise.all([
        assertRefused(refund("bob", () => accounts.update("bob", credit))),
        ...Array.from(
          { length: 20 },
          () => refund("ann", (tx) => accounts.in(tx).update("ann", credit)),
        ),
      ]);
      const balances = await accounts.getMany(["ann", "bob"]);
      assertEquals(balances.map((account) => account?.euros), [2000, 0]);
    }),

  async "an update whose function changes its own key is stopped"(all) {
    const kv = await filled(all, "update"), accounts = accountsOf(kv);
    await assertStopped(
      kv.update("k/1", async () => `${await kv.increment("k/1")}`),
      "k/1",
    );
    assertEquals((await kv.get("k/1"))?.json(), RUNS_UNTIL_STOPPED);
    await assertStopped(
      accounts.update(
        "ann",
        () => kv.outsideTransaction(() => accounts.update("ann", credit)),
      ),
      "account/ann",
    );
    assertEquals((await accounts.get("ann"))?.euros, 100 * RUNS_UNTIL_STOPPED);
  },

  async "an update may change other keys, however many conflicts it has"(kv) {
    const disturb = rival(() => kv.increment("busy"));
    await kv.update("busy", async () => {
      if (await kv.increment("runs") < 5) await disturb();
      return "done";
    });
    assertEquals((await kv.get("runs"))?.json(), 5);
  },

  async "the writes that the client can't attribute are repeated"(kv, cluster) {
    await using other = await connect(cluster.addresses);
    const accounts = accountsOf(await filled(kv, "unseen"));
    const byOwner = (tx: Tx) => accounts.in(tx).by("owner");
    const writes = [
      () => other.increment("ann/n"),
      (run: number) => accounts.put(`${run}`, ACCOUNT),
    ];
    for (const write of writes) {
      let runs = 0;
      await kv.transaction(async (tx) => {
        await Promise.all([
          tx.get("ann/n"),
          byOwner(tx).count({ equals: "ann" }),
        ]);
        if (++runs < 5) await kv.outsideTransaction(() => write(runs));
        tx.put("ann/done", "");
      });
      assertEquals(runs, 5);
    }
  },

  async "a watch ends with its call, even if the function hangs"(kv) {
    const stop = new AbortController();
    const resumed = Promise.withResolvers<void>();
    const isWatched = () =>
      outsideWriteNoter(requestsOf(kv).shards) !== undefined;
    const watched: boolean[] = [];
    let last: Promise<unknown> | undefined;
    await assertRejects(
      () =>
        kv.transaction(async (tx) => {
          await tx.get("n");
          tx.put("done", "");
          if (watched.push(isWatched()) === 1) {
            return void await kv.increment("n");
          }
          stop.abort();
          await (last = resumed.promise.then(() => watched.push(isWatched())));
        }, { signal: stop.signal }),
      Error,
      "abort",
    );
    resumed.resolve();
    await last;
    assertEquals(watched, [false, true, false]);
  },

  async "the transaction of a job is stopped"(kv) {
    const queue = kv.queue("refunds");
    await queue.enqueue("ann");
    const stopped = Promise.withResolvers<void>();
    await using _listener = await queue.listen((_, job) => {
      const refund = job.transaction(async (tx) => {
        await tx.get("paid");
        await kv.increment("paid");
        tx.put("done", "");
      });
      stopped.resolve(assertStopped(refund, "paid"));
      return stopped.promise;
    });
    await stopped.promise;
    assertEquals((await kv.get("paid"))?.json(), RUNS_UNTIL_STOPPED);
  },
});

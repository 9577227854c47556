/**
 * `databases/split_integration_test.ts` has an undo during a split, and `outcomes/` its retries.
 */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { hasCode } from "../../base/errors.ts";
import { type Client, connect } from "../../client/client.ts";
import { History } from "../../client/history.ts";
import { LowLevel } from "../../client/low_level.ts";
import { eventually } from "../harness/cluster.ts";
import { SEED } from "../harness/seed.ts";
import { Random } from "../sim/random.ts";
import { clientSteps, inEachKind, keysOf, rejectsWith } from "./helpers.ts";
import { tenantsBeside } from "./tenants/other_client.ts";

const NOTHING = { reverted: 0, revision: undefined };

type Keys = Pick<Client, "getMany">;

async function textsOf(keys: Keys, ...names: string[]) {
  return (await keys.getMany(names)).map((entry) => entry?.text());
}

clientSteps("undo", {
  "takes back all keys of a write, or none": inEachKind(async (kv) => {
    const bank = kv.tenants.of("bank");
    await bank.atomic().put("ann", "100").put("bob", "0").commit();
    const { revision } = await bank.atomic()
      .increment("ann", { by: -100 }).increment("bob", { by: 100 })
      .put("receipt", "").enqueue("mail", "").commit();
    const undo = () =>
      new History(bank).undo({ prefix: "", revision: revision! });
    // The second deposit gives ann her earlier value, which must not count as half an undo.
    for (const [key, by] of [["bob", 1], ["ann", 100]] as const) {
      await bank.increment(key, { by });
      const before = await textsOf(bank, "ann", "bob", "receipt");
      const { message, noEffect } = await rejectsWith("UNDO_REFUSED", undo());
      assertMatch(message, new RegExp(`bank/${key}`));
      assert(noEffect);
      assertEquals(await textsOf(bank, "ann", "bob", "receipt"), before);
      await bank.increment(key, { by: -by });
    }
    const clicks = await Promise.all([undo(), undo()]);
    assertEquals(clicks.map(({ reverted }) => reverted).sort(), [0, 3]);
    assertEquals(await undo(), NOTHING);
    assertEquals(await textsOf(bank, "ann", "bob", "receipt"), [
      "100",
      "0",
      undefined,
    ]);
    assertEquals((await bank.get("ann"))?.version, 5);
    assertEquals((await bank.queue("mail").status()).ready, 1);
  }),

  async "follows another undo, and can be undone"(kv) {
    const history = new History(kv);
    await kv.put("note", "first", { ttlMs: 60_000 });
    const revisions = [];
    for (const text of ["1", "2", "3"]) {
      revisions.unshift(
        (await kv.put("note", text, { keepTtl: true })).revision,
      );
    }
    await kv.expire("note", 120_000);
    let last;
    for (const revision of revisions) {
      last = await history.undo({ key: "note", revision });
    }
    assertEquals(await textsOf(kv, "note"), ["first"]);
    assert((await kv.ttl("note"))! > 60_000);
    await history.undo({ key: "note", revision: last!.revision! });
    assertEquals(await textsOf(kv, "note"), ["1"]);
  },

  async "takes a shortened TTL for a change, but no renewal"(kv) {
    const history = new History(kv);
    const undo = (revision: number) => history.undo({ key: "a", revision });
    await kv.put("a", "1", { ttlMs: 600_000 });
    const { revision } = await kv.put("a", "2", { ttlMs: 700_000 });
    await undo(revision);
    await kv.expire("a", 800_000);
    assertEquals(await undo(revision), NOTHING);
    const shortened = await kv.put("a", "1", { ttlMs: 60_000 });
    assertEquals((await undo(shortened.revision)).reverted, 1);
    assertEquals(await undo(shortened.revision), NOTHING);
    assert((await kv.ttl("a"))! > 700_000);
    const last = await kv.put("a", "3", { keepTtl: true });
    await kv.expire("a", 60_000);
    await rejectsWith("UNDO_REFUSED", undo(last.revision));
  },

  async "gives a key no renewal of another key of its write"(kv) {
    const ttl = { ttlMs: 60_000 };
    await kv.atomic().put("code", "1", ttl).put("user/a", "2", ttl).commit();
    const { revision } = await kv.transaction(async (tx) => {
      tx.delete("code");
      await kv.collection("user/").in(tx).update("a", () => 3);
    }, { returnRevision: true });
    await kv.expire("user/a", 600_000);
    await new History(kv).undo({ key: "code", revision: revision! });
    assert((await kv.ttl("code"))! <= ttl.ttlMs);
  },

  async "changes nothing if an index, a lease or a TTL refuses a key"(kv) {
    const history = new History(kv);
    const deleteAll = async () => {
      await kv.put("user/other", "{}");
      const { revision } = await kv.deleteRange({ prefix: "user/" });
      return () => history.undo({ prefix: "", revision: revision! });
    };
    await kv.indexes.create({ prefix: "user/", name: "email", unique: true });
    await kv.put("user/ann", '{"email":"a"}');
    const ofDuplicate = await deleteAll();
    await kv.put("user/bob", '{"email":"a"}');
    const duplicate = await rejectsWith("UNIQUE_VIOLATION", ofDuplicate());
    assertEquals(duplicate.key, "user/ann");

    await using lease = await kv.lease({ ttlMs: 60_000 });
    await kv.put("user/leased", "{}", { lease: lease.id });
    const ofLease = await deleteAll();
    assertMatch(
      (await rejectsWith("UNDO_REFUSED", ofLease())).message,
      /leased/,
    );

    const brief = { ttlMs: 1000 };
    await kv.atomic().put("user/brief", "{}", brief).put("t", "", brief)
      .commit();
    const ofTtl = await deleteAll();
    await eventually("the end of the TTL", async () => !await kv.get("t"));
    assertMatch((await rejectsWith("UNDO_REFUSED", ofTtl())).message, /brief/);
    assertEquals(await keysOf(kv, "user/"), []);
  },

  async "restores what fits into a transaction, and refuses more"(kv) {
    const history = new History(kv);
    const large = new Uint8Array(5_000_000);
    await kv.put("large/1", large);
    const { revision } = await kv.put("large/1", large.with(0, 1));
    await history.undo({ prefix: "", revision });
    assertEquals((await kv.get("large/1"))?.value[0], 0);
    await kv.put("large/2", large);
    for (const [prefix, count] of [["a/", 10_000], ["b/", 1]] as const) {
      const write = kv.atomic();
      for (let n = 0; n < count; n++) write.put(`many/${prefix}${n}`, "");
      await write.commit();
    }
    const refusals = [
      ["large/", "REQUEST_TOO_LARGE"],
      ["many/", "TOO_MANY_OPERATIONS"],
    ] as const;
    let deleted = 0;
    for (const [prefix, code] of refusals) {
      deleted = (await kv.atomic().deleteRange({ prefix }).commit()).revision!;
      const undo = history.undo({ prefix, revision: deleted });
      assertMatch((await rejectsWith(code, undo)).message, /revert/);
      assertEquals(await kv.count({ prefix }), 0);
    }
    const part = await history.undo({ prefix: "many/a/", revision: deleted });
    assertEquals(
      [part.reverted, await kv.count({ prefix: "many/" })],
      [10_000, 10_000],
    );
  },

  async "gets no revision from a write that creates no version"(kv) {
    await kv.put("taken", "bob", { ttlMs: 60_000 });
    const withRevision = { returnRevision: true } as const;
    const renewal = { function: "keep", lease: 0n, ttlMs: 90_000 } as const;
    const results = [
      await kv.delete("gone"),
      await kv.deleteMany(["gone", "lost"]),
      await kv.deleteRange({ prefix: "gone/" }),
      await kv.atomic().delete("gone").commit(),
      await kv.atomic().enqueue("mail", "").commit(),
      await kv.atomic().check("taken", null).put("taken", "ann").commit(),
      await kv.transaction((tx) => tx.get("taken"), withRevision),
      await kv.transaction((tx) => tx.delete("gone"), withRevision),
      await new LowLevel(kv).transact({
        then: [{ type: "modify", key: "taken", ...renewal }],
      }),
    ];
    assertEquals(results.filter(({ revision }) => revision !== undefined), []);
  },

  async "gets the revision of an update and of a transaction"(kv) {
    const withRevision = { returnRevision: true } as const;
    const counters = kv.collection<number>("n/");
    const writes = await Promise.all([
      counters.update("a", (n) => (n ?? 0) + 1, withRevision),
      counters.update("a", (n) => (n ?? 0) + 1, withRevision),
      kv.transaction(
        (tx) => counters.in(tx).update("b", () => 7),
        withRevision,
      ),
    ]);
    assertEquals(writes.map(({ value }) => value), [1, 2, 7]);
    writes.push({
      ...await kv.update("n/c", () => "1", withRevision),
      value: 1,
    });
    for (const { revision } of writes.toReversed()) {
      const undone = await new History(kv).undo({
        prefix: "n/",
        revision: revision!,
      });
      assertEquals(undone.reverted, 1);
    }
    assertEquals(await keysOf(kv, "n/"), []);
  },

  async "keeps the sum of all money, among transfers and migrations"(
    kv,
    cluster,
  ) {
    for (const tenant of TENANTS) {
      for (const key of ACCOUNTS) {
        await kv.put(`${tenant}/account/${key}`, '{"amount":50}');
      }
    }
    const seen = new Set<string>();
    const revisions = new Map(TENANTS.map((name) => [name, [] as number[]]));
    const clients = [0, 1, 2].map(async (number) => {
      await using own = await connect(cluster.addresses, {
        timeoutMs: 60_000,
      });
      const random = new Random(SEED, `client ${number}`);
      for (let step = 0; step < 300; step++) {
        seen.add(await bankStep(own, { random, revisions }));
        if (number > 0 || step % 50 < 49) continue;
        await accountsOf(own).migrate();
      }
    });
    await Promise.all(clients);
    assertEquals([...seen].sort(), ["empty", "refused", "undone", "written"]);
    for (const tenant of TENANTS) {
      const all = (await accountsOf(kv).of(tenant).getMany(ACCOUNTS))
        .filter((account) => account !== null);
      const sum = all.reduce((sum, { amount }) => sum + amount, 0);
      assertEquals(sum, 100 * ACCOUNTS.length, `SEED=${SEED}`);
    }
  },
});

const TENANTS = ["a", "b"];
const ACCOUNTS = [..."pqrstuvw"];

interface Account {
  readonly amount: number;
}

/** The upgrade halves the unit of `amount`. */
const accountsOf = (kv: Client) =>
  tenantsBeside(kv).collection<Account>("account/", undefined, {
    upgrades: [({ amount }: Account) => ({ amount: 2 * amount })],
  });

/** Makes a transfer, an empty write or an undo of a recent write. Returns the outcome. */
async function bankStep(
  kv: Client,
  { random, revisions }: { random: Random; revisions: Map<string, number[]> },
): Promise<string> {
  const tenant = random.pick(TENANTS);
  const recent = revisions.get(tenant)!;
  const accounts = accountsOf(kv).of(tenant);
  if (recent.length > 0 && random.below(2) === 0) {
    const revision = random.pick(recent.slice(-4));
    return await new History(accounts).undo({ prefix: "", revision }).then(
      () => "undone",
      (error) =>
        hasCode(error, "UNDO_REFUSED") ? "refused" : Promise.reject(error),
    );
  }
  const [from, to] = random.sample(ACCOUNTS, 2) as [string, string];
  const closes = random.below(8) === 0;
  const isEmpty = random.below(4) === 0;
  const { revision } = await kv.tenants.of(tenant).transaction(async (tx) => {
    const own = accounts.in(tx);
    const [source, target] = [await own.get(from), await own.get(to)];
    if (isEmpty || !source || !target) {
      return await own.delete("missing");
    }
    const moved = closes ? source.amount : 1;
    await own.put(to, { ...target, amount: target.amount + moved });
    if (closes) await own.delete(from);
    else await own.put(from, { ...source, amount: source.amount - moved });
  }, { returnRevision: true });
  if (revision === undefined) return "empty";
  recent.push(revision);
  return "written";
}

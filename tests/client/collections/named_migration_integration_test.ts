/** A migration with a name changes each record once. */

import { assertEquals, assertRejects } from "@std/assert";
import { z } from "zod";
import { Admin } from "../../../client/admin.ts";
import { type Client, connect, DELETE_RECORD } from "../../../client/client.ts";
import { checkpointKey } from "../../../client/collections/migration_checkpoint.ts";
import { Users } from "../../../client/users.ts";
import { clientSteps, create, open, rejectsWith } from "../helpers.ts";
import { FaultyNetwork } from "../outcomes/faulty_network.ts";
import { skipInto, stopOf } from "./migration_failures.ts";

interface Fare {
  readonly price: number;
  readonly note?: string;
}

const toCents = (fare: Fare) => ({ ...fare, price: fare.price * 100 });
const faresOf = (kv: Client) => kv.collection<Fare>("fare/");
const pricesOf = (kv: Client) =>
  Array.fromAsync(faresOf(kv).list(), ({ value }) => value.price);
const fill = (kv: Client, length: number) =>
  Promise.all(
    Array.from({ length }, (_, at) =>
      faresOf(kv).put(`${1000 + at}`, { price: 2 })),
  );

// Names outlast the keys that a step deletes, so each step has a name of its own.
clientSteps("named migrations", {
  async "three instances change each record once, and a later call none"(
    kv,
    cluster,
  ) {
    await fill(kv, 250);
    const allHaveRead = Promise.withResolvers<void>();
    const readers = new Set<Client>();
    const instance = async () => {
      await using own = await open(cluster);
      const { rewritten } = await faresOf(own).migrate(async (fare) => {
        if (readers.add(own).size === 3) allHaveRead.resolve();
        await allHaveRead.promise;
        assertEquals(fare.price, 2);
        return toCents(fare);
      }, { name: "three" });
      assertEquals(await pricesOf(own), Array(250).fill(200));
      return rewritten;
    };
    const [a, b, c] = await Promise.all([instance(), instance(), instance()]);
    assertEquals([a + b + c, await instance(), await kv.count()], [
      250,
      0,
      250,
    ]);
  },

  async "it continues after a limit, and after a crash in mid-batch"(kv) {
    await fill(kv, 120);
    await kv.put("fare/", '{"price":2}');
    const fares = faresOf(kv), name = "crash";
    const { cursor } = await fares.migrate(toCents, { name, limit: 1 });
    await assertRejects(
      () => fares.migrate(toCents, { name, cursor }),
      TypeError,
    );
    await stopOf(
      fares.migrate(async (fare, { key }) => {
        if (fare.note) throw new RangeError();
        if (key === "1070") await fares.put(key, { price: 2, note: "new" });
        return toCents(fare);
      }, { name }),
    );
    assertEquals((await fares.migrate(toCents, { name })).rewritten, 50);
    assertEquals(await pricesOf(kv), Array(121).fill(200));
  },

  async "it can be called again, whichever response was lost"(kv, cluster) {
    using network = new FaultyNetwork();
    await using web = await open(cluster, [`http://${cluster.addresses[0]}`]);
    const fault = { copies: true, refuses: "PERMISSION_DENIED" } as const;
    const codes = new Set<string>();
    for (let at = 0;; at++) {
      await fill(kv, 101);
      const call = () => faresOf(web).migrate(toCents, { name: `lost ${at}` });
      const { outcome, paths } = await network.run(call, { at, fault });
      if (outcome.status === "rejected") {
        codes.add(outcome.reason.code);
        if (outcome.reason.noEffect) {
          assertEquals(await pricesOf(kv), Array(101).fill(2));
        }
      }
      await call();
      assertEquals(await pricesOf(kv), Array(101).fill(200));
      if (at >= paths.length) break;
    }
    assertEquals(codes, new Set(["PERMISSION_DENIED", "OUTCOME_UNKNOWN"]));
  },

  async "it loses no write, shrinks a large batch, and stops at a record that is too large"(
    kv,
  ) {
    await fill(kv, 7);
    const fares = faresOf(kv), name = "mixed";
    const { key } = await stopOf(fares.migrate(async (fare, { key }) => {
      if (key === "1000" && fare.price === 2) {
        await fares.put(key, { price: 3 });
        await fares.delete("1001");
      }
      if (key === "1002") return DELETE_RECORD;
      const note = "x".repeat(key === "1004" ? 8_400_000 : 600_000);
      return { ...toCents(fare), note };
    }, { name }));
    assertEquals([key, await pricesOf(kv)], ["1004", [300, 200, 2, 2, 2]]);
    await fares.migrate(toCents, { name });
    assertEquals(await pricesOf(kv), [300, 200, 200, 200, 200]);
  },

  async "a function that throws for an invalid record doesn't use up the name"(
    kv,
  ) {
    await fill(kv, 3);
    const fares = kv.collection(
      "fare/",
      z.object({ price: z.number(), note: z.string() }),
    );
    const name = "required", outage = new Error("outage");
    const fail = () => Promise.reject(outage);
    const stop = await stopOf(fares.migrate(fail, { name }));
    assertEquals([stop.key, stop.cause, stop.noEffect], [
      "1000",
      outage,
      false,
    ]);
    const onError = (error: unknown) => Promise.reject(error);
    assertEquals(
      (await stopOf(fares.migrate(fail, { name, onError }))).cause,
      outage,
    );
    const { rewritten } = await fares.migrate(
      (fare) => ({ ...fare, note: "" }),
      { name },
    );
    assertEquals(rewritten, 3);
  },

  async "it passes no record in a state that the function hasn't seen"(kv) {
    await fill(kv, 3);
    const fares = faresOf(kv);
    await fares.migrate(async (fare, { key }) => {
      if (fare.price === 3 || key === "1002") return toCents(fare);
      await fares.put(key, { price: 3 });
      if (key === "1000") return fare;
      throw new RangeError();
    }, { name: "unseen", onError() {} });
    assertEquals(await pricesOf(kv), [300, 300, 200]);
  },

  async "its checkpoint exists at once, and a rewrite of it repeats the read"(
    kv,
  ) {
    await fill(kv, 1);
    const name = "rewrite", key = checkpointKey("fare/", name);
    let calls = 0;
    await faresOf(kv).migrate(async (fare) => {
      if (calls++ === 0) {
        assertEquals((await kv.get(key))?.text(), "{}");
        await faresOf(kv).put("0", { price: 3 });
        await kv.put(key, "{}");
      }
      return toCents(fare);
    }, { name });
    assertEquals(await pricesOf(kv), [300, 200]);
  },

  async "a record that keeps changing doesn't hold up the records before it"(
    kv,
  ) {
    await fill(kv, 4);
    const fares = faresOf(kv);
    await fares.migrate(async (fare, { key }) => {
      const isBusy = key === "1002" && (await fares.get("1001"))?.price === 2;
      if (isBusy) await fares.put(key, fare);
      return toCents(fare);
    }, { name: "busy" });
    assertEquals(await pricesOf(kv), Array(4).fill(200));
  },

  async "it repairs the duplicates of a failed index"(kv) {
    const users = kv.collection("user/", undefined, {
      indexes: { id: { unique: true } },
    });
    for (const key of "ab") await users.raw.put(key, '{"id":1}');
    await rejectsWith("UNIQUE_VIOLATION", users.put("c", { id: "c" }));
    await users.migrate((_, { key }) => ({ id: key }), { name: "repair" });
    await users.put("c", { id: "c" });
    const skipped: string[] = [];
    await users.migrate(() => ({ id: 1 }), {
      name: "spoil",
      onError: skipInto(skipped),
    });
    assertEquals(skipped, ["b", "c"]);
  },

  async "it ends without records, and no mirror shows its cursor"(kv) {
    using mirror = await kv.mirror("");
    await faresOf(kv).migrate(toCents, { name: "empty" });
    assertEquals(mirror.list(), []);
    await fill(kv, 1);
    await faresOf(kv).migrate(toCents, { name: "empty" });
    assertEquals(await pricesOf(kv), [2]);
  },

  async "each tenant has a cursor, which outlasts a split but not clear"(
    admin,
    cluster,
  ) {
    await using kv = await create(cluster, "tenants", { shards: 1 });
    const name = "tenants";
    await rejectsWith(
      "CROSS_SHARD",
      kv.collection<Fare>("a").migrate(toCents, { name }),
    );
    const collections = [..."abcdef"].map((tenant) =>
      kv.prefix(`${tenant}/`).collection<Fare>("fare/")
    );
    const putAndMigrate = () =>
      Promise.all(collections.map(async (collection) => {
        await collection.put("1", { price: 2 });
        return (await collection.migrate(toCents, { name })).rewritten;
      }));
    assertEquals(await putAndMigrate(), collections.map(() => 1));
    await admin.databases.split("tenants", { shard: 0 });
    assertEquals(await putAndMigrate(), collections.map(() => 0));
    await new Admin(kv).clear();
    assertEquals(await putAndMigrate(), collections.map(() => 1));
  },

  async "it needs only the permissions for its prefix"(kv, cluster) {
    await fill(kv, 1);
    const admin = new Users(kv), name = "limited";
    await admin.addRole("fares");
    await admin.grantPermission("fares", "readWrite", { prefix: "fare/" });
    await admin.grantPermission("fares", "read", { prefix: "other/" });
    await admin.add("ann", "secret");
    await admin.grantRole("ann", "fares");
    await admin.add("root", "secret");
    await admin.enableAuth();
    await using ann = await connect(cluster.addresses, {
      user: "ann",
      password: "secret",
      timeoutMs: 60_000,
    });
    await faresOf(ann).migrate(toCents, { name });
    assertEquals(await pricesOf(ann), [200]);
    await rejectsWith(
      "PERMISSION_DENIED",
      ann.collection("other/").migrate(undefined, { name }),
    );
  },
});

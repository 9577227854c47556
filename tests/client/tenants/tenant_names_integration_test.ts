/** No tenant can own a plain key of the program. `tenant_names_test.ts` has the collections. */

import { assertEquals, assertRejects, assertThrows } from "@std/assert";
import { KeyvDkv } from "../../../client/adapters/keyv.ts";
import {
  type Client,
  connect,
  DEFAULT_RESERVED_PREFIXES,
  type Keyspace,
} from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { clientSteps, keysOf } from "../helpers.ts";

/** Each way to write a key. In this order, they all succeed. */
const WRITES: readonly ((kv: Keyspace, key: string) => Promise<unknown>)[] = [
  (kv, key) => kv.put(key, "1"),
  (kv, key) => kv.put(new TextEncoder().encode(key), "1", { keepTtl: true }),
  (kv, key) => kv.putMany([[key, "1"]]),
  (kv, key) => kv.putIfAbsent(key, "1"),
  (kv, key) => kv.update(key, () => "1"),
  (kv, key) => kv.increment(key),
  (kv, key) => kv.max(key, 5),
  (kv, key) => kv.append(key, "0"),
  (kv, key) => kv.expire(key, 60_000),
  (kv, key) => kv.rename(key, `${key}2`),
  (kv, key) => kv.prefix(key, { partial: true }).put("2", "1"),
  (kv, key) => kv.atomic().put(key, "1").commit(),
  (kv, key) =>
    new LowLevel(kv).transact({ else: [{ type: "put", key, value: "1" }] }),
  (kv, key) => kv.transaction((tx) => tx.put(key, "1")),
  (kv, key) => kv.transaction((tx) => tx.increment(key)),
  (kv, key) => kv.collection("").put(key, 1),
  (kv, key) => kv.transaction((tx) => kv.collection("").in(tx).put(key, 1)),
  (kv, key) => kv.transaction((tx) => tx.delete(key)),
  (kv, key) => kv.transaction((tx) => tx.deleteRange({ prefix: `${key}:` })),
  (kv, key) => kv.delete(key),
  (kv, key) => kv.deleteMany([key]),
  (kv, key) => kv.deleteRange({ prefix: key, partial: true }),
];
const WAY_OUT = '[...DEFAULT_RESERVED_PREFIXES, "config/"]';
const forAll = (kv: Client) => kv.tenants.collection<number>("member/");

clientSteps("plain keys beside a collection for all tenants", {
  async "a key that a tenant could take is refused, in either order"(
    kv,
    cluster,
  ) {
    forAll(kv);
    for (const write of WRITES) {
      await assertRejects(() => write(kv, "config/mail"), TypeError, WAY_OUT);
    }
    assertEquals(await keysOf(kv, ""), []);
    await using early = await connect(cluster.addresses, { timeoutMs: 60_000 });
    await early.put("config/mail", "");
    assertThrows(() => forAll(early), TypeError, WAY_OUT);
  },

  async "reserved keys, keys without a tenant and a tenant's own keys are allowed"(
    _,
    cluster,
  ) {
    const reservedPrefixes = [...DEFAULT_RESERVED_PREFIXES, "config/"];
    await using kv = await connect(cluster.addresses, {
      timeoutMs: 60_000,
      reservedPrefixes,
    });
    const members = forAll(kv);
    for (const write of WRITES) {
      await write(kv, "config/mail");
      await write(kv, "motto");
      await write(kv.tenants.of("acme"), "settings/mail");
    }
    await kv.transaction(async (tx) => {
      for (const tenant of ["acme", "globex"]) {
        await members.of(tenant).in(tx).put("ann", 1);
      }
    });
    assertEquals(await keysOf(kv, ""), [
      "acme/member/ann",
      "globex/member/ann",
    ]);
    await kv.deleteRange({ prefix: "" });
  },

  async "an adapter reserves a prefix such as cache:, but no tenant"(kv) {
    await new KeyvDkv({ client: kv, prefix: "early:" }).set("https://a", "1");
    forAll(kv);
    await new KeyvDkv({ client: kv, prefix: "cache:" }).set("https://a", "1");
    assertThrows(() => kv.tenants.of("cache::https:"), TypeError, '"cache:"');
    assertEquals(await Array.fromAsync(kv.tenants.list()), []);

    const exposed = new KeyvDkv({ client: kv, prefix: "config/cache:" });
    await assertRejects(() => exposed.set("a", "1"), TypeError, WAY_OUT);
    await new KeyvDkv({ client: kv.tenants.of("acme"), prefix: "own:" })
      .set("a", "1");
    await kv.tenants.of("own:1").put("a", "1");
  },

  async "locks, adapters and the handlers of all tenants' jobs work"(kv) {
    forAll(kv);
    await using lock = await kv.lock("jobs/nightly");
    await kv.atomic().guard(lock.guard).put("ran", "").enqueue("mail", "")
      .commit();
    await new KeyvDkv({ client: kv }).set("keyv:a/b", "1");
    const jobs = kv.tenants.queue("welcome");
    await using _ = await jobs.listen((_job, { transaction }) =>
      transaction((tx) => (tx.put("sent/ann", ""), tx.complete("")))
    );
    await jobs.of("acme").result(await jobs.of("acme").enqueue(""));
    assertEquals(await keysOf(kv, "acme/"), ["acme/sent/ann"]);
  },
});

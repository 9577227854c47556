/** Tenants behave the same with and without shards. */

import { assertEquals, assertRejects, assertThrows } from "@std/assert";
import {
  type Client,
  connect,
  DEFAULT_RESERVED_PREFIXES,
  type Keyspace,
  type Queue,
  type Tx,
} from "../../../client/client.ts";
import { eventually } from "../../harness/cluster.ts";
import { clientSteps, inEachLayout, keysOf, rejectsWith } from "../helpers.ts";
import { tenantsBeside } from "./other_client.ts";

/** Tries each way out of the tenant acme, and then commits inside of it. */
async function assertConfined(
  kv: Client,
  acme: Pick<Keyspace, "transaction" | "atomic">,
): Promise<void> {
  const staff = tenantsBeside(kv).collection("staff/", undefined, {
    indexes: { n: {} },
  });
  const mail = kv.tenants.queue("mail");
  await using lock = await kv.tenants.of("globex").lock("l");
  const ways: ((tx: Tx) => unknown)[] = [
    (tx) => staff.of("globex").in(tx).get("ann"),
    (tx) => staff.of("globex").in(tx).put("ann", {}),
    (tx) => staff.of("globex").in(tx).by("n").count(),
    (tx) => staff.of("{acme}").in(tx).page(),
    (tx) =>
      kv.prefix("a", { partial: true }).collection("").in(tx).count({
        range: { start: "cme/" },
      }),
    (tx) => tx.enqueue(mail.of("globex"), ""),
    (tx) => tx.guard(lock),
  ];
  for (const way of ways) {
    await rejectsWith("CROSS_SHARD", acme.transaction(way));
  }
  await rejectsWith(
    "CROSS_SHARD",
    acme.atomic().enqueue(mail.of("globex"), "").commit(),
  );
  await rejectsWith("CROSS_SHARD", acme.atomic().guard(lock.guard).commit());
  await using own = await kv.tenants.of("acme").lock("l");
  await acme.transaction(async (tx) => {
    tx.guard(own);
    await staff.of("acme").in(tx).put("ann", { n: await tx.count() });
    tx.enqueue(mail.of("acme"), "");
  });
  assertEquals(await keysOf(kv, ""), ["acme/staff/ann"]);
}

clientSteps("tenants", {
  "the list has each tenant with a key once": inEachLayout(async (kv) => {
    const names = Array.from({ length: 1100 }, (_, at) => `ä${1000 + at}`);
    const others = [
      "plain",
      "/none",
      "ä1000/b",
      "gone/a",
      new Uint8Array([0xff, 0x2f]),
    ];
    await Promise.all(
      [...names.map((name) => `${name}/a`), ...others].map((key) =>
        kv.put(key, "")
      ),
    );
    await kv.tenants.erase("gone");
    assertEquals(await Array.fromAsync(kv.tenants.list()), names);
  }),

  async "a reserved prefix is no tenant in any call"(kv) {
    const { tenants } = kv;
    const [users, jobs] = [
      tenants.collection<number>("user/"),
      tenants.queue("logout"),
    ];
    const reserved = [
      "auth",
      "_login",
      "denokv",
      "denokv.commits",
      "sess:a",
      "rl:::1",
    ];
    const others = ["_x8", "auth2", "author", "sess"];
    for (const name of [...reserved, ...others]) {
      const own = others.includes(name)
        ? tenants.of(name)
        : kv.prefix(`${name}/`);
      await own.put("user/1", "1");
      await kv.prefix(`${name}/`).queue(jobs.name).enqueue("");
    }
    for (const name of reserved) {
      for (const owner of [tenants, users, jobs]) {
        assertThrows(() => owner.of(name), TypeError, "reserved prefix");
      }
      await assertRejects(
        () => tenants.erase(name),
        TypeError,
        "reserved prefix",
      );
    }
    assertEquals(await tenants.list().toArray(), others);
    await users.migrate((n) => n + 1);
    for (const name of [...reserved, ...others]) {
      assertEquals(
        (await kv.get(`${name}/user/1`))?.text(),
        others.includes(name) ? "2" : "1",
      );
    }
    const served: string[] = [];
    await using _ = await jobs.listen(
      (_, { tenant }) => void served.push(tenant),
      { onError() {} },
    );
    await eventually(
      "all jobs have ended",
      async () =>
        (await jobs.status()).dead === reserved.length &&
        served.length === others.length,
    );
    assertEquals(served.sort(), others);
    assertEquals((await jobs.backlogs()).filter(({ dead }) => dead > 0), []);
    assertEquals(await jobs.messages("dead").toArray(), []);
    assertEquals(await jobs.dropAll(), 0);
  },

  async "reservedPrefixes replaces its default"(kv, { addresses }) {
    for (const name of ["app", "apple", "auth", "tmp_1"]) {
      await kv.put(`${name}/a`, "");
    }
    const listWith = async (reservedPrefixes: readonly string[]) => {
      await using client = await connect(addresses, {
        reservedPrefixes,
        timeoutMs: 60_000,
      });
      return await client.tenants.list().toArray();
    };
    assertEquals(await listWith(["app/logins/", "tmp_"]), ["apple", "auth"]);
    assertEquals(await listWith([...DEFAULT_RESERVED_PREFIXES, "app/"]), [
      "apple",
      "tmp_1",
    ]);
    await assertRejects(
      () => listWith(["a/", ""]),
      TypeError,
      "reservedPrefixes[1]",
    );
  },

  "the transactions of a tenant and of its jobs stay in the tenant":
    inEachLayout(async (kv) => {
      await assertConfined(kv, kv.tenants.of("acme"));
      await assertConfined(kv, kv.tenants.of("acme").prefix("staff/"));
      const jobs = kv.tenants.queue("jobs");
      const ended = Promise.withResolvers<void>();
      await using _ = await jobs.listen((_, context) =>
        assertConfined(kv, context).then(ended.resolve, ended.reject)
      );
      await jobs.of("acme").enqueue("");
      await ended.promise;
    }),

  "dead letters are listed, retried and dropped for all tenants": inEachLayout(
    async (kv) => {
      const mail = kv.tenants.queue("mail");
      const tenants = Array.from({ length: 70 }, (_, at) => `t${10 + at}`);
      const others = [
        kv.queue("mail"),
        kv.prefix("t10/sub/").queue("mail"),
        kv.prefix("t10/").queue("sms"),
      ];
      const queues = [...tenants.map((tenant) => mail.of(tenant)), ...others];
      await Promise.all(
        queues.map((queue) => queue.enqueue("", { backoffMs: [] })),
      );
      const fail = async (
        queue: Pick<Queue, "listen" | "status">,
        count: number,
      ) => {
        await using _ = await queue.listen(() => Promise.reject("bug"), {
          concurrency: 20,
          onError() {},
        });
        await eventually(
          "dead letters",
          async () => (await queue.status()).dead === count,
        );
      };
      await Promise.all([
        fail(mail, 70),
        ...others.map((queue) => fail(queue, 1)),
      ]);
      const dead = await Array.fromAsync(
        mail.messages("dead"),
        ({ tenant }) => tenant,
      );
      assertEquals(dead.sort(), tenants);
      assertEquals(await mail.retryAll(), 70);
      await fail(mail, 70);
      assertEquals(await mail.dropAll(), 70);
      for (const queue of others) {
        assertEquals((await queue.status()).dead, 1);
      }
    },
  ),

  "without shards, the client's own transaction spans tenants": async (kv) => {
    const staff = kv.tenants.collection("staff/");
    await kv.transaction(async (tx) => {
      for (const tenant of ["acme", "globex"]) {
        await staff.of(tenant).in(tx).put("ann", {});
      }
    });
    assertEquals(await kv.count(), 2);
  },
});

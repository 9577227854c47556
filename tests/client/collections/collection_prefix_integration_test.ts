import { assertEquals, assertNotEquals, assertThrows } from "@std/assert";
import { clientSteps } from "../helpers.ts";

const indexes = { email: { unique: true } } as const;
const ann = { email: "ann@example.com" };

clientSteps("the prefix of a collection", {
  async "ends in a separator, so that neighbours stay apart"(kv) {
    for (const owner of [kv, kv.prefix("app/"), kv.tenants]) {
      assertThrows(() => owner.collection("user"), TypeError, '"user/"');
    }
    for (const end of "/:") {
      await kv.collection(`userInvite${end}`).put("1", ann);
      assertEquals(await kv.collection(`user${end}`).count(), 0);
    }
  },

  async "may be nested, or empty"(kv) {
    await kv.collection("user/admin/").put("ann", ann);
    assertEquals(await kv.collection("user/").get("admin/ann"), ann);
    assertEquals(await kv.collection("").get("user/admin/ann"), ann);
  },

  async "another prefix stays reachable, with its index"(kv) {
    await kv.put("user1", JSON.stringify(ann));
    assertThrows(
      () => kv.collection("user"),
      TypeError,
      'prefix("user", { partial: true }).collection("")',
    );
    const users = kv.prefix("user", { partial: true }).collection(
      "",
      undefined,
      { indexes },
    );
    assertEquals((await users.by("email").getRecord(ann.email))?.key, "1");
    await kv.indexes.drop((await kv.indexes.list())[0]!);
  },

  async "the records of all tenants can move to a valid prefix"(kv) {
    const { tenants } = kv;
    const index = {
      prefix: "user",
      partial: true,
      name: "email",
      unique: true,
    };
    await tenants.indexes.create({ ...index, fields: ["email"] });
    await tenants.of("acme").put("user1", JSON.stringify(ann), {
      ttlMs: 600_000,
    });
    assertThrows(
      () => tenants.collection("user"),
      TypeError,
      'tenants.of(tenant).prefix("user", { partial: true }).collection("")',
    );
    const users = tenants.collection("user/", undefined, { indexes });
    await users.ready();
    const acme = tenants.of("acme");
    for (
      const { key } of await acme.prefix("user", { partial: true }).list()
        .toArray()
    ) {
      await acme.rename(`user${key}`, `user/${key}`);
    }
    await tenants.indexes.drop({ ...index, fields: ["email"] });
    const found = await users.of("acme").by("email").getRecord(ann.email);
    assertEquals(found?.key, "1");
    assertNotEquals(await acme.ttl("user/1"), null);
    assertEquals(await kv.count(), 1);
  },
});

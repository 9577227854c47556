/** `patch`. `conditional_writes_integration_test.ts` has its `modRevision`. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { z } from "zod";
import type { Client, Patch } from "../../../client/client.ts";
import { clientSteps, rejectsWith } from "../helpers.ts";

const User = z.object({
  name: z.string(),
  status: z.enum(["active", "blocked"]).default("active"),
  totp: z.string().optional(),
  tags: z.array(z.string()).optional(),
});
type Fields = Patch<z.input<typeof User>>;
const ANN = { name: "Ann", status: "blocked", totp: "K7" } as const;
const usersOf = (kv: Client) => kv.collection("user/", User);

/** A patch outside of a transaction, and one inside. */
const patchesOf = (kv: Client) => [
  (key: string, fields: Fields) => usersOf(kv).patch(key, fields),
  (key: string, fields: Fields) =>
    kv.transaction((tx) => usersOf(kv).in(tx).patch(key, fields)),
];

clientSteps("patch", {
  async "keeps the other fields, the unknown fields and the TTL"(kv) {
    for (const patch of patchesOf(kv)) {
      const stored = JSON.stringify({ ...ANN, team: "a" });
      await kv.put("user/1", stored, { ttlMs: 3_600_000 });
      assertEquals(await patch("1", { name: "Bo" }), { ...ANN, name: "Bo" });
      await patch("1", { totp: undefined });
      assertEquals(
        (await kv.get("user/1"))?.text(),
        '{"name":"Bo","status":"blocked","team":"a"}',
      );
      assert(await kv.ttl("user/1"));
    }
  },

  async "writes nothing that an update would refuse, and creates no record"(
    kv,
  ) {
    const { revision } = await usersOf(kv).put("1", ANN);
    await kv.put("count/1", "7");
    for (const patch of patchesOf(kv)) {
      await rejectsWith("KEY_NOT_FOUND", patch("2", { name: "Bo" }));
      for (const fields of [
        { status: undefined },
        { nmae: "" },
        { name: 7 },
        { $v: 1 },
      ]) {
        await rejectsWith("VALUE_INVALID", patch("1", fields as Fields));
      }
      for (const fields of [undefined, null, "Bo", [], new Map(), () => ANN]) {
        await assertRejects(
          () => patch("1", fields as Fields),
          TypeError,
          "plain object",
        );
      }
    }
    await rejectsWith(
      "VALUE_INVALID",
      kv.collection<object>("count/").patch("1", {}),
    );
    assertEquals(
      await usersOf(kv).getMany(["1", "2"], { returnRevision: true }),
      [{ value: ANN, revision }, null],
    );
  },

  async "takes its fields at the call, and loses no concurrent patch"(kv) {
    const users = usersOf(kv), fields = { tags: ["a"] };
    await users.put("1", ANN);
    const calls = patchesOf(kv)[1]!("1", { name: "Bo" });
    const patched = users.patch("1", fields);
    fields.tags.push("b");
    await Promise.all([calls, patched, users.patch("1", { totp: "K8" })]);
    assertEquals(await users.get("1"), {
      ...ANN,
      name: "Bo",
      totp: "K8",
      tags: ["a"],
    });
  },

  async "fails its transaction if nobody awaits its error"(kv) {
    await rejectsWith(
      "KEY_NOT_FOUND",
      kv.transaction((tx) => {
        tx.put("other", "1");
        void usersOf(kv).in(tx).patch("1", { name: "Bo" });
      }),
    );
    assertEquals(await kv.get("other"), null);
  },
});

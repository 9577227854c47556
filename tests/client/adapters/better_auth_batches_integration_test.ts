/** Cascades that are too large for one transaction, on the adapter's tables alone. */

import { assertEquals, assertRejects } from "@std/assert";
import { Batches } from "../../../client/adapters/better_auth_batches.ts";
import { Database } from "../../../client/adapters/better_auth_database.ts";
import { tablesOf } from "../../../client/adapters/better_auth_schema.ts";
import { clientSteps } from "../helpers.ts";

const toUser = (onDelete: string) => ({
  type: "string",
  references: { model: "user", field: "id", onDelete },
});

clientSteps("batches of Better Auth", {
  async "only a row that outlasts a large cascade forbids it"(kv) {
    const fields = { owner: toUser("cascade"), author: toUser("no action") };
    const schemas = tablesOf({
      user: { modelName: "user", fields: {} },
      note: { modelName: "note", fields },
    }, "string");
    const database = new Database(kv, { schemas, timeoutMs: 120_000 });
    await database.untilIndexed();
    await kv.put("user/ann", '{"id":"ann"}');
    await kv.put("note/kept", '{"id":"kept","author":"ann"}');
    for (let batch = 0; batch < 21; batch++) {
      const atomic = kv.atomic();
      for (let n = 0; n < 500; n++) {
        const note = { id: `${batch}-${n}`, owner: "ann", author: "ann" };
        atomic.put(`note/${note.id}`, JSON.stringify(note));
      }
      await atomic.commit();
    }
    const table = database.table("user");
    const where = [{ field: "id", value: "ann" }];
    const deleteAnn = () =>
      new Batches(database).run(
        () => database.transaction((tx) => table.delete(where, { tx })),
        () => ({ table, where }),
      );
    await assertRejects(deleteAnn, Error, "note.author refers to the user");
    assertEquals(await kv.count({ prefix: "note/" }), 10_501);
    await kv.delete("note/kept");
    await deleteAnn();
    assertEquals(await kv.count(), 0);
  },
});

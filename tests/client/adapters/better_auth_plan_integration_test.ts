/** The order of Better Auth's rows, on the adapter's tables alone. */

import { assertEquals } from "@std/assert";
import { Database } from "../../../client/adapters/better_auth_database.ts";
import { tablesOf } from "../../../client/adapters/better_auth_schema.ts";
import { clientSteps } from "../helpers.ts";

clientSteps("plans of Better Auth", {
  async "an index that isn't unique is built before the first call"(kv) {
    const fields = { day: { type: "date", index: true } };
    const schemas = tablesOf(
      { visit: { modelName: "visit", fields } },
      "string",
    );
    await new Database(kv, { schemas, timeoutMs: 120_000 }).untilIndexed();
    const indexes = await kv.indexes.list({ prefix: "visit/" });
    assertEquals(indexes.map(({ state }) => state), ["ready"]);
  },

  async "`in` with `sortBy` sorts by the column, and not by the ids"(kv) {
    const fields = {
      day: { type: "date", index: true },
      seat: { type: "number", unique: true },
    };
    const schemas = tablesOf({ item: { modelName: "item", fields } }, "string");
    const database = new Database(kv, { schemas, timeoutMs: 120_000 });
    await database.untilIndexed();
    const table = database.table("item");
    await database.transaction(async (tx) => {
      for (const [at, id] of [..."efcdab"].entries()) {
        await table.insert({ id, day: new Date(at >> 1), seat: at }, tx);
      }
    });
    const values = {
      day: [2, 0, 1, 0, 7].map((ms) => new Date(ms)),
      seat: [5, 3, 1, 0, 2, 4, 7],
    };
    for (const [field, value] of Object.entries(values)) {
      const where = [{ field, value, operator: "in" }];
      for (
        const [direction, ids] of [["asc", "fcda"], ["desc", "adcf"]] as const
      ) {
        const page = { sortBy: { field, direction }, offset: 1, limit: 4 };
        const pages = [
          await table.find(where, page),
          await database.transaction((tx) =>
            table.find(where, { ...page, tx })
          ),
        ];
        for (const rows of pages) {
          assertEquals(rows.map(({ id }) => id).join(""), ids);
        }
      }
    }
  },
});

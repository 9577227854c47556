import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { ExpiringKeys } from "../../../client/recipes/expiring_keys.ts";

Deno.test("expiring keys: they agree with a map", async () => {
  const step = fc.tuple(fc.constantFrom("", ..."abcde"), fc.option(fc.nat(9)));
  await fc.assert(fc.property(fc.array(step, { minLength: 30 }), (steps) => {
    const keys = new ExpiringKeys();
    const model = new Map<string, number>();
    for (const [name, atMs] of steps) {
      for (const target of [keys, model]) {
        if (atMs === null) target.delete(name);
        else target.set(name, atMs);
      }
      const due = [...model.keys()].filter((name) => model.get(name)! <= 5);
      assertEquals(keys.due(5).sort(), due.sort());
      assertEquals(keys.firstMs, Math.min(...model.values()));
      assertEquals(keys.has(name), model.has(name));
    }
  }));
});

/** The stack of a failed call of many steps shows the program's function. */

import { assertEquals, assertRejects } from "@std/assert";
import { z } from "zod";
import { DkvError } from "../../../client/client.ts";
import { clientSteps } from "../helpers.ts";

clientSteps("the caller of a failed call", {
  "is in the stack of updates, totals and transactions": async (kv) => {
    const all = kv.tenants.collection(
      "user/",
      z.object({ name: z.string(), age: z.int() }),
      {
        indexes: { name: { unique: true } },
      },
    );
    const users = all.of("acme"), ann = { name: "ann", age: 1 };
    await users.put("ann", ann);
    await users.put("bob", { name: "bob", age: 2 });
    await users.raw.put("eve", '{"name":"eve","age":"old"}');
    const hang = () => new Promise<never>(() => {}), short = { timeoutMs: 50 };
    const calls: Record<string, () => Promise<unknown>> = {
      "duplicate": () => users.update("bob", () => ann),
      "patched duplicate": () => users.patch("bob", ann),
      "invalid result": () => users.update("bob", () => ({ ...ann, age: 0.5 })),
      "invalid record": () => users.update("eve", (old) => old!),
      "late update": () => users.update("bob", hang, short),
      "late plain update": () => users.raw.update("bob", hang, short),
      "totals": () => users.totals({ of: "age" }),
      "totals by an index": () => users.by("name").totals({ of: "age" }),
      "totals of all tenants": () => all.all().totals({ of: "age" }),
      "count": () => users.count({ where: { age: 1 } }),
      "commit": () => kv.transaction((tx) => users.in(tx).put("bob", ann)),
      "read": () => kv.transaction((tx) => users.in(tx).get("eve")),
      "late transaction": () => kv.transaction(hang, short),
    };
    const without: string[] = [];
    for (const [name, call] of Object.entries(calls)) {
      const { stack } = await assertRejects(async function ofTheProgram() {
        await call();
      }, DkvError);
      if (!stack!.includes("ofTheProgram")) without.push(name);
    }
    assertEquals(without, []);
  },
});

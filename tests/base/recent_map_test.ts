import { assertEquals } from "@std/assert";
import fc from "fast-check";
import { RecentMap } from "../../base/recent_map.ts";

Deno.test("recent map: keeps the entries that were set last, in their order", () => {
  const sizeMax = 4;
  const action = fc.constantFrom("set", "set", "set", "set", "delete", "clear");
  const steps = fc.array(fc.tuple(action, fc.nat(6)), { minLength: 50 });
  fc.assert(fc.property(steps, (steps) => {
    const map = new RecentMap<number, number>(sizeMax);
    let model: { key: number; value: number }[] = [];
    for (const [value, [action, key]] of steps.entries()) {
      map[action](key, value);
      model = model.filter((entry) => action !== "clear" && entry.key !== key);
      if (action === "set") model = [...model, { key, value }].slice(-sizeMax);
      assertEquals([map.size, map.oldest], [model.length, model[0]?.value]);
      for (const { key, value } of model) assertEquals(map.get(key), value);
    }
  }));
});

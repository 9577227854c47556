import { assertEquals } from "@std/assert";
import fc from "fast-check";
import "../harness/seed.ts";
import { LeaseMap } from "../../store/lease_map.ts";

Deno.test("lease_map: agrees with a Map", () => {
  const lease = fc.oneof(
    fc.bigInt(-70n, 70n),
    fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n),
  );
  const change = fc.tuple(lease, fc.option(fc.nat()));
  const changes = fc.array(change, { maxLength: 200, size: "max" });
  fc.assert(fc.property(changes, (changes) => {
    const [map, model] = [new LeaseMap<number>(), new Map<bigint, number>()];
    for (const [id, value] of changes) {
      for (const target of [map, model]) {
        if (value === null) target.delete(id);
        else target.set(id, value);
      }
    }
    const contentOf = (
      source: typeof map | typeof model,
    ) => [source.size, ...changes.map(([id]) => source.get(id))];
    assertEquals(contentOf(map), contentOf(model));
    map.clear();
    assertEquals(contentOf(map), contentOf(new Map()));
  }));
});

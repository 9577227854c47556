import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { SegmentedMap } from "../../../base/collections/segmented_map.ts";

Deno.test("segmented_map: agrees with a Map", async () => {
  const key = fc.oneof(
    fc.nat(10).map(String),
    fc.bigInt(-5n, 5n),
    fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n),
  );
  const change = fc.tuple(key, fc.option(fc.nat(), { freq: 2 }));
  const changes = fc.array(change, { maxLength: 200, size: "max" });
  await fc.assert(
    fc.property(changes, fc.nat(40), (changes, firstEntriesMax) => {
      const [map, model] = [
        new SegmentedMap<string | bigint, number>(firstEntriesMax),
        new Map<string | bigint, number>(),
      ];
      for (const [id, value] of changes) {
        if (value === null) {
          map.delete(id);
          model.delete(id);
        } else {
          assertEquals(map.set(id, value), !model.has(id));
          model.set(id, value);
        }
      }
      const contentOf = (
        source: typeof map | typeof model,
      ) => [source.size, ...changes.map(([id]) => source.get(id))];
      assertEquals(contentOf(map), contentOf(model));
      assertEquals(new Set(map.keys()), new Set(model.keys()));
      assertEquals(map.keys().length, model.size);
      map.clear();
      assertEquals(contentOf(map), contentOf(new Map()));
    }),
  );
});

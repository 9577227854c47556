/** The ids of messages whose senders have chosen none. */

import { assertEquals } from "@std/assert";
import { GeneratedIds } from "../../../store/queues/generated_ids.ts";

Deno.test("a generated id doesn't depend on the ids before it", () => {
  const ids = new GeneratedIds();
  for (const first of [0, 36 ** 2 - 40, 36 ** 8 - 40, 2 ** 53 - 100]) {
    for (let step = 0; step < 80; step++) {
      const number = first + step;
      const timeMs = 1_800_000_000_000 + Math.floor(step / 25);
      assertEquals(
        ids.of(timeMs, number),
        timeMs.toString(36) + number.toString(36).padStart(8, "0"),
      );
    }
  }
});

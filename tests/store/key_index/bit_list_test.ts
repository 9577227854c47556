import { assertEquals } from "@std/assert";
import { BitList } from "../../../store/key_index/bit_list.ts";
import { Random } from "../../sim/random.ts";

Deno.test("bit list: agrees with an array, whether few or most bits are set", () => {
  for (const percent of [2, 50, 98]) {
    const random = new Random(percent);
    const bits = new BitList(1);
    const model: boolean[] = [];
    for (let step = 0; step < 2000; step++) {
      const at = random.below(model.length + 1);
      const isSet = random.below(100) < percent;
      if (at === model.length || step % 4 < 2) {
        bits.insert(at, isSet);
        model.splice(at, 0, isSet);
      } else if (step % 4 === 2) {
        bits.remove(at);
        model.splice(at, 1);
      } else {
        bits.set(at, isSet);
        model[at] = isSet;
      }
      const from = random.below(model.length + 70);
      assertEquals(bits.has(from), model[from] ?? false);
      assertEquals(bits.next(from), model.indexOf(true, from));
      assertEquals(bits.previous(from), model.lastIndexOf(true, from));
      const before = model.slice(0, from).filter(Boolean);
      assertEquals(bits.countBefore(from), before.length);
    }
    assertEquals(bits.previous(-1), -1);
  }
});

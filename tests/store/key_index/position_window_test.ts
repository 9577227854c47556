import { assertEquals, assertGreater } from "@std/assert";
import { PositionWindow } from "../../../store/key_index/position_window.ts";
import { Random } from "../../sim/random.ts";

Deno.test("position window: one window after the other returns all positions in order", () => {
  const random = new Random(1);
  const some = Array.from({ length: 300 }, () => random.below(100_000));
  const positions = [...new Set([2 ** 44, 4096, 4095, 8192, ...some])];
  for (const blocksMax of [1, 2, 7]) {
    const windows: number[][] = [];
    for (let from = 0; from < Infinity;) {
      const window = new PositionWindow(blocksMax);
      for (const position of positions) {
        if (position >= from) window.offer(position);
      }
      windows.push([...window.ascending()]);
      assertGreater(window.end, from);
      from = window.end;
    }
    assertEquals(windows.flat(), positions.toSorted((a, b) => a - b));
    assertGreater(windows.length, 3);
  }
});

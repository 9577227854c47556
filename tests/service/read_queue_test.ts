import { assertEquals, assertLess } from "@std/assert";
import { clearImmediate, setImmediate } from "node:timers";
import { ReadQueue } from "../../service/read_queue.ts";

Deno.test("read queue: reads that take long don't block the event loop", async () => {
  const queue = new ReadQueue({ load: { unsentBytes: 0 }, bytesMax: 1000 });
  let turn = 0;
  let next = setImmediate(function count() {
    turn++;
    next = setImmediate(count);
  });
  const readMs = 2;
  const read = () => {
    const endMs = performance.now() + readMs;
    while (performance.now() < endMs);
    return turn;
  };
  const call = { bytesOf: () => 0, timeoutMs: null };
  const turns = await Promise.all(
    Array.from({ length: 100 }, () => queue.run(read, call)),
  );
  clearImmediate(next);
  const readsPerTurn = Map.groupBy(turns, (turn) => turn).values()
    .map(({ length }) => length);
  assertLess(Math.max(...readsPerTurn) * readMs, 20);
  assertEquals(turns, turns.toSorted((a, b) => a - b), "in order");
});

import { assertEquals } from "@std/assert";
import { LogPosition } from "../../../client/transport/log_positions.ts";
import { FakeTime } from "../fake_time.ts";

const HOUR_MS = 3_600_000;

Deno.test("log position: an index gets old during a sleep, and although the clock is set back", async () => {
  using time = new FakeTime();
  const realNow = Date.now;
  let wallMs = realNow();
  Date.now = () => wallMs;
  try {
    const position = new LogPosition();
    position.confirm();
    assertEquals(position.isFresh, true);
    wallMs += HOUR_MS;
    assertEquals(position.isFresh, false, "The machine has slept");
    position.learn(7);
    assertEquals(position.isFresh, true);
    wallMs -= HOUR_MS;
    await time.advance(5000);
    assertEquals(position.isFresh, false, "The session from before the sleep");
  } finally {
    Date.now = realNow;
  }
});

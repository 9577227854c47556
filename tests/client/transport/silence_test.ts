import { assertEquals } from "@std/assert";
import { Silence } from "../../../client/transport/silence.ts";

function ticksUntilDead(silence: Silence): number {
  let ticks = 1;
  while (!silence.tick({ isExcused: false })) ticks++;
  return ticks;
}

Deno.test("silence: a large request has time for its upload, until the response begins", () => {
  const silence = new Silence();
  silence.sent(160 * 1024);
  assertEquals(ticksUntilDead(silence), 17);
  silence.received(0);
  silence.sent(160 * 1024);
  assertEquals(ticksUntilDead(silence), 7);
  silence.restart();
  silence.sent(160 * 1024);
  assertEquals(ticksUntilDead(silence), 17);
});

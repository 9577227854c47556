import { assertEquals } from "@std/assert";
import { RequestBuckets } from "../../service/request_buckets.ts";

Deno.test("request buckets: the rate counts the admitted requests of the last complete period", () => {
  let nowMs = 0;
  const buckets = new RequestBuckets({ nowMs: () => nowMs });
  const send = (perSecond: number) => {
    for (let second = 0; second < 5; second++) {
      for (let at = 0; at < perSecond; at++) buckets.of("a", 10)!.tryTake();
      nowMs += 1000;
    }
  };
  for (const [sent, rate] of [[3, 3], [0, 0], [50, 10]] as const) {
    send(sent);
    assertEquals([buckets.rateOf("a"), buckets.rateOf("b")], [rate, 0]);
  }
  send(3);
  nowMs += 5000;
  assertEquals(buckets.rateOf("a"), 0);
});

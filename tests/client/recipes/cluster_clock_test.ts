import { assertEquals } from "@std/assert";
import { ClusterClock } from "../../../client/recipes/cluster_clock.ts";
import { elapsedMs } from "../../../client/transport/elapsed_time.ts";
import { FakeTime } from "../fake_time.ts";

Deno.test("cluster clock: a jump counts until a node was asked, and late answers set nothing back", async () => {
  using time = new FakeTime();
  const clock = new ClusterClock();
  const latestMs = () => Math.round(clock.latestAt(elapsedMs()));
  clock.ask()(1000);
  time.jump(500);
  assertEquals([latestMs(), clock.fromMonotonic(0)], [1500, 1000]);
  clock.ask()(1000);
  assertEquals(latestMs(), 1000, "Only the wall clock has jumped");

  const [first, second] = [clock.ask(), clock.ask()];
  time.jump(9000);
  first(1000);
  assertEquals(latestMs(), 10_000, "An answer from before the suspension");
  clock.ask()(10_000);
  second(1000);
  assertEquals(latestMs(), 10_000, "An answer that was overtaken");

  const slow = clock.ask();
  await time.advance(5000);
  slow(10_000);
  assertEquals(latestMs(), 15_000, "A slow answer");
  clock.ask()(2000);
  assertEquals(latestMs(), 2000, "The cluster's clock was set back");
});

import {
  assert,
  assertEquals,
  assertLessOrEqual,
  assertRejects,
} from "@std/assert";
import {
  type JobOptions,
  Scheduler,
} from "../../../base/resources/scheduler.ts";
import { SYSTEM_CLOCK } from "../../../base/time/clock.ts";
import { ManualClock } from "../../harness/manual_clock.ts";
import { needs } from "../../harness/needs.ts";

Deno.test("scheduler: a pause is in proportion to the slice, with its promise callbacks", async () => {
  for (
    const [priority, pauseMs] of [
      ["unauthenticated", 90],
      ["background", 30],
    ] as const
  ) {
    const clock = new ManualClock();
    const refuse = async () => {
      for (let at = 0; at < 9; at++) await Promise.resolve(clock.timeMs++);
    };
    let steps = 0;
    new Scheduler(clock).schedule(() => {
      clock.timeMs++;
      void refuse();
      return ++steps < 2;
    }, { priority });
    await clock.finish();
    assertEquals(clock.delaysMs, [pauseMs, pauseMs]);
  }
});

Deno.test("scheduler: refunded time causes no pause", async () => {
  const clock = new ManualClock();
  const scheduler = new Scheduler(clock);
  scheduler.refund("unauthenticated", 15);
  let steps = 0;
  scheduler.schedule(() => {
    clock.timeMs += 10;
    return ++steps < 3;
  }, { priority: "unauthenticated" });
  await clock.finish();
  assertEquals(clock.delaysMs, [45, 90]);
});

Deno.test("scheduler: owners alternate, their jobs keep their order, and urgent ones go first", async () => {
  const clock = new ManualClock();
  const scheduler = new Scheduler(clock);
  let order = "";
  const add = (name: string, options: Partial<JobOptions>) => {
    let left = 2;
    return scheduler.schedule(() => {
      order += name;
      return --left > 0;
    }, { priority: "bulk", ...options });
  };
  const owner = {};
  add("a", { owner });
  const cancel = add("x", { owner });
  add("b", { owner });
  add("c", {});
  add("u", { urgency: "high" });
  add("v", { urgency: "highest" });
  cancel();
  await clock.finish();
  assertEquals(order, "vvuuacacbb");
});

Deno.test("scheduler: an endless job starves no other, even if the clock stands still", async () => {
  const clock = new ManualClock();
  const scheduler = new Scheduler(clock);
  scheduler.run(() => true, { priority: "request" });
  let left = 100;
  scheduler.schedule(() => --left > 0, { priority: "background" });
  await clock.finish(100);
  assertEquals(left, 0);
  scheduler.stop();
  await clock.finish();
});

Deno.test("scheduler: short jobs wait only if they follow each other without a gap", () => {
  for (const gapMs of [0, 1]) {
    const clock = new ManualClock();
    const scheduler = new Scheduler(clock);
    let done = 0;
    for (let at = 0; at < 100; at++) {
      clock.timeMs += gapMs;
      scheduler.run(() => {
        clock.timeMs++;
        done++;
        return false;
      }, { priority: "apply" });
    }
    assertEquals(done === 100, gapMs > 0);
  }
});

Deno.test("scheduler: slices grow with lasting other work, but not after one delay", async () => {
  const clock = new ManualClock();
  const scheduler = new Scheduler(clock);
  let lastMs = 0;
  scheduler.schedule(() => (clock.timeMs++, lastMs++, true), {
    priority: "bulk",
  });
  /** The length of the next slice, after the rest of the node has worked for some time. */
  const sliceAfter = async (otherMs: number) => {
    clock.timeMs += otherMs;
    lastMs = 0;
    await clock.finish(1);
    return lastMs;
  };
  const idleMs = await sliceAfter(0);
  assertLessOrEqual(await sliceAfter(100), 2 * idleMs);
  for (let at = 0; at < 100; at++) await sliceAfter(30);
  assertEquals(await sliceAfter(30), 15);
  for (let at = 0; at < 100; at++) await sliceAfter(0);
  assertEquals(await sliceAfter(0), idleMs);
  scheduler.stop();
});

Deno.test("scheduler: an error ends only its own job", async () => {
  const clock = new ManualClock();
  const scheduler = new Scheduler(clock);
  const errors: unknown[] = [];
  const options = {
    priority: "bulk",
    onError: (error: unknown) => errors.push(error),
  } as const;
  const fail = () => {
    throw new RangeError();
  };
  scheduler.schedule(fail, options);
  const rejected = assertRejects(
    () => scheduler.complete({ next: fail }, options),
    RangeError,
  );
  await clock.finish();
  await rejected;
  assertEquals(errors.length, 1);
});

needs(
  ["net"],
  "scheduler: the runtime reads its sockets between slices",
  async () => {
    using listener = Deno.listen({ hostname: "127.0.0.1", port: 0 });
    using client = await Deno.connect({ port: listener.addr.port });
    using server = await listener.accept();
    client.setNoDelay(true);
    let reads = 0;
    const reading = (async () => {
      while (await server.read(new Uint8Array(100)) !== null) reads++;
    })();
    let timeMs = 0;
    const scheduler = new Scheduler({ ...SYSTEM_CLOCK, nowMs: () => timeMs });
    function* slices() {
      for (let at = 0; at < 100; at++) {
        void client.write(new Uint8Array(1));
        yield timeMs += 10;
      }
    }
    await scheduler.complete(slices(), { priority: "bulk" });
    scheduler.stop();
    await client.closeWrite();
    await reading;
    assert(reads > 50, `${reads} reads in 100 slices`);
  },
);

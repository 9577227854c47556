import { assertEquals, assertLess, assertRejects } from "@std/assert";
import type { ByteStream } from "../../base/encoding/bytes.ts";
import { DkvError } from "../../base/errors.ts";
import { NodeResources } from "../../base/resources/resources.ts";
import { Scheduler } from "../../base/resources/scheduler.ts";
import { ReadQueue } from "../../service/read_queue.ts";
import { ManualClock } from "../harness/manual_clock.ts";

function start() {
  const clock = new ManualClock();
  const resources = new NodeResources(new Scheduler(clock));
  /** A call on a connection of its own. */
  const call = () => ({
    kind: "range" as const,
    bytesOf: () => 0,
    timeoutMs: 1000,
    reader: { cancelled: false, output: resources.newOutput() },
  });
  return { clock, resources, call, queue: new ReadQueue(resources) };
}

Deno.test("read queue: reads that take long don't block the event loop", async () => {
  const { clock, queue, call } = start();
  const polls: number[] = [];
  for (let at = 0; at < 100; at++) {
    void queue.run(() => {
      clock.timeMs += 2;
      polls[at] = clock.polls;
    }, call());
  }
  await clock.finish();
  const slices = Map.groupBy(polls, (poll) => poll).values();
  assertLess(2 * Math.max(...slices.map(({ length }) => length)), 20);
  assertEquals(polls.length, 100);
  assertEquals(polls, polls.toSorted((a, b) => a - b), "in order");
});

Deno.test("read queue: reads that collect their results run one at a time, and delay no small one", async () => {
  const { clock, queue, call, resources } = start();
  let order = "";
  for (const name of "ab") {
    void queue.runSteps(function* () {
      for (let at = 0; at < 3; at++) {
        yield;
        clock.timeMs += 10;
        order += name;
      }
    }, call());
  }
  void queue.run(() => order += "s", call());
  await clock.finish();
  assertEquals([order, resources.collectingReads.used], ["saaabbb", 0]);
});

Deno.test("read queue: a long read lets a read of a few steps pass", async () => {
  const { clock, queue, call } = start();
  const ended: number[] = [];
  for (const steps of [500, 3]) {
    void queue.runSteps(function* () {
      for (let at = 0; at < steps; at++, yield) clock.timeMs += 10;
      ended.push(steps);
    }, call());
  }
  await clock.finish();
  assertEquals(ended, [3, 500]);
});

Deno.test("read queue: a slow client delays only itself, until its deadline or cancellation", async () => {
  for (const code of ["DEADLINE_EXCEEDED", "CANCELLED"]) {
    const { clock, queue, call } = start();
    const slow = call();
    const { unsentBytes } = slow.reader.output;
    unsentBytes.charge(unsentBytes.limit + 1);
    const errors = [queue.run(() => {}, slow), queue.reserve(1, slow)!]
      .map((waiting) => assertRejects(() => waiting, DkvError));
    await queue.run(() => {}, call());
    if (code === "CANCELLED") slow.reader.cancelled = true;
    else clock.timeMs += slow.timeoutMs;
    await clock.finish();
    for (const error of errors) assertEquals((await error).code, code);
    assertEquals(unsentBytes.waiting, 0);
  }
});

Deno.test("read queue: the large responses of a connection wait for each other, not for other connections", async () => {
  const { clock, queue, call } = start();
  const started: ByteStream[] = [];
  const respond = (own: ReturnType<typeof call>) => {
    const steps = function* () {
      yield;
      return [Uint8Array.of(1)];
    };
    const ranges = { isSortingMany: false, sortedKeyBytes: 0, forget() {} };
    void queue.respond(steps(), { ...own, ranges, onEnd() {} }).then((one) =>
      started.push(one as ByteStream)
    );
  };
  const busy = call();
  const { limit } = busy.reader.output.largeResponses;
  for (let at = 0; at <= limit; at++) respond(busy);
  respond(call());
  await clock.finish(100);
  assertEquals(started.length, limit + 1);
  started[0]!.stop();
  await clock.finish();
  assertEquals(started.length, limit + 2);
});

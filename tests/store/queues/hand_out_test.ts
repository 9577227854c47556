import { assert, assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import type { QueueSettings } from "../../../proto/generated/kvstore.ts";
import { noteCompletion, planHandOut } from "../../../store/queues/hand_out.ts";
import type { Head } from "../../../store/queues/head.ts";
import type { ListenerLimits } from "../../../store/queues/listener_loads.ts";
import { NO_SETTINGS } from "../../../store/queues/settings.ts";
import { IndexedQueues } from "./indexed_queues.ts";

const START_MS = 1_000_000;
const SUSPECT = { losses: 4 };

/** One queue, whose listeners are named `a`, `b` and so on, and its hand-outs. */
class Dispatcher extends IndexedQueues {
  listeners: readonly ListenerLimits[];
  settings: QueueSettings = NO_SETTINGS;
  nowMs = START_MS;
  term = 1;
  clusterVersion = 14;
  #entries = 0;

  constructor(count: number, concurrency: number, prefetch = 0) {
    super();
    this.listeners = Array.from({ length: count }, (_, at) => ({
      name: String.fromCharCode(97 + at),
      concurrency,
      prefetch,
    }));
  }

  get queue() {
    return this.index.open("q");
  }

  /** How many messages each listener holds. */
  get loads(): number[] {
    return this.listeners.map(({ name }) =>
      this.queue.listeners.heldBy(name).size
    );
  }

  enqueue(count: number, fields: Partial<Head> = {}): Head[] {
    return Array.from({ length: count }, () => this.add(fields));
  }

  /** Ends a log entry, and returns the messages that it has handed out. */
  handOut(): Head[] {
    const { index, queue, listeners, settings, nowMs, term } = this;
    const rotation = ++this.#entries;
    const plan = planHandOut(queue, {
      listeners,
      settings,
      nowMs,
      term,
      clusterVersion: this.clusterVersion,
      rotation,
    });
    for (const { head, holder, isAlone } of plan) {
      const delivery = { delivery: index.nextSequence(), deliveredAtMs: nowMs };
      index.update(head, { state: "running", holder, isAlone, ...delivery });
    }
    index.saveState(queue);
    return plan.map(({ head }) => head);
  }

  complete(heads: Iterable<Head>): void {
    for (const head of [...heads]) {
      noteCompletion(this.queue, head, this.nowMs);
      this.index.remove(head);
    }
    this.index.saveState(this.queue);
  }

  limitRate(count: number, perMs: number): void {
    this.settings = { ...this.settings, rateLimit: { count, perMs } };
  }
}

Deno.test("hand_out: a burst is spread over all listeners, and fills the least busy first", () => {
  const dispatcher = new Dispatcher(6, 20);
  dispatcher.enqueue(36);
  dispatcher.handOut();
  assertEquals(dispatcher.loads, [6, 6, 6, 6, 6, 6]);
  dispatcher.nowMs += 1000;
  dispatcher.complete(dispatcher.queue.listeners.heldBy("c"));
  dispatcher.enqueue(5);
  dispatcher.handOut();
  assertEquals(dispatcher.loads, [6, 6, 5, 6, 6, 6]);
});

Deno.test("hand_out: idle listeners take turns with single messages", () => {
  const dispatcher = new Dispatcher(4, 5);
  const holders = new Set<string>();
  for (let round = 0; round < 20; round++) {
    dispatcher.enqueue(1);
    const heads = dispatcher.handOut();
    holders.add(heads[0]!.holder);
    dispatcher.complete(heads);
  }
  assertEquals(holders.size, 4);
});

Deno.test("hand_out: messages go in two batches only while jobs are quick", () => {
  const loadsAfter = (jobMs: number, idleMs: number) => {
    const dispatcher = new Dispatcher(4, 20);
    dispatcher.enqueue(1);
    const first = dispatcher.handOut();
    dispatcher.nowMs += jobMs;
    dispatcher.complete(first);
    dispatcher.nowMs += idleMs;
    dispatcher.enqueue(8);
    dispatcher.handOut();
    return dispatcher.loads.sort();
  };
  assertEquals(loadsAfter(49, 99), [0, 0, 4, 4]);
  assertEquals(loadsAfter(50, 0), [2, 2, 2, 2]);
  assertEquals(loadsAfter(0, 100), [2, 2, 2, 2]);
  assertEquals(loadsAfter(0, -60_000), [2, 2, 2, 2]);
});

Deno.test("hand_out: listeners prefetch only when no handler is free", () => {
  const dispatcher = new Dispatcher(0, 0);
  dispatcher.listeners = [
    { name: "a", concurrency: 1, prefetch: 3 },
    { name: "b", concurrency: 5, prefetch: 0 },
    { name: "stopping", concurrency: 0, prefetch: 3 },
  ];
  dispatcher.enqueue(6);
  dispatcher.handOut();
  assertEquals(dispatcher.loads, [1, 5, 0]);
  dispatcher.enqueue(10);
  dispatcher.handOut();
  assertEquals(dispatcher.loads, [4, 5, 0]);
});

Deno.test("hand_out: messages are prefetched with a time limit, and as far as a rate limit allows", () => {
  const dispatcher = new Dispatcher(1, 1, 10);
  const first = dispatcher.enqueue(3, { timeoutMs: 100 });
  assertEquals(dispatcher.handOut(), first);
  dispatcher.complete(first);
  dispatcher.enqueue(5);
  dispatcher.limitRate(3, 1000);
  assertEquals(dispatcher.handOut().length, 3);
});

Deno.test("hand_out: a paused queue hands out nothing until it is resumed", () => {
  const dispatcher = new Dispatcher(2, 5);
  const heads = dispatcher.enqueue(3);
  dispatcher.settings = { ...NO_SETTINGS, isPaused: true };
  assertEquals(dispatcher.handOut(), []);
  assertEquals(dispatcher.index.heads.nextDueMs, Infinity);
  dispatcher.settings = NO_SETTINGS;
  assertEquals(dispatcher.handOut(), heads);
});

Deno.test("hand_out: a rate limit is never exceeded, and is nearly reached", async () => {
  const limit = fc.record({
    count: fc.integer({ min: 1, max: 20 }),
    perMs: fc.integer({ min: 10, max: 5000 }),
  });
  const steps = fc.array(fc.tuple(fc.nat(100), fc.nat(5)), { minLength: 40 });
  await fc.assert(
    fc.property(limit, steps, ({ count, perMs }, steps) => {
      const dispatcher = new Dispatcher(2, 100);
      dispatcher.limitRate(count, perMs);
      const timesMs: number[] = [];
      const since = (ms: number) => timesMs.filter((atMs) => atMs > ms).length;
      for (const [percent, messages] of steps) {
        // The clock stops at the queue's timer, as the log does.
        const nowMs = dispatcher.nowMs = Math.min(
          dispatcher.nowMs + Math.floor(perMs * percent / 300),
          dispatcher.index.heads.nextDueMs,
        );
        dispatcher.enqueue(messages);
        const heads = dispatcher.handOut();
        timesMs.push(...heads.map(() => nowMs));
        dispatcher.complete(heads);
        assert(since(nowMs - perMs) <= count);
        if (dispatcher.queue.count("ready") === 0) continue;
        const roundedMs = perMs + Math.ceil(perMs / 100);
        const { nextDueMs } = dispatcher.index.heads;
        assert(nextDueMs > nowMs && nextDueMs < Infinity);
        assert(since(nextDueMs - roundedMs) >= count, "It waits too long");
      }
    }),
    { numRuns: 20 },
  );
});

Deno.test("hand_out: the window of a rate limit stays small", () => {
  const dispatcher = new Dispatcher(1, 1);
  dispatcher.limitRate(1_000_000, 199);
  for (let round = 0; round < 400; round++, dispatcher.nowMs++) {
    dispatcher.enqueue(1);
    dispatcher.complete(dispatcher.handOut());
  }
  assert(dispatcher.queue.state.windowAtMs.length <= 101);
});

Deno.test("hand_out: a queue with a rate limit waits after an election", () => {
  const dispatcher = new Dispatcher(1, 10);
  dispatcher.limitRate(5, 60_000);
  dispatcher.enqueue(1);
  assertEquals(dispatcher.handOut().length, 1);
  dispatcher.term++;
  dispatcher.enqueue(9);
  assertEquals(dispatcher.handOut(), []);
  assertEquals(dispatcher.index.heads.nextDueMs, START_MS + 1000);
  dispatcher.nowMs += 1000;
  assertEquals(dispatcher.handOut().length, 4);
});

Deno.test("hand_out: clocks that are set back stop a limited queue for one period only", () => {
  const dispatcher = new Dispatcher(1, 10);
  dispatcher.limitRate(2, 1000);
  dispatcher.enqueue(4);
  dispatcher.handOut();
  dispatcher.nowMs = 5000;
  assertEquals(dispatcher.handOut(), []);
  assertEquals(dispatcher.index.heads.nextDueMs, 6000);
  dispatcher.nowMs = 6000;
  assertEquals(dispatcher.handOut().length, 2);
});

Deno.test("hand_out: messages that were lost up to three times run together, in their order", () => {
  const dispatcher = new Dispatcher(1, 30);
  const heads = [3, 0, 2, 1, 2, 3].flatMap((losses) =>
    dispatcher.enqueue(5, { losses })
  );
  assertEquals(dispatcher.handOut(), heads);
});

Deno.test("hand_out: before version 14, a message that was lost twice runs alone", () => {
  const dispatcher = new Dispatcher(1, 30);
  dispatcher.clusterVersion = 13;
  const heads = dispatcher.enqueue(30, { losses: 2 });
  assertEquals(dispatcher.handOut(), heads.slice(0, 1));
});

Deno.test("hand_out: half of the listeners run suspects alone, and the others go on", () => {
  const dispatcher = new Dispatcher(5, 10, 10);
  const suspects = dispatcher.enqueue(4, SUSPECT);
  const others = dispatcher.enqueue(9);
  assertEquals(dispatcher.handOut(), [...suspects.slice(0, 2), ...others]);
  assertEquals(dispatcher.loads.sort(), [1, 1, 3, 3, 3]);
  dispatcher.enqueue(100);
  dispatcher.handOut();
  assertEquals(dispatcher.loads.sort(), [1, 1, 20, 20, 20]);
  dispatcher.complete(suspects.slice(0, 1));
  assertEquals(dispatcher.handOut(), suspects.slice(2, 3));
  assert(suspects[2]!.isAlone);
});

Deno.test("hand_out: a suspect doesn't overtake a higher priority", () => {
  const dispatcher = new Dispatcher(1, 1);
  dispatcher.enqueue(1, SUSPECT);
  const urgent = dispatcher.enqueue(1, { priority: 1 });
  assertEquals(dispatcher.handOut(), urgent);
});

Deno.test("hand_out: one of equally busy listeners is emptied for a suspect", () => {
  const dispatcher = new Dispatcher(2, 10);
  dispatcher.enqueue(4);
  dispatcher.handOut();
  const suspects = dispatcher.enqueue(1, SUSPECT);
  for (let round = 0; round < 5; round++) {
    dispatcher.enqueue(1);
    dispatcher.handOut();
  }
  assertEquals(dispatcher.loads, [2, 7]);
  dispatcher.complete(dispatcher.queue.listeners.heldBy("a"));
  assertEquals(dispatcher.handOut(), suspects);
  assert(suspects[0]!.isAlone);
  assertEquals(dispatcher.index.heads.nextDueMs, Infinity);
});

Deno.test("hand_out: a long job lets an early suspect hold the queue up for two seconds only", () => {
  const dispatcher = new Dispatcher(1, 10);
  dispatcher.clusterVersion = 13;
  const long = dispatcher.enqueue(1);
  dispatcher.handOut();
  const waiting = [
    ...dispatcher.enqueue(2, { losses: 2 }),
    ...dispatcher.enqueue(2),
  ];
  assertEquals(dispatcher.handOut(), []);
  assertEquals(dispatcher.index.heads.nextDueMs, START_MS + 2000);
  dispatcher.nowMs += 2000;
  assertEquals(dispatcher.handOut(), waiting);
  assert(!waiting.some(({ isAlone }) => isAlone));

  dispatcher.complete([...long, ...waiting]);
  const suspects = dispatcher.enqueue(2, SUSPECT);
  assertEquals(dispatcher.handOut(), suspects.slice(0, 1));
});

Deno.test("hand_out: after two seconds, a busy listener isolates a suspect that was often lost", () => {
  const dispatcher = new Dispatcher(1, 10);
  dispatcher.enqueue(1);
  const suspects = dispatcher.enqueue(2, { losses: 5000 });
  const others = dispatcher.enqueue(2);
  dispatcher.handOut();
  assertEquals(dispatcher.index.heads.nextDueMs, START_MS + 2000);
  dispatcher.nowMs += 2000;
  for (const suspect of suspects) {
    assertEquals(dispatcher.handOut(), [suspect]);
    assertEquals(dispatcher.handOut(), []);
    dispatcher.complete([suspect]);
  }
  assertEquals(dispatcher.handOut(), others);
});

Deno.test("hand_out: an isolated suspect isn't prefetched", () => {
  const dispatcher = new Dispatcher(1, 2, 5);
  const running = dispatcher.enqueue(2);
  const suspects = dispatcher.enqueue(1, { losses: 4 });
  dispatcher.enqueue(5);
  assertEquals(dispatcher.handOut(), running);
  dispatcher.nowMs += 2000;
  assertEquals(dispatcher.handOut(), []);
  assertEquals(dispatcher.index.heads.nextDueMs, Infinity);
  dispatcher.complete(running.slice(1));
  assertEquals(dispatcher.handOut(), suspects);
});

Deno.test("hand_out: a replica that restarts before each entry makes the same choices", async () => {
  const step = fc.record({
    elapsedMs: fc.constantFrom(0, 20, 70, 1500),
    messages: fc.array(
      fc.record({
        losses: fc.constantFrom(0, 0, 0, 0, 2, 4),
        priority: fc.nat(1),
      }),
      { maxLength: 6 },
    ),
    completions: fc.array(fc.nat(), { maxLength: 6 }),
    concurrency: fc.option(fc.nat(3), { freq: 2 }),
    rate: fc.option(fc.integer({ min: 1, max: 9 }), { freq: 2 }),
  });
  await fc.assert(
    fc.property(fc.array(step, { minLength: 40 }), (steps) => {
      const [steady, restarting] = [
        new Dispatcher(4, 2, 1),
        new Dispatcher(4, 2, 1),
      ];
      for (const [at, step] of steps.entries()) {
        restarting.reload();
        const [expected, actual] = [steady, restarting].map((dispatcher) => {
          const { listeners, queue } = dispatcher;
          const { concurrency, rate } = step;
          dispatcher.nowMs += step.elapsedMs;
          dispatcher.clusterVersion = at < 20 ? 13 : 14;
          for (const fields of step.messages) dispatcher.add(fields);
          for (const choice of step.completions) {
            const running = [...queue.inOrder("running")];
            dispatcher.complete(running.splice(choice % running.length, 1));
          }
          if (concurrency !== null && at % 5 === 0) {
            const listener = { ...listeners[at % 4]!, concurrency };
            dispatcher.listeners = listeners.with(at % 4, listener);
          }
          if (rate !== null && at === 30) dispatcher.limitRate(rate, 100);
          return [dispatcher.handOut(), queue.state];
        });
        assertEquals(actual, expected);
        for (const head of steady.queue.inOrder("running")) {
          if (!head.isAlone) continue;
          const held = [...steady.queue.listeners.heldBy(head.holder)];
          assert(held.every(({ delivery }) => delivery <= head.delivery));
        }
      }
    }),
    { numRuns: 15 },
  );
});

import { assertEquals } from "@std/assert";
import {
  type Figures,
  QueueSamples,
  SPAN_MS,
} from "../../console/queue_samples.ts";

function figures(queue: string, completedTotal: number, ageMs = 0): Figures {
  const enqueuedTotal = 2 * completedTotal;
  return { queue, ageMs, enqueuedTotal, completedTotal, failedTotal: 0 };
}

/** The points after samples at the given seconds. */
function pointsOf(samples: Record<number, Figures[]>) {
  const all = new QueueSamples();
  for (const [second, queues] of Object.entries(samples)) {
    all.add(queues, 1000 * Number(second));
  }
  return all.points;
}

Deno.test("queue samples: the rates of queues add up, and the longest wait counts", () => {
  const points = pointsOf({
    10: [figures("a", 100), figures("b", 7)],
    12: [figures("a", 110, 300), figures("b", 9, 800)],
  });
  assertEquals(points.at(-1), {
    atMs: 12_000,
    enqueued: 12,
    completed: 6,
    failed: 0,
    ageMs: 800,
  });
});

Deno.test("queue samples: a queue that is new, reset or gone doesn't distort the rate", () => {
  const points = pointsOf({
    10: [figures("steady", 0), figures("reset", 900), figures("gone", 900)],
    11: [figures("steady", 5), figures("reset", 1), figures("new", 900)],
    12: [figures("steady", 10), figures("reset", 2), figures("new", 902)],
  });
  assertEquals(points.slice(-2).map(({ completed }) => completed), [5, 8]);
});

Deno.test("queue samples: a long pause leaves a gap, and old points are forgotten", () => {
  const late = 10 + SPAN_MS / 1000;
  const points = pointsOf({
    10: [figures("a", 0, 1)],
    11: [figures("a", 3, 2)],
    [late]: [figures("a", 9000, 3)],
  });
  assertEquals(
    points.map(({ completed, ageMs }) => [completed, ageMs]),
    [[3, 2], [null, null], [null, 3]],
  );
});

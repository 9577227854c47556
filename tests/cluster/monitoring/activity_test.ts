import { assertEquals } from "@std/assert";
import { Logger } from "../../../base/monitoring/log.ts";
import {
  Histogram,
  REQUEST_BOUNDS_S,
} from "../../../base/monitoring/metrics.ts";
import { Activity } from "../../../cluster/monitoring/activity.ts";

Deno.test("activity: a sample has the requests of all APIs since the previous one", () => {
  const activity = new Activity();
  const [fast, slow] = [
    new Histogram(REQUEST_BOUNDS_S),
    new Histogram(REQUEST_BOUNDS_S),
  ];
  slow.observe(60);
  activity.addSample(1000, [slow]);
  for (let count = 0; count < 100; count++) {
    fast.observe(0.0007), slow.observe(0.3);
  }
  activity.addSample(3000, [fast, slow]);
  activity.addSample(4000, [fast, slow]);
  assertEquals(activity.since(0).samples, [
    { timeMs: 3000, requestsPerSecond: 100, medianUs: 1000, slowUs: 495_000 },
    { timeMs: 4000, requestsPerSecond: 0, medianUs: 0, slowUs: 0 },
  ]);
  assertEquals(activity.since(4000).samples.length, 1);
});

Deno.test("activity: it keeps the last events at any log level, without audit lines", () => {
  const activity = new Activity();
  const logger = new Logger({ node: "a", level: "error", now: () => 7 })
    .observedBy((event) => activity.addEvent(event)).with({ group: "g" });
  for (let term = 1; term <= 1000; term++) {
    logger.info("became leader", { term });
  }
  logger.info("audit: add user ann");
  logger.debug("tick");
  const { events } = activity.since(0);
  assertEquals(events.length, 200);
  assertEquals(events.at(-1), {
    timeMs: 7,
    level: "info",
    isElection: false,
    text: "became leader group=g term=1000",
  });
});

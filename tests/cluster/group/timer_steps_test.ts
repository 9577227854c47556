import { assertEquals } from "@std/assert";
import { singleGroup } from "../../service/single.ts";
import { enqueue, transact } from "../../store/requests.ts";
import { runCycle } from "./cycle.ts";

Deno.test("timer steps: the schedules that are due together don't wait for further ticks", () => {
  let wallMs = 1_000_000;
  const group = singleGroup(undefined, undefined, { wallMsOf: () => wallMs });
  const passTwoTicks = () => {
    for (let cycle = 0; cycle < 100; cycle++) {
      if (cycle % 50 === 0) group.tick();
      runCycle(group);
    }
  };
  const message = enqueue("queue:q/");
  const timing = { everyMs: 1000, cron: "", timeZone: "", pileUp: false };
  const schedules = Array.from(
    { length: 1000 },
    (
      _,
      at,
    ) => ({ type: "schedule", name: `${at}`, message, ...timing } as const),
  );
  group.requests.proposeOwn(transact(...schedules));
  passTwoTicks();
  wallMs += timing.everyMs;
  passTwoTicks();
  assertEquals(
    group.store.queues.status(message.queue, wallMs).ready,
    schedules.length,
  );
});

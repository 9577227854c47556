import { assertEquals } from "@std/assert";
import { Balancing } from "../../cluster/balancing.ts";
import { newReplica, singleGroup } from "../service/single.ts";

Deno.test("balancing: the load of a replaced replica counts from zero", () => {
  const main = newReplica(["n1", "n2"]);
  const head = { from: "n2", to: "n1", term: 1 };
  main.receive({ ...head, type: "heartbeat", commit: 0, readRound: 0 });
  main.runCycle();
  let group = singleGroup();
  const writes: number[] = [];
  const balancing = new Balancing({
    host: "n1",
    main,
    groups: () => [{ group, disk: { rows: { usedBytes: 0 } } }],
    readsOf: () => 0,
    tickMs: 25,
    locations: () => [],
    isUp: () => true,
    votesIn: () => true,
    isDiskFull: () => false,
    send(message) {
      if (message.type !== "load") return;
      writes.push(...message.groups.map((one) => one.writes));
    },
    change() {},
  });
  for (
    const step of [
      () => {},
      () => group.commandsApplied += 100,
      () => group = singleGroup(),
    ]
  ) {
    step();
    for (let ms = 0; ms < 1000; ms += 25) balancing.tick();
  }
  assertEquals(writes, [0, 100, 0]);
});

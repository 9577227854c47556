import { assertEquals } from "@std/assert";
import { Balancing } from "../../cluster/balancing.ts";
import type { NodeHost } from "../../cluster/host.ts";
import { Redundancy } from "../../cluster/placement/redundancy.ts";
import type { Message } from "../../replicate/message.ts";
import { newReplica, singleGroup } from "../service/single.ts";
import { runCycle } from "./group/cycle.ts";

Deno.test("balancing: the load of a replaced replica counts from zero", () => {
  const main = newReplica(["n1", "n2"]);
  const head = { from: "n2", to: "n1", term: 1 };
  main.receive({ ...head, type: "heartbeat", commit: 0, readRound: 0 });
  runCycle(main);
  let group = singleGroup();
  const writes: number[] = [];
  const isUp = () => true;
  const host = {
    group: main,
    settings: { tickMs: 25 },
    writeRefusal: null,
    addresses: { isUp },
    redundancy: new Redundancy({
      host: "n1",
      configuration: () => main.core.configuration,
      catalogue: () => main.store.catalogue,
      isUp,
      votesIn: () => true,
    }),
    replicas: {
      get all() {
        return [{ group, disk: { rows: { usedBytes: 0 } } }];
      },
      readsOf: () => 0,
    },
    peers: {
      send(_to: string, _group: string, message: Message) {
        if (message.type !== "load") return;
        writes.push(...message.groups.map((one) => one.writes));
      },
    },
  };
  const balancing = new Balancing(host as unknown as NodeHost);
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

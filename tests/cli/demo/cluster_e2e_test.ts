/** The demo can start its private cluster on a slow machine. */

import { assertEquals } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { DemoCluster } from "../../../cli/demo/cluster.ts";
import { CLUSTER_NEEDS, needs } from "../../harness/needs.ts";
import { freeAddresses } from "../../harness/ports.ts";

/** Longer than the default timeout of `connect`. */
const LATE_MS = 6000;

needs(
  CLUSTER_NEEDS,
  "demo: the demo waits for a new node that responds late",
  async () => {
    const cluster = new DemoCluster(60_000), { launcher } = cluster;
    await using _ = { [Symbol.asyncDispose]: () => cluster.close() };
    const restart = launcher.restart.bind(launcher);
    let started = 0, thawed = Promise.resolve();
    launcher.restart = async (id) => {
      await restart(id);
      if (++started < 3) return;
      const first = launcher.node("node1");
      first.kill("SIGSTOP");
      thawed = delay(LATE_MS).then(() => first.kill("SIGCONT"));
    };
    await cluster.start(freeAddresses(3)).finally(() => thawed);
    assertEquals((await cluster.agreed()).length, 3);
  },
);

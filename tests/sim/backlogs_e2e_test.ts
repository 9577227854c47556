import { assertEquals } from "@std/assert";
import { needs } from "../harness/needs.ts";
import { commandFor, runSeed } from "./run.ts";

needs(
  ["read", "write"],
  "sim: keys expire and leases end in tiny batches, while shards split and crash",
  async () => {
    const changes = {
      safetyMs: 6000,
      clients: 3,
      watches: 1,
      hasSplits: true,
      isQuiet: true,
      only: ["crash", "transfer"],
    } as const;
    let missing = ["leases ending", "writes held", "writes postponed"];
    // Every fourth seed has such batches. The seeds 51 and 55 are known to have all three events.
    for (let seed = 51; missing.length > 0 && seed < 200; seed += 4) {
      const { error, counts } = await runSeed(seed, changes);
      assertEquals(
        error,
        null,
        `${error?.stack}\nagain: ${commandFor(seed, changes)}`,
      );
      missing = missing.filter((what) => !counts.has(`splits: ${what}`));
    }
    assertEquals(missing, []);
  },
);

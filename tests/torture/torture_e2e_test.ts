/** Short runs of the subcommands of `deno task torture`. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { clusterTest } from "../harness/cluster.ts";
import { CLUSTER_NEEDS, needs } from "../harness/needs.ts";
import { outcomeOf, outputOf } from "../harness/outcome.ts";
import { SEED } from "../harness/seed.ts";
import { Random } from "../sim/random.ts";
import { Deck, type FaultKind, FAULTS } from "./nemesis.ts";
import { tortureQueue } from "./queue.ts";
import { tortureTransactions } from "./transactions.ts";
import { runRound } from "./round.ts";

/** Faults that take too long for a short round. */
const SLOW: readonly FaultKind[] = [...FAULTS.data, "kill client"];

needs(
  CLUSTER_NEEDS,
  "torture: a short round with real processes",
  async () => {
    const seed = SEED;
    await using stack = new AsyncDisposableStack();
    const result = await runRound({
      round: 0,
      nodes: 3,
      zones: ["a", "b", "c"],
      databases: ["default"],
      settings: { catchUpEntries: 50 },
      storage: "directories",
      shortSessions: false,
      loadMs: 6000,
      seed,
      random: new Random(seed),
      deck: new Deck(new Random(seed, "deck")),
      isSelected: (kind) => !SLOW.includes(kind),
      required: ["lose zone"],
      onRecord: () => {},
      stack,
      signal: new AbortController().signal,
    });
    const { violations, counts } = result;
    const text = violations.map(({ check, text, details }) =>
      [`${check}: ${text}`, ...details].join("\n  ")
    );
    if (violations.length > 0) {
      throw new Error([`seed ${seed}`, ...text, result.output].join("\n"));
    }
    assert(counts.ok > 0 && result.faults.length > 0, `seed ${seed}`);
  },
);

clusterTest(
  "torture: queues, transactions and indexes stay right when leaders and clients are killed",
  {},
  async (cluster) => {
    await tortureQueue(cluster, {
      seconds: 1,
      listeners: 2,
      splits: 0,
      rate: 20,
      seed: 1,
    });
    await tortureTransactions(cluster, {
      changes: 600,
      clients: 2,
      kills: 1,
      splits: 0,
      seed: 1,
    });
  },
);

// In a process of its own, because the bugs that this test looks for end processes.
needs(
  CLUSTER_NEEDS,
  "soak: no node fails when clients break TLS connections",
  async () => {
    await outputOf([
      ...["run", "-q", "--lock", "--frozen", "--no-prompt", "-P=test"],
      ...["tests/torture/tls.ts", "--seconds", "10"],
    ]);
  },
);

needs(
  CLUSTER_NEEDS,
  "torture: a task fails if it lacks a program for its faults",
  async () => {
    const cases = {
      "main.ts": /Cannot inject "full disk"[^]*Cannot inject "power loss"/,
      "files.ts": /Cannot make the files of etcd/,
      "kubernetes.ts": /Cannot run Kubernetes/,
    };
    // Without --allow-run, every program counts as missing.
    const permissions = ["-RES", "--allow-write=.tmp"];
    for (const [file, message] of Object.entries(cases)) {
      const { code, stderr } = await outcomeOf([
        ...["run", "-q", "--lock", "--frozen", "--no-prompt", ...permissions],
        `tests/torture/${file}`,
      ]);
      assertEquals(code, 1, stderr);
      assertMatch(stderr, message);
    }
  },
);

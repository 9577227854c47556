import { assertEquals } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import {
  LogRetention,
  type RetainedLog,
} from "../../../cluster/group/log_retention.ts";

Deno.test("log retention: keeps the log from the oldest snapshot whose member has not caught up", () => {
  const retention = new LogRetention();
  const matches = new Map([["b", 40], ["c", 40]]);
  const limit = (target: number, tick = 1) =>
    retention.limit(target, {
      matchOf: (member) => matches.get(member),
      tick,
    });
  assertEquals(limit(200), 200);
  retention.hold("b", { index: 100, tick: 1 });
  retention.hold("c", { index: 150, tick: 1 });
  assertEquals(limit(200), 100);
  assertEquals(limit(90), 90, "never drops more than the target");
  matches.set("b", 160);
  assertEquals(limit(200), 100, "b installed the snapshot but still lags");
  matches.set("b", 200);
  assertEquals(limit(200), 150);
  assertEquals(limit(300), 150, "b caught up once, which is enough");
  matches.delete("c");
  assertEquals(limit(300), 300, "c is no longer a member");
});

Deno.test("log retention: gives up on a member after a while, and on all of them when cleared", () => {
  const retention = new LogRetention();
  const limit = (tick: number) =>
    retention.limit(200, { matchOf: () => 40, tick });
  retention.hold("b", { index: 100, tick: 10 });
  assertEquals([limit(11), limit(1210), limit(1211)], [100, 100, 200]);
  retention.hold("b", { index: 100, tick: 10 });
  retention.hold("b", { index: 120, tick: 20 });
  assertEquals(limit(21), 120, "a newer snapshot replaces the older one");
  retention.clear();
  assertEquals(limit(21), 200);
});

Deno.test("log retention: the time limit doesn't run while the snapshot is under way", () => {
  const retention = new LogRetention();
  retention.hold("slow", { index: 50, tick: 0 });
  retention.hold("failed", { index: 45, tick: 0 });
  retention.prolong((member) => member === "slow", 100_000);
  assertEquals(retention.limit(200, { matchOf: () => 40, tick: 100_001 }), 50);
  assertEquals(retention.limit(200, { matchOf: () => 40, tick: 200_000 }), 200);
});

Deno.test("log retention: a large replica keeps more entries for a member that restarts", () => {
  const appliedIndex = 100_000;
  const entryBytes = 1024;
  const keptEntries = (replicaBytes: number, match: number) => {
    const disk: RetainedLog = {
      firstIndex: 1,
      logBytes: appliedIndex * entryBytes,
      storeState: { appliedIndex },
      rows: { bytes: replicaBytes },
      outdatedIndex: () => 0,
      beforeNewest: ({ entriesMax, bytesMax }) =>
        appliedIndex - Math.min(entriesMax, bytesMax / entryBytes),
    };
    const member = { match, isActive: false, state: "probe" } as const;
    return appliedIndex - new LogRetention().target(disk, {
      progress: new Map([["b", member]]),
      entriesMax: 5000,
      isTight: false,
      tick: 1,
    });
  };
  const all = LIMITS.catchUpBytesMax / entryBytes;
  assertEquals(keptEntries(2 ** 30, 50_000), all);
  assertEquals(keptEntries(2 ** 30, appliedIndex), 5000, "no member lags");
  assertEquals(keptEntries(2 ** 20, 50_000), 5000, "a snapshot is cheap");
});

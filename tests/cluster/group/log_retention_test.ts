import { assertEquals } from "@std/assert";
import { LIMITS, MIB } from "../../../base/limits.ts";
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
  retention.claim("b", { index: 100, tick: 1 });
  retention.claim("c", { index: 150, tick: 1 });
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

Deno.test("log retention: gives up on a member after a while", () => {
  const retention = new LogRetention();
  const limit = (tick: number) =>
    retention.limit(200, { matchOf: () => 40, tick });
  retention.claim("b", { index: 100, tick: 10 });
  assertEquals([limit(11), limit(1210), limit(1211)], [100, 100, 200]);
  retention.claim("b", { index: 100, tick: 10 });
  retention.claim("b", { index: 120, tick: 20 });
  assertEquals(limit(21), 120, "a newer snapshot replaces the older one");
});

Deno.test("log retention: a follower keeps entries while it is asked to", () => {
  const retention = new LogRetention();
  const limit = (tick: number) => retention.limit(200, { matchOf: null, tick });
  retention.claim("b", { index: 50, tick: 0 });
  retention.claim("b", { index: 50, tick: 200 });
  assertEquals([limit(500), limit(501)], [50, 200]);
});

Deno.test("log retention: the time limit doesn't run while the member catches up", () => {
  const retention = new LogRetention();
  const limit = (match: number, tick: number) =>
    retention.limit(900, { matchOf: () => match, tick });
  retention.claim("b", { index: 100, tick: 0 });
  assertEquals([limit(200, 1000), limit(300, 2000)], [100, 100]);
  assertEquals(limit(300, 4000), 900);
});

const ENTRY_BYTES = 1024;

/** How many of its applied entries a leader keeps, whose only follower has the first `match`. */
function keptEntries(
  retention: LogRetention,
  { entries, replicaBytes, match, keptAfter = Infinity, isTight = false }: {
    entries: number;
    replicaBytes: number;
    match: number;
    keptAfter?: number;
    isTight?: boolean;
  },
): number {
  const before = (bytes: number) => Math.max(0, entries - bytes / ENTRY_BYTES);
  const disk: RetainedLog = {
    firstIndex: 1,
    logBytes: entries * ENTRY_BYTES,
    storeState: { appliedIndex: entries },
    rows: { file: { bytes: replicaBytes } },
    outdatedIndex: before,
    beforeNewest: ({ entriesMax, bytesMax }) =>
      Math.max(entries - entriesMax, before(bytesMax)),
  };
  const member = { match, isActive: false, state: "probe" } as const;
  return entries - retention.target(disk, {
    progress: new Map([["b", member]]),
    entriesMax: 5000,
    keptAfter,
    isTight,
    tick: 1,
  });
}

Deno.test("log retention: a large replica keeps more entries for a member that restarts", () => {
  const entries = 100_000;
  const kept = (replicaBytes: number, match: number) =>
    keptEntries(new LogRetention(), { entries, replicaBytes, match });
  assertEquals(kept(2 ** 30, 50_000), LIMITS.catchUpBytesMax / ENTRY_BYTES);
  assertEquals(kept(2 ** 30, entries), 5000, "no member lags");
  assertEquals(kept(2 ** 20, 50_000), 5000, "a snapshot is cheap");
});

Deno.test("log retention: during a snapshot or a split, the log may get as large as the replica", () => {
  const entries = 2 * LIMITS.logBytesMax / ENTRY_BYTES;
  for (const times of [1, 3]) {
    const log = { entries, replicaBytes: times * LIMITS.logBytesMax };
    const sending = new LogRetention();
    sending.claim("b", { index: 0, tick: 1 });
    const kept = [
      keptEntries(sending, { ...log, match: 0 }),
      keptEntries(new LogRetention(), { ...log, match: entries, keptAfter: 0 }),
    ];
    const fits = times === 3;
    assertEquals(kept.map((count) => count === entries), [fits, fits]);
  }
});

Deno.test("log retention: a nearly full disk keeps up to 16 MiB for a snapshot", () => {
  const retention = new LogRetention();
  const keptMib = (writtenMib: number) => {
    const entries = writtenMib * MIB / ENTRY_BYTES;
    const log = { entries, replicaBytes: 100 * MIB, match: 0, isTight: true };
    return keptEntries(retention, log) * ENTRY_BYTES / MIB;
  };
  assertEquals(keptMib(40), 1);
  retention.claim("b", { index: 0, tick: 1 });
  assertEquals([keptMib(10), keptMib(40)], [10, 16]);
});

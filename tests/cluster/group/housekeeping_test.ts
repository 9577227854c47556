import { assertEquals } from "@std/assert";
import { DiskRoom } from "../../../cluster/disk/room.ts";
import { ALL_ROWS } from "../../../cluster/group/compaction.ts";
import { Housekeeping } from "../../../cluster/group/housekeeping.ts";
import { LIMITS } from "../../../base/limits.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import { observe } from "../../costs/counters.ts";
import { defaultSettings } from "../../harness/settings.ts";
import { singleGroup } from "../../service/single.ts";
import { StoredKeys } from "../disk/stored_keys.ts";
import { TestClock, testOutputs } from "./outputs.ts";

/** The test changes the clocks and the disk through `node`. */
function housekeepingOf({ disk, store }: StoredKeys) {
  const node = { ticks: 0, wallMs: 0, timeMs: 0, isDiskFull: false };
  const housekeeping = new Housekeeping({
    member: "n1",
    settings: defaultSettings(),
    core: singleGroup().core,
    store: () => store,
    disk,
    clock: node,
    logClock: node,
    jobs: { run() {} },
    outputs: {
      ...testOutputs(new TestClock(), simpleConfiguration(["n1"])),
      diskRoom: () =>
        node.isDiskFull ? new DiskRoom("full", Infinity) : DiskRoom.AMPLE,
    },
    hasBytesQuota: () => false,
    isQuotaTight: () => false,
    step() {},
  });
  return { node, housekeeping };
}

Deno.test("housekeeping: merges in spare time begin after a period with few writes", () => {
  using keys = new StoredKeys();
  const { node, housekeeping } = housekeepingOf(keys);
  const mergesAfter = ({ ticks, rows }: { ticks: number; rows: number }) => {
    const begun: string[] = [];
    const { merges } = keys.store;
    using _spare = observe(merges, "consolidate", () => begun.push("spare"));
    using _full = observe(merges, "reclaim", () => begun.push("full"));
    keys.add(rows, { keyBytes: 16 });
    keys.disk.saveStoreState(keys.store.state);
    node.ticks += ticks;
    housekeeping.merge();
    return begun;
  };
  assertEquals(mergesAfter({ ticks: 20, rows: 1000 }), []);
  assertEquals(mergesAfter({ ticks: 19, rows: 10 }), []);
  assertEquals(mergesAfter({ ticks: 1, rows: 0 }), ["spare"]);
  assertEquals(mergesAfter({ ticks: 1, rows: 0 }), []);
  node.isDiskFull = true;
  assertEquals(mergesAfter({ ticks: 20, rows: 0 }), ["full"]);
});

Deno.test("housekeeping: a full backup keeps the timeline, unless it stalls or the disk is full", () => {
  using keys = new StoredKeys();
  const { node, housekeeping } = housekeepingOf(keys);
  const isPruned = () => {
    let calls = 0;
    using _spy = observe(keys.disk.rows, "pruneTimeline", () => calls++);
    housekeeping.removeRows();
    return calls > 0;
  };
  housekeeping.rowRemoval.pin(1, node.timeMs);
  assertEquals(isPruned(), true, "an ordinary read");
  housekeeping.rowRemoval.pin(ALL_ROWS, node.timeMs);
  assertEquals(isPruned(), false, "a backup");
  node.isDiskFull = true;
  assertEquals(isPruned(), true, "a full disk");
  node.isDiskFull = false;
  node.timeMs += LIMITS.pinnedHistoryMsMax;
  assertEquals(isPruned(), true, "a stalled backup");
});

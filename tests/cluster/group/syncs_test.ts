import { assertEquals } from "@std/assert";
import { MIB } from "../../../base/limits.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { Journal } from "../../../cluster/disk/journal.ts";
import { ReplicaStorage } from "../../../cluster/disk/replica_storage.ts";
import { Syncs } from "../../../cluster/group/syncs.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import { SegmentsInMemory } from "../disk/segments_in_memory.ts";

function open(segments: SegmentsInMemory): ReplicaStorage {
  const path = ":memory:";
  const journal = allSteps(Journal.load({ path, segments }));
  return new ReplicaStorage({
    path,
    journal,
    bootstrap: simpleConfiguration(["a", "b"]),
  });
}

Deno.test("syncs: a crash between two frames leaves no entry without its term, and no commit index without its entry", () => {
  const segments = new SegmentsInMemory();
  const disk = open(segments);
  const crashes: SegmentsInMemory[] = [];
  const segment = segments.open(1);
  const write = segment.write.bind(segment);
  segment.write = (at, bytes) => {
    crashes.push(segments.copy());
    write(at, bytes);
  };
  const syncs = new Syncs({
    core: { term: 2 },
    disk,
    clock: { ticks: 0 },
    thriftySends: { flush() {} },
    outputs: { wake() {} },
    send() {},
    step() {},
  });
  // Each of these entries ends a frame.
  const data = new Uint8Array(2 * MIB);
  syncs.write({
    type: "persist",
    entries: [1, 2].map((index) => ({ index, term: 2, type: "batch", data })),
    truncateFrom: null,
    hardState: { term: 2, vote: null, commit: 2 },
  });
  syncs.begin();
  const states = [...crashes, segments.copy()].map(open)
    .filter(({ lastIndex }) => lastIndex > 0)
    .map(({ lastIndex, hardState: { term, commit } }) => ({
      lastIndex,
      term,
      commit,
    }));
  assertEquals(states, [
    { lastIndex: 1, term: 2, commit: 0 },
    { lastIndex: 2, term: 2, commit: 0 },
    { lastIndex: 2, term: 2, commit: 2 },
  ]);
});

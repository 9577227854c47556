import { assertEquals, assertLess } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import type {
  Range,
  RevertResponse,
} from "../../../proto/generated/kvstore.ts";
import {
  HISTORY,
  locateSteps,
  timesIn,
} from "../../../service/grpc/history.ts";
import type { HandlerOptions } from "../../../service/server/callers.ts";
import type { Context } from "../../../service/server/contexts.ts";
import { EMPTY_STATE } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import { ALL, put } from "../../store/requests.ts";
import { startSingle } from "../single.ts";

Deno.test("history: the times of many versions take few searches, and a gap has no time", () => {
  const rows = new SqliteRows({ path: ":memory:" });
  const gap = 300, entries = 700;
  // Each entry makes two revisions, and has its index as its time.
  for (let index = 1; index <= entries; index++) {
    const point = { appliedIndex: index, revision: 2 * index };
    if (index === gap) rows.endBlocks();
    else rows.endEntry({ ...EMPTY_STATE, ...point, wallTimeMs: index });
  }
  let searches = 0;
  const timeOf = timesIn({
    search: (isReached) => (searches++, rows.searchTimeline(isReached)),
  });
  for (let revision = 2 * entries; revision > 0; revision--) {
    const index = Math.ceil(revision / 2);
    const isKnown = index !== gap && index !== gap + 1;
    assertEquals(timeOf(revision), isKnown ? index : 0);
  }
  assertLess(searches, 20);
  assertEquals([timeOf(1000), timeOf(1002), timeOf(9999)], [500, 501, 0]);
  rows.close();
});

/**
 * Locates times in a shard of a database that was created at the time 1000. Each entry has an
 * index, a revision and a time. The last entry is the state, and the present is the time 900,000.
 */
function locateIn(
  entries: number[][],
  { times, compactRevision = 0 }: { times: number[]; compactRevision?: number },
) {
  const rows = new SqliteRows({ path: ":memory:" });
  using _ = { [Symbol.dispose]: () => rows.close() };
  let state = EMPTY_STATE;
  for (const [appliedIndex = 0, revision = 0, wallTimeMs = 0] of entries) {
    if (appliedIndex !== state.appliedIndex + 1) rows.endBlocks();
    state = { ...state, appliedIndex, revision, wallTimeMs, compactRevision };
    rows.endEntry(state);
  }
  const timeline = {
    state,
    logTimeMs: 0,
    wallMs: 900_000,
    isClockHeld: false,
    search: rows.searchTimeline.bind(rows),
  };
  return times.map((timeMs) => {
    try {
      const query = { timeMs, database: "a", createdAtMs: 1000 };
      return allSteps(locateSteps(timeline, query)).revision;
    } catch (error) {
      if (error instanceof DkvError) return error.code;
      throw error;
    }
  });
}

Deno.test("history: a shard is empty from the creation of its database until its first time", () => {
  const GONE = "REVISION_COMPACTED", times = [999, 1000, 4999, 5000];
  const elected = [1, 1, 0], written = [[2, 2, 5000], [3, 3, 6000]];
  assertEquals(locateIn([elected], { times }), [GONE, 1, 1, 1]);
  assertEquals(locateIn([elected], { times: [9e9] }), ["REVISION_FUTURE"]);
  assertEquals(locateIn([elected, ...written], { times }), [GONE, 1, 1, 2]);
  assertEquals(locateIn([[7, 1, 5000]], { times }), [GONE, 1, 1, 1]);
  // The missing entries may have had writes.
  assertEquals(locateIn([[7, 4, 5000]], { times }), [GONE, GONE, GONE, 4]);
  assertEquals(locateIn([elected, ...written], { times, compactRevision: 2 }), [
    GONE,
    GONE,
    GONE,
    2,
  ]);
});

/**
 * A store whose keys have had the `changes` since a revision, and then the `later` writes. All
 * calls of `revert` have one write id, so each call after the first is a retry.
 */
async function toRevert(
  writes: Record<"before" | "changes" | "later", Request[]>,
) {
  const { group, service } = startSingle();
  const options = { caller: TRUSTED, timeoutMs: null };
  const writeAll = async (requests: Request[]) => {
    for (const request of requests) {
      await service.write(request, options);
    }
    return group.store.revision;
  };
  const fromRevision = await writeAll(writes.before);
  const toRevision = await writeAll(writes.changes);
  await writeAll(writes.later);
  const writeId = { client: "c", sequence: 1, doneBelow: 1, since: 0 };
  return async (range: Range) => {
    const { reverted, deleted, conflicts, next } = await HISTORY.Revert(
      { range, fromRevision, toRevision, keys: [] },
      { service } as Context,
      { ...options, writeId } as HandlerOptions,
    ) as RevertResponse;
    return { reverted, deleted, conflicts, next };
  };
}

// In production, a retry finds another page after a TTL has ended, or after later writes. These
// tests get another page by passing another range.
Deno.test("history: the retry of a revert reports a conflict although its page has lost a key", async () => {
  const revert = await toRevert({
    before: [put("a", "old"), put("c", "old")],
    changes: [put("a", "bad"), put("b", "bad"), put("c", "bad")],
    later: [put("c", "later")],
  });
  const expected = { reverted: 2, deleted: 1, conflicts: 1, next: "" };
  assertEquals(await revert(ALL), expected);
  assertEquals(await revert({ ...ALL, start: "b" }), expected);
});

Deno.test("history: the retry of a revert goes on where the stored write has ended", async () => {
  const keys = ["a", "b", "c", "d"];
  const revert = await toRevert({
    before: keys.map((key) => put(key, "old")),
    changes: keys.map((key) => put(key, "bad")),
    later: [],
  });
  const counts = { reverted: 2, deleted: 0, conflicts: 0 };
  assertEquals(await revert({ ...ALL, end: "c" }), { ...counts, next: "" });
  assertEquals(await revert(ALL), { ...counts, next: "c" });
});

Deno.test("history: the retry of a revert skips no key if its page has lost one and gained another", async () => {
  const keys = ["a", "b", "c", "d"];
  const revert = await toRevert({
    before: keys.map((key) => put(key, "old")),
    changes: keys.map((key) => put(key, "bad")),
    later: [],
  });
  const counts = { reverted: 2, deleted: 0, conflicts: 0 };
  assertEquals(await revert({ ...ALL, end: "c" }), { ...counts, next: "" });
  for (const end of ["d", ALL.end]) {
    assertEquals(await revert({ start: "b", end }), { ...counts, next: "c" });
  }
});

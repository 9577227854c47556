import { assertEquals, assertLess } from "@std/assert";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import type {
  Range,
  RevertResponse,
} from "../../../proto/generated/kvstore.ts";
import { HISTORY, timesIn } from "../../../service/grpc/history.ts";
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

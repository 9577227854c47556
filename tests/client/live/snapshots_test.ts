import {
  assert,
  assertEquals,
  assertRejects,
  assertStrictEquals,
  fail,
} from "@std/assert";
import {
  SharedShardKey,
  SharedSnapshot,
  Snapshots,
} from "../../../client/live/snapshots.ts";
import type { SnapshotResult } from "../../../client/operations/transact.ts";

function state(storeRevision: number, hiddenUntilMs?: number): SnapshotResult {
  const result = {
    revision: undefined,
    storeRevision,
    succeeded: true,
    results: [],
  };
  return hiddenUntilMs === undefined ? result : { ...result, hiddenUntilMs };
}

const measured = (answer: string, bytes = 1) => ({
  answer,
  bytes,
  hasTtl: false,
});
const sending = (answer: string, bytes = 1) => () =>
  Promise.resolve(measured(answer, bytes));
const never = () => fail("The request was sent");

Deno.test("SharedSnapshot: equal reads are sent once, also while the first is on its way", async () => {
  const snapshot = new SharedSnapshot(state(7));
  const first = snapshot.answer("a", sending("one"));
  assert(snapshot.has("a") && !snapshot.has("b"));
  const all = await Promise.all([
    first,
    snapshot.answer("a", never),
    snapshot.answer("b", sending("two")),
  ]);
  assertEquals(all.map(({ answer }) => answer), ["one", "one", "two"]);
  assertEquals((await snapshot.answer("a", never)).answer, "one");
});

Deno.test("SharedSnapshot: an error reaches only its sender, and one waiting run sends the read again", async () => {
  const snapshot = new SharedSnapshot(state(7));
  const failed = snapshot.answer(
    "a",
    () => Promise.reject(new Error("aborted")),
  );
  const waiting = [
    snapshot.answer("a", sending("again")),
    snapshot.answer("a", never),
  ];
  await assertRejects(() => failed, Error, "aborted");
  assertEquals((await Promise.all(waiting)).map(({ answer }) => answer), [
    "again",
    "again",
  ]);
});

Deno.test("SharedSnapshot: an answer beyond 8 MiB serves only the runs that wait for it", async () => {
  const snapshot = new SharedSnapshot(state(7)), bytes = 5 * 1024 * 1024;
  await snapshot.answer("a", sending("fits", bytes));
  const sent = snapshot.answer("b", sending("large", bytes));
  assertEquals((await snapshot.answer("b", never)).answer, "large");
  await sent;
  assertEquals([snapshot.has("a"), snapshot.has("b")], [true, false]);
});

Deno.test("SharedShardKey: runs share a snapshot only at the same revision and the same expiries", async () => {
  const states = [state(7), state(8), state(7, 1000), state(7, 2000)];
  for (const before of states) {
    for (const after of states) {
      const shared = new SharedShardKey();
      await shared.open(before).answer("a", sending("old"));
      const snapshot = shared.open({ ...after });
      assertEquals(snapshot.chosen, after);
      const { answer } = await snapshot.answer("a", sending("new"));
      assertEquals(answer, before === after ? "old" : "new");
    }
  }
});

Deno.test("SharedShardKey: a run joins only a snapshot that has its revision", async () => {
  const shared = new SharedShardKey(), seven = shared.open(state(7));
  assertStrictEquals(await shared.join(6, never), seven);
  assertStrictEquals(await shared.join(7, never), seven);
  const joined = await shared.join(
    8,
    () => Promise.resolve(shared.open(state(9))),
  );
  assertEquals(joined.chosen.storeRevision, 9);
});

Deno.test("SharedShardKey: a run waits for an expected snapshot, and opens its own if that is too old or fails", async () => {
  for (const [expected, revision] of [[8, 8], [7, 9], [null, 9]] as const) {
    const shared = new SharedShardKey();
    const response = Promise.withResolvers<SnapshotResult>();
    shared.expect(response.promise.then((chosen) => shared.open(chosen)));
    const joined = shared.join(8, () => Promise.resolve(shared.open(state(9))));
    if (expected === null) response.reject(new Error("timeout"));
    else response.resolve(state(expected));
    assertEquals((await joined).chosen.storeRevision, revision);
  }
});

Deno.test("Snapshots: each shard key has its own snapshots, until its last user leaves", () => {
  const snapshots = new Snapshots();
  const first = snapshots.enter(1), second = snapshots.enter(1);
  assert(snapshots.enter(2).shared !== first.shared);
  first.leave();
  const third = snapshots.enter(1);
  assertStrictEquals(third.shared, first.shared);
  second.leave();
  third.leave();
  assert(snapshots.enter(1).shared !== first.shared);
});

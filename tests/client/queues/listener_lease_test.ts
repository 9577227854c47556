import { assertEquals } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import type { Owner } from "../../../client/databases/shard_owner.ts";
import { ListenerLease } from "../../../client/queues/listener_lease.ts";
import { JUMP_CHECK_MS } from "../../../client/transport/elapsed_time.ts";
import { FakeTime } from "../fake_time.ts";

Deno.test("listener lease: after a jump of the wall clock, no job starts until the store has answered", async () => {
  using time = new FakeTime();
  let answer = Promise.withResolvers<{ error: null }>();
  const endpoint = { call: () => answer.promise, connection: { flush() {} } };
  const owner = {
    endpoints: { all: [endpoint], connections: { dependents: new Set() } },
    retry: (attempt: (endpoint: unknown) => unknown) => attempt(endpoint),
  };
  const events: string[] = [];
  const lease = new ListenerLease(owner as unknown as Owner, {
    id: 1n,
    leaseTtlMs: 10_000,
    since: 0,
    onRenewed: () => events.push("renewed"),
    onDoubt: () => events.push("doubt"),
    onLost: () => events.push("lost"),
  });
  const state = () => [lease.allowsStart(performance.now()), ...events];
  time.jump(60_000);
  assertEquals(state(), [false]);
  await time.advance(JUMP_CHECK_MS);
  assertEquals(state(), [false]);
  answer.resolve({ error: null });
  await time.advance(0);
  assertEquals(state(), [true, "renewed"]);

  answer = Promise.withResolvers();
  time.jump(60_000);
  await time.advance(JUMP_CHECK_MS);
  answer.reject(new DkvError("LEASE_NOT_FOUND", "ended"));
  await time.advance(0);
  assertEquals([state(), time.timers], [[false, "renewed", "lost"], 0]);
});

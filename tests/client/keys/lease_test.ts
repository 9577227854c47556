import { assertEquals, assertLess, assertRejects } from "@std/assert";
import { DkvError, OutcomeUnknownError } from "../../../base/errors.ts";
import type { KeyValue } from "../../../client/key_value.ts";
import { Prefix } from "../../../client/calls/prefix.ts";
import { type Contest, win } from "../../../client/recipes/candidate.ts";
import { Lease } from "../../../client/keys/lease.ts";
import { JUMP_CHECK_MS } from "../../../client/transport/elapsed_time.ts";
import { FakeTime } from "../fake_time.ts";

/** A lease whose calls of `revoke` have these outcomes, one after the other; null is success. */
function leaseOf(
  outcomes: (DkvError | null)[],
  { ttlMs = 10_000 } = {},
): Lease {
  return new Lease(
    {
      keepAlive: () => Promise.reject(new DkvError("UNREACHABLE", "away")),
      sendSpare: () => Promise.resolve(false),
      revoke: () => {
        const outcome = outcomes.shift();
        if (outcome === undefined) throw new Error("unexpected revoke");
        return outcome === null ? Promise.resolve() : Promise.reject(outcome);
      },
    },
    { id: 1n, ttlMs, sentMs: performance.now() },
    { dependents: new Set() },
  );
}

Deno.test("lease: a failed revoke can be repeated", async () => {
  const outcomes = [new DkvError("UNREACHABLE", "away"), null];
  const lease = leaseOf(outcomes);
  await assertRejects(() => lease.revoke(), DkvError, "away");
  await lease.revoke();
  await lease.revoke();
  assertEquals(outcomes, []);
});

Deno.test("lease: revoke succeeds if the lease has already expired", async () => {
  const outcomes = [new DkvError("LEASE_NOT_FOUND", "ended")];
  const lease = leaseOf(outcomes);
  await lease.revoke();
  await lease.revoke();
  assertEquals(outcomes, []);
});

Deno.test("lease: a lock that is cut off is lost after its TTL", async () => {
  using time = new FakeTime();
  const lease = leaseOf([], { ttlMs: 3000 });
  const held = { isHeld: true, key: new Uint8Array(1), revision: 2 };
  await win(
    {
      name: "q",
      prefix: new Prefix(""),
      candidates: {} as KeyValue,
      leases: {
        open: () => Promise.resolve(lease),
        revoke: () => lease.revoke(),
      },
      lock: () => Promise.resolve(held as Awaited<ReturnType<Contest["lock"]>>),
    },
    {},
  );
  await time.advance(3000);
  assertEquals(lease.signal.reason?.code, "LEASE_NOT_FOUND");
});

for (const code of ["LEASE_NOT_FOUND", "PERMISSION_DENIED"] as const) {
  Deno.test(`lease: a plain lease outlasts an outage, and ends with ${code}`, async () => {
    using time = new FakeTime();
    let error = new DkvError("UNREACHABLE", "away");
    const lease = new Lease(
      {
        keepAlive: () => Promise.reject(error),
        sendSpare: () => Promise.resolve(false),
        revoke: () => Promise.resolve(),
      },
      { id: 1n, ttlMs: 3000, sentMs: 0 },
      { dependents: new Set() },
    );
    await time.advance(30_000);
    assertEquals(lease.signal.aborted, false);
    error = new DkvError(code, "refused");
    await time.advance(1000);
    assertEquals(lease.signal.aborted, code === "LEASE_NOT_FOUND");
    await time.advance(4000);
    assertEquals(lease.signal.reason.code, "LEASE_NOT_FOUND");
  });
}

Deno.test("lease: a tryLock that loses its lease while entering the queue gets LEASE_NOT_FOUND", async () => {
  const lease = leaseOf([], { ttlMs: 20 });
  const contest: Contest = {
    name: "q",
    prefix: new Prefix(""),
    candidates: {} as KeyValue,
    leases: {
      open: () => Promise.resolve(lease),
      revoke: () => lease.revoke(),
    },
    lock: (_, { signal }) => {
      const { promise, reject } = Promise.withResolvers<never>();
      signal?.addEventListener(
        "abort",
        () => reject(new OutcomeUnknownError(signal.reason)),
      );
      return promise;
    },
  };
  const lost = await assertRejects(
    () => win(contest, { ifFree: true }),
    DkvError,
  );
  assertEquals(lost.code, "LEASE_NOT_FOUND");
});

Deno.test("lease: with a local deadline, it is lost one TTL after the last successful renewal was sent", async () => {
  using time = new FakeTime();
  const sentMs: number[] = [];
  const lease = new Lease(
    {
      keepAlive: () =>
        sentMs.push(performance.now()) <= 5
          ? new Promise((resolve) =>
            setTimeout(() => resolve({ ttlMs: 3000 }), 200)
          )
          : Promise.reject(new DkvError("UNREACHABLE", "away")),
      sendSpare: () => Promise.resolve(false),
      revoke: () => Promise.resolve(),
    },
    { id: 1n, ttlMs: 3000, sentMs: 0 },
    { dependents: new Set() },
  );
  lease.useLocalDeadline();
  await time.advance(5000 + 2999);
  assertEquals(sentMs.slice(0, 6), [1000, 2000, 3000, 4000, 5000, 6000]);
  assertLess(sentMs[6]!, 6100);
  assertEquals(lease.signal.aborted, false);
  await time.advance(1);
  assertEquals(lease.signal.reason.code, "LEASE_NOT_FOUND");
});

Deno.test("lease: after a jump of the wall clock it is renewed at once, and only the store ends it", async () => {
  using time = new FakeTime();
  const outcomes = [null, new DkvError("LEASE_NOT_FOUND", "ended")];
  const lease = new Lease(
    {
      keepAlive: () => {
        const error = outcomes.shift();
        return error ? Promise.reject(error) : Promise.resolve();
      },
      sendSpare: () => Promise.resolve(false),
      revoke: () => Promise.resolve(),
    },
    { id: 1n, ttlMs: 3000, sentMs: 0 },
    { dependents: new Set() },
  );
  for (const isLost of [false, true]) {
    time.jump(60_000);
    await time.advance(JUMP_CHECK_MS);
    assertEquals(lease.signal.aborted, isLost);
  }
  assertEquals(time.timers, 0);
});

for (const outcome of ["succeeds", "fails"]) {
  Deno.test(`lease: after a failed revoke it expires, even if a renewal in flight ${outcome}`, async () => {
    using time = new FakeTime();
    const away = new DkvError("UNREACHABLE", "away");
    const renewal = Promise.withResolvers<void>();
    let renewals = 0;
    const lease = new Lease(
      {
        keepAlive: () => ++renewals === 1 ? renewal.promise : Promise.resolve(),
        sendSpare: () => Promise.resolve(false),
        revoke: () => Promise.reject(away),
      },
      { id: 1n, ttlMs: 3000, sentMs: 0 },
      { dependents: new Set() },
    );
    await time.advance(1000);
    await assertRejects(() => lease.revoke(), DkvError, "away");
    if (outcome === "succeeds") renewal.resolve();
    else renewal.reject(away);
    await time.advance(10_000);
    assertEquals({ renewals, timers: time.timers }, { renewals: 1, timers: 0 });
  });
}

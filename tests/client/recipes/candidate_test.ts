/** Candidates for a lock during an outage, with a fake clock and a fake store. */

import { assertEquals, assertMatch } from "@std/assert";
import { DkvError, type ErrorCode } from "../../../base/errors.ts";
import { delay } from "../../../base/time/timer.ts";
import type { CallOptions } from "../../../client/calls/arguments.ts";
import type { KeyValue } from "../../../client/key_value.ts";
import { Lease } from "../../../client/keys/lease.ts";
import { Prefix } from "../../../client/calls/prefix.ts";
import { type Contest, win } from "../../../client/recipes/candidate.ts";
import { finalError } from "../../../client/transport/retry.ts";
import { FakeTime } from "../fake_time.ts";

const TTL_MS = 3000;
const TIMEOUT_MS = 5000;
const STEP_MS = 100;

/** A store with one candidate, whose fate is in `state`. */
class Scene {
  isDown = false;
  isFree = false;
  refusal: ErrorCode | null = null;
  state = "waits";
  errorMessage = "";
  hasNoEffect: boolean | undefined;
  hasLease = false;
  losesGrantAnswer = false;
  lockCalls = 0;
  #lease: Lease | undefined;

  /** With `overtakes`, the first `Lock` call arrives before the grant of its lease. */
  constructor(
    options: Parameters<typeof win>[1] = {},
    { overtakes = false } = {},
  ) {
    const leases: Contest["leases"] = {
      open: async ({ ttlMs, onSent, ...limits }) => {
        const sentMs = performance.now();
        const granting = this.#call(limits);
        onSent?.();
        await granting;
        this.hasLease = true;
        if (this.losesGrantAnswer) {
          await delay(TIMEOUT_MS, limits.signal);
          const cause = new DkvError("UNREACHABLE", "away");
          throw finalError(cause, { maybeApplied: true });
        }
        const keepAlive = (_: bigint, limits: CallOptions) =>
          this.#call(limits);
        const sendSpare = () => Promise.resolve(false);
        const calls = { keepAlive, revoke: leases.revoke, sendSpare };
        return new Lease(
          calls,
          { id: 1n, ttlMs, sentMs },
          { dependents: new Set() },
        );
      },
      revoke: async (_, limits = {}) => {
        await this.#call(limits);
        this.hasLease = false;
      },
    };
    const contest: Contest = {
      name: "job",
      prefix: new Prefix(""),
      candidates: {} as KeyValue,
      leases,
      lock: async (_, limits) => {
        if (++this.lockCalls === 1 && overtakes) {
          throw new DkvError("LEASE_NOT_FOUND", "not yet");
        }
        await this.#call(limits);
        return {
          header: null,
          isHeld: this.isFree,
          key: new Uint8Array(),
          revision: 1,
        };
      },
    };
    win(contest, { ttlMs: TTL_MS, ...options }).then((candidate) => {
      this.state = "holds";
      this.#lease = candidate!.lease;
      this.#lease.signal.onabort = () => this.state = "has lost";
    }, (error) => {
      this.state = error.code;
      this.errorMessage = error.message;
      this.hasNoEffect = error.noEffect;
    });
  }

  [Symbol.dispose](): void {
    this.#lease?.fail(new Error("The test has ended"));
  }

  async #call({ timeoutMs = TIMEOUT_MS, signal }: CallOptions): Promise<void> {
    for (let ms = 0; ms < timeoutMs; ms += STEP_MS) {
      await delay(STEP_MS, signal);
      signal?.throwIfAborted();
      if (this.refusal !== null) throw new DkvError(this.refusal, "refused");
      if (!this.isDown) return;
    }
    throw new DkvError("UNREACHABLE", "away");
  }
}

Deno.test("candidate: after an outage of any length, a waiter gets the lock and keeps it", async () => {
  for (const beforeMs of [0, 500]) {
    for (let outageMs = 2000; outageMs < 10_000; outageMs += 300) {
      using time = new FakeTime();
      using scene = new Scene();
      await time.advance(beforeMs);
      scene.isDown = true;
      await time.advance(outageMs);
      scene.isDown = false;
      scene.isFree = true;
      await time.advance(2 * TTL_MS);
      assertEquals(scene.state, "holds", `${beforeMs}, ${outageMs}`);
    }
  }
});

for (
  const code of [
    "DEADLINE_EXCEEDED",
    "CANCELLED",
    "PERMISSION_DENIED",
    "DATABASE_REPLACED",
  ] as const
) {
  Deno.test(`candidate: a waiter that has lost its place still ends with ${code}`, async () => {
    using time = new FakeTime();
    using scene = new Scene({ waitMs: 11_000 });
    await time.advance(500);
    scene.isDown = true;
    await time.advance(9000);
    assertEquals(scene.state, "waits");
    if (code !== "DEADLINE_EXCEEDED") scene.refusal = code;
    await time.advance(1500);
    assertEquals([scene.state, time.timers], [code, 0]);
  });
}

Deno.test("candidate: a timeout during an outage doesn't claim that the lock is held", async () => {
  using time = new FakeTime();
  using scene = new Scene({ waitMs: 200 });
  scene.isFree = true;
  scene.isDown = true;
  await time.advance(TIMEOUT_MS);
  assertMatch(
    scene.errorMessage,
    /^The lock or leadership "job" was not acquired within 200 ms/,
  );
});

Deno.test("candidate: tryLock fails at the client's timeout, however long its TTL is", async () => {
  using time = new FakeTime();
  using scene = new Scene({ ifFree: true, ttlMs: 600_000 });
  await time.advance(STEP_MS);
  scene.isDown = true;
  // The attempt to revoke the lease takes another second.
  await time.advance(TIMEOUT_MS + 1000);
  assertEquals(scene.state, "UNREACHABLE");
});

Deno.test("candidate: a free lock takes one round trip, and two if it overtakes its grant", async () => {
  for (const overtakes of [false, true]) {
    using time = new FakeTime();
    using scene = new Scene({}, { overtakes });
    scene.isFree = true;
    const trips = overtakes ? 2 : 1;
    await time.advance((trips + 0.5) * STEP_MS);
    assertEquals([scene.state, scene.lockCalls], ["holds", trips]);
  }
});

Deno.test("candidate: without an answer to its grant, it leaves the queue or says that it couldn't", async () => {
  for (const isDown of [false, true]) {
    using time = new FakeTime();
    using scene = new Scene({ waitMs: 500 });
    scene.isFree = scene.losesGrantAnswer = true;
    await time.advance(400);
    assertEquals([scene.state, scene.hasLease], ["waits", true]);
    scene.isDown = isDown;
    await time.advance(TIMEOUT_MS);
    assertEquals(
      [scene.state, scene.hasLease, scene.hasNoEffect],
      ["DEADLINE_EXCEEDED", isDown, !isDown],
    );
  }
});

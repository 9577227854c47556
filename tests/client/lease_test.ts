import {
  assert,
  assertEquals,
  assertGreater,
  assertRejects,
} from "@std/assert";
import { DkvError, OutcomeUnknownError } from "../../base/errors.ts";
import {
  Candidate,
  type CandidateStore,
} from "../../client/recipes/candidate.ts";
import { Lease } from "../../client/lease.ts";
import { eventually } from "../harness/cluster.ts";
import { aborted } from "./helpers.ts";
import { kindsTest } from "../harness/kinds.ts";

const TTL_MS = 1000;

/** A lease whose calls of `revoke` have these outcomes, one after the other; null is success. */
function leaseOf(
  outcomes: (DkvError | null)[],
  { ttlMs = 10_000 } = {},
): Lease {
  return new Lease({
    keepAlive: () => Promise.reject(new DkvError("UNREACHABLE", "away")),
    revoke: () => {
      const outcome = outcomes.shift();
      if (outcome === undefined) throw new Error("unexpected revoke");
      return outcome === null ? Promise.resolve() : Promise.reject(outcome);
    },
    ended: () => {},
  }, { id: 1n, ttlMs, sentMs: performance.now() });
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

Deno.test("lease: a candidate that loses its lease while entering the queue gets LEASE_NOT_FOUND", async () => {
  const lease = leaseOf([], { ttlMs: 20 });
  const store: Pick<CandidateStore, "lease" | "transact"> = {
    lease: () => Promise.resolve(lease),
    transact: (_, { signal } = {}) => {
      const { promise, reject } = Promise.withResolvers<never>();
      signal?.addEventListener(
        "abort",
        () => reject(new OutcomeUnknownError(signal.reason)),
      );
      return promise;
    },
  };
  const lost = await assertRejects(
    () => Candidate.win(store as CandidateStore, { name: "q", value: "" }),
    DkvError,
  );
  assertEquals(lost.code, "LEASE_NOT_FOUND");
});

kindsTest(
  "lease: it is renewed until it is revoked, lost, or its client is closed",
  { nodes: 1 },
  async (_cluster, database) => {
    await using client = await database.connect();
    const kv = client.prefix("ann/");
    const lease = await kv.lease({ ttlMs: TTL_MS });
    await kv.put("worker", "here", { lease: lease.id });
    const endMs = performance.now() + 2.5 * TTL_MS;
    while (performance.now() < endMs) {
      assert(await kv.get("worker") !== null, "the lease was not renewed");
    }
    assertEquals(lease.signal.aborted, false);
    await lease.revoke();
    await lease.revoke();
    assertEquals(await kv.get("worker"), null);
    assertEquals(lease.signal.aborted, false);

    const other = await kv.lease({ ttlMs: TTL_MS });
    await kv.revoke(other.id);
    const reason = await aborted(other.signal);
    assert(reason instanceof DkvError);
    assertEquals(reason.code, "LEASE_NOT_FOUND");
    await other.revoke();

    const startMs = performance.now();
    const closed = await database.connect();
    const dropped = await closed.prefix("ann/").lease({ ttlMs: TTL_MS });
    await closed.put("ann/worker", "gone", { lease: dropped.id });
    await closed.close();
    assert(dropped.signal.aborted);
    await eventually(
      "the lease of the closed client expires",
      async () => await kv.get("worker") === null,
    );
    assertGreater(performance.now() - startMs, TTL_MS * 0.9);
  },
);

/**
 * `noEffect` of methods that make several calls or attempts, with a fake node that fails a later
 * one.
 */

import { assertEquals, assertRejects } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { Admin } from "../../client/admin.ts";
import { type Client, connect } from "../../client/client.ts";
import { LowLevel } from "../../client/low_level.ts";
import { Users } from "../../client/users.ts";
import { needs, NODE_NEEDS } from "../harness/needs.ts";
import { serveFake, stopClock } from "./fake_node.ts";
import { FakeTime } from "./fake_time.ts";

/** A message, or the gRPC status of a call that breaks. Later calls are refused. */
type Response = object | number;
type Case = [(kv: Client) => Promise<unknown>, ...Response[]];

const UNAVAILABLE = 14;
const RESOURCE_EXHAUSTED = 8;
const REFUSAL = "PERMISSION_DENIED";
/** What the retry of an applied write gets if the store no longer has its result. */
const GONE = { results: [{ id: 1, error: { code: "SEQUENCE_STALE" } }] };

const CASES: Record<string, Case> = {
  append: [(kv) => kv.append("a", "b"), GONE],
  lock: [(kv) => kv.lock("a"), {}],
  tryLock: [(kv) => kv.tryLock("a"), {}],
  campaign: [(kv) => kv.election("a").campaign("b"), {}],
  grant: [(kv) => new LowLevel(kv).grant({ ttlMs: 5000 }), UNAVAILABLE],
  keepAlive: [(kv) => new LowLevel(kv).keepAlive(1n), UNAVAILABLE],
  revoke: [(kv) => new LowLevel(kv).revoke(1n), UNAVAILABLE],
  compact: [(kv) => new Admin(kv).compact(1), UNAVAILABLE],
  transferLeadership: [(kv) => new Admin(kv).transferLeadership(), UNAVAILABLE],
  "databases.create": [(kv) => kv.databases.create("a"), {}],
  "databases.delete": [(kv) => kv.databases.delete("a"), UNAVAILABLE],
  "databases.setQuota": [(kv) => kv.databases.setQuota("a", {}), UNAVAILABLE],
  "databases.drain": [(kv) => kv.databases.drain("a"), UNAVAILABLE],
  "users.add": [(kv) => new Users(kv).add("ann", "secret"), UNAVAILABLE],
  "a grant that a proxy cuts off": [
    (kv) => new LowLevel(kv).grant({ ttlMs: 5000 }),
    RESOURCE_EXHAUSTED,
  ],
  "a retry at a node with a lower limit": [
    (kv) => kv.put("a", "b"),
    UNAVAILABLE,
    { results: [{ id: 1, error: { code: "REQUEST_TOO_LARGE" } }] },
  ],
  "a put whose streams break": [
    (kv) => kv.put("a", "b", { timeoutMs: 1000 }),
    ...Array(10_000).fill(RESOURCE_EXHAUSTED),
  ],
};

/** The error of a method whose calls get these responses, whichever services they are for. */
async function errorOf(run: Case[0], responses: Response[]): Promise<DkvError> {
  const metadata = new (await import("@grpc/grpc-js")).Metadata();
  metadata.set("dkv-code", REFUSAL);
  using node = await serveFake<{ operations?: { id: number }[] }>(
    (request, call) => {
      const results = request.operations?.map(({ id }) => ({
        id,
        error: { code: REFUSAL },
      }));
      const next = call.getPath().endsWith("/Status")
        ? { role: "leader", leader: "x", clusterId: "c" }
        : responses.shift() ?? (results && { results });
      if (typeof next !== "object") {
        call.emit("error", next ? { code: next } : { code: 7, metadata });
      } else call.write(next, () => results ?? call.end());
    },
  );
  await using kv = await connect(node.address);
  return await assertRejects(() => run(kv), DkvError);
}

/**
 * The error of a method whose first attempt is refused. A second attempt would leave the outcome
 * unknown.
 */
async function refusalOf(run: Case[0]): Promise<DkvError> {
  using _clock = stopClock();
  return await errorOf(run, []);
}

for (const [name, [run, ...responses]] of Object.entries(CASES)) {
  needs(NODE_NEEDS, `noEffect: ${name}`, async () => {
    const first = await refusalOf(run);
    assertEquals([first.code, first.noEffect], [REFUSAL, true]);
    using time = new FakeTime();
    const later = await time.advanceUntil(errorOf(run, responses));
    assertEquals(later.noEffect, false, later.message);
  }, { sanitizeOps: false, sanitizeResources: false });
}

/**
 * Watches, observers and held locks read keys on their own. An outage during such a read must not
 * end them, even if it lasts longer than the timeout of the client.
 */

import { assertEquals } from "@std/assert";
import { type Client, connect } from "../../client/client.ts";
import { needs, NODE_NEEDS } from "../harness/needs.ts";
import { type FakeCall, serveFake } from "./fake_node.ts";

interface Request {
  readonly operations?: readonly { readonly id: number }[];
}

const TIMEOUT_MS = 20_000;
const UNAVAILABLE = 14;

/** Runs a test at a fake node without keys, whose first read fails after the client's timeout. */
function outageTest(name: string, run: (kv: Client) => Promise<void>): void {
  needs(NODE_NEEDS, `long outage: ${name}`, async () => {
    const now = performance.now.bind(performance);
    let outageMs = 0;
    performance.now = () => now() + outageMs;
    using _clock = {
      [Symbol.dispose]: () => Reflect.deleteProperty(performance, "now"),
    };
    using node = await serveFake<Request>((request, call) => {
      const isRead = /\/(List|Pipeline)$/.test(call.getPath());
      if (!isRead || outageMs > 0) return respond(request, call);
      outageMs = 2 * TIMEOUT_MS;
      call.emit("error", { code: UNAVAILABLE });
    });
    await using kv = await connect(node.address, { timeoutMs: TIMEOUT_MS });
    await run(kv);
    assertEquals(outageMs, 2 * TIMEOUT_MS);
  }, { sanitizeOps: false, sanitizeResources: false });
}

function respond({ operations }: Request, call: FakeCall<Request>): void {
  if (operations !== undefined) {
    call.write({ results: operations.map(({ id }) => ({ id, get: {} })) });
  } else if (call.getPath().endsWith("/Watch")) {
    call.write({ watchId: 1, created: { fromRevision: 2, clusterId: "c" } });
  } else {
    const status = { role: "leader", leader: "x", clusterId: "c" };
    const lock = { isHeld: true, revision: 1, ttlMs: 600_000 };
    call.write({ ...status, ...lock }, () => call.end());
  }
}

outageTest("a watch goes on reading the current entries", async (kv) => {
  await using watch = kv.watch({ withCurrent: true });
  await Promise.race([watch.next(), watch.synced()]);
});

outageTest("an observer goes on reading the leader", async (kv) => {
  const leaders = kv.election("boss").observe();
  assertEquals(await leaders.next(), { done: false, value: null });
  await leaders.return();
});

outageTest("a lock is lost only once its key is gone", async (kv) => {
  const { signal } = await kv.lock("job", { ttlMs: 600_000 });
  await new Promise((resolve) => signal.addEventListener("abort", resolve));
  assertEquals(signal.reason.code, "LEASE_NOT_FOUND");
});

/** Listeners that have left their queue because they were idle, and return for a burst. */

import { assertEquals } from "@std/assert";
import type { Request } from "../../../store/command.ts";
import { emptyStore } from "../fake_rows.ts";
import { applyEntry, enqueue, transact } from "../requests.ts";

const queue = "queue:jobs/";
const NOW_MS = 1_000_000;
const BURST = transact(...Array.from({ length: 10 }, () => enqueue(queue)));

function listen(lease: bigint, { wasWoken = false } = {}): Request {
  const limits = { ttlMs: 60_000, concurrency: 20 };
  const request = { queue, lease, holder: "", wasWoken, ...limits };
  return { type: "listen", request, stream: 1 };
}

/** Two listeners join, the second listener leaves, and a burst arrives. */
function burstAfterLeave({ isIdle }: { isIdle: boolean }) {
  const { store } = emptyStore();
  const stop = { queue, lease: 2n, started: [], leave: true, isIdle };
  const leave = transact({ type: "stopListening", ...stop });
  applyEntry(store, [listen(1n), listen(2n), leave], NOW_MS);
  applyEntry(store, [BURST], NOW_MS);
  const loads = () =>
    store.queues.listeners(queue).map(({ running }) => running);
  return { store, loads };
}

Deno.test("idle listeners: a listener that has stayed leaves them their share of a burst", () => {
  const { store, loads } = burstAfterLeave({ isIdle: true });
  assertEquals([loads(), store.queues.hasReady(queue)], [[1], true]);
  applyEntry(store, [listen(3n, { wasWoken: true })], NOW_MS + 50);
  assertEquals([loads(), store.dueWallMs], [[1, 1], NOW_MS + 200]);
  applyEntry(store, [], NOW_MS + 200);
  assertEquals(loads(), [5, 5]);
});

Deno.test("idle listeners: a queue waits only once for a listener that never returns", () => {
  const { store, loads } = burstAfterLeave({ isIdle: true });
  applyEntry(store, [], NOW_MS + 200);
  applyEntry(store, [BURST], NOW_MS + 300);
  assertEquals(loads(), [20]);
});

Deno.test("idle listeners: a queue doesn't wait for a listener that has stopped", () => {
  assertEquals(burstAfterLeave({ isIdle: false }).loads(), [10]);
});

/** Which end each waiter holds, and how much memory the ends take. */

import { assertEquals } from "@std/assert";
import { Budget } from "../../../base/resources/budget.ts";
import {
  type MessageWaiter,
  MessageWaiters,
} from "../../../cluster/group/message_waiters.ts";
import { readQueueMessage } from "../../../proto/generated/kvstore.ts";
import { decodeRow } from "../../../store/decode_row.ts";

const queue = "queue:jobs/";

function waiterSince(since: number | null): MessageWaiter {
  return { since, sentNumber: 0, wake() {} };
}

function endOf(number: number, resultBytes = 0) {
  const empty = decodeRow(readQueueMessage, new Uint8Array());
  return { number, message: { ...empty, result: new Uint8Array(resultBytes) } };
}

Deno.test("message waiters: an end during the catch-up counts, unless a newer message has the id", () => {
  const waiters = new MessageWaiters(new Budget(10_000));
  const name = { queue, id: "a" }, waiter = waiterSince(null);
  using _ = waiters.add(name, waiter);
  for (const number of [1, 2]) waiters.ended(name, endOf(number));
  assertEquals(waiters.endFor(waiter)?.number, 2);
  waiter.since = 4;
  assertEquals(waiters.endFor(waiter), undefined);
  for (const number of [3, 4, 5]) waiters.ended(name, endOf(number));
  assertEquals(waiters.endFor(waiter)?.number, 4);
});

Deno.test("message waiters: unread results are shared, bounded and released", () => {
  const budget = new Budget(10_000), waiters = new MessageWaiters(budget);
  const waits = new DisposableStack();
  const all = ["large", "large", "excess", "small"].map((id) => {
    const waiter = waiterSince(1);
    waits.use(waiters.add({ queue, id }, waiter));
    return waiter;
  });
  waiters.ended({ queue, id: "large" }, endOf(1, 9700));
  waiters.ended({ queue, id: "excess" }, endOf(2, 9700));
  waiters.ended({ queue, id: "small" }, endOf(3, 500));
  assertEquals(all.map((waiter) => waiters.endFor(waiter)?.number), [
    1,
    1,
    undefined,
    3,
  ]);
  waits.dispose();
  assertEquals(budget.used, 0);
});

/** What a transaction may add to a full database, because it completes messages. */

import { assert, assertEquals, assertLess } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import type {
  EnqueueRequest,
  Operation,
} from "../../../proto/generated/kvstore.ts";
import type { Store } from "../../../store.ts";
import { ANONYMOUS } from "../../../store/caller.ts";
import type { Request } from "../../../store/command.ts";
import { checkRequest } from "../../../store/operations/table.ts";
import {
  paysForItsBytes,
  paysForItsKeys,
} from "../../../store/queues/balance.ts";
import { emptyStore } from "../fake_rows.ts";
import {
  applyOne,
  atomic,
  bytes,
  del,
  enqueue,
  outcome,
  put,
  transact,
} from "../requests.ts";
import { messagesIn, QUEUE as queue } from "./queue_model.ts";

const lease = 1n;

/** A store with the keys `old` and `large`, and a listener that holds these messages. */
function holding(...messages: Partial<EnqueueRequest>[]): Store {
  const { store } = emptyStore();
  applyOne(store, transact(put("old"), put("large", "v".repeat(5000))));
  applyOne(store, transact(...messages.map((more) => enqueue(queue, more))));
  const request = { queue, lease, ttlMs: 1000, concurrency: 9, holder: "" };
  applyOne(store, { type: "listen", request, stream: 1 });
  return store;
}

function completions(store: Store): Extract<Operation, { type: "finish" }>[] {
  return messagesIn(store, "running").map((
    { id, delivery },
  ) => ({ type: "finish", queue, lease, id, delivery, errors: [] }));
}

/** What a transaction pays for: "keys bytes", one of these words, or nothing. */
function paid(store: Store, request: Request): string {
  const footprint = checkRequest(request, LIMITS);
  return [
    ...paysForItsKeys(footprint, store) ? ["keys"] : [],
    ...paysForItsBytes(footprint, store) ? ["bytes"] : [],
  ].join(" ");
}

const value = new Uint8Array(1000);
const sized = (key: string, length: number) => put(key, "v".repeat(length));

Deno.test("balance: a completed message pays for two keys, and for its bytes", () => {
  const store = holding({ value }, { value });
  const [first, second] = completions(store);
  const paidWith = (...operations: Operation[]) =>
    paid(store, transact(first!, ...operations));
  assertEquals(paidWith(sized("a", 1000)), "keys bytes");
  assertEquals(paidWith(sized("a", 1500)), "keys");
  assertEquals(paidWith(sized("a", 1500), second!), "keys bytes");
  assertEquals(paidWith(put("a"), put("b"), put("old")), "keys bytes");
  assertEquals(paidWith(put("a"), put("b"), put("c")), "bytes");
  assertEquals(paidWith(put("a"), put("b"), put("c"), del("old")), "bytes");
  const append = atomic("large", "", {
    function: "append",
    operand: bytes("v"),
  });
  assertEquals(paidWith(append), "keys");
  assertEquals(paidWith(enqueue(queue)), "keys bytes");
  assertEquals(paidWith(enqueue(queue, { value })), "keys");
  assertEquals(paidWith(enqueue(queue, { id: "kept" })), "bytes");
});

Deno.test("balance: even an empty message pays for a small result and a counter", () => {
  const store = holding({});
  const [finish] = completions(store);
  const result = put(`invoice/${finish!.id}`, "3 euros");
  const request = transact(finish!, result, atomic("invoiced", "1"));
  assertEquals(paid(store, request), "keys bytes");
});

Deno.test("balance: only a message that is sure to go pays, and only once", () => {
  const store = holding({ value });
  const finish = completions(store)[0]!;
  const failure = { ...finish, errors: [{ name: "", message: "", stack: "" }] };
  const stop: Operation = {
    type: "stopListening",
    queue,
    lease,
    started: [],
    leave: false,
  };
  const result = put("a");
  const unpaid = {
    "no completion": transact(result),
    "a failure": transact(failure, result),
    "a failure first": transact(failure, finish, result),
    "a release first": transact(stop, finish, result),
    "another delivery": transact({ ...finish, delivery: 1 }, result),
    "another branch": { ...transact(finish), else: [result] },
    "a nested branch": transact({ ...transact(), else: [finish] }, result),
    "twice": transact(finish, finish, sized("a", 1500), put("b"), put("c")),
  };
  for (const [what, request] of Object.entries(unpaid)) {
    assertEquals(paid(store, request), "", what);
  }
  const request = transact(finish, result);
  assertEquals(outcome(applyOne(store, request)), "ok");
  assertEquals(paid(store, request), "");
  assertEquals(outcome(applyOne(store, request)), "MESSAGE_NOT_HELD");
});

Deno.test("balance: a result weighs like a value, unless the queue drops it", () => {
  const store = holding({ value });
  const withResult = (length: number) =>
    transact({ ...completions(store)[0]!, result: new Uint8Array(length) });
  assertEquals(paid(store, withResult(1500)), "keys bytes");
  const keep = { ageMs: 1000, bytes: 10_000 };
  const settings = { queue, rateLimit: null, defaults: null, keep };
  applyOne(store, transact({ type: "configureQueue", ...settings }));
  assertEquals(paid(store, withResult(1000)), "keys bytes");
  assertEquals(paid(store, withResult(1500)), "keys");
});

Deno.test("balance: a message pays for one transaction of its job, and then only for its completion", () => {
  const store = holding({ value });
  const finish = completions(store)[0]!;
  const { id, delivery } = finish;
  const report: Operation = { type: "report", queue, lease, id, delivery };
  const applyWithoutRoom = (request: Request) => {
    const commands = [
      { origin: 1, id: 1, caller: ANONYMOUS, writeId: null, request },
    ];
    const batch = { timeMs: store.timeMs, commands, isFull: true };
    store.apply({ index: store.appliedIndex + 1, term: 1, batch });
  };
  const step = transact(report, sized("a", 1000));
  assertEquals(paid(store, transact(report, sized("a", 1500))), "keys");
  assertEquals(paid(store, transact(report, enqueue(queue))), "bytes");
  // Neither a write that had room nor a report without a write uses up the allowance.
  applyOne(store, transact(report, put("b")));
  applyWithoutRoom(transact(report));
  assertEquals(paid(store, step), "keys bytes");
  applyWithoutRoom(step);
  assertEquals(paid(store, step), "");
  const last = transact(report, finish, sized("c", 1000));
  assertEquals(paid(store, last), "keys bytes");
  assertEquals(paid(store, transact(finish, enqueue(queue))), "bytes");
});

Deno.test("balance: jobs that enqueue their successors can't go on for ever", () => {
  const longest = (text: string) => text.padEnd(LIMITS.messageIdBytesMax, ".");
  const pausesMs = Array(LIMITS.messageRetriesMax).fill(LIMITS.leaseTtlMsMax);
  const plain = () => ({});
  const laden = (number: number) => ({
    id: longest(`${number}`),
    orderKey: longest("key"),
    traceParent: longest("trace"),
    backoff: { pausesMs },
  });
  for (const optionsOf of [plain, laden]) {
    let length = 2 ** 16;
    const store = holding({ value: new Uint8Array(length) });
    let [jobs, addedBytes] = [0, 0];
    // Each job enqueues the largest successor that its message pays for.
    while (length >= 0) {
      const successor = { ...optionsOf(jobs), value: new Uint8Array(length) };
      const request = transact(
        ...completions(store),
        enqueue(queue, successor),
      );
      if (!paid(store, request).includes("bytes")) {
        length -= 64;
        continue;
      }
      assertEquals(outcome(applyOne(store, request)), "ok");
      addedBytes += length;
      assertLess(++jobs, 16);
    }
    assert(jobs > 0);
    assertLess(addedBytes, 2 ** 16);
  }
});

Deno.test("balance: a job also pays for the entries that its records have in indexes", () => {
  const store = holding({ value });
  const index = { prefix: "r/", name: "n", fields: ["n"], unique: false };
  applyOne(store, { type: "createIndexes", indexes: [index] });
  const paidWith = (key: string, length: number) => {
    const n = Array.from({ length }, (_, at) => at);
    const record = put(key, JSON.stringify({ n }));
    return paid(store, transact(...completions(store), record));
  };
  assertEquals(paidWith("r/a", 1), "keys bytes");
  assertEquals(paidWith("r/a", 2), "bytes");
  assertEquals(paidWith("r/a", 50), "");
  assertEquals(paidWith("other", 50), "keys bytes");
});

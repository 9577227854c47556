import { assert, assertEquals, assertNotEquals } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import type { MessageHead } from "../../../proto/generated/entry.ts";
import type { Head, MessageState } from "../../../store/queues/head.ts";
import type { QueueIndex } from "../../../store/queues/queue_index.ts";

import { IndexedQueues } from "./indexed_queues.ts";

type SortKey = (head: MessageHead) => (number | string | boolean)[];
const SORT_KEYS: Record<MessageState, SortKey> = {
  ready: ({ priority, turn }) => [-priority, turn],
  delayed: ({ dueAtMs, turn }) => [dueAtMs, turn],
  blocked: (head) => [head.isRerun, head.orderingKey, head.arrival],
  running: ({ delivery }) => [delivery],
  dead: ({ turn }) => [turn],
  completed: ({ turn }) => [turn],
};
const STATES = Object.keys(SORT_KEYS) as MessageState[];
const ORDER_KEYS = ["a", "a.b"];
const HOLDERS = ["x", "y"];

/** Sorts heads that come in the order of their numbers, which therefore breaks ties. */
function sorted(heads: MessageHead[], keyOf: SortKey): MessageHead[] {
  return heads.toSorted((a, b) => {
    const [left, right] = [keyOf(a), keyOf(b)];
    const at = left.findIndex((part, at) => part !== right[at]);
    return at < 0 ? 0 : left[at]! < right[at]! ? -1 : 1;
  });
}

function numbers(heads: Iterable<MessageHead>): number[] {
  return Array.from(heads, ({ number }) => number);
}

/** Checks the messages in one state: all of them, and from a cursor in the middle. */
function checkLists(
  queue: QueueIndex,
  { state, expected }: { state: MessageState; expected: MessageHead[] },
): void {
  assertEquals(numbers(queue.inOrder(state)), numbers(expected));
  assertEquals(queue.count(state), expected.length);
  const half = expected.slice(expected.length >> 1);
  if (half.length === 0) return;
  const cursor = queue.cursorOf(half[0]!);
  assertEquals(numbers(queue.inOrder(state, cursor)), numbers(half));
  if (state !== "dead" && state !== "completed") return;
  const backwards = numbers(expected).reverse();
  assertEquals(numbers(queue.newestFirst(state)), backwards);
  assertEquals(
    numbers(queue.newestFirst(state, cursor)),
    backwards.slice(half.length - 1),
  );
}

/** Compares each answer of the index with a search through all rows. */
function checkAnswers({ index, rows }: IndexedQueues): void {
  const heads = rows.messages.heads(0, Infinity);
  const queue = index.open("q");
  const inState = (state: MessageState) =>
    sorted(
      heads.filter((head) =>
        head.state === state && (state !== "completed" || head.keptUntilMs > 0)
      ),
      SORT_KEYS[state],
    );
  for (const state of STATES) {
    checkLists(queue, { state, expected: inState(state) });
  }
  const ready = inState("ready");
  for (const [clusterVersion, lossesMin] of [[13, 2], [14, 4]] as const) {
    const suspects = ready.filter(({ losses }) => losses >= lossesMin);
    const others = ready.filter(({ losses }) => losses < lossesMin);
    assertEquals(
      numbers(queue.suspects({ clusterVersion })),
      numbers(suspects),
    );
    assertEquals(
      numbers(queue.unsuspected({ clusterVersion })),
      numbers(others),
    );
  }
  for (const head of heads) {
    const { id, isRerun } = head;
    assertEquals(isRerun ? queue.rerunOf(id) : queue.find(id), head);
  }
  for (const name of HOLDERS) {
    assertEquals(
      new Set(numbers(queue.listeners.heldBy(name))),
      new Set(
        numbers(inState("running").filter(({ holder }) => holder === name)),
      ),
    );
  }
  for (const key of ORDER_KEYS) {
    const owners = [...ready, ...inState("delayed"), ...inState("running")];
    assertEquals(
      queue.isOrderingKeyTaken(key),
      owners.some(({ orderingKey }) => orderingKey === key),
    );
    assertEquals(
      queue.firstBlocked(key),
      inState("blocked").find((head) =>
        head.orderingKey === key && !head.isRerun
      ),
    );
  }
  const unfinished = heads.filter(({ state }) => state !== "completed");
  assertEquals(index.heads.totals.unfinished, unfinished.length);
  assertEquals(index.heads.totals.completed, heads.length - unfinished.length);
  assertEquals(
    queue.occurrences("s"),
    unfinished.filter(({ id }) => id.startsWith("s@")).length,
  );
  const timersMs = heads.map(({ state, dueAtMs, keptUntilMs, keepIdMs }) => {
    if (state === "completed") return keptUntilMs || dueAtMs + keepIdMs;
    return state === "delayed" ? dueAtMs : Infinity;
  });
  assertEquals(index.heads.nextDueMs, Math.min(...timersMs));
}

Deno.test("message_index: answers like a search through its rows, also after a reload", async () => {
  const step = fc.record({
    action: fc.constantFrom("add", "add", "add", "update", "update", "remove"),
    choice: fc.nat(),
    fields: fc.record(
      {
        state: fc.constantFrom<MessageState>(
          ...STATES,
          "ready",
          "ready",
          "ready",
        ),
        turn: fc.nat(20),
        priority: fc.integer({ min: -1, max: 1 }),
        orderingKey: fc.constantFrom("", ...ORDER_KEYS),
        dueAtMs: fc.nat(50),
        losses: fc.nat(5),
        holder: fc.constantFrom(...HOLDERS),
        delivery: fc.nat(20),
        keepIdMs: fc.nat(5),
        keptUntilMs: fc.constantFrom(0, 7, 30),
        isRerun: fc.boolean(),
      },
      { noNullPrototype: true },
    ),
  });
  await fc.assert(
    // There are enough messages to split and merge the nodes of the trees.
    fc.property(fc.array(step, { minLength: 400, maxLength: 400 }), (steps) => {
      const queues = new IndexedQueues();
      const heads: Head[] = [];
      for (const [at, { action, choice, fields }] of steps.entries()) {
        if (action === "add" || heads.length === 0) {
          const id = (choice % 2 === 0 ? "s@" : "m") + at;
          heads.push(queues.add({ ...fields, id }, new Uint8Array(choice % 3)));
        } else if (action === "update") {
          const note = new Uint8Array(choice % 3);
          queues.index.update(heads[choice % heads.length]!, fields, { note });
        } else queues.index.remove(heads.splice(choice % heads.length, 1)[0]!);
        if (at % 100 === 20) checkAnswers(queues);
      }
      const sizes = (
        { index } = queues,
      ) => [{ ...index.heads.totals }, index.open("q").keptBytes];
      const before = sizes();
      queues.reload();
      checkAnswers(queues);
      assertEquals(sizes(), before);
    }),
    { numRuns: 5 },
  );
});

Deno.test("message_index: a list goes on while its messages are moved or removed", () => {
  const queues = new IndexedQueues();
  const heads = Array.from({ length: 100 }, () => queues.add());
  const visited = [];
  for (const head of queues.index.open("q").inOrder("ready")) {
    visited.push(head.number);
    if (head.number % 2 === 0) queues.index.remove(head);
    else queues.index.update(head, { state: "dead", turn: 1000 });
  }
  assertEquals(visited, numbers(heads));
});

Deno.test("message_index: a malformed cursor lists from the beginning", () => {
  const queues = new IndexedQueues();
  const head = queues.add();
  for (const cursor of ["x", ".......", `${"z".repeat(999)}.0.0.0.0.0.0.`]) {
    assertEquals([...queues.index.open("q").inOrder("ready", cursor)], [head]);
  }
});

Deno.test("message_index: a queue keeps its state and its timer over a reload, until it is closed", () => {
  const queues = new IndexedQueues();
  // More than one step of the loader.
  for (let count = 0; count < 1100; count++) queues.add();
  const queue = queues.index.open("q");
  Object.assign(queue.state, { completed: 3, wakeAtMs: 50 });
  queues.index.saveState(queue);
  queues.index.open("p");
  queues.reload();
  const { index } = queues;
  const loaded = index.heads.queue("q")!;
  assertEquals([...index.heads.names("")], ["p", "q"]);
  assertEquals([loaded.state, loaded.count("ready")], [queue.state, 1100]);
  assertEquals(index.heads.firstDue(49), undefined);
  assert(index.heads.firstDue(50) === loaded);

  index.close(loaded);
  assert(index.heads.queue("q") === loaded, "A queue with messages stays");
  for (const head of loaded.inOrder("ready")) index.remove(head);
  index.close(loaded);
  index.close(index.heads.queue("p")!);
  assertEquals(index.heads.totals, { unfinished: 0, completed: 0, bytes: 0 });
  assertEquals(index.heads.nextDueMs, Infinity);
  assertEquals(queues.rows.messages.queues(), []);
});

Deno.test("message_index: the digest shows a different holder, state or body", () => {
  const digestAfter = (change: Partial<Head>, byte = 0) => {
    const queues = new IndexedQueues();
    queues.index.update(queues.add({}, Uint8Array.of(byte)), change);
    return queues.digest.seal();
  };
  assertEquals(digestAfter({}), digestAfter({}));
  assertNotEquals(digestAfter({}, 1), digestAfter({}));
  assertNotEquals(digestAfter({ state: "dead" }), digestAfter({}));
  assertNotEquals(digestAfter({ holder: "x" }), digestAfter({ holder: "y" }));
});

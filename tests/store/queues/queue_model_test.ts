/** Examples of what the random runs of `queue_random_test.ts` leave out, or seldom reach. */

import { assertEquals, assertLess, assertThrows } from "@std/assert";
import { BUILT_IN_ZONES } from "../../../base/time/built_in_zones.ts";
import { CronSchedule } from "../../../base/time/cron.ts";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import { denoKvQueuePath } from "../../../proto/formats/queue_path.ts";
import type { ScheduleRequest } from "../../../proto/generated/kvstore.ts";
import type { Store } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { spaceNeedOf } from "../../../store/users/footprint.ts";
import { checkRequest } from "../../../store/operations/table.ts";
import { emptyStore } from "../fake_rows.ts";
import { messagesIn, QUEUE } from "./queue_model.ts";
import {
  applyEntry,
  applyOne,
  bytes,
  encodeVersions,
  enqueue,
  outcome,
  secure,
  transact,
} from "../requests.ts";

const HOUR_MS = 3_600_000;

function listen(lease: bigint, concurrency = 1, queue = QUEUE): Request {
  const request = { queue, lease, ttlMs: 1000, concurrency, holder: "" };
  return { type: "listen", request, stream: 1 };
}

function idsIn(store: Store, state: Parameters<typeof messagesIn>[1]) {
  return messagesIn(store, state).map(({ id }) => id);
}

Deno.test("queues: only the message that crashes its listeners dies", () => {
  const { store } = emptyStore();
  const ids = ["a", "poison", "b", "c"];
  applyOne(store, transact(...ids.map((id) => enqueue(QUEUE, { id }))));
  const completed = [];
  for (let lease = 1n; idsIn(store, "ready").length > 0; lease++) {
    applyOne(store, listen(lease, 3));
    for (let held; (held = messagesIn(store, "running")).length > 0;) {
      if (held.some(({ id }) => id === "poison")) break;
      const finish = { ...held[0]!, queue: QUEUE, lease, errors: [] };
      applyOne(store, transact({ type: "finish", ...finish }));
      completed.push(finish.id);
    }
    applyOne(store, { type: "revoke", lease });
  }
  assertEquals(completed, ["a", "b", "c"]);
  const [dead] = messagesIn(store, "dead");
  assertEquals([dead?.id, dead?.attempt], ["poison", 1 + 2 + 10]);
});

Deno.test("queues: a busy listener empties itself for a suspect, while the others go on", () => {
  const { store } = emptyStore();
  const add = (...ids: string[]) =>
    applyOne(store, transact(...ids.map((id) => enqueue(QUEUE, { id }))));
  add("suspect");
  applyOne(store, listen(9n));
  applyOne(store, { type: "revoke", lease: 9n });
  applyOne(store, listen(1n));
  for (const [at, ids] of [["a"], ["b", "c"]].entries()) {
    add(...ids);
    applyOne(store, listen(BigInt(at + 2), ids.length));
  }
  applyEntry(store, [listen(2n, 9), listen(3n, 3), {
    type: "revoke",
    lease: 1n,
  }]);
  add("d", "e");
  assertEquals(idsIn(store, "ready"), ["suspect", "e"]);
  const held = messagesIn(store, "running").find(({ id }) => id === "a")!;
  const finish = { ...held, queue: QUEUE, lease: 2n, errors: [] };
  applyOne(store, transact({ type: "finish", ...finish }));
  assertEquals(idsIn(store, "running"), ["b", "c", "d", "suspect"]);
});

Deno.test("queues: only a failure reads the value, and no step writes it again", () => {
  const { store, rows } = emptyStore();
  const value = new Uint8Array(100_000);
  const backoff = { pausesMs: [1] };
  applyOne(store, transact(enqueue(QUEUE, { id: "a", value, backoff })));
  let bytes = 0;
  const { messages } = rows;
  const { putPart, readPart } = messages;
  messages.putPart = (number, part, data) => {
    bytes += data.length;
    putPart.call(messages, number, part, data);
  };
  let bodiesRead = 0;
  messages.readPart = (number, part) => {
    if (part === "body") bodiesRead++;
    return readPart.call(messages, number, part);
  };
  const step = (request: Request, timeMs: number) => {
    const { events, results } = applyEntry(store, [request], timeMs);
    assertEquals(outcome(results[0]!.result), "ok");
    for (const event of events) bytes += event.value.length;
  };
  const finish = (errors: { name: ""; message: ""; stack: "" }[]) => {
    const { delivery } = messages.heads(0, 1)[0]!;
    const held = { queue: QUEUE, lease: 1n, id: "a", delivery };
    return transact({ type: "finish", ...held, errors });
  };
  step(listen(1n), 1);
  step(finish([{ name: "", message: "", stack: "" }]), 1);
  step(listen(1n), 2);
  step(finish([]), 2);
  assertLess(bytes, 1000);
  assertEquals(bodiesRead, 1);
});

Deno.test("queues: a job takes no revision, and leaves no memory", () => {
  const { store } = emptyStore();
  applyOne(store, listen(1n));
  const before = [
    store.revision,
    store.usage.headBytes,
    store.usage.quotaKeys,
  ] as const;
  applyOne(store, transact(enqueue(QUEUE)));
  assertLess(before[1], store.usage.headBytes);
  const [held] = messagesIn(store, "running");
  const finish = { ...held!, queue: QUEUE, lease: 1n, errors: [] };
  applyOne(store, transact({ type: "finish", ...finish }));
  assertEquals(
    [store.revision, store.usage.headBytes, store.usage.quotaKeys],
    before,
  );
});

Deno.test("queues: Deno KV's undelivered message goes to its keys, in one revision", () => {
  const { store } = emptyStore();
  const queue = denoKvQueuePath("db");
  const backoff = { pausesMs: [] };
  const keysIfUndelivered = ["x", "y", "x"];
  const message = { id: "a", value: bytes("v"), backoff, keysIfUndelivered };
  const enqueues = [enqueue(queue, message)];
  const write = { database: "db", checks: [], mutations: [], enqueues };
  applyEntry(store, [{ type: "atomicWrite", ...write }, listen(1n, 1, queue)]);
  const errors = [{ name: "", message: "", stack: "" }];
  const { delivery } = store.queues.message(queue, "a")!;
  const held = { queue, lease: 1n, id: "a", delivery, errors };
  applyOne(store, transact({ type: "finish", ...held }));
  const [x, y] = ["x", "y"].map((key) =>
    store.keys.get(`denokv/db/${key}`, 0)!
  );
  assertEquals([x!.value.at(-1), x!.modRevision], [118, y!.modRevision]);
  assertEquals(messagesIn(store, "dead", queue), []);
});

Deno.test("queues: need the permissions of their keys, and free space only for new messages", () => {
  const { store } = emptyStore();
  const range = { key: "app/", rangeEnd: "app0" };
  applyEntry(store, secure([{ access: "write", ...range }]));
  const ann = { type: "user", name: "ann", credential: 0 } as const;
  const drop = { action: "drop", id: "a", allThrough: 0 } as const;
  const requests = [
    transact(enqueue(QUEUE)),
    transact(enqueue("queue:jobs/")),
    transact({ type: "changeMessages", queue: "queue:jobs/", ...drop }),
    listen(1n),
  ];
  const { results } = applyEntry(store, requests, 0, ann);
  assertEquals(
    results.map(({ result }) => outcome(result)),
    ["ok", "PERMISSION_DENIED", "PERMISSION_DENIED", "PERMISSION_DENIED"],
  );
  assertEquals(
    requests.map((one) => spaceNeedOf(checkRequest(one, LIMITS))),
    ["free", "free", "none", "reserved"],
  );
});

Deno.test("queues: after a restore, running messages are ready again and keep their order", () => {
  const { store, rows } = emptyStore();
  const messages = ["a", "b", "c"].map((id) =>
    enqueue(QUEUE, { id, value: bytes(id) })
  );
  applyEntry(store, [transact(...messages), listen(1n, 2)]);
  const versions = rows.scanVersions(1, Infinity)
    .map(({ position }) => rows.readVersion(position));
  const held = rows.messages.heads(0, Infinity).map((head) => ({
    head,
    body: rows.messages.readPart(head.number, "body"),
    note: new Uint8Array(),
  }));
  const leases = [{ lease: 1n, ttlMs: 1000, remainingMs: 1000 }];
  const nothing = {
    id: "r",
    databases: [],
    users: [],
    secret: "",
    quota: null,
  };
  const { store: restored } = emptyStore();
  applyEntry(
    restored,
    ([
      { type: "begin", revision: 2e14 },
      {
        type: "load",
        block: 0,
        value: encodeVersions(versions),
        leases,
        messages: held,
      },
      { type: "commit", blocks: 1 },
    ] as const).map((step) => ({
      type: "restore",
      step: { ...nothing, ...step },
    })),
  );
  applyOne(restored, transact(enqueue(QUEUE, { id: "d" })));
  assertEquals(idsIn(restored, "ready"), ["a", "b", "c", "d"]);
});

/**
 * Declares a schedule at the first time and again at each other time. Returns the times of the
 * occurrences.
 */
function occurrences(
  timing: Partial<ScheduleRequest>,
  timesMs: readonly number[],
): number[] {
  const { store } = emptyStore();
  const defaults = { everyMs: 0, cron: "", timeZone: "", pileUp: true };
  const schedule = {
    message: enqueue(QUEUE),
    name: "n",
    ...defaults,
    ...timing,
  };
  for (const timeMs of timesMs) {
    applyEntry(store, [transact({ type: "schedule", ...schedule })], timeMs);
    const plan = {
      type: "planSchedules",
      occurrences: store.timers.unplannedSchedules().take(1).toArray()
        .map((timer) => ({
          ...timer,
          ...new CronSchedule(timer, BUILT_IN_ZONES).next(timer.afterMs)!,
        })),
    } as const;
    // A leader may propose a plan again.
    applyEntry(store, [plan, plan], timeMs);
  }
  return idsIn(store, "ready").map((id) => Number(id.slice("n@".length)));
}

Deno.test("queues: each occurrence is enqueued once, and missed ones become one", () => {
  for (const timing of [{ everyMs: 1000 }, { cron: "* * * * * *" }]) {
    // The cluster is down from 2100 to 9500, and its clock goes back twice.
    const timesMs = [1, 999, 1000, 1000, 500, 2100, 9500, 8200, 9999, 10_000];
    assertEquals(occurrences(timing, timesMs), [1000, 2000, 3000, 10_000]);
    assertEquals(occurrences({ ...timing, pileUp: false }, timesMs), [1000]);
  }
});

Deno.test("queues: the occurrences of a schedule pile up only to a limit", () => {
  const message = enqueue(QUEUE, {
    value: new Uint8Array(LIMITS.messageBytesMax),
  });
  const timesMs = Array.from({ length: 12 }, (_, at) => 1 + 1000 * at);
  assertEquals(occurrences({ everyMs: 1000, message }, timesMs).length, 8);
});

Deno.test("queues: a transaction has one cron expression at most", () => {
  const timing = {
    everyMs: 0,
    cron: "0 0 * 2 1#5",
    timeZone: "",
    pileUp: false,
  };
  const one = {
    type: "schedule",
    message: enqueue(QUEUE),
    name: "n",
    ...timing,
  } as const;
  checkRequest(transact(one), LIMITS);
  for (const request of [transact(one, one), transact(transact(one))]) {
    const error = assertThrows(() => checkRequest(request, LIMITS), DkvError);
    assertEquals(error.code, "TOO_MANY_OPERATIONS");
  }
});

Deno.test("queues: a burst is spread over all listeners", () => {
  const { store } = emptyStore();
  applyEntry(store, [1n, 2n, 3n, 4n, 5n, 6n].map((lease) => listen(lease, 4)));
  applyOne(store, transact(...Array(10).fill(enqueue(QUEUE))));
  const loads = store.queues.listeners(QUEUE)
    .map(({ running }) => running);
  assertEquals(loads.sort(), [1, 1, 2, 2, 2, 2]);
});

Deno.test("queues: daylight saving time neither skips nor repeats a daily occurrence, and keeps hourly ones", () => {
  const around = (cron: string, day: string, hours: number) => {
    const fromMs = Date.parse(`${day}T00:00Z`) - 2 * HOUR_MS;
    const timesMs = Array.from(
      { length: 6 * hours },
      (_, step) => fromMs + step * HOUR_MS / 6,
    );
    return occurrences({ cron, timeZone: "Europe/Berlin" }, timesMs)
      .map((ms) => new Date(ms).toISOString().slice(8, 16));
  };
  assertEquals(around("30 2 * * *", "2027-03-28", 30), [
    "28T01:00",
    "29T00:30",
  ]);
  assertEquals(around("30 2 * * *", "2027-10-31", 30), [
    "31T00:30",
    "01T01:30",
  ]);
  assertEquals(
    around("15 * * * *", "2027-10-31", 4),
    ["30T22:15", "30T23:15", "31T00:15", "31T01:15"],
  );
});

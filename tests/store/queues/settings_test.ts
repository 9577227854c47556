/** The settings of a queue, through the commands of a store. */

import { assertEquals } from "@std/assert";
import type {
  ConfigureQueueRequest,
  EnqueueRequest,
} from "../../../proto/generated/kvstore.ts";
import type { Store } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { NO_SETTINGS } from "../../../store/queues/settings.ts";
import { emptyStore, TEST_LIMITS } from "../fake_rows.ts";
import { applyEntry, enqueue, transact } from "../requests.ts";
import { loadStore } from "../../harness/store.ts";

const queue = "queue:jobs/";
const NOW_MS = 1_000_000;
const LISTEN: Request & { type: "listen" } = {
  type: "listen",
  request: { queue, lease: 1n, ttlMs: 60_000, concurrency: 10, holder: "" },
  stream: 1,
};

function configure(change: Partial<ConfigureQueueRequest>): Request {
  const unchanged = { rateLimit: null, defaults: null, keep: null };
  return transact({ type: "configureQueue", queue, ...unchanged, ...change });
}

function send(...messages: Partial<EnqueueRequest>[]): Request {
  return transact(...messages.map((options) => enqueue(queue, options)));
}

function running(store: Store): number {
  return store.queues.status(queue, store.wallTimeMs).running;
}

Deno.test("settings: a request changes only the fields that it has, and leaves nothing behind", () => {
  const { store, rows } = emptyStore();
  const rateLimit = { count: 1, perMs: 10 };
  const keep = { ageMs: 5, bytes: 1000 };
  applyEntry(store, [configure({ rateLimit }), configure({ keep })], NOW_MS);
  const expected = { ...NO_SETTINGS, rateLimit, keep };
  assertEquals(store.queues.settings(queue), expected);

  const { revision } = store;
  applyEntry(store, [configure({ keep, isPaused: false })], NOW_MS);
  assertEquals(store.revision, revision);

  const removal = {
    rateLimit: { count: 0, perMs: 0 },
    keep: { ageMs: 0, bytes: 0 },
    defaults: { backoff: null },
  };
  applyEntry(store, [configure(removal)], NOW_MS);
  assertEquals(store.queues.settings(queue), NO_SETTINGS);
  assertEquals([store.usage.metrics.keys, rows.messages.queues()], [0, []]);
});

Deno.test("settings: defaults fill in what an enqueue lacks, and don't change older messages", () => {
  const { store } = emptyStore();
  const defaults = { backoff: null, priority: 7, timeoutMs: 500 };
  applyEntry(store, [
    send({ id: "before", priority: undefined }),
    configure({ defaults }),
    send({ id: "after", priority: undefined }),
    send({ id: "own", priority: 0, timeoutMs: 0 }),
  ], NOW_MS);
  const optionsOf = (id: string) => {
    const { priority, timeoutMs = 0 } = store.queues.message(queue, id)!;
    return [priority, timeoutMs];
  };
  assertEquals(["before", "after", "own"].map(optionsOf), [
    [0, 0],
    [7, 500],
    [0, 0],
  ]);
});

Deno.test("settings: a pause outlasts a restart, and resuming hands out at once", () => {
  const { store: first, rows } = emptyStore();
  applyEntry(first, [configure({ isPaused: true }), LISTEN], NOW_MS);
  const store = loadStore(rows, first.state, TEST_LIMITS);
  applyEntry(store, [send({}, {})], NOW_MS);
  assertEquals(running(store), 0);
  applyEntry(store, [configure({ isPaused: false })], NOW_MS);
  assertEquals(running(store), 2);
});

Deno.test("settings: a rate limit outlasts a restart, and asks for a log entry when it allows more", () => {
  const { store: first, rows } = emptyStore();
  const rateLimit = { count: 2, perMs: 1000 };
  const requests = [configure({ rateLimit }), LISTEN, send({}, {}, {}, {}, {})];
  applyEntry(first, requests, NOW_MS);
  const store = loadStore(rows, first.state, TEST_LIMITS);
  applyEntry(store, [send({})], NOW_MS + 999);
  assertEquals([running(store), store.timers.dueWallMs], [2, NOW_MS + 1000]);
  applyEntry(store, [], NOW_MS + 1000);
  assertEquals(running(store), 4);
  const removal = configure({ rateLimit: { count: 0, perMs: 0 } });
  applyEntry(store, [removal], NOW_MS + 1000);
  assertEquals([running(store), store.timers.dueWallMs], [6, Infinity]);
});

Deno.test("settings: many due messages and a lowered `keep` are spread over several log entries", () => {
  const { store } = emptyStore();
  const count = 5100;
  const dueMs = NOW_MS + 10;
  const status = () => store.queues.status(queue, 0);
  /** Applies the entries that a leader would propose at a time, and counts them. */
  const catchUp = (nowMs: number) => {
    let entries = 0;
    for (; store.timers.dueWallMs <= nowMs; entries++) {
      applyEntry(store, [], nowMs);
    }
    return entries;
  };
  const keepFor = (ageMs: number) => configure({ keep: { ageMs, bytes: 1e8 } });
  const delayed = Array.from({ length: count }, () => send({ delayMs: 10 }));
  applyEntry(store, [keepFor(60_000), ...delayed], NOW_MS);
  assertEquals([catchUp(dueMs), status().ready], [2, count]);

  const request = { ...LISTEN.request, concurrency: count };
  applyEntry(store, [{ ...LISTEN, request }], dueMs);
  const finishes = store.queues
    .deliveries(queue, 1n, { after: 0, bytesMax: Infinity }).messages
    .map(({ id, delivery }) =>
      transact({ type: "finish", queue, lease: 1n, id, delivery, errors: [] })
    );
  applyEntry(store, [...finishes, keepFor(100)], dueMs);
  assertEquals([catchUp(dueMs + 99), status().completed], [0, count]);
  assertEquals([catchUp(dueMs + 100), status().completed], [2, 0]);
});

Deno.test("settings: the run of a kept message begins after its wait in the listener", () => {
  const { store } = emptyStore();
  const keep = { ageMs: 1000, bytes: 1000 }, id = "a";
  applyEntry(store, [configure({ keep }), LISTEN, send({ id })], NOW_MS);
  const { delivery } = store.queues.message(queue, id)!;
  const finish = { queue, lease: 1n, id, delivery, errors: [], waitedMs: 70 };
  applyEntry(store, [transact({ type: "finish", ...finish })], NOW_MS + 100);
  assertEquals(store.queues.message(queue, id)?.deliveredAtMs, NOW_MS + 70);
});

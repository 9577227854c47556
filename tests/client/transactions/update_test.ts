/** The timeout of updates, with a fake clock and a fake store of one key. */

import { assertEquals, assertMatch } from "@std/assert";
import { delay } from "../../../base/time/timer.ts";
import {
  type CallOptions,
  WHOLE_CALL,
} from "../../../client/calls/arguments.ts";
import { Requests } from "../../../client/keys/requests.ts";
import type { Shards } from "../../../client/databases/shards.ts";
import { update, type Updater } from "../../../client/transactions/update.ts";
import { FreedPlaces } from "../../../client/transport/freed_places.ts";
import type { Iteration } from "../../../client/transport/timeout.ts";
import { FakeTime } from "../fake_time.ts";

const TIMEOUT_MS = 1000;
const ROUND_TRIP_MS = 20;

/** If the key `isBusy`, another client changes it before each write. */
function clientOf({ isBusy }: { isBusy: boolean }) {
  const connections = {
    timeoutMs: TIMEOUT_MS,
    waitingBytes: 0,
    freedPlaces: new FreedPlaces(),
    get iteration(): Iteration {
      return { endMs: performance.now() };
    },
  };
  const shards = {
    endpoints: { connections },
    updateQueues: new Map(),
    conflictQueues: new Map(),
  } as Shards;
  let revision = 1;
  const read = () => ({
    value: new Uint8Array(),
    modRevision: revision,
    lease: 0n,
  });
  const requests = Object.assign(new Requests(shards, { home: null }), {
    get: () => delay(ROUND_TRIP_MS).then(read),
    async transact(
      { compares }: { compares: [{ modRevision: number }] },
      options: CallOptions,
    ) {
      await delay(ROUND_TRIP_MS);
      if (isBusy) revision++;
      else options[WHOLE_CALL]!.noteAnswer();
      return compares[0].modRevision === revision
        ? { succeeded: true, revision: ++revision, results: [] }
        : { succeeded: false, results: [{ type: "get", entry: read() }] };
    },
  });
  const ends: string[] = [];
  const start = (change: Updater, options: CallOptions = {}) =>
    update(requests, "n", { ...options, change })
      .then(() => "ok", ({ code, message }) => `${code}: ${message}`)
      .then((end) => ends.push(end));
  return { start, ends, queues: shards.updateQueues, connections };
}

const FUNCTIONS = {
  synchronous: () => "",
  waiting: () => delay(10).then(() => ""),
};

for (const [kind, change] of Object.entries(FUNCTIONS)) {
  Deno.test(`update: ${kind} functions fail in time if another client always wins`, async () => {
    using time = new FakeTime();
    const { start, ends, queues, connections } = clientOf({ isBusy: true });
    for (let i = 0; i < 5; i++) start(change);
    await time.advance(TIMEOUT_MS);
    assertEquals(ends.length > 0, true);
    await time.advance(TIMEOUT_MS);
    assertEquals([ends.length, queues.size, time.timers], [5, 0, 0]);
    assertEquals(connections.waitingBytes, 0);
    for (const end of ends) assertMatch(end, /^DEADLINE_EXCEEDED.*the key "n"/);
  });

  Deno.test(`update: a burst of ${kind} functions may take longer than the timeout`, async () => {
    using time = new FakeTime();
    const { start, ends } = clientOf({ isBusy: false });
    for (let i = 0; i < 70; i++) start(change);
    await time.advance(TIMEOUT_MS);
    assertEquals(ends.length < 70, true);
    await time.advance(10 * TIMEOUT_MS);
    assertEquals(ends, Array(70).fill("ok"));
  });
}

Deno.test("update: a call's own timeout includes the wait for earlier updates", async () => {
  using time = new FakeTime();
  const { start, ends } = clientOf({ isBusy: false });
  for (let i = 0; i < 70; i++) start(() => "", { timeoutMs: TIMEOUT_MS });
  await time.advance(TIMEOUT_MS);
  assertMatch(ends[69]!, /^OVERLOADED/);
});

Deno.test("update: an error gives the timeout in whole milliseconds", async () => {
  using time = new FakeTime();
  const { start, ends } = clientOf({ isBusy: true });
  // A collection with a unique index passes on the time that is left of its call.
  start(() => "", { timeoutMs: 299.992 });
  await time.advance(TIMEOUT_MS);
  assertMatch(ends.join(), / within 300 ms:/);
});

Deno.test("update: a function that hangs fails at the client's timeout", async () => {
  using time = new FakeTime();
  const { start, ends } = clientOf({ isBusy: false });
  start(() => new Promise(() => {}));
  await time.advance(1.1 * TIMEOUT_MS);
  assertMatch(ends.join(), /^DEADLINE_EXCEEDED.*the key "n"/);
});

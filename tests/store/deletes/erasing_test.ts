/** Tests which state `eraseTenant` deletes, and in which order. */

import { assert, assertEquals, assertLess, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import {
  BOOKKEEPING,
  bookkeepingKey,
} from "../../../proto/formats/bookkeeping.ts";
import { EVERY_TENANT } from "../../../proto/formats/tenant.ts";
import { EMPTY_STATE, type Store } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { spaceNeedOf } from "../../../store/users/footprint.ts";
import { checkRequest } from "../../../store/operations/table.ts";
import { FakeRows } from "../fake_rows.ts";
import {
  applyEntry,
  applyOne,
  del,
  enqueue,
  outcome,
  put,
  transact,
} from "../requests.ts";
import { loadStore } from "../../harness/store.ts";
import { rangeOf } from "../../../store/range.ts";
import { mayHaveDelete } from "../../../store/versions/removed_deletes.ts";

const MAIL = "acme/queue:mail/";
const UNSET = { rateLimit: null, defaults: null, keep: null };

const newStore = () => loadStore(new FakeRows(), EMPTY_STATE, LIMITS);
const erase = (tenant: string): Request => ({ type: "eraseTenant", tenant });

function succeed(store: Store, ...requests: Request[]): void {
  const { results } = applyEntry(store, requests, 1);
  assertEquals(
    new Set(results.map(({ result }) => outcome(result))),
    new Set(["ok"]),
  );
}

/** Gives a tenant each kind of state, with `size` records and messages. */
function fill(
  store: Store,
  { tenant, size }: { tenant: string; size: number },
): void {
  const queue = `${tenant}/team/queue:jobs/`;
  const index = {
    prefix: `${tenant}/r/`,
    name: "n",
    fields: ["n"],
    unique: true,
  };
  const timing = { everyMs: 0, cron: "0 0 * * *", timeZone: "", pileUp: false };
  succeed(
    store,
    { type: "createIndexes", indexes: [index] },
    transact({
      type: "schedule",
      name: "s",
      message: enqueue(queue),
      ...timing,
    }),
    transact({ type: "configureQueue", queue, isPaused: true, ...UNSET }),
    ...Array.from({ length: size }, (_, n) =>
      transact(
        put(`${tenant}/r/${n}`, JSON.stringify({ n })),
        enqueue(queue, { delayMs: n % 2, orderingKey: `${n % 100}` }),
      )),
  );
}

/** Makes one step of erasing the tenant acme. */
function step(store: Store) {
  const result = applyOne(store, erase("acme"));
  assert(result.type === "eraseTenant");
  return result;
}

Deno.test("erase: bounded steps delete jobs, keys and indexes in this order, of one tenant only", () => {
  const store = newStore();
  for (const tenant of ["acm", "acme-b", "acme0", "x{acme}"]) {
    fill(store, { tenant, size: 2 });
  }
  succeed(store, put("acme"), put(bookkeepingKey("lock", "acme/l")));
  const counts = () => [store.usage.quotaKeys, store.usage.contents, [
    ...store.queues.names(),
  ]];
  const [before, others] = [counts(), store.usage.contents];
  const size = LIMITS.queryDeleteBatchKeys + 500;
  fill(store, { tenant: "acme", size });
  let total = 0;
  for (let more = true, deleted; more; total += deleted) {
    const { position } = store.state;
    ({ deleted, more } = step(store));
    assertLess(deleted, size);
    assertLess(store.state.position - position, size);
    const { keys, messages, indexes } = store.usage.contents;
    if (messages > others.messages) assertEquals(keys, others.keys + size);
    if (keys > others.keys) assertEquals(indexes?.ready, 5);
  }
  assertEquals(total, 2 * size + 3);
  assertEquals(counts(), before);
  const { revision } = store;
  assertEquals(step(store), lastStep(0, store));
  assertEquals(store.revision, revision);
});

function lastStep(deleted: number, { wallTimeMs: timeMs }: Store) {
  return { type: "eraseTenant", deleted, more: false, timeMs } as const;
}

Deno.test("erase: later steps find what was written meanwhile", () => {
  const store = newStore();
  const keys = Array.from(
    { length: LIMITS.queryDeleteBatchKeys + 1 },
    (_, at) => `acme/${at}`,
  );
  succeed(store, ...keys.map((key) => put(key)));
  assert(step(store).more);
  succeed(store, put("acme/"), enqueue(MAIL));
  assertEquals(step(store), lastStep(3, store));
  assertEquals(store.usage.quotaKeys, 0);
});

Deno.test("erase: a running job can't commit, ids are free again, and the listener goes on", () => {
  const store = newStore();
  const [queue, lease] = [MAIL, 1n];
  const request = { queue, lease, ttlMs: 60_000, concurrency: 1, holder: "" };
  const finish = (id: string) => {
    const { delivery } = store.queues.message(queue, id)!;
    return transact(
      { type: "finish", queue, lease, id, delivery, errors: [] },
      put("acme/sent"),
    );
  };
  succeed(
    store,
    { type: "listen", request, stream: 1 },
    enqueue(queue, { id: "done" }),
  );
  succeed(store, finish("done"), enqueue(queue, { id: "runs" }));
  const commit = finish("runs");
  succeed(store, enqueue(queue, { id: "runs", rerun: true }));
  assertEquals(step(store).more, false);
  assertEquals(outcome(applyOne(store, commit)), "MESSAGE_NOT_HELD");
  assertEquals(store.usage.contents, { keys: 0, messages: 0 });
  succeed(store, enqueue(queue, { id: "done" }));
  assertEquals(store.queues.message(queue, "done")?.state, "running");
});

Deno.test("erase: needs no room, and refuses what isn't one tenant", () => {
  assertEquals(spaceNeedOf(checkRequest(erase("*"), LIMITS)), "delete");
  for (
    const tenant of [
      "",
      "a/",
      "a/b",
      EVERY_TENANT.slice(0, -1),
      `${BOOKKEEPING}qacme`,
    ]
  ) {
    assertEquals(
      assertThrows(() => checkRequest(erase(tenant), LIMITS), DkvError).code,
      "MALFORMED",
    );
  }
});

Deno.test("erase: starts no jobs, pauses no queue, and leaves none behind under a declared rate limit", () => {
  const store = newStore();
  const queue = `${EVERY_TENANT}queue:mail/`;
  const request = {
    queue,
    lease: 1n,
    ttlMs: 60_000,
    concurrency: 4,
    holder: "",
  };
  const rateLimit = { count: 100, perMs: 60_000 };
  succeed(
    store,
    transact({ type: "configureQueue", queue, ...UNSET, rateLimit }),
    { type: "listen", request, stream: 1 },
    ...Array<Request>(3000).fill(enqueue(MAIL)),
  );
  const held = () =>
    store.queues.deliveries(queue, 1n, { after: 0, bytesMax: Infinity })
      .messages;
  const before = held();
  assertEquals(before.length, 4);
  while (step(store).more) {
    assertEquals(held(), before);
    // The client may never send the next step.
    assertEquals(store.queues.settings(MAIL).isPaused, false);
  }
  assertEquals([...store.queues.names()], [queue]);
});

Deno.test("erase: a tenant with the name of a queue doesn't take that queue along", () => {
  const store = newStore();
  succeed(store, enqueue("queue:mail/"), erase("queue:mail"));
  assertEquals(store.usage.contents.messages, 1);
});

Deno.test("erase: compactions remove the names of keys that were deleted before it", () => {
  for (const isCompactedFirst of [false, true]) {
    const rows = new FakeRows();
    const store = loadStore(rows, EMPTY_STATE, LIMITS);
    const compactAll = () => {
      const { revision } = store;
      succeed(store, {
        type: "compact",
        revision,
        raise: false,
        isAutomatic: true,
      });
      while (store.compactor.removeCompacted(100));
    };
    for (const key of ["other/kept", "acme/secret1", "acme/secret2"]) {
      succeed(store, put(key), del(key));
    }
    if (isCompactedFirst) compactAll();
    assertEquals(step(store).deleted, 0);
    compactAll();
    const { removedDeletes } = store.state;
    assertEquals(rows.size, 0);
    assert(!JSON.stringify(removedDeletes).includes("secret"));
    const blames = (key: string) =>
      mayHaveDelete(removedDeletes, { range: rangeOf(key), fromRevision: 2 });
    const keys = ["acme/secret1", "other/kept", "other/quiet"];
    assertEquals(keys.map(blames), [true, true, false]);
  }
});

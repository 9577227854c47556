/** The sums of a declaration, compared with a visit of all its tenants' queues. */

import { assert, assertEquals } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import {
  ALL_MESSAGE_STATES,
  MESSAGE_STATES,
} from "../../../proto/formats/queue_path.ts";
import { INITIAL_WIDTH } from "../../../proto/formats/shard_layout.ts";
import { declarationOf, EVERY_TENANT } from "../../../proto/formats/tenant.ts";
import { EMPTY_STATE, Store } from "../../../store.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import type { Request } from "../../../store/command.ts";
import { Random } from "../../sim/random.ts";
import { FakeRows } from "../fake_rows.ts";
import { applyEntry, enqueue, transact } from "../requests.ts";
import { forEachSeed } from "../../harness/seed.ts";

const MAIL = `${EVERY_TENANT}queue:mail/`;
const NOW_MS = 1_000_000;
const CONFIGURE = {
  type: "configureQueue",
  queue: MAIL,
  rateLimit: null,
  defaults: null,
  keep: null,
} as const;
const LISTEN: Request = {
  type: "listen",
  request: {
    queue: MAIL,
    lease: 1n,
    ttlMs: NOW_MS,
    concurrency: 2,
    holder: "",
  },
  stream: 1,
};
const SPLIT: Request = {
  type: "split",
  cut: INITIAL_WIDTH / 2,
  child: 1,
  group: "g",
  founders: [],
};

function open(rows = new FakeRows(), state = EMPTY_STATE): Store {
  const initialShard = {
    range: { base: 1, start: 0, end: INITIAL_WIDTH },
    shardsMin: 1,
  };
  return new Store(rows, { state, limits: LIMITS, initialShard });
}

function apply(store: Store, ...requests: Request[]): void {
  applyEntry(store, requests, store.timeMs + 10, TRUSTED);
}

/** Completes the messages of the listener, or gives up on them. */
function finishes({ queues }: Store, giveUp: boolean): Request[] {
  const { messages, origins } = queues.deliveries(MAIL, 1n, {
    after: 0,
    bytesMax: Infinity,
  });
  const errors = giveUp ? [{ name: "Error", message: "", stack: "" }] : [];
  return messages.map(({ id, delivery }, at) => {
    const queue = `${origins[at]!.prefix}queue:mail/`;
    return transact({
      type: "finish",
      queue,
      lease: 1n,
      id,
      delivery,
      errors,
      giveUp,
    });
  });
}

/** Returns the queues of tenants that have dead letters or ready messages. */
function checkSums({ queues, ownership }: Store): string[] {
  const names = [...queues.names()].filter(
    ownership.currentFilter ?? (() => true),
  );
  const isDeclared = names.includes(MAIL);
  const isGrouped = (name: string) =>
    isDeclared && declarationOf(name) === MAIL;
  assertEquals(
    [...queues.ungroupedNames()],
    names.filter((name) => !isGrouped(name)),
  );
  assertEquals(
    [...queues.namesWithDead(MAIL)],
    names.filter((name) =>
      declarationOf(name) === MAIL && queues.status(name, NOW_MS).dead > 0
    ),
  );
  const parts = names.filter(isGrouped).map((name) =>
    queues.status(name, NOW_MS)
  );
  const status = queues.status(MAIL, NOW_MS);
  for (const state of ALL_MESSAGE_STATES) {
    assertEquals(
      status[state],
      parts.reduce((sum, part) => sum + part[state], 0),
      state,
    );
  }
  assertEquals(status.ageMs, Math.max(0, ...parts.map(({ ageMs }) => ageMs)));
  const busy = parts.filter((part) =>
    MESSAGE_STATES.some((state) => part[state] > 0)
  );
  assertEquals(status.tenants ?? 0, busy.length);
  return parts.filter(({ ready, dead }) => ready + dead > 0).map(({ queue }) =>
    queue
  );
}

/** Lists some queues by name, and compares the sums of the rest with their statuses. */
function checkOthers({ queues }: Store, random: Random): void {
  const { listed = [], rest = [] } = Object.groupBy(
    queues.ungroupedNames(),
    () => random.pick(["listed", "rest"]),
  );
  const others = queues.others(listed, 2);
  assertEquals(others === null, rest.length === 0);
  if (others === null) return;
  const parts = rest.map((name) => queues.status(name, NOW_MS));
  for (const state of ALL_MESSAGE_STATES) {
    assertEquals(
      others.counts[state],
      parts.reduce((sum, part) => sum + part[state], 0),
    );
  }
  const ages = parts.filter(({ ready }) => ready > 0).map(({ ageMs }) => ageMs);
  assertEquals(
    others.waiting.map((name) => queues.status(name, NOW_MS).ageMs),
    ages.sort((a, b) => b - a).slice(0, 2),
  );
}

Deno.test("queue groups: sums are exact through jobs, erases, restarts and a split", () => {
  forEachSeed([1, 2, 3], (seed) => {
    const random = new Random(seed);
    const rows = new FakeRows();
    let store = open(rows);
    for (let step = 0; step < 200; step++) {
      const tenant = `t${random.below(8)}`;
      const queue = `${tenant}/queue:mail/`;
      apply(
        store,
        ...step === 100 ? [SPLIT] : random.pick<Request[]>([
          [enqueue(queue), enqueue(queue, { delayMs: 50 })],
          [
            enqueue(queue, { orderingKey: "k" }),
            enqueue(queue, { orderingKey: "k" }),
          ],
          [enqueue(`${tenant}/queue:other/`)],
          finishes(store, false),
          finishes(store, true),
          [LISTEN],
          [transact({ ...CONFIGURE, keep: { ageMs: 200, bytes: 10_000 } })],
          [
            { type: "revoke", lease: 1n },
            transact({ ...CONFIGURE, undeclare: true }),
          ],
          [{ type: "eraseTenant", tenant }],
          [{ type: "trimShard", shardsMin: 2 }],
        ]),
      );
      if (random.below(30) === 0) store = open(rows, store.state);
      if (random.below(2) === 0) continue;
      assert(store.queues.advanceGroups());
      const backlogs = store.queues.backlogs(MAIL, NOW_MS).map(({ queue }) =>
        queue
      );
      assertEquals(backlogs.sort(), checkSums(store));
      checkOthers(store, random);
    }
  });
});

Deno.test("queue groups: many tenants are counted in steps, and then only their changes", () => {
  const store = open();
  apply(store, transact(CONFIGURE), enqueue("z/queue:mail/"));
  apply(
    store,
    ...Array.from({ length: 2500 }, (_, at) => enqueue(`${at}/queue:mail/`)),
  );
  assert(!store.queues.advanceGroups());
  assert(store.queues.advanceGroups());
  checkSums(store);
  apply(store, enqueue("7/queue:mail/"));
  assert(store.queues.advanceGroups());
  const backlogs = store.queues.backlogs(MAIL, NOW_MS);
  assertEquals([backlogs.length, backlogs[0]?.queue], [50, "z/queue:mail/"]);
});

Deno.test("queue groups: totals outlast idle tenants and a restart, but not a split", () => {
  const rows = new FakeRows();
  let store = open(rows);
  const totals = () => {
    const status = store.queues.status(MAIL, 0);
    return [status.enqueuedTotal, status.completedTotal, status.failedTotal];
  };
  for (const [tenant, giveUp] of [false, false, true].entries()) {
    apply(store, LISTEN, enqueue(`${tenant}/queue:mail/`));
    apply(store, ...finishes(store, giveUp));
  }
  store = open(rows, store.state);
  assertEquals(totals(), [3, 2, 1]);
  apply(store, SPLIT);
  assertEquals(totals(), [0, 0, 0]);
});

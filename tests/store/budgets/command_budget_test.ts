import { assert, assertEquals, assertMatch, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import type { Command } from "../../../proto/generated/entry.ts";
import type { Result, Store } from "../../../store.ts";
import { SENT_BACK } from "../../../store/budgets/command_budget.ts";
import type { Request } from "../../../store/command.ts";
import { checkRequest } from "../../../store/operations/table.ts";
import { ANONYMOUS } from "../../../store/users/caller.ts";
import { emptyStore } from "../fake_rows.ts";
import {
  applyEntry,
  del,
  delRange,
  enqueue,
  indexQuery,
  outcome,
  put,
  transact,
} from "../requests.ts";

const INDEX = { prefix: "r/", name: "list", fields: ["list"], unique: false };
const KEYS = Array.from({ length: 20 }, (_, at) => `r/${at}`);
const RECORDS = { start: "r/", end: "r0" };
const RECORD = JSON.stringify({
  list: Array.from({ length: 100 }, (_, at) => at),
});
const queue = "queue:q/";
const SCHEDULE = {
  type: "schedule",
  name: "s",
  message: enqueue(queue, { value: new Uint8Array(100_000) }),
  everyMs: 1e9,
  cron: "",
  timeZone: "",
  pileUp: true,
} as const;
const RUN = {
  type: "changeMessages",
  queue,
  action: "runSchedule",
  id: "s",
  allThrough: 0,
} as const;

/** A store whose records have twice as many entries as a transaction may change. */
function filledStore(): Store {
  const { store } = emptyStore({
    transactionWorkMax: 1000,
    derivedBytesMax: 750_000,
    uncheckedWorkMax: 500,
  });
  const requests: Request[] = [
    { type: "createIndexes", indexes: [INDEX] },
    ...KEYS.map((key) => put(key, RECORD)),
    transact(SCHEDULE),
  ];
  for (const request of requests) applyEntry(store, [request]);
  return store;
}

function apply(
  store: Store,
  request: Request,
  { stepWork = 500, ...fields }: Partial<Command> & { stepWork?: number } = {},
): Result {
  const command = {
    origin: 1,
    id: 1,
    caller: ANONYMOUS,
    writeId: null,
    request,
    ...fields,
  };
  const steps = store.applyInSteps({
    index: store.appliedIndex + 1,
    term: 1,
    batch: { timeMs: 0, commands: [command] },
  });
  while (true) {
    store.stepBudget.beginStep(stepWork);
    const { value } = steps.next();
    if (value) return value[0]!.result;
  }
}

const OVERWRITES = transact(...KEYS.map((key) => put(key)));
const queried = {
  ...indexQuery(INDEX),
  last: "",
  count: KEYS.length,
  revision: 1000,
};
const REFUSED: Record<string, [Request, RegExp]> = {
  "new entries": [
    transact(...KEYS.slice(12).map((key) => put(`${key}/new`, RECORD))),
    /transactionWorkMax/,
  ],
  // So few records that parsing them doesn't exceed the budget by itself.
  "replaced entries": [
    transact(...KEYS.slice(12).map((key) => put(key))),
    /transactionWorkMax/,
  ],
  "deleted records": [
    transact(...KEYS.slice(12).map(del)),
    /transactionWorkMax.*dkv del/,
  ],
  "records in a range": [delRange(RECORDS), /transactionWorkMax.*dkv del/],
  "compared entries": [{
    ...transact(put("a")),
    compares: [{ key: "", relation: "equal", queried }],
  }, /transactionWorkMax/],
  "runs of a schedule": [transact(put("a"), RUN, RUN, RUN), /derivedBytesMax/],
};

for (const [name, [request, limit]] of Object.entries(REFUSED)) {
  Deno.test(`command budget: too many ${name} are refused alike on all replicas, without a change`, () => {
    const [first, second] = [1, Infinity].map((stepWork) => {
      const store = filledStore();
      const before = [store.revision, store.usage.quotaKeys];
      const result = apply(store, request, { stepWork });
      assert(result.type === "error");
      assertMatch(result.message, limit);
      assertEquals([store.revision, store.usage.quotaKeys], before);
      return [result, store.state];
    });
    assertEquals(first, second);
  });
}

Deno.test("command budget: it also covers the requests of etcd", () => {
  for (
    const request of [OVERWRITES, transact(OVERWRITES), delRange(RECORDS, true)]
  ) {
    const result = apply(filledStore(), request, { deferReads: true });
    assertEquals(outcome(result), "REQUEST_TOO_LARGE");
  }
});

Deno.test("command budget: a hundredth of it deletes 1,000 keys of 100 bytes, but not 1,100", () => {
  const { store } = emptyStore({
    transactionWorkMax: LIMITS.transactionWorkMax / 100,
    derivedBytesMax: LIMITS.derivedBytesMax / 100,
  });
  const keys = Array.from(
    { length: 1100 },
    (_, at) => `r/${1000 + at}`.padEnd(100),
  );
  const inTransaction = (range: typeof RECORDS) => transact(delRange(range));
  for (const deleting of [delRange, inTransaction]) {
    applyEntry(store, keys.map((key) => put(key)));
    assertEquals(outcome(apply(store, deleting(RECORDS))), "REQUEST_TOO_LARGE");
    assertEquals(store.usage.metrics.keys, 1100);
    apply(store, deleting({ ...RECORDS, end: keys[1000]! }));
    assertEquals(store.usage.metrics.keys, 100);
  }
});

Deno.test("command budget: after an outdated check, only a large write is sent back, and it can be repeated", () => {
  const store = filledStore();
  const large = put("r/new", RECORD);
  const writeId = { client: "c", sequence: 1, doneBelow: 1 };
  assertEquals(apply(store, large, { writeId, checkedAtWork: 0 }), SENT_BACK);
  assertEquals(store.keys.has(large.key), false);
  assertEquals(
    outcome(apply(store, put("r/small", '{"list":1}'), { checkedAtWork: 0 })),
    "ok",
  );
  assertEquals(
    outcome(apply(store, large, { writeId, checkedAtWork: store.work })),
    "ok",
  );
});

Deno.test("command budget: a transaction can't run a schedule whose size it changes", () => {
  const { code } = assertThrows(
    () => checkRequest(transact(SCHEDULE, transact(RUN)), LIMITS),
    DkvError,
  );
  assertEquals(code, "MALFORMED");
});

Deno.test("command budget: a hundredth of it is enough to change 100 records in 20 unique indexes", () => {
  const { store } = emptyStore({
    transactionWorkMax: LIMITS.transactionWorkMax / 100,
  });
  const names = Array.from({ length: 20 }, (_, at) => `field${at}`);
  apply(store, {
    type: "createIndexes",
    indexes: names.map((name) => ({
      prefix: "r/",
      name,
      fields: [name],
      unique: true,
    })),
  });
  for (const filler of "ab") {
    const puts = Array.from({ length: 100 }, (_, at) => {
      const fields = names.map((name) => [name, `${at}`.padEnd(24, filler)]);
      return put(`r/article/${at}`, JSON.stringify(Object.fromEntries(fields)));
    });
    assertEquals(outcome(apply(store, transact(...puts))), "ok");
  }
});

import { assertEquals, assertLessOrEqual, assertThrows } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { QuotaCheck } from "../../service/quota.ts";
import { RequestBuckets } from "../../service/request_buckets.ts";
import type { Request } from "../../store/command.ts";
import type { Mutation } from "../../proto/generated/entry.ts";
import { commandOf } from "../../store/operations/table.ts";
import { put } from "../harness/put_entry.ts";
import type { Store } from "../../store.ts";
import { emptyStore } from "../store/fake_rows.ts";
import {
  applyOne,
  atomic,
  del,
  enqueue,
  outcome,
  predicted,
  put as putText,
  transact,
} from "../store/requests.ts";

const PUT = put("new");
const DELETE: Request = {
  type: "delete",
  range: { start: "a", end: "b" },
  returnPrevious: false,
};
const UNLIMITED = { bytes: 0, keys: 0, requestsPerSecond: 0 };

class Fixture {
  quota = UNLIMITED;
  epoch = 1;
  nowMs = 0;
  keys = 0;
  bytes = 0;
  measured = 0;
  readonly memory = { refusal: null, messageRefusal: null };
  /** If set, the quota looks at this store instead of `keys`. */
  store: Store | null = null;
  readonly check: QuotaCheck;

  constructor(requestBuckets?: RequestBuckets) {
    this.check = new QuotaCheck({
      database: "orders",
      catalogue: () => ({
        epoch: this.epoch,
        alarms: () => [],
        database: () => ({
          name: "orders",
          groups: ["g1"],
          isSharded: false,
          quota: this.quota,
          replicas: 3,
        }),
      }),
      store: () =>
        this.store ?? ({
          usage: { quotaKeys: this.keys, indexGrowth: () => null },
          keys: { has: (key) => key === "old", valueBytesOf: () => 0 },
          queues: { settingsBytes: () => 0 },
        }),
      bytes: () => {
        this.measured++;
        return this.bytes;
      },
      nowMs: () => this.nowMs,
      memory: this.memory,
      requestBuckets,
    });
  }

  limit(quota: Partial<typeof UNLIMITED>): void {
    this.quota = { ...UNLIMITED, ...quota };
    this.epoch++;
  }

  write(request: Request): string {
    const footprint = commandOf(request).footprint(request);
    const growthOf = predicted(this.check.predictionOf(footprint));
    return outcomeOf(() => this.check.checkWrite(footprint, { growthOf })?.());
  }

  read(): string {
    return outcomeOf(() => this.check.checkRead());
  }
}

function outcomeOf(run: () => void): string {
  try {
    run();
    return "ok";
  } catch (error) {
    if (!(error instanceof DkvError)) throw error;
    return error.code;
  }
}

Deno.test("quota: at the limit of keys, only updates and deletes are possible", () => {
  const fixture = new Fixture();
  fixture.keys = 9;
  assertEquals(fixture.write(PUT), "ok");
  fixture.limit({ keys: 10 });
  assertEquals(fixture.write(PUT), "ok");
  fixture.keys = 10;
  assertThrows(
    () => fixture.check.checkWrite(commandOf(PUT).footprint(PUT)),
    DkvError,
    "Database orders has reached its quota: no room for 1 more key, at most 10",
  );
  assertEquals(fixture.write({ ...PUT, key: "old" }), "ok");
  assertEquals(fixture.write(DELETE), "ok");
  assertEquals(fixture.read(), "ok");
  fixture.limit({ keys: 11 });
  assertEquals(fixture.write(PUT), "ok");
});

Deno.test("quota: the size on disk is limited, and measured only now and then", () => {
  const fixture = new Fixture();
  fixture.limit({ bytes: 1000 });
  for (let count = 0; count < 100; count++) {
    assertEquals(fixture.write(PUT), "ok");
  }
  assertEquals(fixture.measured, 1);
  fixture.bytes = 1000;
  fixture.nowMs += 100;
  assertEquals(fixture.write({ ...PUT, key: "old" }), "QUOTA_EXCEEDED");
  assertEquals(fixture.write(DELETE), "ok");
  assertEquals(
    fixture.write({ type: "compact", revision: 5, raise: false }),
    "ok",
  );
});

Deno.test("quota: requests per second are limited, except for administrators and leases", () => {
  const fixture = new Fixture();
  fixture.limit({ requestsPerSecond: 4 });
  const burst = () => [PUT, DELETE].map((one) => fixture.write(one));
  assertEquals([...burst(), ...burst()], ["ok", "ok", "ok", "ok"]);
  assertEquals(fixture.read(), "QUOTA_EXCEEDED");
  assertEquals(fixture.write(DELETE), "QUOTA_EXCEEDED");
  assertEquals(fixture.write({ type: "keepAlive", lease: 1n }), "ok");
  fixture.nowMs += 250;
  assertEquals(burst(), ["ok", "QUOTA_EXCEEDED"]);
  fixture.nowMs += 60_000;
  assertEquals(
    [...burst(), ...burst(), fixture.read()].at(-1),
    "QUOTA_EXCEEDED",
  );
});

Deno.test("quota: the shards of a database on one node share its rate of requests", () => {
  const buckets = new RequestBuckets({ nowMs: () => 0 });
  const [busy, idle] = [new Fixture(buckets), new Fixture(buckets)];
  const served = (fixture: Fixture, reads: number) =>
    Array.from({ length: reads }, () => fixture.read())
      .filter((outcome) => outcome === "ok").length;
  const limit = (requestsPerSecond: number) => {
    for (const shard of [busy, idle]) shard.limit({ requestsPerSecond });
  };
  limit(100);
  assertEquals([served(busy, 70), served(idle, 70)], [70, 30]);
  limit(100);
  assertEquals(served(busy, 1), 0, "a new catalogue doesn't refill the bucket");
  limit(10);
  assertEquals([served(idle, 4), served(busy, 70)], [4, 6]);
  limit(0);
  assertEquals(served(busy, 200), 200);
});

Deno.test("quota: only listeners and their commits may use the margin of each limit, and only to its end", () => {
  const queue = "queue:a/";
  const held = { queue, lease: 1n, id: "a", delivery: 1 };
  const finish = { type: "finish", ...held, errors: [] } as const;
  const listener = { queue, lease: 1n, ttlMs: 1, concurrency: 1, holder: "" };
  const requests: Record<string, Request> = {
    put: PUT,
    enqueue: transact(enqueue(queue)),
    listen: { type: "listen", request: listener, stream: 1 },
    step: transact({ type: "report", ...held }, PUT),
    result: transact(finish, PUT),
    finish: transact(finish),
    delete: DELETE,
  };
  const accepted = ({ keys = 0, bytes = 0, memory = {} }) => {
    const fixture = Object.assign(new Fixture(), { keys, bytes });
    Object.assign(fixture.memory, memory);
    fixture.limit({ keys: 10, bytes: 5000 });
    return Object.keys(requests).filter((name) =>
      fixture.write(requests[name]!) === "ok"
    );
  };
  const keys = 10 + LIMITS.listenerMarginKeys;
  const bytes = 5000 + LIMITS.listenerMarginBytes;
  const memory = { refusal: { text: "No memory", isMarginUsedUp: false } };
  const always = ["finish", "delete"];
  for (const use of [{ keys: keys - 1 }, { bytes: bytes - 1000 }, { memory }]) {
    assertEquals(accepted(use), ["listen", "step", "result", ...always]);
  }
  memory.refusal.isMarginUsedUp = true;
  for (const use of [{ keys }, { bytes }, { memory }]) {
    assertEquals(accepted(use), always);
  }
});

Deno.test("quota: without memory for messages, schedules and builds pause, and puts go on", () => {
  const fixture = new Fixture();
  const messageRefusal = { text: "No memory", isMarginUsedUp: true };
  Object.assign(fixture.memory, { messageRefusal });
  assertEquals([fixture.check.isUsedUp, fixture.write(PUT)], [true, "ok"]);
});

Deno.test("quota: a full Deno KV database can delete entries, and let them expire", () => {
  const fixture = new Fixture();
  fixture.limit({ keys: 1, bytes: 1 });
  fixture.keys = fixture.bytes = 1;
  const write = (mutation: Mutation) =>
    fixture.write({
      type: "atomicWrite",
      database: "orders",
      checks: [],
      mutations: [mutation],
    });
  const value = { encoding: "bytes", data: new Uint8Array(1) } as const;
  assertEquals(write({ type: "delete", key: "a" }), "ok");
  assertEquals(
    write({ type: "set", key: "a", value, expireAtMs: 0 }),
    "QUOTA_EXCEEDED",
  );
});

Deno.test("quota: a delete makes room for one put of its own branch", () => {
  const fixture = new Fixture();
  fixture.limit({ keys: 1 });
  fixture.keys = 1;
  const old = del("old");
  assertEquals(
    [
      transact(PUT, old),
      transact(PUT, del("missing")),
      transact(PUT, put("other"), old, old),
      { ...transact(PUT), else: [old] },
    ].map((request) => fixture.write(request)),
    ["ok", "QUOTA_EXCEEDED", "QUOTA_EXCEEDED", "QUOTA_EXCEEDED"],
  );
});

// ---------------------------------------------------------------- indexes

const TAGS = { prefix: "r/", name: "tags", fields: ["tags"], unique: false };
const CREATE: Request = { type: "createIndexes", indexes: [TAGS] };

function tagged(key: string, ...tags: unknown[]) {
  return putText(key, JSON.stringify({ tags }));
}

/** A fixture with a real store, and a function that applies a request if the quota admits it. */
function withStore() {
  const fixture = new Fixture();
  const { store } = emptyStore();
  fixture.store = store;
  const write = (request: Request) => {
    const admitted = fixture.write(request);
    return admitted === "ok" ? outcome(applyOne(store, request)) : admitted;
  };
  return { fixture, store, write };
}

Deno.test("quota: the entries of indexes count as keys, but an update that replaces them needs no room", () => {
  const { fixture, store, write } = withStore();
  write(tagged("r/a", 1, 2, 3));
  write(tagged("outside", 1, 2, 3, 4));
  write(putText("r/half", '{"tags":[1,2'));
  fixture.limit({ keys: 6 });
  assertEquals(write(CREATE), "QUOTA_EXCEEDED");
  fixture.limit({ keys: 7 });
  assertEquals(write(CREATE), "ok");
  assertEquals(store.usage.quotaKeys, 7);

  const append = atomic("r/half", "]}", { function: "append" });
  const rename = (from: string, to: string) =>
    transact({ type: "rename", from, to });
  const cases: [Request, string][] = [
    [CREATE, "ok"],
    [tagged("r/a", 4, 5, 6), "ok"],
    [tagged("r/a", 4, 5, 6, 7), "QUOTA_EXCEEDED"],
    [transact(append), "QUOTA_EXCEEDED"],
    [rename("outside", "r/a"), "QUOTA_EXCEEDED"],
    [rename("r/a", "r/b"), "ok"],
    [transact(del("r/b"), tagged("r/c", 1, 2, 3, 4)), "QUOTA_EXCEEDED"],
    [transact(del("r/b"), tagged("r/c", 1, 2, 3)), "ok"],
    [{ type: "dropIndex", index: TAGS }, "ok"],
    [tagged("r/d", 1, 2, 3, 4, 5, 6, 7), "ok"],
  ];
  for (const [at, [request, expected]] of cases.entries()) {
    assertEquals(write(request), expected, `Request ${at}`);
    assertLessOrEqual(store.usage.quotaKeys, 7);
  }
});

Deno.test("quota: the entries of indexes count as bytes", () => {
  const { fixture, write } = withStore();
  write(CREATE);
  fixture.limit({ bytes: 2000 });
  const tags = Array.from({ length: 100 }, (_, at) => at);
  assertEquals(write(tagged("r/a", ...tags)), "QUOTA_EXCEEDED");
  assertEquals(write(tagged("other", ...tags)), "ok");
  assertEquals(write(tagged("r/a", 1, 2, 3)), "ok");
});

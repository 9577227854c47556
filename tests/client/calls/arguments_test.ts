/** Invalid arguments from plain JavaScript fail with a `TypeError` that names the argument. */

import { assert, assertEquals, assertMatch, assertRejects } from "@std/assert";
import { Admin } from "../../../client/admin.ts";
import { CALL_OPTIONS, checkOptions } from "../../../client/calls/arguments.ts";
import { Client, Keyspace } from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { Connections } from "../../../client/transport/connections.ts";
import { Endpoints } from "../../../client/transport/endpoints.ts";
import { KeyReader } from "../../../client/key_reader.ts";
import { KeyValue } from "../../../client/key_value.ts";

/** Methods without arguments that can be checked here. */
const WITHOUT: readonly string[] = ["constructor", "atomic", "close"];

/** Valid arguments before the options, for each method that takes options. */
const ARGUMENTS: Readonly<Record<string, readonly unknown[]>> = {
  clear: [],
  put: ["k", "v"],
  putIfAbsent: ["k", "v"],
  putMany: [[["k", "v"]]],
  get: ["k"],
  delete: ["k"],
  deleteMany: [["k"]],
  deleteRange: [{ prefix: "k/" }],
  transact: [{}],
  batch: [[]],
  getMany: [["k"]],
  increment: ["k"],
  expire: ["k", 5],
  ttl: ["k"],
  rename: ["k", "l"],
  min: ["k", 1],
  max: ["k", 1],
  append: ["k", "v"],
  list: [],
  page: [],
  count: [],
  watch: [],
  update: ["k", () => "v"],
  live: [() => {}],
  cache: ["k"],
  mirror: ["k"],
  lease: [],
  lock: ["name"],
  tryLock: ["name"],
  grant: [],
  revoke: [1n],
  keepAlive: [1n],
  timeToLive: [1n],
  compact: [1],
  status: [undefined],
  transferLeadership: ["node1"],
};

const INDEX = { prefix: "p/", name: "n" };

type Call = (kv: Client) => unknown;

/** Calls, each with the argument that the error must name. */
const WRONG: readonly (readonly [string, Call])[] = [
  ["key", (kv) => kv.put(["user", 1] as never, "x")],
  ["value", (kv) => kv.put("k", 42 as never)],
  ["value", (kv) => kv.put("k", undefined as never)],
  ["options", (kv) => kv.put("k", "v", 5 as never)],
  ["lease", (kv) => kv.put("k", "v", { lease: 5 as never })],
  ["timeoutMs", (kv) => kv.get("k", { timeoutMs: "5" as never })],
  ["timeoutMs", (kv) => kv.get("k", { timeoutMs: NaN })],
  ["signal", (kv) => kv.get("k", { signal: {} as never })],
  ["revision", (kv) => kv.get("k", { revision: 1.5 })],
  ["key", (kv) => kv.get(undefined as never)],
  ["key, prefix and range", (kv) => kv.deleteRange({} as never)],
  ["prefix", (kv) => kv.deleteRange({ prefix: undefined as never })],
  ["prefix", (kv) => kv.list({ prefix: undefined as never })],
  ["prefix", (kv) => kv.count({ prefix: undefined as never })],
  ["prefix", (kv) => kv.page({ prefix: undefined as never })],
  ["key", (kv) => kv.watch({ key: undefined as never })],
  [
    "end",
    (kv) => kv.deleteRange({ range: { start: "a", end: undefined as never } }),
  ],
  ["key", (kv) => kv.deleteMany(["a", undefined as never])],
  ["schema", (kv) => kv.collection("a/", {} as never)],
  ["function", (kv) => kv.transaction({} as never)],
  ["function", (kv) => kv.live({} as never)],
  ["function", (kv) => kv.outsideTransaction({} as never)],
  ["name", (kv) => kv.queue("a/b")],
  ["value", (kv) => kv.queue("q").enqueue({} as never)],
  ["delayMs", (kv) => kv.queue("q").enqueue("", { delayMs: NaN })],
  ["backoffMs", (kv) => kv.atomic().enqueue("q", "", { backoffMs: [NaN] })],
  ["handler", (kv) => kv.queue("q").listen(undefined as never)],
  ["concurrency", (kv) => kv.queue("q").listen(() => {}, { concurrency: 0 })],
  ["id", (kv) => kv.queue("q").drop(undefined as never)],
  ["timeout", (kv) => kv.queues({ timeout: 5 } as never).next()],
  ["tenant", (kv) => kv.tenants.queue("q").of("")],
  ["handler", (kv) => kv.tenants.queue("q").listen(undefined as never)],
  ["tenant", (kv) => kv.tenants.erase("a/b")],
  ["tenant", (kv) => kv.tenants.reopen("a/b")],
  ["timeout", (kv) => kv.tenants.reopen("a", { timeout: 5 } as never)],
  ["timeout", (kv) => kv.tenants.erase("a", { timeout: 5 } as never)],
  ["prefx", (kv) => kv.deleteRange({ prefx: "a" } as never)],
  ["strat", (kv) => kv.deleteRange({ range: { strat: "a" } as never })],
  ["prefix", (kv) => kv.list({ prefix: 5 as never })],
  ["options", (kv) => kv.list("user/" as never)],
  ["key, prefix and range", (kv) => kv.list({ prefix: "a", range: {} })],
  ["options", (kv) => kv.watch("k" as never)],
  [
    "key, prefix and range",
    (kv) => kv.watch({ key: "a", prefix: "b" } as never),
  ],
  ["by", (kv) => kv.increment("k", { by: "1" as never })],
  ["options", (kv) => kv.increment("k", 5 as never)],
  ["ttlMs", (kv) => kv.expire("k", "5s" as never)],
  ["key", (kv) => kv.ttl(5 as never)],
  ["limit", (kv) => kv.min("k", 1.5)],
  ["value", (kv) => kv.append("k", 1 as never)],
  ["keys", (kv) => kv.getMany("k" as never)],
  ["operations", (kv) => new LowLevel(kv).batch({} as never)],
  [
    "value",
    (kv) => new LowLevel(kv).batch([{ type: "put", key: "k" } as never]),
  ],
  [
    "type",
    (kv) => new LowLevel(kv).batch([{ type: "set", key: "k" } as never]),
  ],
  ["then", (kv) => new LowLevel(kv).transact({ then: {} as never })],
  [
    "key",
    (kv) => new LowLevel(kv).transact({ then: [{ type: "get" } as never] }),
  ],
  ["relation", (kv) => {
    const compare = { key: "k", relation: "=", version: 1 };
    return new LowLevel(kv).transact({ compares: [compare as never] });
  }],
  ["operand", (kv) => {
    const modify = { type: "modify", key: "k", function: "add", operand: "1" };
    return new LowLevel(kv).transact({ then: [modify as never] });
  }],
  ["value", (kv) => kv.atomic().put("k", 42 as never)],
  ["lese", (kv) => kv.atomic().put("k", "v", { lese: 1n } as never)],
  ["by", (kv) => kv.atomic().increment("k", { by: "1" as never })],
  ["version", (kv) => kv.atomic().check("k", { version: "1" as never })],
  ["one of version", (kv) => kv.atomic().check("k", {} as never)],
  ["timeout", (kv) => kv.atomic().commit({ timeout: 5 } as never)],
  ["limit", (kv) => kv.page({ limit: 0 })],
  ["cursor", (kv) => kv.page({ cursor: 5 as never })],
  ["prefix", (kv) => kv.prefix("")],
  ["prefix", (kv) => kv.prefix(5 as never)],
  ['use "user/1/"', (kv) => kv.prefix("user/1")],
  ['use "1/"', (kv) => kv.prefix("user:").prefix("1", { partial: false })],
  ["partial", (kv) => kv.prefix("user/1", { partial: "no" as never })],
  ["name", (kv) => kv.lock(5 as never)],
  ["name", (kv) => kv.election(undefined as never)],
  ["value", (kv) => kv.election("e").campaign(5 as never)],
  ["timeout", (kv) => kv.election("e").campaign("v", { timeout: 5 } as never)],
  ["timeout", (kv) => kv.election("e").leader({ timeout: 5 } as never)],
  ["timeout", (kv) => kv.election("e").observe({ timeout: 5 } as never).next()],
  ["ttlMs", (kv) => kv.lease({ ttlMs: "5s" as never })],
  ["lease", (kv) => new LowLevel(kv).revoke(5 as never)],
  ["revision", (kv) => new Admin(kv).compact("5" as never)],
  ["nodeId", (kv) => new Admin(kv).transferLeadership(5 as never)],
  ["prefix", (kv) => kv.indexes.create({ name: "n" } as never)],
  ["uniq", (kv) => kv.indexes.create({ ...INDEX, uniq: true } as never)],
  ["field", (kv) => kv.indexes.drop({ ...INDEX, fields: [5 as never] })],
  ["timeout", (kv) => kv.indexes.list({ timeout: 5 } as never)],
  [
    "equals",
    (kv) =>
      new LowLevel(kv).indexes.query(INDEX, { equals: "a" as never }).next(),
  ],
  [
    "strat",
    (kv) =>
      new LowLevel(kv).indexes.count(INDEX, { range: { strat: 1 } as never }),
  ],
  ["limit", (kv) => new LowLevel(kv).indexes.page(INDEX, { limit: 0 })],
  ["name", (kv) => kv.databases.create(5 as never)],
  ["shards", (kv) => kv.databases.create("a", { shards: 0 })],
  ["byte", (kv) => kv.databases.setQuota("a", { byte: 5 } as never)],
  ["name", (kv) => kv.databases.delete(undefined as never)],
  ["node", (kv) => kv.databases.drain(5 as never)],
  ["timeout", (kv) => kv.databases.list({ timeout: 5 } as never)],
];

/** Runs `test` with a client that never connects. */
async function withClient(test: (kv: Client) => Promise<void>): Promise<void> {
  const connections = new Connections([]);
  await using kv = new Client(new Endpoints(connections));
  await test(kv);
}

async function errorOf(call: () => unknown): Promise<string> {
  // Some methods throw at once, others reject.
  const error = await assertRejects(async () => await call(), TypeError);
  return error.message;
}

Deno.test("arguments: an invalid one is named", () =>
  withClient(async (kv) => {
    for (const [name, call] of WRONG) {
      const message = await errorOf(() => call(kv));
      assert(message.includes(name), `${call}: ${message}`);
    }
  }));

Deno.test("arguments: the error names a forgotten await", () =>
  withClient(async (kv) => {
    const promise = Promise.resolve("v") as never;
    for (
      const call of [
        () => kv.put("k", promise),
        () => kv.get(promise),
        () => kv.get("k", promise),
        () => kv.get("k", { revision: promise }),
        () => kv.queue("mail").enqueue(promise),
      ]
    ) {
      assertMatch(await errorOf(call), /not a promise\. Await it$/);
    }
  }));

Deno.test("arguments: operands and lease ids that don't fit in 64 bits are refused", () =>
  withClient(async (kv) => {
    const modify = { type: "modify", key: "n", function: "add" } as const;
    for (
      const operation of [
        { ...modify, operand: 2n ** 63n },
        { ...modify, operand: -(2n ** 63n) - 1n },
        { ...modify, operand: 2n ** 64n, encoding: "uint64le" },
        { ...modify, operand: -1, encoding: "uint64le" },
        { type: "put", key: "a", value: "", lease: 2n ** 63n },
      ] as const
    ) {
      await assertRejects(
        () => new LowLevel(kv).transact({ then: [operation] }),
        RangeError,
      );
    }
  }));

Deno.test("arguments: every method refuses unknown options", () =>
  withClient(async (kv) => {
    const owners = [kv, new LowLevel(kv), new Admin(kv)];
    for (const [name, before] of Object.entries(ARGUMENTS)) {
      const methods = owners.find((owner) =>
        name in owner
      ) as unknown as Record<string, Keyspace["get"]>;
      const message = await errorOf(() =>
        methods[name]?.(...before as ["k"], { timeout: 5 } as never)
      );
      assert(message.includes("Unknown option timeout"), `${name}: ${message}`);
    }
  }));

Deno.test("arguments: every method is tested", () => {
  const methods = [Client, Keyspace, KeyValue, KeyReader]
    .flatMap(({ prototype }) => Object.getOwnPropertyNames(prototype));
  const missing = methods.filter((name) =>
    !(name in ARGUMENTS) && !WITHOUT.includes(name) &&
    !WRONG.some(([, call]) => call.toString().includes(`kv.${name}(`))
  );
  assertEquals(missing, [
    "endpoints",
    "members",
    "clusterId",
    "databases",
    "tenants",
    "withFixedTimeout",
    "standingAlone",
    "indexes",
    "seemsDown",
  ]);
});

Deno.test("arguments: an undefined option counts as absent", () => {
  checkOptions({ timeoutMs: undefined }, CALL_OPTIONS);
});

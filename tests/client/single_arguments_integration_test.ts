/**
 * An argument that is meant as one key, id or value never selects more, whatever JSON it holds: a
 * parsed request has the type `any`, so the compiler doesn't stop it.
 *
 * The methods come from the public surface. Each gets arbitrary JSON in each such argument, next to
 * bystanders: keys, records, jobs and the like that the JSON never names. No call may change or
 * return a bystander.
 */

import { assert, assertEquals } from "@std/assert";
import * as fc from "fast-check";
import { DkvRateLimitStore } from "../../client/adapters/express_rate_limit.ts";
import { KeyvDkv } from "../../client/adapters/keyv.ts";
import { dkvDriver } from "../../client/adapters/unstorage.ts";
import { type Client, GiveUpError, type Tx } from "../../client/client.ts";
import { openKv } from "../../client/denokv/kv.ts";
import { History } from "../../client/history.ts";
import { LowLevel } from "../../client/low_level.ts";
import { Users } from "../../client/users.ts";
import { CLIENT_ENTRIES } from "../../scripts/client_entries.ts";
import { eventually } from "../harness/cluster.ts";
import "../harness/seed.ts";
import { importSessionStore } from "./adapters/session_store.ts";
import { clientSteps } from "./helpers.ts";
import { exportedBy, type Member } from "./surface.ts";
import { tenantsBeside } from "./tenants/other_client.ts";

/** A valid argument for each parameter that is meant as one thing, or as a list of single keys. */
const SINGLE: Readonly<Record<string, unknown>> = {
  ...Object.fromEntries(
    "key from to id value name tenant queue user role threadId nodeId node lease result"
      .split(" ").map((name) => [name, "own"]),
  ),
  keys: ["own"],
};

/** Valid arguments for the other parameters of the same methods. */
const OTHERS: Readonly<Record<string, unknown>> = {
  expected: null,
  limit: 1,
  n: 1n,
  ttlMs: 600_000,
  shardsMax: 1,
  quota: {},
  password: "a long password",
  access: "read",
  session: {},
  change: () => "{}",
};

/** Methods that take a selection, or that list everything without their argument. */
const SELECTING =
  /\.(deleteRange|count|grantPermission|revokePermission|list)$/;

/** The classes and interfaces that aren't called here, and why. */
const EXEMPT: Readonly<Record<string, string>> = {
  ClusterAdmin:
    "a node's id is one text in the protocol, and a valid one changes the cluster",
  DkvSaver: "it needs LangGraph, and escapes each id into one part of a key",
  HandlerAtomic: "it only stores a result for its own message",
  HandlerTx: "it only stores a result for its own message",
  KvSerializer: "the program implements it",
  MessageContext: "it only stores a result for its own message",
};

const BYSTANDER = "bystander";
const RECORD = { name: BYSTANDER, team: "blue", token: null };
const INDEXES = {
  token: { unique: true },
  pair: { fields: ["team", "name"], unique: true },
} as const;

/** JSON that a method takes as a selection, or could mistake for a selection. */
const SELECTIONS = [
  ...[
    undefined,
    null,
    "",
    0,
    true,
    {},
    [],
    [[]],
    [null],
    [""],
    [{}],
    ["blue"],
    "blue",
  ],
  ...[{ prefix: "" }, { range: {} }, { range: { end: "" } }, { all: true }],
  ...[[{ prefix: "" }], { $ne: null }, { length: 0 }],
];

type Call = (subject: object) => unknown;
/** Makes a call on each object that has the methods of a class or an interface. */
type Owner = (call: Call) => unknown;

/** Creates the bystanders, and the objects that could reach them, by the name of their class. */
async function createOwners(
  kv: Client,
  { stack, addresses }: {
    stack: AsyncDisposableStack;
    addresses: readonly string[];
  },
): Promise<Record<string, Owner>> {
  const records = kv.collection("record/", undefined, { indexes: INDEXES });
  const denoKv = stack.adopt(
    await openKv(addresses),
    (opened) => opened.close(),
  );
  await records.put(BYSTANDER, RECORD);
  await denoKv.set([BYSTANDER], BYSTANDER);
  for (const prefix of ["", "adapter/", "adapter/:", `${BYSTANDER}/record/`]) {
    await kv.put(prefix + BYSTANDER, JSON.stringify(RECORD));
  }
  await kv.databases.create(BYSTANDER);
  await new Users(kv).addRole(BYSTANDER);
  const queue = await createQueue(kv);
  const { DkvSessionStore } = await importSessionStore();
  const adapter = { client: kv, prefix: "adapter/" };
  const on = (...subjects: object[]): Owner => (call) =>
    Promise.allSettled(subjects.map(call));
  const inTx = (view: (tx: Tx) => object): Owner => (call) =>
    kv.transaction((tx) => call(view(tx)));
  const committed =
    (begin: () => { commit(): unknown }): Owner => async (call) => {
      const changes = begin();
      await call(changes);
      return await changes.commit();
    };
  const keyspaces = on(kv, kv.prefix("adapter/"));
  return {
    Atomic: committed(() => kv.atomic()),
    AtomicOperation: committed(() => denoKv.atomic()),
    Cache: on(stack.use(kv.cache("record/"))),
    Collection: on(records),
    CollectionMirror: on(stack.use(await records.mirror())),
    CollectionReader: (call) =>
      Promise.allSettled([call(records), inTx((tx) => records.in(tx))(call)]),
    CollectionTx: inTx((tx) => records.in(tx)),
    Databases: on(kv.databases),
    DkvRateLimitStore: on(new DkvRateLimitStore(adapter)),
    DkvSessionStore: on(new DkvSessionStore(adapter)),
    Driver: on(dkvDriver(adapter)),
    Election: on(kv.election("free")),
    History: on(new History(kv), new History(records)),
    KeyReader: keyspaces,
    KeyValue: keyspaces,
    Keyspace: keyspaces,
    KeyvDkv: on(new KeyvDkv(adapter)),
    Kv: on(denoKv),
    Leadership: on(stack.use(await kv.election("taken").campaign("own"))),
    LowLevel: on(new LowLevel(kv)),
    Mirror: on(stack.use(await kv.mirror("record/"))),
    Queue: on(queue),
    TenantCollections: on(tenantsBeside(kv).collection("record/")),
    TenantQueues: on(kv.tenants.queue("jobs")),
    Tenants: on(kv.tenants),
    Tx: inTx((tx) => tx),
    UniqueIndex: on(records.by("token"), records.by("pair")),
    Users: on(new Users(kv)),
  };
}

/** A queue with three bystanders: a dead letter, a waiting job and a schedule. */
async function createQueue(kv: Client) {
  const queue = kv.queue("jobs");
  await queue.enqueue(BYSTANDER);
  await using _ = await queue.listen(() => {
    throw new GiveUpError("dead");
  }, { onError() {} });
  await eventually(
    "the job is dead",
    async () => (await queue.status()).dead === 1,
  );
  await queue.enqueue(BYSTANDER, { delayMs: 3_600_000 });
  await queue.schedule(BYSTANDER, "", { cron: "0 0 29 2 *" });
  return queue;
}

/** The state of all bystanders. */
async function bystanders(kv: Client): Promise<unknown[]> {
  const queue = kv.queue("jobs");
  const lists = await Promise.all([
    kv.list().toArray(),
    queue.messages("dead").toArray(),
    queue.messages("delayed").toArray(),
    queue.schedules(),
    kv.databases.list().then(({ databases }) =>
      databases.map(({ name }) => name)
    ),
    new Users(kv).list().then(({ roles }) => roles),
  ]);
  return lists.flat().map(textOf).filter((text) => text.includes(BYSTANDER));
}

/** Everything that a result shows, with its bytes as text, and without the errors. */
function textOf(result: unknown): string {
  return JSON.stringify(
    result,
    function (this: Record<string, unknown>, name, value) {
      const original = this[name];
      if (original instanceof Uint8Array) {
        return new TextDecoder().decode(original);
      }
      return typeof value === "bigint" || value instanceof Error ? null : value;
    },
  ) ?? "";
}

/** Reads a result to its end, and closes it, so that a lock doesn't block the next call. */
async function consume(result: unknown): Promise<unknown> {
  const object = Object(await result);
  if ("toArray" in object) return await object.toArray();
  if (object instanceof ReadableStream) return await object.cancel();
  await object[Symbol.asyncDispose]?.();
  return result;
}

/** The public methods with a single argument, each once. */
function methodsToCall(): Member[] {
  const members = Object.values(CLIENT_ENTRIES).flatMap(exportedBy).flatMap((
    { members },
  ) => members);
  const byName = new Map(
    members.map((member) => [`${member.owner}.${member.name}`, member]),
  );
  return [...byName]
    .filter(([name]) => !SELECTING.test(name) && !name.endsWith(".constructor"))
    .map(([, member]) => member)
    .filter(({ parameters }) => parameters.some((name) => name in SINGLE));
}

/** Passes arbitrary JSON as one parameter of a method. */
async function tryParameter(
  { owner, name, parameters }: Member,
  { parameter, on, check }: {
    parameter: string;
    on: Owner;
    check(): Promise<void>;
  },
): Promise<void> {
  const staysAlone = fc.property(fc.jsonValue(), async (json: unknown) => {
    const values = parameters.map((other) =>
      other === parameter ? json : SINGLE[other] ?? OTHERS[other]
    );
    const call: Call = async (subject) =>
      await consume(Reflect.get(subject, name).apply(subject, values));
    const [outcome] = await Promise.allSettled([on(call)]);
    assert(!textOf(outcome).includes(BYSTANDER), "it returns a bystander");
    await check();
  });
  const examples = SELECTIONS.map((json) => [json] as [fc.JsonValue]);
  const numRuns = examples.length + 5;
  await fc.assert(staysAlone, { examples, numRuns, endOnFailure: true }).catch(
    (cause) => {
      throw new Error(`${parameter} of ${owner}.${name}`, { cause });
    },
  );
}

clientSteps("single arguments", {
  async "no JSON selects more than it names"(kv, { addresses }) {
    await using stack = new AsyncDisposableStack();
    const owners = await createOwners(kv, { stack, addresses });
    const before = await bystanders(kv);
    const check = async () => assertEquals(await bystanders(kv), before);
    const methods = methodsToCall();
    assertEquals(
      new Set(methods.map(({ owner }) => owner)),
      new Set([...Object.keys(owners), ...Object.keys(EXEMPT)]),
    );
    for (const method of methods) {
      const on = owners[method.owner];
      if (on === undefined) continue;
      for (const parameter of method.parameters) {
        if (parameter in SINGLE) {
          await tryParameter(method, { parameter, on, check });
        }
      }
    }
  },

  async "no JSON in a filter of an index selects other values"(kv) {
    const indexes = { team: {}, tags: { fields: ["team", "name"] } } as const;
    const records = kv.collection("member/", undefined, { indexes });
    await records.put(BYSTANDER, RECORD);
    const filters = (
      json: unknown,
    ) => [
      { equals: json },
      { anyOf: [json] },
      { anyOf: json },
      { equals: [json] },
    ];
    const staysAlone = fc.property(
      fc.jsonValue(),
      async (json: unknown) => {
        for (const name of ["team", "tags"] as const) {
          for (const filter of filters(json)) {
            await records.by(name).delete(filter as never).catch(() => {});
          }
        }
        assert(await records.get(BYSTANDER));
      },
    );
    const examples = SELECTIONS.filter((json) =>
      !textOf(json).includes(RECORD.team)
    )
      .map((json) => [json] as [fc.JsonValue]);
    await fc.assert(staysAlone, { examples, numRuns: examples.length + 30 });
  },
});

/** Every invalid request gets a stable error code and a message, and affects no other client. */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { Buffer } from "node:buffer";
import { LIMITS } from "../../../base/limits.ts";
import type { ErrorCode } from "../../../base/errors.ts";
import { bytes } from "../../harness/load.ts";
import { assertRefused, type Duplex, refused, Rpc } from "../../harness/rpc.ts";
import { clusterSteps, type Steps } from "../../harness/steps.ts";
import { kindsTest } from "../../harness/kinds.ts";
import { SMALL_REQUESTS } from "../../harness/limits.ts";

/**
 * A request, its expected error code, and what the message must contain: the limit and the value.
 */
type Case = readonly [
  method: string,
  request: object,
  code: ErrorCode,
  includes?: readonly (string | number)[],
];

const { transactionOperationsMax, requestBytesMax } = SMALL_REQUESTS;
const REQUEST_BYTES_MAX = requestBytesMax + LIMITS.requestMarginBytes;
/** 2^60, which is beyond the safe integers. */
const INEXACT = "1152921504606846976";

const key = bytes("bad/key");
const value = bytes("value");
const noKey = new Uint8Array();
const longKey = new Uint8Array(requestBytesMax + 1).fill(97);

function then(...operations: object[]): object {
  return { then: operations };
}

function range(start: string, end: string): object {
  return { start: bytes(start), end: bytes(end) };
}

const KEYS_AND_VALUES: readonly Case[] = [
  ["Put", { key: noKey, value }, "KEY_EMPTY"],
  ["Get", { key: noKey }, "KEY_EMPTY"],
  ["Delete", { key: noKey }, "KEY_EMPTY"],
  ["Delete", {}, "MALFORMED", ["key", "range"]],
  ["Delete", { range: range("b", "a") }, "RANGE_INVERTED", ['"b"', '"a"']],
  ["Delete", { range: range("a", "a") }, "RANGE_INVERTED", ['"a"']],
];

const REVISIONS: readonly Case[] = [
  ["Get", { key, revision: 999_999_999 }, "REVISION_FUTURE", [999_999_999]],
  ["Get", { key, revision: -1 }, "REVISION_INVALID", [-1]],
  ["Get", { key, revision: INEXACT }, "REVISION_INVALID", [INEXACT]],
  ["Get", { key, revision: 1 }, "REVISION_COMPACTED", [1]],
  ["Count", { revision: 999_999_999 }, "REVISION_FUTURE", [999_999_999]],
  ["Count", { revision: -1 }, "REVISION_INVALID", [-1]],
  ["Count", { revision: 1 }, "REVISION_COMPACTED", [1]],
  ["Compact", { revision: 0 }, "REVISION_INVALID", [0]],
  ["Compact", { revision: -3 }, "REVISION_INVALID", [-3]],
  ["Compact", { revision: INEXACT }, "REVISION_INVALID", [INEXACT]],
  ["Compact", { revision: 999_999_999 }, "REVISION_FUTURE", [999_999_999]],
  ["Compact", { revision: 1 }, "REVISION_COMPACTED", [1]],
];

const LEASES: readonly Case[] = [
  ["Put", { key, value, lease: 424_242 }, "LEASE_NOT_FOUND", [424_242]],
  ["Put", { key, value, lease: -1 }, "LEASE_NOT_FOUND", [-1]],
  ["Put", { key, value, ttlMs: 0 }, "LEASE_INVALID", [1, 0]],
  ["Put", { key, value, ttlMs: LIMITS.leaseTtlMsMax + 1 }, "LEASE_INVALID", [
    LIMITS.leaseTtlMsMax,
    LIMITS.leaseTtlMsMax + 1,
  ]],
  ["Put", { key, value, ttlMs: 5, lease: 7 }, "LEASE_INVALID", [5, 7]],
  ["Grant", { ttlMs: LIMITS.leaseTtlMsMin - 1 }, "LEASE_INVALID", [
    LIMITS.leaseTtlMsMin,
    LIMITS.leaseTtlMsMin - 1,
  ]],
  ["Grant", { ttlMs: LIMITS.leaseTtlMsMax + 1 }, "LEASE_INVALID", [
    LIMITS.leaseTtlMsMax,
    LIMITS.leaseTtlMsMax + 1,
  ]],
  ["Grant", {}, "LEASE_INVALID", [0]],
  ["Grant", { ttlMs: INEXACT }, "MALFORMED", [INEXACT]],
  ["Revoke", { lease: 424_242 }, "LEASE_NOT_FOUND", [424_242]],
  ["Revoke", {}, "LEASE_INVALID", [0]],
  ["TimeToLive", { lease: 424_242 }, "LEASE_NOT_FOUND", [424_242]],
  ["TimeToLive", { lease: -1 }, "LEASE_NOT_FOUND", [-1]],
  // A field that would have no effect is refused.
  ["TimeToLive", { key, lease: 1 }, "MALFORMED"],
  ["TimeToLive", { key, withKeys: true }, "MALFORMED"],
  ["TimeToLive", { key: bytes("bad/none") }, "KEY_NOT_FOUND", ['"bad/none"']],
];

const MANY = Array.from({ length: transactionOperationsMax + 1 }, (_, at) => ({
  put: { key: bytes(`bad/many/${at}`), value },
}));
const COMPARES = MANY.map(({ put }) => ({ key: put.key, version: 0 }));

const TRANSACTIONS: readonly Case[] = [
  ["Transact", then(...MANY), "TOO_MANY_OPERATIONS", [
    "writes",
    transactionOperationsMax,
    transactionOperationsMax + 1,
  ]],
  ["Transact", { else: MANY }, "TOO_MANY_OPERATIONS", ["else"]],
  ["Transact", { compares: COMPARES }, "TOO_MANY_OPERATIONS", ["checks"]],
  [
    "Transact",
    then({ put: { key, value } }, { put: { key, value } }),
    "DUPLICATE_KEY",
    ['"bad/key"'],
  ],
  [
    "Transact",
    then({ put: { key, value } }, { delete: { range: range("bad/", "bad0") } }),
    "DUPLICATE_KEY",
    ['"bad/key"'],
  ],
  [
    "Transact",
    { else: [{ delete: { key } }, { put: { key, value } }] },
    "DUPLICATE_KEY",
    ['"bad/key"'],
  ],
  ["Transact", then({}), "MALFORMED", ["empty"]],
  [
    "Transact",
    then({ modify: { key, function: "KEEP", operand: key } }),
    "MALFORMED",
  ],
  ["Transact", then({ delete: {} }), "MALFORMED", ["key", "range"]],
  ["Transact", then({ put: { key: noKey, value } }), "KEY_EMPTY"],
  ["Transact", then({ get: { key, revision: 1 } }), "MALFORMED", ["revision"]],
  ["Transact", then({ list: { allowStale: true } }), "MALFORMED", [
    "allowStale",
  ]],
  ["Transact", then({ list: { range: range("b", "a") } }), "RANGE_INVERTED"],
  ["Transact", then({ list: { limit: -5 } }), "MALFORMED", ["limit", -5]],
  ["Transact", { compares: [{ key }] }, "MALFORMED", ["no target"]],
  ["Transact", { compares: [{ key: noKey, version: 1 }] }, "KEY_EMPTY"],
  [
    "Transact",
    { compares: [{ key, relation: 9, version: 1 }] },
    "MALFORMED",
    [9],
  ],
  [
    "Transact",
    { compares: [{ key, modRevision: INEXACT }] },
    "REVISION_INVALID",
    [INEXACT],
  ],
  [
    "Transact",
    then({ put: { key, value, writeId: { client: key, sequence: 1 } } }),
    "MALFORMED",
    ["write_id"],
  ],
];

const client = bytes("c");
const WRITE_IDS: readonly Case[] = [
  ["Put", { key, value, writeId: {} }, "MALFORMED", [0, 32]],
  [
    "Put",
    { key, value, writeId: { client: new Uint8Array(33), sequence: 1 } },
    "MALFORMED",
    [33, 32],
  ],
  ["Put", { key, value, writeId: { client } }, "MALFORMED", ["sequence 0"]],
  ["Put", { key, value, writeId: { client, sequence: -1 } }, "MALFORMED", [-1]],
  [
    "Put",
    { key, value, writeId: { client, sequence: Number.MAX_SAFE_INTEGER } },
    "MALFORMED",
    [Number.MAX_SAFE_INTEGER],
  ],
  ["Put", { key, value, writeId: { client, sequence: INEXACT } }, "MALFORMED", [
    INEXACT,
  ]],
  [
    "Delete",
    { key, writeId: { client, sequence: 1, doneBelow: 2 } },
    "MALFORMED",
    [2],
  ],
];

/** A field with a wire type that does not exist. */
const GARBAGE = Buffer.from([0x7f, 1, 2]);
const UNARY = [
  "KeyValue.Put",
  "KeyValue.Get",
  "KeyValue.Delete",
  "KeyValue.Transact",
  "KeyValue.Count",
  "KeyValue.Grant",
  "KeyValue.Revoke",
  "KeyValue.TimeToLive",
  "KeyValue.Compact",
  "Cluster.TransferLeadership",
];

interface StreamError {
  readonly code: string;
  readonly message: string;
}

interface WatchResponse {
  readonly watchId: string;
  readonly created?: object;
  readonly cancelled?: { readonly error: StreamError | null };
}

interface PipelineResponse {
  readonly results: { readonly id: string; readonly error?: StreamError }[];
}

function pipeline(rpc: Rpc): Duplex<PipelineResponse> {
  return rpc.duplex<PipelineResponse>("KeyValue.Pipeline");
}

async function pipelineResults(
  stream: Duplex<PipelineResponse>,
  count: number,
): Promise<Map<string, StreamError | undefined>> {
  const results = new Map<string, StreamError | undefined>();
  let answered = 0;
  while (answered < count) {
    const response = await stream.expect(30_000);
    answered += response.results.length;
    for (const { id, error } of response.results) results.set(id, error);
  }
  assertEquals(results.size, count, "every operation has one result");
  return results;
}

kindsTest(
  "grpc: invalid keys, values, revisions, leases, transactions and write ids",
  { nodes: 1, inProcess: true, settings: SMALL_REQUESTS },
  async (cluster, database) => {
    using rpc = await Rpc.open(cluster.address("node1"));
    const metadata = { "dkv-database": database.partOf("bad") };
    await compactHistory(rpc, metadata);
    const tables = [
      KEYS_AND_VALUES,
      REVISIONS,
      LEASES,
      TRANSACTIONS,
      WRITE_IDS,
    ];
    for (const [method, request, code, includes = []] of tables.flat()) {
      const call = rpc.call(`KeyValue.${method}`, request, { metadata });
      await assertRefused(call, { code, includes });
    }
    await rpc.call("KeyValue.Put", { key, value }, { metadata });
  },
);

async function compactHistory(rpc: Rpc, metadata = {}): Promise<void> {
  const put = () =>
    rpc.call<{ revision: string }>(
      "KeyValue.Put",
      { key, value },
      { metadata },
    );
  await Promise.all([put(), put()]);
  const { revision } = await put();
  await rpc.call("KeyValue.Compact", { revision }, { metadata });
}

const TABLES: Steps = {
  "compacted history, for the tests below": ({ rpcs }) =>
    compactHistory(rpcs[0]),

  "keys, values and transactions at the limits are accepted": async (
    { rpcs: [rpc] },
  ) => {
    const longest = longKey.subarray(0, LIMITS.keyBytesMax);
    await rpc.call("KeyValue.Put", {
      key: longest,
      value: longKey.subarray(LIMITS.keyBytesMax + 100),
    });
    await rpc.call("KeyValue.Delete", { key: longest });
    await rpc.call("KeyValue.Transact", {
      then: MANY.slice(1),
      else: MANY.slice(1),
      compares: COMPARES.slice(1),
    });
  },

  "lists": async ({ rpcs: [rpc] }) => {
    const cases: [object, ErrorCode, (string | number)[]][] = [
      [{ range: range("b", "a") }, "RANGE_INVERTED", ['"b"', '"a"']],
      [{ revision: 999_999_999 }, "REVISION_FUTURE", [999_999_999]],
      [{ revision: 1 }, "REVISION_COMPACTED", [1]],
      [{ revision: -1 }, "REVISION_INVALID", [-1]],
      [{ revision: INEXACT }, "REVISION_INVALID", [INEXACT]],
      [{ limit: -1 }, "MALFORMED", ["limit", -1]],
      [{ limit: INEXACT }, "MALFORMED", ["limit", INEXACT]],
      [GARBAGE, "MALFORMED", ["List"]],
    ];
    for (const [request, code, includes] of cases) {
      const stream = rpc.list("KeyValue.List", request);
      await assertRefused(stream.all(), { code, includes });
    }
  },

  "a new password can't name a database": ({ rpcs: [rpc] }) => {
    const setPassword = { user: "ann", password: "x", database: "d" };
    const call = rpc.call("Users.ChangeUsers", { setPassword });
    return assertRefused(call, { code: "MALFORMED" });
  },

  "messages that cannot be decoded": async ({ rpcs }) => {
    for (const [at, method] of UNARY.entries()) {
      const [, name = ""] = method.split(".");
      await assertRefused(rpcs[at % rpcs.length]!.call(method, GARBAGE), {
        code: "MALFORMED",
        includes: [name],
      });
    }
    for (const method of ["KeyValue.Watch", "KeyValue.Pipeline"]) {
      const stream = rpcs[0].duplex(method);
      stream.send(GARBAGE);
      await assertRefused(stream.all(), { code: "MALFORMED" });
    }
    const renewals = rpcs[0].duplex<{ error: StreamError }>(
      "KeyValue.KeepAlive",
    );
    renewals.send(GARBAGE);
    assertEquals((await renewals.expect()).error.code, "MALFORMED");
    renewals.cancel();
  },

  "messages that are too large": async ({ rpcs: [rpc] }) => {
    const bytesOf = (length: number) => {
      // Field 15, which PutRequest does not have, so that only the size is wrong.
      const message = Buffer.alloc(length);
      message[0] = 15 << 3 | 2;
      const rest = length - 5;
      for (let i = 0; i < 4; i++) {
        message[i + 1] = rest >> (7 * i) & 0x7f | (i < 3 ? 0x80 : 0);
      }
      return message;
    };
    for (const length of [REQUEST_BYTES_MAX + 1, 15 << 20, 20 << 20]) {
      const refusal = await refused(
        rpc.call("KeyValue.Put", bytesOf(length), { timeoutMs: 20_000 }),
      );
      assertEquals(refusal.code, "REQUEST_TOO_LARGE", refusal.message);
      assertEquals(refusal.status, 3);
      assertStringIncludes(refusal.message, String(length));
    }
    for (const method of ["KeyValue.Watch", "KeyValue.Pipeline"]) {
      const stream = rpc.duplex(method);
      stream.send(bytesOf(20 << 20));
      await assertRefused(stream.all(), { code: "REQUEST_TOO_LARGE" });
    }
    // At the limit the message is decoded; it has no key.
    await assertRefused(rpc.call("KeyValue.Put", bytesOf(REQUEST_BYTES_MAX)), {
      code: "KEY_EMPTY",
    });
  },
};

const STREAMS: Steps = {
  "watches": async ({ rpcs: [rpc] }) => {
    const stream = rpc.duplex<WatchResponse>("KeyValue.Watch");
    const cases: [object, ErrorCode, (string | number)[]][] = [
      [{ key: noKey }, "KEY_EMPTY", []],
      [{}, "MALFORMED", ["key", "range"]],
      [{ range: range("b", "a") }, "RANGE_INVERTED", ['"b"']],
      [{ key, fromRevision: -1 }, "REVISION_INVALID", [-1]],
      [{ key, fromRevision: INEXACT }, "REVISION_INVALID", [INEXACT]],
      [{ key, fromRevision: 1 }, "REVISION_COMPACTED", [1]],
    ];
    for (const [at, [create, code, includes]] of cases.entries()) {
      stream.send({ create: { watchId: at, ...create } });
      let response = await stream.expect();
      if (response.created) response = await stream.expect();
      assertEquals(response.watchId, String(at));
      assertEquals(response.cancelled?.error?.code, code);
      for (const part of includes) {
        assertStringIncludes(
          response.cancelled?.error?.message ?? "",
          String(part),
        );
      }
    }
    // Neither creating a watch twice nor canceling an unknown one affects a good watch.
    for (let at = 0; at < 2; at++) {
      stream.send({ create: { watchId: 50, key } });
    }
    // The first is opened after a read index, the second refused at once, so either may come first.
    const both = [await stream.expect(), await stream.expect()];
    assert(both.some(({ created }) => created));
    const twice = both.find(({ cancelled }) => cancelled);
    assertEquals(twice?.cancelled?.error?.code, "MALFORMED");
    assertStringIncludes(twice?.cancelled?.error?.message ?? "", "50");
    stream.send({ cancel: { watchId: 51 } });
    await rpc.call("KeyValue.Put", { key, value });
    assertEquals((await stream.expect()).watchId, "50");
    // An empty request ends the stream.
    stream.send({});
    await assertRefused(stream.all(), {
      code: "MALFORMED",
      includes: ["empty"],
    });
  },

  "operations of a pipeline": async ({ rpcs: [rpc] }) => {
    const stream = pipeline(rpc);
    const put = { key, value };
    const cases: [object, ErrorCode, string][] = [
      [{}, "MALFORMED", "empty"],
      [{ put: { key: longKey, value } }, "KEY_TOO_LARGE", `${longKey.length}`],
      [{ put, sequence: -4 }, "MALFORMED", "-4"],
      [{ put, sequence: INEXACT }, "MALFORMED", INEXACT],
      [{ put, timeoutMs: -1 }, "DEADLINE_EXCEEDED", "deadline"],
      [{ put, timeoutMs: INEXACT }, "MALFORMED", INEXACT],
      [{ get: { key, revision: -1 } }, "REVISION_INVALID", "-1"],
      [{ delete: {} }, "MALFORMED", "range"],
      [
        { put: { ...put, writeId: { client, sequence: 1 } } },
        "MALFORMED",
        "write_id",
      ],
      [{ transact: then({}) }, "MALFORMED", "empty"],
      [{ transact: then(...MANY) }, "TOO_MANY_OPERATIONS", "129"],
    ];
    stream.send({
      client,
      operations: cases.map(([operation], id) => ({ id, ...operation })),
    });
    const results = await pipelineResults(stream, cases.length);
    for (const [id, [, code, includes]] of cases.entries()) {
      const error = results.get(String(id));
      assertEquals(error?.code, code, error?.message);
      assertStringIncludes(error?.message ?? "", includes);
    }
    // A sequence number without a client id, and a client id that is too long.
    stream.send({ operations: [{ id: 1, sequence: 1, put }] });
    assertEquals(
      (await pipelineResults(stream, 1)).get("1")?.code,
      "MALFORMED",
    );
    stream.send({ doneBelow: INEXACT });
    await assertRefused(stream.all(), {
      code: "MALFORMED",
      includes: [INEXACT],
    });
  },

  "a pipeline refuses operations above the limit, and runs the others": async (
    { rpcs: [rpc] },
  ) => {
    const max = LIMITS.pipelineInFlightMax;
    const stream = pipeline(rpc);
    stream.send({
      operations: Array.from({ length: max + 500 }, (_, id) => ({
        id,
        put: { key: bytes(`bad/flood/${id % 100}`), value },
      })),
    });
    const results = await pipelineResults(stream, max + 500);
    const errors = [...results.values()].filter((error) => error !== undefined);
    assertEquals(errors.length, 500);
    for (const { code, message } of errors) {
      assertEquals(code, "OVERLOADED");
      assertStringIncludes(message, String(max));
    }
    stream.cancel();
  },
};

const DEADLINES_AND_ENDS: Steps = {
  "a deadline that has passed": async ({ rpcs: [rpc] }) => {
    const late = { key: bytes("bad/late"), value };
    const refusal = await refused(
      rpc.call("KeyValue.Put", late, { timeoutMs: -1 }),
    );
    assertEquals(refusal.status, 4);
    // grpc-js does not even send a call after its deadline, but operations have their own.
    const stream = pipeline(rpc);
    stream.send({ operations: [{ id: 1, timeoutMs: -1, put: late }] });
    const results = await pipelineResults(stream, 1);
    assertEquals(results.get("1")?.code, "DEADLINE_EXCEEDED");
    stream.cancel();
    const { entry } = await rpc.call<{ entry: unknown }>("KeyValue.Get", {
      key: late.key,
    });
    assertEquals(entry, null);
  },

  "canceled calls": async ({ rpcs: [rpc] }) => {
    const calls = Array.from({ length: 200 }, (_, at) => {
      const abort = new AbortController();
      const request = { key: bytes("bad/cancelled"), value };
      const call = rpc.call("KeyValue.Put", request, { signal: abort.signal });
      setTimeout(() => abort.abort(), at % 10);
      return call.then(() => 0, (refusal) => refusal.status);
    });
    const statuses = new Set(await Promise.all(calls));
    assert([...statuses].every((status) => status === 0 || status === 1));
    assert(statuses.has(1), "some were canceled");
  },

  "clients that disconnect in the middle of a stream leave nothing behind":
    async (
      { cluster, rpcs: [rpc] },
    ) => {
      const address = cluster.address("node1");
      const value = bytes("x".repeat(20_000));
      for (let at = 0; at < 100; at++) {
        await rpc.call("KeyValue.Put", { key: bytes(`bad/list/${at}`), value });
      }
      // More watches than a node allows, if the watches of disconnected clients still counted.
      const count = 50;
      const key = new Uint8Array(999 * 256); // Counts a thousand times.
      const rounds = LIMITS.watchersMax / 1000 / count + 3;
      for (let round = 0; round < rounds; round++) {
        const vanishing = await Rpc.open(address);
        const watch = vanishing.duplex<WatchResponse>("KeyValue.Watch");
        for (let at = 0; at < count; at++) {
          watch.send({ create: { watchId: at, key } });
        }
        for (let at = 0; at < count; at++) {
          const { created, cancelled } = await watch.expect();
          assert(created, `round ${round}: ${JSON.stringify(cancelled)}`);
        }
        const stream = pipeline(vanishing);
        const operations = Array.from({ length: 200 }, (_, id) => ({
          id,
          put: { key: bytes(`bad/vanish/${id}`), value },
        }));
        stream.send({ operations });
        const list = vanishing.list("KeyValue.List", {});
        await list.expect();
        // As when the client's process dies.
        for (const call of [watch, stream, list]) call.cancel();
        vanishing[Symbol.dispose]();
      }
    },
};

clusterSteps(
  "grpc: invalid requests get an error code and a message, and affect no other client",
  { settings: SMALL_REQUESTS },
  {
    ...TABLES,
    ...STREAMS,
    ...DEADLINES_AND_ENDS,

    "afterwards every node still serves, and none has restarted": async (
      { cluster, rpcs },
    ) => {
      for (const [at, rpc] of rpcs.entries()) {
        const good = { key: bytes("good"), value: bytes(String(at)) };
        await rpc.call("KeyValue.Put", good);
        const { entry } = await rpc.call<{ entry: { value: Uint8Array } }>(
          "KeyValue.Get",
          { key: good.key },
        );
        assertEquals(Buffer.from(entry.value).toString(), String(at));
      }
      assertEquals(cluster.running(), [...cluster.ids]);
      await cluster.agreed();
      for (const id of cluster.ids) {
        const { lines } = cluster.node(id);
        const defects = lines.filter((line) => / error |defect/.test(line));
        assertEquals(defects, [], `${id} logged a defect`);
      }
    },
  },
);

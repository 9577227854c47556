/**
 * The most expensive requests on plain keys.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { assertRejects } from "@std/assert";
import { encode } from "../../base/encoding/protobuf.ts";
import { DkvError } from "../../base/errors.ts";
import { KIB, LIMITS, MIB } from "../../base/limits.ts";
import { writeSnapshotRead } from "../../proto/generated/kvconnect.ts";
import { readOf } from "../../store/range.ts";
import { atomic, CURRENT, get, put, transact } from "../store/requests.ts";
import {
  A_WRITE,
  APP,
  APP_IN_ETCD,
  APP_RANGE,
  ETCD_OPERATIONS_MAX,
  putJson,
  repeated,
  type Scenario,
  times,
  type WorstRequest,
} from "./scenario.ts";
import { DENO_KV, type User } from "./user.ts";

export const KEY_SCENARIOS: readonly Scenario[] = [
  manyKeys,
  largeValues,
  longKeys,
  denoKv,
];

const range = APP_RANGE;
const ETCD_WRITE = { request_put: { key: Buffer.from(A_WRITE.key) } };

/** Many small keys of one lease. */
async function* manyKeys(user: User): AsyncGenerator<WorstRequest, void> {
  const before = await user.revision();
  const lease = await user.grant();
  await user.fill(
    times(user.scaled(300_000), (at) => put(`app/${at}`, "v", lease)),
  );
  yield* transactionsOnManyKeys(user, before);
  yield* readsOfManyKeys(user, before);
  yield* etcdOnManyKeys(user);
  yield {
    name: "a batch of a delete that leaves all keys alone",
    covers: "delete KeyValue.Delete",
    send: () =>
      user.call("KeyValue.Delete", { range, batch: { sinceRevision: before } }),
  };
  yield {
    name: "the keys of a large lease",
    covers: "KeyValue.TimeToLive Lease.LeaseTimeToLive",
    exemption: "read",
    send: () =>
      user.call("KeyValue.TimeToLive", { lease: `${lease}`, withKeys: true }),
  };
  yield {
    name: "the leases whose keys a user may read",
    covers: "Lease.LeaseLeases KeyValue.ListLeases",
    exemption: "read",
    send: () => user.callEtcd("Lease.LeaseLeases", {}),
  };
  yield {
    name: "the renewal of a large lease",
    covers:
      "keepAlive KeyValue.KeepAliveOnce KeyValue.KeepAlive Lease.LeaseKeepAlive",
    send: () => user.call("KeyValue.KeepAliveOnce", { lease: `${lease}` }),
  };
  yield {
    name: "a delete of all keys in etcd",
    covers: "KV.DeleteRange",
    refusedBy: "derivedBytesMax",
    send: () => user.callEtcd("KV.DeleteRange", APP_IN_ETCD),
  };
  yield {
    name: "the end of a large lease",
    covers: "revoke KeyValue.Revoke Lease.LeaseRevoke",
    send: () => user.call("KeyValue.Revoke", { lease: `${lease}` }),
  };
}

/** `before` is a revision without the keys. */
function* transactionsOnManyKeys(
  user: User,
  before: number,
): Generator<WorstRequest> {
  const all = { key: APP.start, end: APP.end, relation: "greater" } as const;
  const nested = times(20, (at) => at).reduce(
    (inner, at) => transact(inner, put(`app/nested/${at}`)),
    transact(...times(9000, (at) => put(`app/new/${at}`))),
  );
  yield {
    name: "comparisons of all keys",
    covers: "transact KeyValue.Transact",
    refusedBy: "transactionWorkMax",
    send: () => user.transact([A_WRITE], repeated({ ...all, version: 0 })),
  };
  yield {
    name: "comparisons of all values",
    covers: "transact",
    refusedBy: "transactionWorkMax",
    send: () =>
      user.transact([A_WRITE], repeated({ ...all, value: Buffer.from("a") })),
  };
  yield {
    name: "counts of all keys",
    covers: "range",
    send: () =>
      user.transact(
        [A_WRITE, ...repeated(readOf(APP, { countOnly: true }))],
        repeated({ ...all, count: 0 }),
      ),
  };
  yield {
    name: "ranges before the first key",
    covers: "range",
    refusedBy: "transactionWorkMax",
    send: () =>
      user.transact([
        A_WRITE,
        ...repeated(readOf(APP, { revision: before, limit: 1 })),
      ]),
  };
  yield {
    name: "the longest list",
    covers: "list",
    send: () =>
      user.transact([A_WRITE, {
        type: "list",
        ...CURRENT,
        range: APP,
        limit: user.scaled(100_000),
        keysOnly: false,
        reverse: true,
      }]),
  };
  yield {
    name: "nested transactions",
    covers: "transact",
    send: () => user.transact([nested]),
  };
}

function* readsOfManyKeys(user: User, before: number): Generator<WorstRequest> {
  const reads = {
    "KeyValue.Count": { range, revision: before },
    "KeyValue.Browse": { prefix: range.start, search: Buffer.from("nowhere") },
    "KeyValue.ListLocks": { prefix: range.start },
    "History.LastChange": { range, revision: before },
    "History.Density": {
      range,
      fromMs: Date.now() - 60_000,
      untilMs: Date.now(),
    },
    "History.Diff": { range, fromRevision: before, countOnly: true },
  };
  for (const [name, request] of Object.entries(reads)) {
    yield {
      name,
      covers: name,
      exemption: "read",
      send: () => user.call(name, request),
    };
  }
  yield {
    name: "the names of the tenants",
    covers: "KeyValue.ScanTenants",
    // A user of one prefix may not make this call.
    send: () => Array.fromAsync(user.root.tenants.list()),
  };
  yield {
    name: "a list before the first key",
    covers: "KeyValue.List",
    exemption: "read",
    send: () =>
      user.receive("KeyValue.List", {
        request: { range, revision: before },
        isEnough: () => true,
      }),
  };
  yield {
    name: "comparisons of all keys, without a write",
    covers: "transact",
    exemption: "read",
    refusedBy: "readWorkMax",
    send: () =>
      user.transact(
        [],
        repeated({
          key: APP.start,
          end: APP.end,
          relation: "greater",
          version: 0,
        }),
      ),
  };
}

function* etcdOnManyKeys(user: User): Generator<WorstRequest> {
  const compare = times(
    ETCD_OPERATIONS_MAX,
    () => ({
      ...APP_IN_ETCD,
      result: "GREATER",
      target: "VERSION",
      version: 0,
    }),
  );
  yield {
    name: "comparisons of all keys in etcd",
    covers: "KV.Txn",
    refusedBy: "transactionWorkMax",
    send: () =>
      user.callEtcd("KV.Txn", {
        compare,
        success: [ETCD_WRITE],
      }),
  };
  yield {
    name: "a sort of all keys by value",
    covers: "KV.Range KV.RangeStream",
    exemption: "read",
    send: () =>
      user.callEtcd("KV.Range", {
        ...APP_IN_ETCD,
        sort_target: "VALUE",
        sort_order: "DESCEND",
        limit: 1,
      }),
  };
}

/** Values of nearly the largest size. */
async function* largeValues(user: User): AsyncGenerator<WorstRequest, void> {
  const fromRevision = await user.revision();
  const value = new Uint8Array(LIMITS.valueBytesMax - KIB);
  const keys = times(user.scaled(25), (at) => `app/${at}`);
  await user.fill(keys.map((key) => ({ ...put(key), value })), 1);
  const key = keys[0]!;
  const touch = atomic(key, "", { function: "touch" });
  yield* refusalsOnLargeValues(user, keys);
  yield nestedComparisons(user, keys[0]!);
  yield {
    name: "rewrites of a large value, all at once",
    covers: "modify",
    exemption: "series",
    send: () => Promise.all(keys.map(() => user.transact([touch]))),
  };
  yield {
    name: "the versions of a large value",
    covers: "History.Versions",
    send: () => user.call("History.Versions", { key: Buffer.from(key) }),
  };
  yield {
    name: "a watch that leaves out large values",
    covers: "KeyValue.WatchKeys KeyValue.Watch Watch.Watch watch",
    send: () =>
      user.receive<{ events?: object }>("KeyValue.WatchKeys", {
        request: { range, fromRevision, keysOnly: true, withPrevious: true },
        isEnough: ({ events }) => Boolean(events),
      }),
  };
  yield {
    name: "a delete that returns large values",
    covers: "KV.DeleteRange",
    send: () =>
      user.callEtcd("KV.DeleteRange", { ...APP_IN_ETCD, prev_kv: true }),
  };
}

function* refusalsOnLargeValues(
  user: User,
  keys: readonly string[],
): Generator<WorstRequest> {
  const key = keys[0]!;
  yield {
    name: "comparisons of a large value",
    covers: "transact",
    refusedBy: "transactionWorkMax",
    send: () =>
      user.transact(
        [A_WRITE],
        repeated({ key, relation: "notEqual", value: Buffer.from("") }),
      ),
  };
  yield {
    name: "gets of a large value",
    covers: "get KeyValue.Get",
    refusedBy: "responseBytesMax",
    send: () => user.transact([A_WRITE, ...repeated(get(key))]),
  };
  yield {
    name: "renames of large values",
    covers: "rename",
    refusedBy: "responseBytesMax",
    send: () =>
      user.transact(
        keys.map((from) => ({ type: "rename", from, to: `${from}/new` })),
      ),
  };
  yield {
    name: "increments of large values, all at once",
    covers: "modify",
    exemption: "series",
    send: () =>
      Promise.all(
        times(20, (at) =>
          assertRejects(
            () => user.kv.increment(keys[at % keys.length]!),
            DkvError,
            "decimal",
          )),
      ),
  };
}

/** Nesting lets a transaction of etcd have thousands of comparisons. */
function nestedComparisons(user: User, key: string): WorstRequest {
  const compare = times(60, () => ({
    key: Buffer.from(key),
    result: "NOT_EQUAL",
    target: "VALUE",
    value: Buffer.from("a"),
  }));
  const nested = times(60, () => ({ request_txn: { compare } }));
  return {
    name: "nested comparisons of large values in etcd",
    covers: "KV.Txn",
    refusedBy: "transactionWorkMax",
    send: () => user.callEtcd("KV.Txn", { success: [...nested, ETCD_WRITE] }),
  };
}

/** The longest keys, which differ only at their ends. */
async function* longKeys(user: User): AsyncGenerator<WorstRequest, void> {
  const keyOf = (at: number) =>
    `app/${`${at}`.padStart(LIMITS.keyBytesMax - "app/".length)}`;
  const count = Math.ceil(LIMITS.derivedBytesMax / LIMITS.keyBytesMax);
  await user.fill(times(count, (at) => put(keyOf(at))), 100);
  yield {
    name: "a delete of long keys",
    covers: "delete KeyValue.Delete",
    refusedBy: "derivedBytesMax",
    send: () => user.call("KeyValue.Delete", { range }),
  };
}

/** Entries of Deno KV, some of which replace indexed records. */
async function* denoKv(user: User): AsyncGenerator<WorstRequest, void> {
  await user.kv.indexes.create({ prefix: DENO_KV, name: "list" });
  const record = { list: times(LIMITS.indexEntriesPerRecordMax, (at) => at) };
  await user.fill(
    times(user.scaled(100), (at) => putJson(`${DENO_KV}\x02${at}\0`, record)),
  );
  const write = user.denoKv.atomic();
  for (let at = 0; at < 500; at++) {
    write.set([`${at}`], new Uint8Array(8 * KIB)).enqueue(at);
  }
  const ranges = times(
    10,
    () => ({ start: "\0", end: "\xff", limit: 100, reverse: false }),
  );
  yield {
    name: "an atomic write that replaces records",
    covers: "atomicWrite atomic_write",
    send: () => write.commit(),
  };
  yield {
    name: "the most ranges of Deno KV",
    covers: "snapshot_read",
    send: () =>
      user.callKvConnect(
        "snapshot_read",
        encode(writeSnapshotRead, { ranges }),
      ),
  };
  await user.denoKv.set(["large"], 1n << BigInt(8 * 7 * MIB));
  yield {
    name: "sums with a huge number, all at once",
    covers: "atomicWrite",
    exemption: "series",
    send: () =>
      Promise.all(
        times(6, () =>
          assertRejects(
            () => user.denoKv.atomic().sum(["large"], 1n).commit(),
            Error,
            "sum",
          )),
      ),
  };
}

/**
 * The most expensive requests on indexed records.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { KIB, LIMITS } from "../../base/limits.ts";
import { closeTenant } from "../../client/admin/closed_tenants.ts";
import type * as api from "../../proto/generated/kvstore.ts";
import { del, delRange, indexQuery, put } from "../store/requests.ts";
import {
  A_WRITE,
  APP,
  APP_RANGE,
  putJson,
  repeated,
  type Scenario,
  times,
  type WorstRequest,
} from "./scenario.ts";
import type { User } from "./user.ts";

export const INDEX_SCENARIOS: readonly Scenario[] = [
  complexRecords,
  largeRecords,
  manyEntries,
  manyRecords,
];

const INDEX = { prefix: "app/", name: "list", fields: ["list"], unique: false };

/** As many indexes as can cover a key. */
function allIndexes(options: (at: number) => Partial<api.Index>): api.Index[] {
  return times(
    LIMITS.indexesPerKeyMax,
    (at) => ({ ...INDEX, name: `index${at}`, ...options(at) }),
  );
}

function onWire(index: api.Index): object {
  return { ...index, prefix: Buffer.from(index.prefix) };
}

function create(user: User, indexes: readonly api.Index[]): Promise<unknown> {
  return user.call("Indexes.CreateIndexes", { indexes: indexes.map(onWire) });
}

/** The comparison with which a transaction checks that it has seen all records of an index. */
async function unchanged(user: User, count: number): Promise<api.Compare> {
  const queried = {
    ...indexQuery(INDEX),
    last: "",
    count,
    revision: await user.revision() - 1,
  };
  return { key: "", relation: "equal", queried };
}

/** Records with the most parts, under the most indexes with the most conditions. */
async function* complexRecords(user: User): AsyncGenerator<WorstRequest, void> {
  const names = times(LIMITS.indexFieldsMax, (at) => `f${at}`);
  const where = names.map((name) => ({ field: `list.${name}`, equals: "1" }));
  const indexes = allIndexes(() => ({
    fields: ["list.f0"],
    where,
    ignoreCase: true,
  }));
  await create(user, indexes);
  const parts = user.scaled(LIMITS.indexedJsonPartsMax) - 100;
  const match = JSON.stringify(
    Object.fromEntries(names.map((name) => [name, 1])),
  );
  const lists = {
    "numbers": "0,".repeat(parts),
    "objects": '{"f1":0.5},'.repeat(parts / 2),
    "nested arrays": `${"[".repeat(parts)}${"]".repeat(parts)},`,
    "fields": `{"f1":{${
      times(0.9 * parts, (at) => `"${at.toString(36)}":0`)
    }}},`,
    "long integers": `{"f1":-${"7".repeat(9999)}},`.repeat(user.scaled(800)),
  };
  const key = Buffer.from("app/record");
  const valueOf = (list: string) => Buffer.from(`{"list":[${list}${match}]}`);
  for (const [kind, list] of Object.entries(lists)) {
    yield {
      name: `a record of ${kind}`,
      covers: "put KeyValue.Put",
      send: () => user.call("KeyValue.Put", { key, value: valueOf(list) }),
    };
  }
  yield {
    name: "a long array in etcd",
    covers: "KV.Put",
    send: () =>
      user.callEtcd("KV.Put", {
        key,
        value: valueOf("0,".repeat(0.7 * parts)),
      }),
  };
  for (const index of indexes) {
    await user.call("Indexes.DropIndex", { index: onWire(index) });
  }
  yield {
    name: "the most indexes on a long array",
    covers: "createIndexes Indexes.CreateIndexes",
    exemption: "series",
    send: () => create(user, indexes),
  };
}

/** Records that take long to read and to parse. */
async function* largeRecords(user: User): AsyncGenerator<WorstRequest, void> {
  await create(user, [INDEX]);
  const record = {
    list: [1, 2],
    rest: times(4000, () => ({})),
    text: "x".repeat(64 * KIB),
  };
  const keys = times(user.scaled(1500), (at) => `app/${at}`);
  await user.fill(keys.map((key) => putJson(key, record)), 50);
  const range = { index: onWire(INDEX) };
  const { positions: [cursor] } = await user.call<{ positions: Buffer[] }>(
    "Indexes.Query",
    { range, limit: 1 },
  );
  yield {
    name: "a count that must read its records",
    covers: "Indexes.Query",
    exemption: "read",
    send: () => user.call("Indexes.Query", { range, cursor, countOnly: true }),
  };
  yield {
    name: "an offset that must read the records that it skips",
    covers: "Indexes.Query",
    exemption: "read",
    send: () =>
      user.call("Indexes.Query", { range, cursor, offset: keys.length }),
  };
  const conditions = times(
    8,
    (at) => ({ field: `rest.f${at}`, anyOf: { equals: ["null"] } }),
  );
  yield {
    name: "totals whose conditions lead through long arrays",
    covers: "Indexes.Scan",
    exemption: "read",
    send: () =>
      user.call("Indexes.Scan", { query: range, conditions, totals: {} }),
  };
  yield {
    name: "small puts that replace large records",
    covers: "put",
    refusedBy: "transactionWorkMax",
    send: () => user.transact(keys.map((key) => put(key))),
  };
  yield {
    name: "deletes of large records",
    covers: "delete",
    refusedBy: "transactionWorkMax",
    send: () => user.transact(keys.map(del)),
  };
}

/** Small records with the most entries. */
async function* manyEntries(user: User): AsyncGenerator<WorstRequest, void> {
  const indexes = allIndexes(() => ({}));
  await create(user, indexes);
  const record = { list: times(LIMITS.indexEntriesPerRecordMax, (at) => at) };
  const puts = (count: number) =>
    times(count, (at) => putJson(`app/${at}`, record));
  const fromRevision = await user.revision();
  const count = user.scaled(13);
  yield {
    name: "too many entries",
    covers: "put",
    refusedBy: "derivedBytesMax",
    send: () => user.transact(puts(1000)),
  };
  yield {
    name: "the most entries",
    covers: "put",
    send: () => user.transact(puts(count)),
  };
  yield {
    name: "a list of large indexes",
    covers: "Indexes.ListIndexes",
    send: () => user.call("Indexes.ListIndexes", { prefix: APP_RANGE.start }),
  };
  yield {
    name: "a delete by a query",
    covers: "deleteMatches Indexes.DeleteMatches",
    send: () =>
      user.call("Indexes.DeleteMatches", {
        range: { index: onWire(indexes[0]!) },
        all: true,
      }),
  };
  const toRevision = await user.revision();
  yield {
    name: "a revert of the most entries",
    covers: "revert History.Revert",
    send: () =>
      user.call("History.Revert", {
        range: APP_RANGE,
        fromRevision,
        toRevision,
      }),
  };
  const revision = await user.revision();
  yield {
    name: "an undo of the most entries",
    covers: "undo History.Undo",
    send: () => user.call("History.Undo", { range: APP_RANGE, revision }),
  };
  await user.call("KeyValue.Delete", { range: APP_RANGE });
  await user.compact();
  yield {
    name: "puts with many entries, all at once",
    covers: "KeyValue.Pipeline",
    exemption: "series",
    send: () =>
      Promise.all(
        times(count, (at) => user.kv.put(`app/${at}`, JSON.stringify(record))),
      ),
  };
  yield {
    name: "the drop of a large index",
    covers: "dropIndex Indexes.DropIndex",
    send: () => user.call("Indexes.DropIndex", { index: onWire(indexes[0]!) }),
  };
  yield* erasing(user);
}

function* erasing(user: User): Generator<WorstRequest, void> {
  yield {
    name: "the erase of a tenant with many entries",
    covers: "eraseTenant KeyValue.EraseTenant",
    send: () => user.kv.tenants.erase("app"),
  };
  yield {
    name: "the closing of a name",
    covers: "closeTenant KeyValue.CloseTenant",
    send: () => closeTenant(user.kv, new TextEncoder().encode("app/")),
  };
  yield {
    name: "the reopening of a tenant",
    covers: "reopenTenant KeyValue.ReopenTenant",
    send: () => user.root.tenants.reopen("app"),
  };
}

/** One index with many records. */
async function* manyRecords(user: User): AsyncGenerator<WorstRequest, void> {
  await create(user, [INDEX]);
  const count = user.scaled(150_000);
  await user.fill(times(count, (at) => putJson(`app/${at}`, { list: at })));
  const compare = await unchanged(user, count);
  const alternatives = times(
    LIMITS.indexQueryAlternativesMax,
    (at) => ({ equals: [`"${"é".repeat(50)}${at}"`] }),
  );
  const query = {
    ...indexQuery(INDEX),
    range: { index: INDEX, equals: [], anyOf: { alternatives } },
  };
  yield {
    name: "a commit after many counts",
    covers: "transact",
    refusedBy: "transactionWorkMax",
    send: () => user.transact([A_WRITE], repeated(compare)),
  };
  yield {
    name: "a commit after two counts",
    covers: "transact",
    send: () => user.transact([A_WRITE], [compare, compare]),
  };
  yield {
    name: "queries with the most alternatives",
    covers: "query",
    exemption: "read",
    send: () => user.transact(times(user.scaled(45), () => query)),
  };
  yield {
    name: "a query with the largest offset",
    covers: "query",
    exemption: "read",
    send: () => user.transact([indexQuery(INDEX, { offset: count - 1 })]),
  };
  yield {
    name: "the first batch of a delete of many records",
    covers: "delete",
    send: () => user.call("KeyValue.Delete", { range: APP_RANGE, batch: {} }),
  };
  yield {
    name: "a delete of many records",
    covers: "delete",
    refusedBy: "derivedBytesMax",
    send: () => user.transact(repeated(delRange(APP))),
  };
  // This comes last: the leader goes on with the search, which would count for a later request.
  yield {
    name: "the search for older versions among many records",
    covers: "noteCheck Indexes.NoteCheck",
    send: () =>
      user.call("Indexes.NoteCheck", { index: onWire(INDEX), upgrades: 1 }),
  };
}

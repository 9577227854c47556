/**
 * Generators of random commands.
 *
 * @module
 */
import { CURRENT } from "./requests.ts";
import * as fc from "fast-check";
import { SEED } from "../harness/seed.ts";
import type { TransactRequest } from "../../store/command.ts";
import type {
  CatalogueChange,
  UserChange,
} from "../../proto/generated/entry.ts";
import type {
  Compare,
  Operation,
  Range,
} from "../../proto/generated/kvstore.ts";
import type { RangeOperation } from "../../store/range.ts";

/** Reads all keys. */
export const READ_ALL: RangeOperation = {
  type: "range",
  range: { start: "", end: null },
  revision: 0,
  limit: 0,
  sortOrder: "none",
  sortTarget: "key",
  keysOnly: false,
  countOnly: false,
  modRevisionMin: 0,
  modRevisionMax: 0,
  createRevisionMin: 0,
  createRevisionMax: 0,
};

/** Every way to sort the result of a `RangeOperation`. */
export const SORTING = {
  sortOrder: fc.constantFrom("none", "ascend", "descend"),
  sortTarget: fc.constantFrom(
    "key",
    "version",
    "createRevision",
    "modRevision",
    "value",
  ),
} as const;

/**
 * Options of a property test. `SEED=… deno task test` repeats a failed one with the printed seed.
 */
export function runs(numRuns: number): fc.Parameters<unknown> {
  return { numRuns, seed: SEED };
}

/** Strings of arbitrary bytes. */
export function latin1(maxLength: number): fc.Arbitrary<string> {
  return fc.uint8Array({ maxLength, size: "max" }).map((bytes) =>
    String.fromCharCode(...bytes)
  );
}

/** Puts without a TTL. */
export function puts(fields: {
  key: fc.Arbitrary<string>;
  value: fc.Arbitrary<Uint8Array<ArrayBuffer>>;
  lease: fc.Arbitrary<bigint>;
}) {
  return fc.record({
    type: fc.constant("put" as const),
    ...fields,
    returnPrevious: fc.boolean(),
  });
}

export function deletions(range: fc.Arbitrary<Range>) {
  return fc.record({
    type: fc.constant("delete" as const),
    range,
    returnPrevious: fc.boolean(),
  });
}

/** Reads of ranges with all options. */
export function rangeReads(
  range: fc.Arbitrary<Range>,
  number: fc.Arbitrary<number>,
): fc.Arbitrary<RangeOperation> {
  return fc.record({
    type: fc.constant("range" as const),
    range,
    revision: fc.oneof(fc.constant(0), number),
    limit: fc.oneof(fc.constant(0), number),
    ...SORTING,
    keysOnly: fc.boolean(),
    countOnly: fc.boolean(),
    modRevisionMin: fc.oneof(fc.constant(0), number),
    modRevisionMax: fc.oneof(fc.constant(0), number),
    createRevisionMin: fc.oneof(fc.constant(0), number),
    createRevisionMax: fc.oneof(fc.constant(0), number),
  });
}

/** Transactions with these operations, and nested transactions up to three levels deep. */
export function transactions(
  compare: fc.Arbitrary<Compare>,
  options: {
    operation: fc.Arbitrary<Operation>;
    comparesMax: number;
    operationsMax: number;
  },
): fc.Arbitrary<TransactRequest> {
  const { comparesMax, operationsMax } = options;
  return fc.letrec<{ transaction: TransactRequest; operation: Operation }>(
    (tie) => {
      const branch = fc.array(tie("operation"), {
        maxLength: operationsMax,
        size: "max",
      });
      return {
        operation: fc.oneof(
          { maxDepth: 2, withCrossShrink: true },
          { weight: 6, arbitrary: options.operation },
          { weight: 1, arbitrary: tie("transaction") },
        ),
        transaction: fc.record({
          type: fc.constant("transact" as const),
          compares: fc.array(compare, { maxLength: comparesMax }),
          then: branch,
          else: branch,
        }),
      };
    },
  ).transaction;
}

/** Gets and lists inside a transaction. */
export function reads(
  key: fc.Arbitrary<string>,
  range: fc.Arbitrary<Range>,
): fc.Arbitrary<Operation> {
  const flag = fc.boolean();
  return fc.oneof(
    key.map((key) => ({ type: "get" as const, key, ...CURRENT })),
    fc.record({ range, limit: fc.nat(3), keysOnly: flag, reverse: flag })
      .map((list) => ({ type: "list" as const, ...list, ...CURRENT })),
  );
}

const rangeOfKeys = { key: latin1(12), rangeEnd: latin1(12) };
const database = fc.constantFrom("orders", "events");
/** All changes of users and roles, with names from `some`. */
export function userChanges(
  some: fc.Arbitrary<string>,
): fc.Arbitrary<UserChange> {
  return fc.oneof(
    fc.record(
      {
        type: fc.constant("addUser" as const),
        user: some,
        password: latin1(20),
        database,
      },
      { requiredKeys: ["type", "user", "password"] },
    ),
    fc.record({
      type: fc.constant("setPassword" as const),
      user: some,
      password: latin1(20),
    }),
    fc.record({
      type: fc.constant("addTokenUser" as const),
      user: some,
      access: fc.record({
        tokenDigest: latin1(32),
        database: latin1(10),
        isReadOnly: fc.boolean(),
        isInCatalogue: fc.boolean(),
      }),
    }),
    fc.record({ type: fc.constant("deleteUser" as const), user: some }),
    fc.record({
      type: fc.constantFrom("grantRole" as const, "revokeRole" as const),
      user: some,
      role: some,
    }),
    fc.record({
      type: fc.constantFrom("addRole" as const, "deleteRole" as const),
      role: some,
    }),
    fc.record({
      type: fc.constant("grantPermission" as const),
      role: some,
      permission: fc.record(
        {
          access: fc.constantFrom("read", "write", "readWrite"),
          ...rangeOfKeys,
          database,
        },
        { requiredKeys: ["access", "key", "rangeEnd"] },
      ),
    }),
    fc.record(
      {
        type: fc.constant("revokePermission" as const),
        role: some,
        ...rangeOfKeys,
        database,
      },
      { requiredKeys: ["type", "role", "key", "rangeEnd"] },
    ),
  );
}

/** All changes of the catalogue, with these names and numbers. */
export function catalogueChanges(some: {
  database: fc.Arbitrary<string>;
  host: fc.Arbitrary<string>;
  group: fc.Arbitrary<string>;
  /** The id of a replica. */
  member: fc.Arbitrary<string>;
  number: fc.Arbitrary<number>;
}): fc.Arbitrary<CatalogueChange> {
  const { database: name, host, group, member, number } = some;
  const hosts = fc.oneof(
    { weight: 9, arbitrary: fc.uniqueArray(host, { maxLength: 3 }) },
    fc.array(host, { maxLength: 4 }),
  );
  const quota = fc.record({
    bytes: number,
    keys: number,
    requestsPerSecond: number,
  });
  return fc.oneof(
    fc.record({
      type: fc.constant("createDatabase" as const),
      name,
      isSharded: fc.boolean(),
      replicas: fc.integer({ min: 0, max: 6 }),
      shards: fc.oneof(
        fc.array(fc.record({ hosts }), { maxLength: 5 }),
        hosts.map((hosts) => [{ hosts }]),
      ),
      quota,
    }),
    fc.record({ type: fc.constant("deleteDatabase" as const), name }),
    fc.record({ type: fc.constant("setQuota" as const), name, quota }),
    fc.record({
      type: fc.constant("setReplicas" as const),
      name,
      replicas: fc.integer({ min: -1, max: 6 }),
    }),
    fc.record({
      type: fc.constant("placeGroup" as const),
      group,
      hosts,
      epoch: number,
    }),
    fc.record({
      type: fc.constant("settleGroup" as const),
      group,
      members: fc.array(member, { maxLength: 4 }),
      epoch: number,
    }),
    fc.record({
      type: fc.constant("drainNode" as const),
      node: host,
      isDraining: fc.boolean(),
    }),
    fc.record({
      type: fc.constant("setAlarm" as const),
      name: host,
      isRaised: fc.boolean(),
    }),
  );
}

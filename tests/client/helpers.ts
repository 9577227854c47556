/**
 * What several tests of the client share.
 *
 * @module
 */

import { assertEquals, assertRejects } from "@std/assert";
import { DkvError, type ErrorCode } from "../../base/errors.ts";
import {
  type Client,
  connect,
  type CreateDatabaseOptions,
  type Keys,
  type Keyspace,
  type ListOptions,
} from "../../client/client.ts";
import { LowLevel } from "../../client/low_level.ts";
import { Users } from "../../client/users.ts";
import { KEY_VALUE_METHODS } from "../../proto/generated/kvstore_client.ts";
import {
  eventually,
  ONE_NODE,
  type TestCluster,
  type TestClusterOptions,
} from "../harness/cluster.ts";
import { createKinds, type TestDatabase } from "../harness/kinds.ts";
import { rawCalls } from "../harness/raw_calls.ts";
import { clusterSteps } from "../harness/steps.ts";

const timeoutMs = 60_000;

type Step = (kv: Client, cluster: TestCluster) => Promise<void>;

/**
 * Runs steps on one cluster, by default of one node. Each gets a new client, and `default` without
 * keys.
 */
export function clientSteps(
  name: string,
  steps: Readonly<Record<string, Step>>,
  options: TestClusterOptions = ONE_NODE,
): void {
  clusterSteps(
    name,
    options,
    Object.fromEntries(
      Object.entries(steps).map((
        [name, step],
      ) => [name, async ({ cluster }) => {
        await using kv = await connect(cluster.addresses, { timeoutMs });
        await kv.deleteRange({ prefix: "" });
        await step(kv, cluster);
      }]),
    ),
  );
}

const kinds = new WeakMap<TestCluster, TestDatabase[]>();

/** A step that runs at the same time in an empty database of each kind. */
export function inEachKind(
  step: (kv: Client, database: TestDatabase) => Promise<void>,
): Step {
  return async (_, cluster) => {
    if (!kinds.has(cluster)) kinds.set(cluster, await createKinds(cluster));
    await Promise.all(kinds.get(cluster)!.map(async (database) => {
      await using kv = await database.connect();
      await kv.deleteRange({ prefix: "" });
      await step(kv, database).catch((cause) => {
        throw new Error(`In the database ${database.name}: ${cause}`, {
          cause,
        });
      });
    }));
  };
}

/** A database of {@linkcode inEachLayout}. */
export interface Layout {
  readonly cluster: TestCluster;
  readonly database: string;
  readonly shards?: number;
}

let layouts = 0;

/** A step that runs in three new databases: without shards, with one, and with eight. */
export function inEachLayout(
  step: (kv: Client, layout: Layout) => Promise<void>,
): Step {
  return async (admin, cluster) => {
    for (const layout of [{}, { shards: 1 }, { shards: 8 }]) {
      const database = `layout${layouts++}`;
      await using kv = await create(cluster, database, layout);
      await step(kv, { ...layout, cluster, database }).catch((cause) => {
        throw new Error(`With ${JSON.stringify(layout)}: ${cause}`, { cause });
      });
      await admin.databases.delete(database);
    }
  };
}

/** Turns authentication on for the time of `run`, which gets a user with only these keys. */
export async function asUserOf(
  { cluster, database, keys, readable = keys }: Layout & {
    keys: Keys;
    /** Further keys that the user may only read. */
    readable?: Keys;
  },
  run: (kv: Client) => Promise<void>,
): Promise<void> {
  const password = "secret";
  const logIn = (user: string) =>
    connect(cluster.addresses, { database, user, password, timeoutMs });
  await using admin = await connect(cluster.addresses, { timeoutMs });
  const users = new Users(admin);
  await users.addRole("ann");
  await users.grantPermission("ann", "read", readable, { database });
  await users.grantPermission("ann", "readWrite", keys, { database });
  for (const name of ["root", "ann"]) {
    await users.add(name, password);
    await users.grantRole(name, name);
  }
  await users.enableAuth();
  {
    await using ann = await logIn("ann");
    await run(ann);
    await using root = await logIn("root");
    await new Users(root).disableAuth();
  }
  for (const name of ["root", "ann"]) await users.delete(name);
  await users.deleteRole("ann");
}

/** Connects to a cluster, or to some of its addresses. */
export async function open(
  cluster: TestCluster,
  addresses: readonly string[] = cluster.addresses,
): Promise<Client> {
  return await connect(addresses, { timeoutMs: 10_000 });
}

/** Creates a database, and connects to it. */
export async function create(
  cluster: TestCluster,
  database: string,
  options: CreateDatabaseOptions = {},
): Promise<Client> {
  await using admin = await connect(cluster.addresses, { timeoutMs });
  await admin.databases.create(database, options);
  return await connect(cluster.addresses, { database, timeoutMs });
}

/** The keys with a prefix, or the keys of a list with these options. */
export function keysOf(
  kv: Keyspace,
  keys: string | ListOptions,
): Promise<string[]> {
  const options = typeof keys === "string"
    ? { prefix: keys, partial: true }
    : keys;
  return Array.fromAsync(kv.list(options), ({ key }) => key);
}

/**
 * Waits until this many programs hold a lock of either API or wait for it, in a database without
 * shards.
 */
export async function untilCandidates(
  kv: Client,
  name: string,
  count: number,
): Promise<void> {
  const has = async () => await countCandidates(kv, name) === count;
  await eventually(`${count} candidates for ${name}`, has);
}

export async function countCandidates(
  kv: Client,
  name: string,
): Promise<number> {
  const { locks } = await rawCalls(kv).call(KEY_VALUE_METHODS.ListLocks, {
    prefix: `${name}/`,
  });
  return locks[0]?.candidates.length ?? 0;
}

/** Waits until a lease has more time left than before. */
export async function untilRenewed(kv: Keyspace, lease: bigint): Promise<void> {
  let lastMs = Infinity;
  await eventually("a renewal", async () => {
    const { remainingMs } = await new LowLevel(kv).timeToLive(lease);
    return lastMs < (lastMs = remainingMs);
  });
}

/** A time after all earlier writes, and before all later writes. */
export async function passedMoment(kv: Client): Promise<Date> {
  const timeMs = (await kv.status()).timeMs + 1;
  await eventually(
    "a later time",
    async () => (await kv.status()).timeMs > timeMs,
  );
  return new Date(timeMs);
}

/** The flag with which `dkv revert` undoes all earlier writes, and no later write. */
export async function untilNow(kv: Client): Promise<string> {
  return `--until ${(await passedMoment(kv)).toJSON()}`;
}

/** Resolves with the reason when a signal is aborted. */
export function aborted(signal: AbortSignal): Promise<unknown> {
  return new Promise((resolve) => {
    if (signal.aborted) resolve(signal.reason);
    signal.addEventListener("abort", () => resolve(signal.reason));
  });
}

/** Asserts that a promise rejects with a `DkvError` of this code. */
export async function rejectsWith(
  code: ErrorCode,
  promise: Promise<unknown>,
): Promise<DkvError> {
  const error = await assertRejects(() => promise, DkvError);
  assertEquals(error.code, code, error.message);
  return error;
}

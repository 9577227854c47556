/**
 * Connects the read gate (`cluster/group/read_gate.ts`) to a group, for the services in this
 * folder, and offers the gate's wait as a promise. At the gate, a read waits until the replica is
 * current enough, and has its permission checked. The gate itself uses callbacks, so that the
 * simulator can run it.
 *
 * @module
 */

import type { DkvError } from "../base/errors.ts";
import type { GroupBudgets } from "../base/resources/resources.ts";
import {
  confirmingStatements,
  type ParallelReader,
} from "../cluster/group/parallel_read.ts";
import {
  type GatedReplica,
  ReadGate,
  type ReadGateOptions,
  type WaitingReader,
} from "../cluster/group/read_gate.ts";
import { layoutOf, rangeOfShard } from "../proto/formats/shard_layout.ts";
import type { StoredDatabase } from "../proto/generated/entry.ts";
import { TRUSTED } from "../store/users/caller.ts";
import type { Footprint } from "../store/users/footprint.ts";

/**
 * The timeout of `sharedCatchUp`. The status of a node may wait for that function, and clients wait
 * only a second for the status.
 */
const SHARED_WAIT_MS = 800;

/** What {@linkcode gateOf} needs from a replica. */
export type ReadableReplica = GatedReplica & ParallelReader & {
  readonly budgets: Pick<GroupBudgets, "unverified">;
};

/** What the catalogue says about the shards of a database. */
type ListedShards = Pick<StoredDatabase, "groups" | "cuts">;

export function gateOf(
  group: ReadableReplica,
  options: Pick<ReadGateOptions, "database" | "admission" | "countRead"> & {
    /** May be absent for a database without shards. */
    readonly catalogue?: () => {
      database(name: string): ListedShards | null;
    };
  },
): ReadGate {
  const { database, catalogue } = options;
  return new ReadGate(group, {
    ...options,
    isBehindSplit: splitCheckOf(group, () => catalogue?.().database(database)),
    unverified: group.budgets.unverified,
    hasLeader: () => group.core.leader !== null,
    confirmingStatements: () => confirmingStatements(group),
  });
}

/**
 * Makes the gate's `isBehindSplit`, which is true if the catalogue lists a split of this shard that
 * the replica hasn't applied yet. Every stale read calls that function, so it works out the shard's
 * range only when the catalogue has replaced the record of the database.
 */
function splitCheckOf(
  group: ReadableReplica,
  findDatabase: () => ListedShards | null | undefined,
): () => boolean {
  let seen: ListedShards | null | undefined;
  let listedEnd = Infinity;
  return () => {
    const { shard } = group.store.ownership;
    if (shard === null) return false;
    const database = findDatabase();
    if (database !== seen) {
      seen = database;
      const { groups = [], cuts = [] } = database ?? {};
      const number = groups.indexOf(group.id);
      listedEnd = number < 0
        ? Infinity
        : rangeOfShard(layoutOf(groups.length, cuts), number).end;
    }
    return listedEnd < shard.range.end;
  };
}

/**
 * Lets the replica catch up before a write is refused for lack of a permission, because the user or
 * the permission may be new. When the promise resolves, check the permission again. Only a few such
 * callers may wait at a time ({@linkcode ReadGate.waitForPermission}). If the caller may not wait,
 * the promise rejects with `refusal`.
 */
export function waitAfterRefusal(
  gate: ReadGate,
  refusal: DkvError,
  reader: WaitingReader,
): Promise<void> {
  const refuse = () => {
    throw refusal;
  };
  return new Promise((resolve, reject) =>
    gate.waitForPermission(
      refuse,
      reader,
      (error) => error ? reject(error) : resolve(),
    )
  );
}

/** {@linkcode ReadGate.wait} as a promise. */
export function waitAt(
  gate: ReadGate,
  access: Footprint,
  reader: WaitingReader,
): Promise<void> {
  return new Promise((resolve, reject) =>
    gate.wait(access, reader, (error) => error ? reject(error) : resolve())
  );
}

/**
 * Resolves when the replica has applied every write that was acknowledged before this call. It is
 * the node's own read, so it needs no permission.
 */
export function catchUp(
  gate: ReadGate,
  timeoutMs: number | null,
): Promise<void> {
  return waitAt(gate, { type: "look" }, { caller: TRUSTED, timeoutMs });
}

/**
 * Returns a function like {@linkcode catchUp} whose concurrent calls share one read. So it does no
 * harm if clients that haven't logged in cause any number of calls. The function rejects with
 * NO_LEADER.
 */
export function sharedCatchUp(gate: ReadGate): () => Promise<void> {
  let running: Promise<void> | null = null;
  return async () => {
    // A read that began before this call may miss a write that was acknowledged since.
    await running;
    running ??= catchUp(gate, SHARED_WAIT_MS).finally(() => running = null);
    await running;
  };
}

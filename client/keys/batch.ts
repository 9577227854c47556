/**
 * Reads and deletes several keys in one call, for `getMany` and `deleteMany`.
 *
 * Both divide the keys into _groups_, usually one for each shard key, and handle all groups at the
 * same time. A group that is too large for one request is divided further, into _parts_.
 *
 * The calls of a client on one key take effect in the order in which the program has made them. A
 * request that is sent only after an earlier response could break that order, because the program
 * may have written its keys meanwhile. So `getMany` asks for a revision at once, at which it makes
 * any late reads. `deleteMany` takes a turn on the keys (`Requests.inTurn`), which makes later
 * calls on these keys wait until the delete has ended.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import { afterChange, allWrites } from "../../base/outcome.ts";
import { isBytes } from "../../base/realms.ts";
import { toLatin1 } from "../../base/encoding/latin1.ts";
import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { shardKeyOf } from "../../proto/formats/shard_key.ts";
import { KEY_VALUE_GET } from "../../proto/generated/kvstore_client.ts";
import { type CallOptions, checkBytes } from "../calls/arguments.ts";
import { bytesIn, copyPlainData } from "../calls/plain_data.ts";
import { type Key, nameOf, toBytes } from "../calls/keys.ts";
import type { DeleteResult } from "../operations/operation.ts";
import type {
  DeleteOptions,
  GetOptions,
  SnapshotOptions,
} from "../operations/options.ts";
import type { Prefix } from "../calls/prefix.ts";
import { NodeAffinity } from "../transport/node_affinity.ts";
import { staleState } from "./list.ts";
import type { Requests } from "./requests.ts";
import type { Entry } from "../calls/result.ts";
import type { Deadline } from "../transport/deadline.ts";

/**
 * The most bytes that a transaction needs for the delete or comparison of a key, besides the key.
 */
const OPERATION_OVERHEAD_BYTES = 32;
/** A part with at most this many keys is never halved, so later calls needn't wait for it. */
const UNDIVIDED_KEYS_MAX = 8;
/** The memory of a `getMany` while it waits, besides its requests. */
const GET_MANY_BYTES = 4500;

/**
 * Reads several keys. It reads each group in the first of these ways that applies:
 *
 * 1. With a `revision`, or if the group has one key: a get for each key.
 * 2. With `allowStale`: a get for each key, all at the revision that one node has reached.
 * 3. If the keys and their entries fit into one transaction: that transaction.
 * 4. A get for each key, all at one current revision.
 *
 * So keys with the same shard key are read at one revision.
 *
 * @internal
 */
export async function getMany(
  requests: Requests,
  given: readonly Key[],
  options: GetOptions,
): Promise<(Entry | null)[]> {
  // The program may reuse its array and its buffers while the call waits.
  const keys = Array.from(
    given,
    (key) => isBytes(key) ? new Uint8Array(key) : key,
  );
  const groups = groupsOf(requests, keys);
  if (options.revision && groups.length > 1) {
    const text =
      `Each shard has its own revisions, so revision ${options.revision} needs keys with one shard key`;
    throw new DkvError("CROSS_SHARD", text);
  }
  const entries = new Map<Key, Entry | null>();
  const deadline = requests.deadline(options);
  const getGroup = options.allowStale ? getStale : getTogether;
  deadline.addBytes(GET_MANY_BYTES);
  await Promise.all(groups.map(async (group) => {
    const found = !options.revision && group.length > 1
      ? await getGroup(requests, group, deadline)
      : await getEach(requests, group, options);
    for (const [at, key] of group.entries()) {
      entries.set(key, found[at] ?? null);
    }
  })).finally(() => deadline.addBytes(-GET_MANY_BYTES));
  return keys.map((key) => entries.get(key) ?? null);
}

/**
 * Reads a group in the second way of {@linkcode getMany}. The pipeline sends the gets to any node.
 * A node without a leader may lack the revision, so the node that has told it answers these gets.
 */
async function getStale(
  requests: Requests,
  keys: readonly Key[],
  deadline: Deadline,
): Promise<(Entry | null)[]> {
  const { prefix } = requests, first = prefix.key(keys[0]!);
  const owner = requests.ownerOf(first);
  const read = { allowStale: true, affinity: new NodeAffinity() };
  const state = {
    ...await staleState(owner, { key: first, read, ...deadline.left() }),
    allowStale: true,
  };
  const options = { ...state, ...deadline.left() };
  return await Promise.all(
    keys.map((key) =>
      requests.get(key, options).catch(async (error) => {
        if (
          !hasCode(error, "REVISION_FUTURE") &&
          !hasCode(error, "REVISION_COMPACTED")
        ) throw error;
        const request = { ...state, key: prefix.key(key) };
        const { entry } = await owner.call(KEY_VALUE_GET, request, {
          read,
          ...deadline.left(),
        });
        return entry && prefix.entry(entry);
      })
    ),
  );
}

/**
 * Reads a group in the third or fourth way of {@linkcode getMany}. `Requests.snapshot` finds the
 * revision for the fourth way: it reads no values, and returns a revision that includes this
 * client's earlier writes of the given keys.
 */
async function getTogether(
  requests: Requests,
  keys: readonly Key[],
  deadline: Deadline,
): Promise<(Entry | null)[]> {
  // Every cluster accepts a transaction with this many operations, whatever its settings are.
  const keysMax = CLIENT_LIMITS.transactionOperationsSettingMin;
  const parts = partsOf(keys, { prefix: requests.prefix, keysMax });
  // Asks for the revision at once. If it waited until the store had refused the transaction as too
  // large, that revision could include the client's later writes.
  const [snapshots, entries] = await Promise.all([
    Promise.all(parts.map((part) => requests.snapshot(part, deadline.left()))),
    parts.length === 1 ? getIfFitting(requests, keys, deadline.left()) : null,
  ]);
  return entries ?? await getEach(requests, keys, {
    revision: Math.max(...snapshots.map((state) => state.storeRevision)),
    hiddenUntilMs: Math.max(
      ...snapshots.map((state) => state.hiddenUntilMs ?? 0),
    ),
    ...deadline.left(),
  });
}

/** Reads keys with one transaction. Returns null if that would be too large. */
async function getIfFitting(
  requests: Requests,
  keys: readonly Key[],
  options: CallOptions,
): Promise<(Entry | null)[] | null> {
  const then = keys.map((key) => ({ type: "get" as const, key }));
  try {
    const { results } = await requests.transact({ then }, options);
    return results.map((result) => result.type === "get" ? result.entry : null);
  } catch (error) {
    if (hasCode(error, "REQUEST_TOO_LARGE")) return null;
    throw error;
  }
}

function getEach(
  requests: Requests,
  keys: readonly Key[],
  options: SnapshotOptions,
): Promise<(Entry | null)[]> {
  return Promise.all(keys.map((key) => requests.get(key, options)));
}

/**
 * Deletes several keys, with one transaction for each part. If the store refuses a part as too
 * large, the client deletes one half of the part after the other, and halves these again if
 * necessary. A part with `returnPrevious` or with few keys is never halved, so it needs no turn.
 *
 * @internal
 */
export function deleteMany(
  requests: Requests,
  keys: readonly Key[],
  options: DeleteOptions,
): Promise<DeleteResult> {
  const keysMax = CLIENT_LIMITS.transactionOperationsMax;
  const divide = (group: Key[]) =>
    partsOf(group, { prefix: requests.prefix, keysMax });
  const parts = groupsOf(requests, keys).flatMap(divide).map((part) => {
    if (options.returnPrevious || part.length <= UNDIVIDED_KEYS_MAX) {
      return deleteTogether(requests, part, options);
    }
    const copy = copyPlainData(part);
    const targets = copy.map((key) => requests.prefix.key(key));
    return requests.inTurn(
      { ...options, targets, bytes: bytesIn(copy) },
      (inTurn, deadline) => deleteOrHalve(inTurn, copy, deadline.left()),
    );
  });
  return parts.length === 1 ? parts[0]! : allWrites(parts).then(sumOf);
}

async function deleteTogether(
  requests: Requests,
  keys: readonly Key[],
  { returnPrevious = false, ...call }: DeleteOptions,
): Promise<DeleteResult> {
  const type = "delete" as const;
  const then = keys.map((key) => ({ type, key, returnPrevious }));
  const { revision, results } = await requests.transact({ then }, call);
  const deletes = results.filter((result) => result.type === type);
  return { ...sumOf(deletes), revision };
}

/** Only the store knows whether the index entries of the keys fit into one transaction. */
async function deleteOrHalve(
  requests: Requests,
  keys: readonly Key[],
  options: DeleteOptions,
): Promise<DeleteResult> {
  try {
    return await deleteTogether(requests, keys, options);
  } catch (error) {
    if (keys.length === 1 || !hasCode(error, "REQUEST_TOO_LARGE")) throw error;
  }
  const middle = keys.length >> 1;
  const first = await deleteOrHalve(requests, keys.slice(0, middle), options);
  const second = deleteOrHalve(requests, keys.slice(middle), options);
  return sumOf([
    first,
    await afterChange(second, "Only some of the keys were deleted"),
  ]);
}

/** Adds up deletes, which have no common revision. */
function sumOf(results: readonly DeleteResult[]): DeleteResult {
  return {
    revision: undefined,
    deleted: results.reduce((sum, { deleted }) => sum + deleted, 0),
    previous: results.flatMap(({ previous }) => previous),
  };
}

/**
 * Groups keys by their shard keys; all keys form one group if they must be in one shard. It
 * throws for an invalid key, so that the caller sends nothing unless all keys are valid.
 */
function groupsOf(requests: Requests, keys: readonly Key[]): Key[][] {
  const groups = new Map<string, Key[]>();
  for (const key of new Set(keys)) {
    checkBytes("key", key);
    const shardKey = groupOf(requests, key);
    groups.get(shardKey)?.push(key) ?? groups.set(shardKey, [key]);
  }
  return [...groups.values()];
}

/** The same text for all keys that one transaction may use. @internal */
export function groupOf(requests: Requests, key: Key): string {
  // With a `home`, all keys of these requests go to one shard.
  if (requests.home !== null) return "";
  return toLatin1(shardKeyOf(toBytes(requests.prefix.add(key))));
}

/** Divides keys into parts of at most `keysMax` keys, each of which fits into a request. */
function partsOf(
  keys: readonly Key[],
  { prefix, keysMax }: { prefix: Prefix; keysMax: number },
): Key[][] {
  const parts: Key[][] = [];
  let bytesLeft = 0;
  for (const key of keys) {
    const bytes = OPERATION_OVERHEAD_BYTES + nameOf(prefix.add(key)).length;
    if (bytes > bytesLeft || parts.at(-1)!.length === keysMax) {
      parts.push([]);
      bytesLeft = CLIENT_LIMITS.valueBytesMax;
    }
    parts.at(-1)!.push(key);
    bytesLeft -= bytes;
  }
  return parts;
}

/**
 * The stored progress of a named migration. Each commit of the migration also moves the checkpoint,
 * on the condition that nobody has written the checkpoint since before the batch was read. So no
 * record is migrated twice, whatever crashes or runs at the same time, and nobody has to hold a
 * lock.
 *
 * The checkpoint is a bookkeeping key (`proto/formats/migration_checkpoint.ts`), which lists,
 * watches and indexes don't see. Its path begins with the prefix of the collection, so it has the
 * permissions and the shard of the records. A migration of all tenants has a checkpoint in each
 * shard.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import { MIGRATIONS, pathOf } from "../../proto/formats/bookkeeping.ts";
import { cursorOf } from "../../proto/formats/migration_checkpoint.ts";
import { declarationOf } from "../../proto/formats/tenant.ts";
import { KEY_VALUE_TRANSACT } from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../arguments.ts";
import { type Key, keyOf, nameOf, toRange } from "../keys.ts";
import {
  type Transaction,
  transactRequest,
  type TransactResult,
  transactResult,
} from "../operation.ts";
import { Prefix } from "../prefix.ts";
import type { Requests } from "../requests.ts";
import type { Entry } from "../result.ts";
import type { Shard } from "../shards.ts";
import type { ShardProgress } from "./migration_cursor.ts";

/** The key of the checkpoint for a collection's whole prefix. @internal */
export function checkpointKey(prefix: Key, name: string): Key {
  // JSON has no zero byte, so no other prefix and name have the same path.
  return keyOf(
    `${MIGRATIONS}${nameOf(prefix)}\0${nameOf(JSON.stringify(name))}`,
  );
}

/**
 * Runs a transaction with whole keys in one shard. It goes past the pipeline, which would refuse
 * keys with different shard keys.
 *
 * @throws {DkvError} WRONG_SHARD if the shard has split.
 * @internal
 */
export async function transactIn(
  { endpoints }: Shard,
  transaction: Transaction,
  limits: CallOptions,
): Promise<TransactResult> {
  const prefix = new Prefix("");
  const request = transactRequest(transaction, prefix);
  const write = request.then.some(({ type }) => type !== "get");
  const response = await endpoints.call(
    KEY_VALUE_TRANSACT,
    { ...request, spansShardKeys: true },
    { ...limits, write },
  );
  return transactResult(response, prefix);
}

/** A checkpoint in one shard, as it was last read or committed. @internal */
export class Checkpoint {
  readonly #shard: Shard;
  readonly #key: Key;
  #cursor: ShardProgress["cursor"];
  #modRevision = 0;

  constructor(shard: Shard, key: Key) {
    this.#shard = shard;
    this.#key = key;
  }

  get cursor(): ShardProgress["cursor"] {
    return this.#cursor;
  }

  get exists(): boolean {
    return this.#modRevision !== 0;
  }

  /** Reads the checkpoint. Returns true if somebody else has written it. */
  async refresh(limits: CallOptions): Promise<boolean> {
    const then = [{ type: "get", key: this.#key }] as const;
    const { results: [read] } = await transactIn(this.#shard, { then }, limits);
    return this.#adopt(read?.type === "get" ? read.entry : null);
  }

  /**
   * Runs a transaction with whole keys, and stores `cursor` if it succeeds. Returns null, and
   * changes nothing, if somebody else has written the checkpoint, even with the same value.
   */
  async commit(
    { compares = [], then = [], else: otherwise = [] }: Transaction,
    { cursor, ...limits }: CallOptions & ShardProgress,
  ): Promise<TransactResult | null> {
    const key = this.#key;
    const result = await transactIn(this.#shard, {
      compares: [...compares, { key, modRevision: this.#modRevision }],
      then: [...then, { type: "put", key, value: JSON.stringify({ cursor }) }],
      else: [...otherwise, { type: "get", key }],
    }, limits);
    const last = result.results.at(-1);
    if (last?.type === "get") return this.#adopt(last.entry) ? null : result;
    this.#cursor = cursor;
    this.#modRevision = result.storeRevision;
    return result;
  }

  /** Deletes the checkpoint if it is still at the start, where it would only block the name. */
  async withdraw(limits: CallOptions): Promise<void> {
    if (!this.exists || this.#cursor !== undefined) return;
    const key = this.#key;
    await transactIn(this.#shard, {
      compares: [{ key, modRevision: this.#modRevision }],
      then: [{ type: "delete", key }],
    }, limits);
  }

  #adopt(entry: Entry | null): boolean {
    const before = this.#modRevision;
    this.#modRevision = entry?.modRevision ?? 0;
    this.#cursor = entry === null ? undefined : cursorOf(entry.value);
    return this.#modRevision !== before;
  }
}

/** Asks whether another migration has the name of the checkpoint `key`. @internal */
export interface NameCheck extends CallOptions {
  readonly key: Key;
  /** Ignore checkpoints at the start, which have lost the race for the name. */
  readonly onlyMoved: boolean;
}

/**
 * Refuses the checkpoint of one tenant's prefix if all tenants have a migration with that name,
 * because the tenant's records would change a second time. A user who may not read all keys can't
 * see that migration, and isn't refused.
 *
 * @internal
 */
export async function refuseNameOfAllTenants(
  root: Requests,
  { key, onlyMoved, ...limits }: NameCheck,
): Promise<void> {
  const declaration = declarationOf(pathOf(nameOf(key)));
  if (declaration === null) return;
  const existsIn = async (shard: Shard, left: CallOptions) => {
    const shared = new Checkpoint(shard, keyOf(MIGRATIONS + declaration));
    await shared.refresh(left).catch((error) => {
      if (!hasCode(error, "PERMISSION_DENIED")) throw error;
    });
    return onlyMoved ? shared.cursor !== undefined : shared.exists;
  };
  // The migration of all tenants may not have reached the tenant's shard yet.
  const found = await root.across(toRange({ prefix: "" }), limits, existsIn);
  if (!found.includes(true)) return;
  throw new DkvError(
    "MALFORMED",
    "A migration of all tenants has this name, and covers these records",
    { advice: "call kv.tenants.collection(…).migrate" },
  );
}

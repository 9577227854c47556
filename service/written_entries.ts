/**
 * The entries that a request may store, for the checks of quotas and shards.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { DkvError } from "../base/errors.ts";
import { shardOf } from "../base/shard_key.ts";
import type { Key, Operation, Request } from "../store/command.ts";
import { entryKey } from "../store/denokv_keys.ts";
import { printable } from "../group/validate.ts";

export interface WrittenEntry {
  readonly key: Key;
  /** The new value, or the operand of an atomic operation. */
  readonly value: Uint8Array;
}

/** One shard of a database. */
export interface Shard {
  /** From 0. */
  readonly number: number;
  /** How many the database has. */
  readonly count: number;
}

/** A placeholder for the versionstamp in a key, which is only known when the write is applied. */
const NEW_SUFFIX = "\xff".repeat(22);

/** Includes both branches of a transaction. */
export function writtenEntries(request: Request | Operation): WrittenEntry[] {
  switch (request.type) {
    case "put":
      return [request];
    case "atomic":
      return [{ key: request.key, value: request.operand }];
    case "transact":
      return [...request.then, ...request.else].flatMap(writtenEntries);
    case "atomicWrite":
      return request.mutations.flatMap((one) => {
        if (!("value" in one)) return [];
        const suffix = one.type === "setSuffixed" ? NEW_SUFFIX : "";
        const key = entryKey(request.database, one.key + suffix);
        return [{ key, value: one.value.data }];
      });
    default:
      return [];
  }
}

/**
 * A key in the wrong shard would be listed, but could be neither read nor deleted.
 *
 * @throws {DkvError} CROSS_SHARD
 */
export function checkShard(request: Request, { number, count }: Shard): void {
  for (const { key } of writtenEntries(request)) {
    const isAscii = !/[\x80-\xff]/.test(key);
    const shard = shardOf(isAscii ? key : Buffer.from(key, "latin1"), count);
    if (shard === number) continue;
    const text = `The key ${
      printable(key)
    } belongs to shard ${shard}, not to shard ${number}`;
    throw new DkvError("CROSS_SHARD", text);
  }
}

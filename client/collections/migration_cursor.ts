/**
 * The cursor with which a program resumes a migration. A migration works in one shard after the
 * other, so the cursor lists the unfinished shards, each with its last finished key. The cursor
 * begins with the path of the records, because it would skip records of any other collection:
 *
 * ```text
 *   dQ~1.3.3.Ny9h~2.3.3     the prefix "u": shard 1 after the key "7/a", and all of shard 2
 * ```
 *
 * The path and the keys are in Base64URL. The three numbers are the name of the shard: its number,
 * how many shards the client knows, and how many the database was created with.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { toBase64Url } from "../../base/encoding/base64.ts";
import type { CallOptions } from "../calls/arguments.ts";
import { type Key, toBytes } from "../calls/keys.ts";
import type { ShardVisit } from "../databases/shard_walk.ts";
import type { Shards } from "../databases/shards.ts";

/** The progress of a migration in one shard. @internal */
export interface ShardProgress {
  /** The last finished key, in Base64URL. Undefined at the start, and null at the end. */
  cursor: string | null | undefined;
}

/** Null if all shards are finished. @internal */
export function formatCursor(
  visits: readonly ShardVisit<ShardProgress>[],
  path: Key,
): string | null {
  const parts = visits.flatMap(({ shard, progress: { cursor } }) => {
    if (cursor === null) return [];
    const { number, known, base } = shard.name;
    const name = `${number}.${known}.${base}`;
    return cursor === undefined ? name : `${name}.${cursor}`;
  });
  if (parts.length === 0) return null;
  return headOf(path) + parts.join("~");
}

function headOf(path: Key): string {
  return `${toBase64Url(toBytes(path))}~`;
}

function foreignCursorError(): DkvError {
  return new DkvError(
    "MALFORMED",
    "The cursor isn't from a migration of these records",
    { advice: "pass the cursor of this migration, or none to start again" },
  );
}

/** @throws {DkvError} MALFORMED @internal */
export async function parseCursor(
  text: string,
  { shards, path, ...limits }: CallOptions & { shards: Shards; path: Key },
): Promise<ShardVisit<ShardProgress>[]> {
  const head = headOf(path);
  if (!text.startsWith(head)) throw foreignCursorError();
  // A lazy client only assumes a layout until a node has reported the real layout.
  if (shards.isSharded) await shards.learnShards(1, limits);
  return text.slice(head.length).split("~").map((part) => {
    const match = /^(\d+)\.(\d+)\.(\d+)(?:\.([\w-]*))?$/.exec(part) ?? [];
    const [number = 0, known = 0, base = 0] = match.slice(1, 4).map(Number);
    const isOwn = number < known && base === shards.layout.base &&
      (shards.isSharded || known === 1);
    if (!isOwn) throw foreignCursorError();
    const shard = shards.named({ number, known, base });
    return { shard, progress: { cursor: match[4] } };
  });
}

/**
 * Packs the versions of a backup into the blocks in which replicas store them. `dkv restore` does
 * that once, so that each replica only has to verify and insert the blocks.
 *
 * Raft's log delivers the blocks, so a restore works beside live databases, and gets replication
 * and crash recovery from Raft. A snapshot couldn't deliver them: it replaces a whole file, but the
 * file of `default` also has users, sessions and the catalogue, which change meanwhile.
 *
 * @module
 */

import { type Key, textOfKey } from "../../base/encoding/latin1.ts";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import { BOOKKEEPING } from "../../proto/formats/bookkeeping.ts";
import { isEntryKey } from "../../store/indexes/layout.ts";
import type { VersionBlock, VersionRow } from "../../store/rows.ts";
import { BLOCK_BYTES, VersionCursor } from "../../store/versions/block_meta.ts";
import { blocksOf } from "../disk/version_block.ts";
import type { BackupGroup, BackupVersion } from "./backup.ts";

/** A block with the number of its versions. */
export interface PreparedBlock extends VersionBlock {
  readonly versions: number;
}

/**
 * The blocks of a page are packed again if their average size is below this. Compaction and rare
 * writes leave such small blocks, and restoring them one by one would take longer than packing
 * them.
 */
const KEPT_BYTES_MIN = BLOCK_BYTES / 4;
/**
 * The fields of a delete as dkv stores them. They replace whatever another store has left in these
 * fields.
 */
const DELETE = { createRevision: 0, version: 0, lease: 0n, value: NO_BYTES };

/**
 * Backups from before dkv 0.3.0 may have the cursors of named migrations, which said how far a
 * migration of records had got. A restore drops the cursors. The key of a cursor is this prefix,
 * the prefix of its records, a zero byte, and the name as JSON.
 */
const CURSORS: Key = `${BOOKKEEPING}m`;

/**
 * The versions of a group, in pages. Most blocks of dkv's own backups stay as they are.
 * `onDroppedCursor` gets the migration's name, in quotes, for each version of a cursor.
 */
export async function* preparedBlocks(
  group: BackupGroup,
  onDroppedCursor?: (quotedName: string) => void,
): AsyncGenerator<PreparedBlock[]> {
  const repack = (versions: readonly BackupVersion[]) => {
    for (const { key } of versions) {
      if (!key.startsWith(CURSORS)) continue;
      onDroppedCursor?.(textOfKey(key.slice(key.lastIndexOf("\0") + 1)));
    }
    return pack(versions);
  };
  if (group.blocks === null) {
    for await (const page of group.versions()) yield repack(page);
    return;
  }
  for await (const page of group.blocks()) {
    let bytes = 0;
    for (const { meta, values } of page) bytes += meta.length + values.length;
    yield bytes >= KEPT_BYTES_MIN * page.length && !page.some(hasDroppedRows)
      ? page.map(counted)
      : repack(page.flatMap((block) => block.versions()));
  }
}

/**
 * True for the rows that only older backups have: cursors, and the entries of indexes, which the
 * store derives by itself.
 */
function isDropped(key: Key): boolean {
  return isEntryKey(key) || key.startsWith(CURSORS);
}

function hasDroppedRows({ meta }: VersionBlock): boolean {
  for (const row = new VersionCursor(0, meta); row.next();) {
    if (isDropped(row.key)) return true;
  }
  return false;
}

/** Packs the versions that a restore keeps into as few blocks as their sizes allow. */
export function pack(versions: readonly BackupVersion[]): PreparedBlock[] {
  return blocksOf(
    versions.filter(({ key }) => !isDropped(key)).map(toVersionRow),
  )
    .map(([, , , meta, values]) => counted({ meta, values }));
}

function toVersionRow(version: BackupVersion, position: number): VersionRow {
  return { ...version, ...version.type === "delete" && DELETE, position };
}

function counted({ meta, values }: VersionBlock): PreparedBlock {
  let versions = 0;
  for (const row = new VersionCursor(0, meta); row.next();) versions++;
  return { meta, values, versions };
}

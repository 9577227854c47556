/**
 * Packs the versions of a backup into the blocks in which replicas store them. `dkv restore` does
 * that once, so that each replica only has to verify and insert the blocks.
 *
 * The log delivers the blocks, so a restore works beside live databases, and gets replication and
 * crash recovery from Raft. A snapshot couldn't deliver them: it replaces a whole file, but the
 * file of `default` also has users, sessions and the catalogue, which change meanwhile.
 *
 * @module
 */

import { NO_BYTES } from "../../base/protobuf.ts";
import { BLOCK_BYTES, VersionCursor } from "../../store/block_meta.ts";
import { isEntryKey } from "../../store/indexes/layout.ts";
import type { VersionBlock, VersionRow } from "../../store/rows.ts";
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

/** The versions of a group, in pages. Most blocks of dkv's own backups stay as they are. */
export async function* preparedBlocks(
  group: BackupGroup,
): AsyncGenerator<PreparedBlock[]> {
  if (group.blocks === null) {
    for await (const page of group.versions()) yield pack(page);
    return;
  }
  for await (const page of group.blocks()) {
    let bytes = 0;
    for (const { meta, values } of page) bytes += meta.length + values.length;
    yield bytes >= KEPT_BYTES_MIN * page.length && !page.some(hasEntries)
      ? page.map(counted)
      : pack(page.flatMap((block) => block.versions()));
  }
}

/** True if a block has rows for the entries of indexes, as in the oldest format of backups. */
function hasEntries({ meta }: VersionBlock): boolean {
  for (const row = new VersionCursor(0, meta); row.next();) {
    if (isEntryKey(row.key)) return true;
  }
  return false;
}

/** Packs versions into as few blocks as their sizes allow. The store derives entries by itself. */
export function pack(versions: readonly BackupVersion[]): PreparedBlock[] {
  return blocksOf(versions.filter(({ key }) => !isEntryKey(key)).map(rowOf))
    .map(([, , , meta, values]) => counted({ meta, values }));
}

function rowOf(version: BackupVersion, position: number): VersionRow {
  return { ...version, ...version.type === "delete" && DELETE, position };
}

function counted({ meta, values }: VersionBlock): PreparedBlock {
  let versions = 0;
  for (const row = new VersionCursor(0, meta); row.next();) versions++;
  return { meta, values, versions };
}

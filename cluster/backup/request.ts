/**
 * The messages of `Cluster.Backup` in `proto/kvstore.proto`, as the command line and other nodes send
 * and receive them. The client library has no use for them, so they are not in its schema.
 *
 * @module
 */

import type { Pieces } from "../../base/bytes.ts";
import { Reader, Writer } from "../../base/protobuf.ts";
import { ORIGIN } from "../disk/timeline_block.ts";
import type { GroupId } from "../../store/catalogue.ts";
import type { Cursor } from "./section.ts";

/** Message BackupRequest. */
export interface BackupRequest {
  readonly cursors: ReadonlyMap<GroupId, Cursor>;
  readonly clusterId: string;
  readonly round: number;
  readonly group: GroupId;
}

/** Asks for everything. */
export const FULL_BACKUP: BackupRequest = {
  cursors: new Map(),
  clusterId: "",
  round: 0,
  group: "",
};

/** Where the section of a group begins; undefined in a full backup. A new group is followed from its start. */
export function cursorOf(
  { cursors }: BackupRequest,
  group: GroupId,
): Cursor | undefined {
  return cursors.size === 0 ? undefined : cursors.get(group) ?? ORIGIN;
}

const writer = new Writer();

export function encodeBackupRequest(request: BackupRequest): Uint8Array {
  writer.reset();
  for (const [group, { appliedIndex, position, revision }] of request.cursors) {
    const opened = writer.open(1);
    writer.string(1, group);
    writer.int64(2, appliedIndex);
    writer.int64(3, position);
    writer.int64(4, revision);
    writer.close(opened);
  }
  writer.nonempty(2, request.clusterId);
  writer.nonzero(3, request.round);
  writer.nonempty(4, request.group);
  return writer.finish();
}

/** In pieces, so that the data isn't copied. */
export function encodeBackupResponse({ data }: { data: Uint8Array }): Pieces {
  writer.reset();
  writer.head(1, data.length);
  return [writer.finish(), data];
}

/** The `data` of a BackupResponse, as a view. */
export function decodeBackupResponse(message: Uint8Array): Uint8Array {
  const reader = new Reader(message, "The node's response", "INTERNAL");
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) return reader.bytes();
    reader.skip(tag);
  }
  throw reader.malformed("it has no data");
}

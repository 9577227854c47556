/**
 * The messages of `Cluster.Backup` in `proto/kvstore.proto`, as the command line and other nodes
 * send and receive them.
 *
 * The request for an incremental backup has a _cursor_ for each group that has a previous section.
 * The cursor says where that section has ended.
 *
 * @module
 */

import type { Pieces } from "../../base/encoding/bytes.ts";
import { encode, Reader } from "../../base/encoding/protobuf.ts";
import {
  type BackupRequest as RequestMessage,
  readBackupResponse,
  writeBackupRequest,
} from "../../proto/generated/kvstore.ts";
import { ORIGIN } from "../disk/timeline_block.ts";
import type { GroupId } from "../../store/catalogue/catalogue.ts";
import type { Cursor } from "./section.ts";

/**
 * The request, with its cursors by group. Its other fields are:
 *
 * - `clusterId`: the call fails on a cluster with another id. Empty for any cluster.
 * - `round`: the number of the backup in a series of incremental backups, for the backup's header.
 * - `group`: set by a node that asks another node for the section of one group. Otherwise empty.
 */
export interface BackupRequest extends Omit<RequestMessage, "cursors"> {
  readonly cursors: ReadonlyMap<GroupId, Cursor>;
}

/** The request for a full backup of all groups. */
export const FULL_BACKUP: BackupRequest = {
  cursors: new Map(),
  clusterId: "",
  round: 0,
  group: "",
};

/**
 * The point after which a group's section must begin; undefined if the request is for a full
 * backup. If an incremental request has no cursor for the group, the group is new, and its section
 * begins at its creation.
 */
export function cursorOf(
  { cursors }: BackupRequest,
  group: GroupId,
): Cursor | undefined {
  return cursors.size === 0 ? undefined : cursors.get(group) ?? ORIGIN;
}

export function toBackupMessage(request: BackupRequest): RequestMessage {
  const cursors = Array.from(
    request.cursors,
    ([group, cursor]) => ({ ...cursor, group }),
  );
  return { ...request, cursors };
}

export function encodeBackupRequest(request: BackupRequest): Uint8Array {
  return encode(writeBackupRequest, toBackupMessage(request));
}

/** A `BackupResponse` in pieces, so that the data isn't copied. */
export function encodeBackupResponse(data: Uint8Array): Pieces {
  return [encode((writer, bytes) => writer.head(1, bytes), data.length), data];
}

/** The `data` of a `BackupResponse`, as a view. */
export function decodeBackupResponse(message: Uint8Array): Uint8Array {
  return readBackupResponse(
    new Reader(message, "The node's response", "INTERNAL"),
  ).data;
}

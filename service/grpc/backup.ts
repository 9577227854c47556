/**
 * Both ends of `Cluster.Backup` on a node: its handler, and the call to a node that has a replica which
 * this one lacks.
 *
 * @module
 */

import {
  type BackupRequest,
  decodeBackupResponse,
  encodeBackupRequest,
} from "../../cluster/backup/request.ts";
import type { Cursor } from "../../cluster/backup/section.ts";
import type { CallProxy, OwnCall } from "../server/proxy.ts";
import { toInteger, type WireInteger } from "./convert.ts";
import type { Context, Responses, StreamCall } from "../server/handler.ts";

interface WireRequest extends Pick<BackupRequest, "clusterId" | "group"> {
  readonly cursors: ({ group: string } & Record<keyof Cursor, WireInteger>)[];
  readonly round: WireInteger;
}

export async function* serveBackup(
  wire: WireRequest,
  { backups }: Context,
  call: StreamCall,
): Responses {
  const cursors = new Map(wire.cursors.map((one) => [one.group, {
    appliedIndex: toInteger(one.appliedIndex, "applied_index"),
    position: toInteger(one.position, "position"),
    revision: toInteger(one.revision, "revision"),
  }]));
  const request = { ...wire, cursors, round: toInteger(wire.round, "round") };
  for await (const data of backups.read(request, call)) yield { data };
}

/** @throws {DkvError} the error of the other node, or UNREACHABLE */
export async function* relayBackup(
  proxy: CallProxy,
  { request, ...call }: Omit<OwnCall, "message"> & { request: BackupRequest },
): AsyncGenerator<Uint8Array> {
  const message = encodeBackupRequest(request);
  const responses = proxy.stream("/kvstore.v1.Cluster/Backup", {
    ...call,
    message,
  });
  for await (const response of responses) yield decodeBackupResponse(response);
}

/**
 * etcd's `Maintenance.Snapshot`. It sends a backup of the whole cluster in dkv's format, so that existing
 * backup jobs protect all databases.
 *
 * @module
 */

import { createHash } from "node:crypto";
import { paddingBytes } from "../../cluster/backup/frame.ts";
import { FULL_BACKUP } from "../../cluster/backup/request.ts";
import type { Responses, StreamCall } from "../server/handler.ts";
import type { Wire } from "../server/call.ts";
import { ETCD_CLUSTER_VERSION } from "../server/node_routes.ts";
import type { EtcdContext } from "./handler.ts";

/**
 * The backup, padded to whole sectors, and then its SHA-256, as etcd 3.5 sends them. The size isn't known
 * in advance, so `remaining_bytes` is 1 until the digest.
 */
export async function* snapshot(
  _wire: Wire,
  { backups, header }: EtcdContext,
  call: StreamCall,
): Responses {
  const digest = createHash("sha256");
  let bytes = 0;
  const response = (blob: Uint8Array, remaining_bytes = 1) => ({
    header: header(),
    remaining_bytes,
    blob,
    version: ETCD_CLUSTER_VERSION,
  });
  const chunks = backups.read(FULL_BACKUP, { ...call, hasDigest: true });
  for await (const blob of chunks) {
    digest.update(blob);
    bytes += blob.length;
    yield response(blob);
  }
  const padding = new Uint8Array(paddingBytes(bytes));
  if (padding.length > 0) yield response(padding);
  yield response(digest.update(padding).digest(), 0);
}

/**
 * Log entries for disks that a test prepares before a replica starts from them.
 *
 * @module
 */

import { TRUSTED } from "../../store/users/caller.ts";
import type { LogEntry } from "../../replicate/message.ts";
import { encodeCommand, encodeCommandBatch } from "../../store/command.ts";
import type { PutOperation } from "../store/requests.ts";

export function put(key: string): PutOperation {
  const value = new Uint8Array(1);
  return { type: "put", key, value, lease: 0n, returnPrevious: false };
}

/** An entry that contains only the write of a key. */
export function putEntry(
  key: string,
  { index, term }: { index: number; term: number },
): LogEntry {
  const ids = { origin: 9, id: 1, writeId: null, caller: TRUSTED };
  const command = { ...ids, request: put(key) };
  const data = encodeCommandBatch(1, [encodeCommand(command)]);
  return { type: "batch", index, term, data };
}

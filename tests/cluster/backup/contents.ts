/**
 * The keys of a backup and of a running database, in one form that tests can compare.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { crc32 } from "node:zlib";
import type { BackupGroup } from "../../../cluster/backup/backup.ts";
import { openBackup, type OpenOptions } from "../../../cluster/backup/open.ts";
import { isDeadline } from "../../../proto/formats/deadline.ts";
import type { Client } from "../../../client/client.ts";
import type { StoredEntry } from "../../../store/range.ts";

/** By key: checksum of the value, create revision, revision, version and lease. */
export type Keys = Record<string, string>;

/** By database. Also checks the order of the versions, and that keys and leases match. */
export async function savedKeys(
  path: string,
  options?: OpenOptions,
): Promise<Record<string, Keys>> {
  const all: Record<string, Keys> = {};
  for (const { name, groups } of (await openBackup(path, options)).databases) {
    all[name] = Object.assign({}, ...await Promise.all(groups.map(keysOf)));
  }
  return all;
}

export async function keysOf(group: BackupGroup): Promise<Keys> {
  const versions = (await Array.fromAsync(group.versions())).flat();
  const revisions = [...versions, group].map(({ revision }) => revision);
  assertEquals(revisions, revisions.toSorted((a, b) => a - b));
  const live = [...new Map(versions.map((one) => [one.key, one])).values()]
    .filter(({ type }) => type === "put");
  const used = new Set(
    live.map(({ lease }) => lease).filter((id) => id && !isDeadline(id)),
  );
  for (const one of (await Array.fromAsync(group.leases())).flat()) {
    used.delete(one.lease);
  }
  assertEquals(used, new Set(), "keys without their leases");
  return keysIn(live.map((one) => ({ ...one, modRevision: one.revision })));
}

/** By database. */
export async function liveKeys(
  clients: ReadonlyMap<string, Client>,
): Promise<Record<string, Keys>> {
  const all: Record<string, Keys> = {};
  for (const [name, kv] of clients) {
    all[name] = keysIn(await Array.fromAsync(kv.list({ prefix: "" })));
  }
  return all;
}

export function keysIn(entries: readonly StoredEntry[]): Keys {
  return Object.fromEntries(entries.map((one) => [
    one.key,
    [
      crc32(one.value),
      one.createRevision,
      one.modRevision,
      one.version,
      one.lease,
    ].join(),
  ]));
}

/**
 * The keys of a backup and of a running database, in one form that tests can compare, and the means
 * to make backups of past moments.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { crc32 } from "node:zlib";
import { fetchBackup } from "../../../cli/backup.ts";
import type {
  BackupDatabase,
  BackupGroup,
} from "../../../cluster/backup/backup.ts";
import { follow } from "../../../cluster/backup/follower.ts";
import {
  openBackup,
  type OpenBackupOptions,
} from "../../../cluster/backup/open.ts";
import { isDeadline } from "../../../proto/formats/deadline.ts";
import { layoutOf, ownerOf } from "../../../proto/formats/shard_layout.ts";
import type { Client } from "../../../client/client.ts";
import type { Entry } from "../../../proto/generated/kvstore.ts";
import { eventually } from "../../harness/cluster.ts";

/** By key: checksum of the value, create revision, revision, version and lease. */
export type Keys = Record<string, string>;

/** By database. Also checks the order of the versions, and that keys and leases match. */
export async function savedKeys(
  path: string,
  options?: OpenBackupOptions,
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

/**
 * The values of a sharded database by key, as text. Each key comes from the shard that owns it,
 * because the state of a shard may also have keys that a split has given away.
 */
export async function ownedValues(
  { groups, cuts = [] }: BackupDatabase,
): Promise<Record<string, string>> {
  const layout = layoutOf(groups.length, cuts);
  const values: Record<string, string> = {};
  for (const [number, group] of groups.entries()) {
    for (
      const { type, key, value } of (await Array.fromAsync(group.versions()))
        .flat()
    ) {
      if (ownerOf(key, layout) !== number) continue;
      if (type === "put") values[key] = new TextDecoder().decode(value);
      else delete values[key];
    }
  }
  return values;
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

export function keysIn(entries: readonly Entry[]): Keys {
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

/** A Unix time after all earlier writes of a cluster, and before all later writes. */
export async function momentOf(kv: Client): Promise<number> {
  const nowMs = async () => (await kv.status()).timeMs;
  const timeMs = Math.ceil(await nowMs()) + 1;
  await eventually("a later time", async () => await nowMs() > timeMs + 1);
  return timeMs;
}

/** Does what `dkv backup --follow` does, until the result is disposed. */
export function followInto(
  directory: string,
  { client, log = () => {} }: { client: Client; log?: (text: string) => void },
): AsyncDisposable {
  const stop = new AbortController();
  const ended = follow(directory, {
    retainMs: 86_400_000,
    fetch: (request, signal) => fetchBackup(client, { request, signal }),
    isOutage: () => true,
    log,
    signal: stop.signal,
  });
  return {
    [Symbol.asyncDispose]() {
      stop.abort();
      return ended;
    },
  };
}

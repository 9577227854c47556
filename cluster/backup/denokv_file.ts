/**
 * Reads a local file of Deno KV as a backup of the database `default`. It copies bytes and never decodes a
 * value, and entries keep their versionstamps. Deno 2.9.3 has these tables:
 *
 * ```text
 *   kv                     k, v, v_encoding, version, expiration_ms (-1 for never)
 *   queue, queue_running   ts or deadline, data, backoff_schedule, keys_if_undelivered
 *   data_version           the version of the last write
 * ```
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { statSync } from "node:fs";
import { DatabaseSync } from "node:sqlite";
import { leaseOfDeadline } from "../../proto/formats/deadline.ts";
import { decodeKey, keyText } from "../../proto/formats/denokv_key.ts";
import {
  encodeStoredValue,
  encodingOf,
} from "../../proto/formats/denokv_value.ts";
import { toLatin1 } from "../../base/latin1.ts";
import { DkvError } from "../../base/errors.ts";
import {
  DENO_KV_QUEUE,
  DENO_KV_QUEUES,
  encodeMessage,
  newMessageId,
  queuePrefix,
  waitingKey,
} from "../../proto/formats/queue_format.ts";
import { DEFAULT } from "../../store/catalogue.ts";
import { entryKey } from "../../proto/formats/denokv_keys.ts";
import { type Backup, type BackupVersion, importedDatabase } from "./backup.ts";

const SQLITE_MAGIC = "SQLite format 3\0";
/** In `migration_state`. */
const SCHEMA_VERSION = 3;
/** Deno writes this before an object of its own, and then an object with its `type`. */
const HOST_OBJECT = "\\\\\xff\xff\xff\xff\x0f";
/** The bytes of a Blob were only in the memory of the process that stored it. */
const BLOB_REGEXP = new RegExp(`${HOST_OBJECT}o".type".(?:Blob|File)`, "s");

interface EntryRow {
  k: Uint8Array;
  v: Uint8Array;
  v_encoding: number;
  version: number;
  expiration_ms: number;
}

interface MessageRow {
  dueMs: number;
  data: Uint8Array;
  backoff_schedule: string;
  keys_if_undelivered: string;
}

export function isSqlite(path: string): boolean {
  if (!statSync(path, { throwIfNoEntry: false })?.isFile()) return false;
  const head = Buffer.alloc(SQLITE_MAGIC.length);
  using file = Deno.openSync(path);
  file.readSync(head);
  return head.toString("latin1") === SQLITE_MAGIC;
}

/**
 * Copies the file and its write-ahead log to `scratch`, a directory, because SQLite changes files even to
 * read them. The warnings name the entries and messages that are left out.
 *
 * @throws {DkvError} BACKUP_INVALID, FORMAT_UNSUPPORTED
 */
export async function openDenoKvFile(
  path: string,
  scratch: string,
): Promise<Backup> {
  const copy = `${scratch}/kv.db`;
  // The log is beside the file itself, not beside a link to it.
  const real = await Deno.realPath(path);
  for (const suffix of ["", "-wal"]) {
    if (statSync(real + suffix, { throwIfNoEntry: false }) === undefined) {
      continue;
    }
    await Deno.writeFile(
      copy + suffix,
      (await Deno.open(real + suffix)).readable,
    );
  }
  const wallTimeMs = Date.now();
  const warnings: string[] = [];
  let keys = 0;
  let revision = 1;
  try {
    revision = revisionOf(copy, path);
    const skip = (warning: string) => warnings.push(warning);
    for (const _ of versionsOf(copy, { revision, wallTimeMs, skip })) keys++;
  } catch (cause) {
    if (cause instanceof DkvError) throw cause;
    const text =
      `${path} is no intact file of Deno KV: ${(cause as Error).message}. ` +
      `If there was a file ${path}-wal, it belongs beside it`;
    throw new DkvError("BACKUP_INVALID", text, { cause });
  }
  const database = importedDatabase({
    revision,
    keys,
    wallTimeMs,
    versions: () => versionsOf(copy, { revision, wallTimeMs, skip: () => {} }),
    leases: () => [],
  });
  return {
    clusterId: "denokv",
    wallTimeMs,
    isAuthEnabled: false,
    users: [],
    databases: [database],
    warnings,
  };
}

/** @throws {DkvError} FORMAT_UNSUPPORTED */
function revisionOf(copy: string, path: string): number {
  using db = new DatabaseSync(copy);
  const versionIn = (table: string) =>
    Number(db.prepare(`SELECT version FROM ${table}`).get()?.["version"]);
  const schema = versionIn("migration_state");
  if (schema !== SCHEMA_VERSION) {
    const text =
      `${path} has version ${schema} of Deno KV's tables, not ${SCHEMA_VERSION}`;
    throw new DkvError("FORMAT_UNSUPPORTED", text);
  }
  return Math.max(1, versionIn("data_version"));
}

function* versionsOf(
  path: string,
  { revision, wallTimeMs, skip }: {
    revision: number;
    wallTimeMs: number;
    skip(warning: string): void;
  },
): Generator<BackupVersion> {
  using db = new DatabaseSync(path);
  const entries = db.prepare(
    "SELECT * FROM kv WHERE expiration_ms < 0 OR expiration_ms > ? ORDER BY version",
  );
  for (
    const row of entries.iterate(wallTimeMs) as Iterable<unknown> as Iterable<
      EntryRow
    >
  ) {
    const encoding = encodingOf(row.v_encoding);
    if (encoding === null || encoding === "v8" && hasBlob(row.v)) {
      const reason = encoding
        ? "the file lacks the bytes of its Blob"
        : `its encoding ${row.v_encoding} is unknown`;
      skip(
        `The entry ${
          keyText(decodeKey(row.k) ?? [row.k])
        } is left out: ${reason}`,
      );
      continue;
    }
    yield putOf(toLatin1(row.k), {
      value: encodeStoredValue({ encoding, data: row.v }),
      revision: Math.max(1, row.version),
      lease: row.expiration_ms < 0 ? 0n : leaseOfDeadline(row.expiration_ms),
    });
  }
  const columns = "data, backoff_schedule, keys_if_undelivered";
  const messages = db.prepare(
    `SELECT ts AS dueMs, ${columns} FROM queue UNION ALL SELECT 0, ${columns} FROM queue_running ORDER BY 1`,
  );
  for (
    const row of messages.iterate() as Iterable<unknown> as Iterable<MessageRow>
  ) {
    if (hasBlob(row.data)) {
      skip("A message is left out: the file lacks the bytes of its Blob");
      continue;
    }
    const keys: number[][] = JSON.parse(row.keys_if_undelivered) ?? [];
    const backoffMs: number[] = JSON.parse(row.backoff_schedule) ?? [];
    const header = {
      backoffMs,
      keysIfUndelivered: keys.map((key) => toLatin1(Uint8Array.from(key))),
    };
    const key = waitingKey(
      newMessageId(wallTimeMs),
      row.dueMs > wallTimeMs ? row.dueMs : null,
    );
    yield putOf(DENO_KV_QUEUES + queuePrefix(DENO_KV_QUEUE) + key, {
      value: encodeMessage({ header, value: row.data }),
      revision,
      lease: 0n,
    });
  }
}

function putOf(
  key: string,
  put: Pick<BackupVersion, "value" | "revision" | "lease">,
): BackupVersion {
  return {
    ...put,
    type: "put",
    key: entryKey(DEFAULT, key),
    createRevision: put.revision,
    version: 1,
  };
}

function hasBlob(serialized: Uint8Array): boolean {
  return BLOB_REGEXP.test(toLatin1(serialized));
}

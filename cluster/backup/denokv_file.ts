/**
 * Reads a local file of Deno KV as a backup of the database `default`. Entries keep their bytes and
 * their versionstamps. Deno 2.9.3 has these tables:
 *
 * ```text
 *   kv                     k, v, v_encoding, version, expiration_ms (-1 for never)
 *   queue, queue_running   ts or deadline, data, backoff_schedule, keys_if_undelivered
 *   data_version           the version of the last write
 * ```
 *
 * The file has no checksums. An index repeats each key and expiry time, so damage to these is
 * found, but a damaged value is found only if it can't be decoded any more.
 *
 * The restore refuses a file whose structure, keys or write-ahead log are damaged.
 *
 * @module
 */

import { existsSync } from "node:fs";
import { DatabaseSync } from "node:sqlite";
import { deserialize } from "node:v8";
import { leaseOfDeadline } from "../../proto/formats/deadline.ts";
import { decodeKey, keyText } from "../../proto/formats/denokv_key.ts";
import {
  type DenoKvValue,
  encodeStoredValue,
  encodingOf,
  toDenoKvNumber,
} from "../../proto/formats/denokv_value.ts";
import { toLatin1 } from "../../base/encoding/latin1.ts";
import { DkvError } from "../../base/errors.ts";
import { headOf } from "../../base/files/files.ts";
import { denoKvQueuePath } from "../../proto/formats/queue_path.ts";
import type { MessageRow } from "../../proto/generated/entry.ts";
import { DEFAULT } from "../../store/catalogue/catalogue.ts";
import { entryKey } from "../../proto/formats/denokv_keys.ts";
import { type Backup, type BackupVersion, importedBackup } from "./backup.ts";
import { convertReplica, isReplica } from "./denokv_replica.ts";
import { rowOfMessage } from "./imported_messages.ts";
import { checkSqliteFile, rowsOf } from "./sqlite_file.ts";
import { readPieces, writePieces } from "../../base/files/files.ts";
import { MIB } from "../../base/limits.ts";

const SQLITE_MAGIC = "SQLite format 3\0";
const MESSAGE_COLUMNS = "data, backoff_schedule, keys_if_undelivered";
const ADD_QUEUE =
  `CREATE TABLE queue (ts, id, ${MESSAGE_COLUMNS}); CREATE TABLE queue_running AS SELECT * FROM queue`;
/**
 * SQL that upgrades a file from version 1 of Deno KV's tables to version 2, and from 2 to 3. It
 * adds only the tables and columns that dkv reads. Table `migration_state` has the version of a
 * file.
 */
const MIGRATIONS = [
  ADD_QUEUE,
  "ALTER TABLE kv ADD expiration_ms NOT NULL DEFAULT -1",
];
const SCHEMA_VERSION = MIGRATIONS.length + 1;
const UNDECODABLE = "can't be decoded (--unverified accepts that)";
const NO_CHECKSUMS =
  "Files of Deno KV have no checksums: the structure and the keys are intact, but a changed byte inside a value can't be found";
/**
 * The bytes with which Deno marks a host object, such as a Blob, in V8's serialization format. An
 * ordinary object follows, whose property `type` names the class.
 */
const HOST_OBJECT = "\\\\\xff\xff\xff\xff\x0f";
/**
 * Matches a serialized value that contains a Blob or a File. Such a value can't be restored: the
 * contents of the Blob were only in the memory of the process that stored it.
 */
const BLOB_REGEXP = new RegExp(`${HOST_OBJECT}o".type".(?:Blob|File)`, "s");

interface EntryRow {
  k: Uint8Array;
  v: Uint8Array;
  v_encoding: number;
  version: number;
  expiration_ms: number;
}

interface QueueRow {
  dueMs: number;
  data: Uint8Array;
  backoff_schedule: string;
  keys_if_undelivered: string;
}

export function isSqlite(path: string): boolean {
  return headOf(path, SQLITE_MAGIC.length).toString("latin1") === SQLITE_MAGIC;
}

/**
 * Opens and verifies a file of Deno KV. It works on a copy of the file and its write-ahead log in
 * the directory `scratch`, because SQLite changes files even to read them. The warnings of the
 * result name the entries and messages that are left out.
 *
 * @param options `isUnverified` accepts values that can't be decoded, and a log with a damaged end.
 * @throws {DkvError} BACKUP_INVALID, FORMAT_UNSUPPORTED
 */
export async function openDenoKvFile(
  path: string,
  { scratch, isUnverified, nowMs: wallTimeMs = Date.now() }: {
    scratch: string;
    isUnverified?: boolean;
    nowMs?: number;
  },
): Promise<Backup> {
  const copy = `${scratch}/kv.db`;
  // If `path` is a symbolic link, the write-ahead log is next to its target.
  const real = await Deno.realPath(path);
  for (const suffix of ["", "-wal"]) {
    if (!existsSync(real + suffix)) continue;
    await writePieces(copy + suffix, readPieces(real + suffix, MIB));
  }
  const warnings = [NO_CHECKSUMS];
  let keys = 0;
  let revision = 1;
  try {
    using db = new DatabaseSync(copy);
    checkSqliteFile(db, { path: copy, checksLog: !isUnverified });
    // The program denokv can keep a local copy of a database of Deno Deploy, which it calls a
    // replica. That file has other tables.
    if (isReplica(db)) {
      warnings.push(...convertReplica(db, path));
      db.exec(ADD_QUEUE);
    }
    revision = migrate(db, path);
    const skip = (warning: string) => warnings.push(warning);
    const first = { revision, wallTimeMs, skip, decodes: !isUnverified };
    for (const _ of versionsOf(copy, first)) keys++;
    // Finds invalid messages before the restore begins.
    messagesOf(copy, first).forEach(() => {});
  } catch (cause) {
    if (cause instanceof DkvError) throw cause;
    const text =
      `${path} is no intact file of Deno KV: ${(cause as Error).message}. ` +
      `If there was a file ${path}-wal, it belongs beside it`;
    throw new DkvError("BACKUP_INVALID", text, { cause });
  }
  const again = { revision, wallTimeMs, skip: () => {} };
  return importedBackup({
    revision,
    keys,
    wallTimeMs,
    versions: () => versionsOf(copy, again),
    messages: () => messagesOf(copy, again),
    leases: () => [],
    clusterId: "denokv",
    isAuthEnabled: false,
    users: [],
    warnings,
  });
}

/**
 * Upgrades the tables in the copy of the file to the newest version. Returns the version of Deno
 * KV's last write, which becomes the revision of the backup.
 *
 * @throws {DkvError} FORMAT_UNSUPPORTED
 */
function migrate(db: DatabaseSync, path: string): number {
  const versionIn = (table: string) =>
    Number(db.prepare(`SELECT version FROM ${table}`).get()?.["version"]);
  const schema = versionIn("migration_state");
  if (!(schema >= 1 && schema <= SCHEMA_VERSION)) {
    const text =
      `${path} has version ${schema} of Deno KV's tables, not 1 to ${SCHEMA_VERSION}`;
    throw new DkvError("FORMAT_UNSUPPORTED", text);
  }
  for (const statements of MIGRATIONS.slice(schema - 1)) db.exec(statements);
  return Math.max(1, versionIn("data_version"));
}

function isDecodable(value: DenoKvValue): boolean {
  if (value.encoding === "u64") return toDenoKvNumber(value) !== null;
  try {
    if (value.encoding === "v8") deserialize(value.data);
    return true;
  } catch {
    // Node's deserializer fails on Deno's host objects, so a value with such an object counts as
    // decodable.
    return new RegExp(HOST_OBJECT).test(toLatin1(value.data));
  }
}

/** One reading of the file. */
interface Pass {
  readonly revision: number;
  readonly wallTimeMs: number;
  /** Gets a sentence for each entry or message that is left out. */
  skip(warning: string): void;
  /** True if each value must be decoded, to find damage. */
  readonly decodes?: boolean;
}

/** @throws {Error} at an entry that Deno KV can't have written */
function* versionsOf(
  path: string,
  { revision, wallTimeMs, skip, decodes = false }: Pass,
): Generator<BackupVersion> {
  using db = new DatabaseSync(path);
  const entries =
    `SELECT * FROM kv WHERE expiration_ms < 0 OR expiration_ms > ${wallTimeMs} ORDER BY version`;
  for (const row of rowsOf<EntryRow>(db, entries)) {
    const name = () => `entry ${keyText(decodeKey(row.k) ?? [row.k])}`;
    const encoding = encodingOf(row.v_encoding);
    const isValid = encoding !== null && row.v instanceof Uint8Array &&
      Number.isInteger(row.version) && row.version <= revision;
    if (!isValid) throw new Error(`the ${name()} is invalid`);
    const value = { encoding, data: row.v };
    if (decodes && !(decodeKey(row.k) && isDecodable(value))) {
      throw new Error(`the ${name()} ${UNDECODABLE}`);
    }
    if (encoding === "v8" && hasBlob(row.v)) {
      skip(`The ${name()} is left out: the file lacks the bytes of its Blob`);
      continue;
    }
    const createRevision = Math.max(1, row.version);
    yield {
      type: "put",
      key: entryKey(DEFAULT, toLatin1(row.k)),
      value: encodeStoredValue(value),
      revision: createRevision,
      createRevision,
      version: 1,
      lease: row.expiration_ms < 0 ? 0n : leaseOfDeadline(row.expiration_ms),
    };
  }
}

/** @throws {Error} at a message that Deno KV can't have written */
function* messagesOf(
  path: string,
  { wallTimeMs, skip, decodes = false }: Pass,
): Generator<MessageRow> {
  using db = new DatabaseSync(path);
  let count = 0;
  // `queue_running` has the messages that were being handled. They become ready again at once.
  const messages =
    `SELECT ts AS dueMs, ${MESSAGE_COLUMNS} FROM queue UNION ALL SELECT 0, ${MESSAGE_COLUMNS} FROM queue_running ORDER BY 1`;
  for (const row of rowsOf<QueueRow>(db, messages)) {
    if (decodes && !isDecodable({ encoding: "v8", data: row.data })) {
      throw new Error(`a message ${UNDECODABLE}`);
    }
    if (hasBlob(row.data)) {
      skip("A message is left out: the file lacks the bytes of its Blob");
      continue;
    }
    const keys: number[][] = JSON.parse(row.keys_if_undelivered) ?? [];
    const backoffMs: number[] = JSON.parse(row.backoff_schedule) ?? [];
    yield rowOfMessage({
      queue: denoKvQueuePath(DEFAULT),
      id: `${wallTimeMs}-${String(count++).padStart(10, "0")}`,
      value: row.data,
      state: row.dueMs > wallTimeMs ? "delayed" : "ready",
      enqueuedAtMs: wallTimeMs,
      dueAtMs: row.dueMs || wallTimeMs,
      backoffMs,
      keysIfUndelivered: keys.map((key) => toLatin1(Uint8Array.from(key))),
    }, count);
  }
}

function hasBlob(serialized: Uint8Array): boolean {
  return BLOB_REGEXP.test(toLatin1(serialized));
}

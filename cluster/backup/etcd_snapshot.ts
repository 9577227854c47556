/**
 * Reads a snapshot of etcd as a backup of the database `default`. `etcdctl snapshot save` writes a
 * bbolt file, followed by its SHA-256 digest; `member/snap/db` in a data directory has no digest.
 * etcd 3.5.30 has these buckets:
 *
 * ```text
 *   key                    revision u64, "_", index u64, and "t" for a delete ─▶ mvccpb.KeyValue
 *   lease                  id ─▶ leasepb.Lease
 *   authUsers, authRoles   name ─▶ authpb.User, authpb.Role
 *   auth, meta             name ─▶ a flag or a number
 * ```
 *
 * @module
 */

import type { Buffer } from "node:buffer";
import { createHash } from "node:crypto";
import { DkvError } from "../../base/errors.ts";
import { LIMITS, MIB } from "../../base/limits.ts";
import { encode, Reader } from "../../base/encoding/protobuf.ts";
import {
  type UserRow,
  writeRole,
  writeUser,
} from "../../proto/generated/entry.ts";
import * as etcd from "../../proto/generated/etcd_snapshot.ts";
import { type Backup, type BackupVersion, importedBackup } from "./backup.ts";
import type { LeaseInfo } from "../../store/timers.ts";
import { readBucket } from "./bbolt.ts";
import { damagedBackup, paddingBytes } from "./frame.ts";
import { readPieces } from "../../base/files/files.ts";

const DIGEST_BYTES = 32;
const REVISION_BYTES = 17;
/** Stored as the password hash of a user who has no password yet. No password matches it. */
const NO_MATCH = "!";
const UNVERIFIED =
  "The file has no checksum, so damage inside its keys and values can't be found. " +
  "If its etcd was killed or still runs, the last writes are missing";

/**
 * Verifies the digest and decodes every record once. Passwords keep their bcrypt hashes.
 *
 * @param options `isUnverified` accepts a file that has no digest.
 * @throws {DkvError} BACKUP_INVALID, FORMAT_UNSUPPORTED, REQUEST_TOO_LARGE
 */
export async function openEtcdSnapshot(
  path: string,
  { isUnverified = false } = {},
): Promise<Backup> {
  const { size, mtime } = await Deno.stat(path);
  // A bbolt file has whole pages, so its size is a multiple of 512 bytes unless a digest follows.
  const isBare = isUnverified && paddingBytes(size) === 0;
  const digest = isBare ? "unverified" : await verifiedDigest(path);
  // A snapshot doesn't say when it was made, so use the modification time of its file.
  const wallTimeMs = mtime?.getTime() ?? Date.now();
  const auth = settingsOf(path, "auth");
  const leases = new Set(leasesOf(path).map(({ lease }) => lease)).add(0n);
  return importedBackup({
    messages: () => [],
    ...survey(path),
    wallTimeMs,
    // In etcd, a key whose lease is missing never expires. So such a key is restored without a
    // lease.
    versions: () =>
      lastPerRevision(versionsOf(path)).map((version) =>
        leases.has(version.lease) ? version : { ...version, lease: 0n }
      ),
    leases: () => leasesOf(path),
    clusterId: `etcd-${digest.slice(0, 16)}`,
    isAuthEnabled: auth.get("authEnabled")?.[0] === 1,
    users: [...usersOf(path)],
    warnings: isBare ? [UNVERIFIED] : [],
  });
}

async function verifiedDigest(path: string): Promise<string> {
  let left = (await Deno.stat(path)).size - DIGEST_BYTES;
  const hash = createHash("sha256");
  let stored = "";
  for await (const piece of readPieces(path, MIB)) {
    const data = piece.subarray(0, Math.max(0, left));
    left -= data.length;
    hash.update(data);
    stored += piece.subarray(data.length).toHex();
  }
  if (hash.digest("hex") === stored) return stored;
  throw new DkvError(
    "BACKUP_INVALID",
    `${path} is a file of etcd, but doesn't end with its checksum. It is truncated, damaged, or ` +
      'copied from a data directory: make a snapshot with "etcdctl snapshot save". ' +
      "For member/snap/db of a stopped etcd, add --unverified",
  );
}

/**
 * Reads all versions once to check them, and returns the revision of the snapshot and its number of
 * keys. It needs only constant memory.
 */
function survey(path: string): { revision: number; keys: number } {
  const meta = settingsOf(path, "meta");
  const compacted = numberOf(meta.get("finishedCompactRev"));
  const scheduled = Math.max(
    compacted,
    numberOf(meta.get("scheduledCompactRev")),
  );
  let revision = 1;
  let keys = 0;
  for (const record of versionsOf(path)) {
    // Revisions must be consecutive, except where compaction has removed some. Any other gap means
    // that records are lost.
    if (
      record.revision < revision ||
      record.revision > Math.max(revision, scheduled) + 1
    ) {
      throw damagedBackup(
        path,
        `revision ${record.revision} follows ${revision}`,
      );
    }
    revision = record.revision;
    // An etcd with a raised --max-request-bytes may have keys that are too large for dkv.
    const bytes = record.key.length + record.value.length;
    if (bytes > LIMITS.commandBytesMax) {
      throw new DkvError(
        "REQUEST_TOO_LARGE",
        `${path} has ${bytes} bytes in the key ${
          JSON.stringify(record.key.slice(0, 200))
        } at revision ${revision}, ` +
          `at most ${LIMITS.commandBytesMax}: delete it in etcd, and compact`,
      );
    }
    // Count the keys without remembering them. Up to the compacted revision, each existing key has
    // exactly one put. After it, a put with version 1 adds a key, and a delete removes a key.
    if (record.type === "delete") keys -= Number(revision > compacted);
    else if (revision <= compacted || record.version === 1) keys++;
  }
  // Compaction may have removed the newest revision, if that was a delete.
  return { revision: Math.max(revision, scheduled), keys };
}

function* versionsOf(path: string): Generator<BackupVersion> {
  for (const { key, value } of readBucket(path, "key")) {
    // In etcd 3.5.30, `etcdutl snapshot restore --bump-revision` writes a revision without a
    // record, and compacts up to it.
    if (value.length === 0) continue;
    const revision = numberOf(key);
    const type = key.length > REVISION_BYTES ? "delete" : "put";
    const { modRevision, ...record } = etcd.readKeyValue(
      readerOf(path, value).strict(),
    );
    const isValid = type === "delete" || (modRevision === revision &&
      [record.createRevision, record.version].every((n) =>
        n >= 1 && n <= revision
      ));
    if (!isValid || record.key === "") {
      throw damagedBackup(path, `a record of revision ${revision} is invalid`);
    }
    yield { revision, type, ...record };
  }
}

/**
 * Keeps the last change of each key in a revision, because the store allows only one. etcd 3.5.30
 * accepts a put and a delete of the same key if they are in two nested transactions.
 */
function* lastPerRevision(
  versions: Iterable<BackupVersion>,
): Generator<BackupVersion> {
  const byKey = new Map<string, BackupVersion>();
  let revision = 0;
  for (const record of versions) {
    if (record.revision !== revision) {
      yield* byKey.values();
      byKey.clear();
      revision = record.revision;
    }
    byKey.set(record.key, record);
  }
  yield* byKey.values();
}

function* leasesOf(path: string): Generator<LeaseInfo> {
  for (const { key, value } of readBucket(path, "lease")) {
    const { lease, ttlSeconds, remainingSeconds } = etcd.readLease(
      readerOf(path, value).strict(),
    );
    if (key.length !== 8 || key.readBigInt64BE() !== lease || ttlSeconds <= 0) {
      throw damagedBackup(path, `lease ${lease} is invalid`);
    }
    const remainingMs = 1000 * (remainingSeconds || ttlSeconds);
    yield { lease, ttlMs: 1000 * ttlSeconds, remainingMs };
  }
}

function* usersOf(path: string): Generator<UserRow> {
  for (const kind of ["role", "user"] as const) {
    const bucket = kind === "role" ? "authRoles" : "authUsers";
    for (const { key, value } of readBucket(path, bucket)) {
      const reader = readerOf(path, value);
      const data = kind === "role"
        ? encode(writeRole, etcd.readRole(reader))
        : encodeUser(etcd.readUser(reader));
      if (
        key.length > LIMITS.userNameBytesMax ||
        data.length > LIMITS.userBytesMax
      ) {
        throw new DkvError(
          "REQUEST_TOO_LARGE",
          `${path} has a ${kind} with ${key.length} bytes in its name and ${data.length} in its record, ` +
            `at most ${LIMITS.userNameBytesMax} and ${LIMITS.userBytesMax}: delete it in etcd`,
        );
      }
      yield { kind, name: key.toString("latin1"), data };
    }
  }
}

function encodeUser({ password, roles, options }: etcd.User): Uint8Array {
  // In dkv, a user with an empty hash can never get a password. In etcd, that only holds for users
  // with the option `noPassword`. So any other user gets a hash that matches nothing, and can be
  // given a password later.
  if (!options?.noPassword) password ||= NO_MATCH;
  return encode(writeUser, { password, roles, credential: 0 });
}

function settingsOf(path: string, bucket: string): Map<string, Buffer> {
  return new Map(
    readBucket(path, bucket).map(({ key, value }) => [key.toString(), value]),
  );
}

/** The big-endian number in the first 8 bytes; 0 if there is none. */
function numberOf(bytes: Buffer | undefined): number {
  return bytes === undefined || bytes.length < 8
    ? 0
    : Number(bytes.readBigUInt64BE());
}

function readerOf(path: string, record: Buffer): Reader {
  return new Reader(record, `record of ${path}`, "BACKUP_INVALID");
}

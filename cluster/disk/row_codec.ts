/**
 * The encoding of the SQLite rows of leases, sessions, users and the catalogue, each with a
 * checksum. `version_block.ts` encodes the versions of keys.
 *
 * @module
 */

import { crc32 } from "node:zlib";
import { fromLatin1, toLatin1 } from "../../base/latin1.ts";
import type { CatalogueRow } from "../../store/catalogue.ts";
import type { LeaseRow } from "../../store/leases.ts";
import type { SessionRow } from "../../store/sessions.ts";
import { corruptError } from "./errors.ts";
import type { UserRow } from "../../proto/generated/entry.ts";

/** The columns of table `lease`. */
export type LeaseColumns = [
  id: string,
  ttlMs: number,
  deadlineMs: number,
  crc: number,
];

/** The columns of table `session`. */
export type SessionColumns = [
  client: Uint8Array,
  crc: number,
  data: Uint8Array,
];

/** The columns of table `user`. */
export type UserColumns = [
  kind: string,
  name: Uint8Array,
  crc: number,
  data: Uint8Array,
];

/** The columns of table `catalogue`. */
export type CatalogueColumns = [
  kind: string,
  name: string,
  crc: number,
  data: Uint8Array,
];

/** The columns of table `timeline`. */
export type TimelineColumns = [
  crc: number,
  data: Uint8Array,
  lastIndex: number,
  afterIndex: number,
  revision: number,
  timeMs: number,
  offsetBytes: number,
];

/** Damage can change the type of a column, too. */
export function isBlob(column: unknown): boolean {
  return column instanceof Uint8Array;
}

export function leaseColumns(
  { lease, ttlMs, deadlineMs }: LeaseRow,
): LeaseColumns {
  const id = lease.toString();
  return [id, ttlMs, deadlineMs, crc32(`${id} ${ttlMs} ${deadlineMs}`)];
}

/** @throws {DkvError} DATA_CORRUPT, naming `path` */
export function leaseOf(row: LeaseColumns, path: string): LeaseRow {
  const [id, ttlMs, deadlineMs, crc] = row;
  if (crc32(`${id} ${ttlMs} ${deadlineMs}`) !== crc) {
    throw corruptError(path, `lease row ${id} fails its checksum`);
  }
  return { lease: BigInt(id), ttlMs, deadlineMs };
}

export function sessionColumns(row: SessionRow): SessionColumns {
  const client = fromLatin1(row.client);
  return [client, crc32(row.data, crc32(client)), row.data];
}

/** @throws {DkvError} DATA_CORRUPT, naming `path` */
export function sessionOf(row: SessionColumns, path: string): SessionRow {
  const [client, crc, data] = row;
  if (![client, data].every(isBlob) || crc32(data, crc32(client)) !== crc) {
    throw corruptError(path, "a session row fails its checksum");
  }
  return { client: toLatin1(client), data };
}

export function userColumns({ kind, name, data }: UserRow): UserColumns {
  const bytes = fromLatin1(name);
  return [kind, bytes, crc32(data, crc32(bytes, crc32(kind))), data];
}

/** @throws {DkvError} DATA_CORRUPT, naming `path` */
export function userOf(row: UserColumns, path: string): UserRow {
  const [kind, name, crc, data] = row;
  const isSealed = [name, data].every(isBlob) &&
    crc32(data, crc32(name, crc32(String(kind)))) === crc;
  if (!isSealed || (kind !== "user" && kind !== "role")) {
    throw corruptError(path, "the row of a user or role fails its checksum");
  }
  return { kind, name: toLatin1(name), data };
}

export function catalogueColumns(
  { kind, name, data }: CatalogueRow,
): CatalogueColumns {
  return [kind, name, crc32(data, crc32(`${kind} ${name}`)), data];
}

/** @throws {DkvError} DATA_CORRUPT, naming `path` */
export function catalogueOf(row: CatalogueColumns, path: string): CatalogueRow {
  const [kind, name, crc, data] = row;
  const isKnown = kind === "database" || kind === "group" ||
    kind === "drainingNode" || kind === "alarm";
  if (
    !isKnown || !isBlob(data) || crc32(data, crc32(`${kind} ${name}`)) !== crc
  ) {
    throw corruptError(path, "a row of the catalogue fails its checksum");
  }
  return { kind, name, data };
}

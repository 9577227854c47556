/**
 * The encoding of the SQLite rows of leases, sessions, users, queues and the catalogue, each with
 * a checksum. `version_block.ts` encodes the versions of keys.
 *
 * @module
 */

import { crc32 } from "node:zlib";
import { fromLatin1, toLatin1 } from "../../base/encoding/latin1.ts";
import type {
  CatalogueRow,
  LeaseRow,
  QueueRow,
  SessionRow,
} from "../../store/rows.ts";
import { corruptError } from "./errors.ts";
import type { UserRow } from "../../proto/generated/entry.ts";

/**
 * The column `position` of a lease has the hash of the shard key to which the lease is bound, or
 * else this value.
 */
const UNBOUND = -1;

/** The columns of table `lease`. */
export type LeaseColumns = [
  id: string,
  ttlMs: number,
  deadlineMs: number,
  position: number,
  crc: number,
];

/**
 * The tables whose rows consist of a kind, a name and data, each with the type of its rows. One
 * table could hold them all, but with separate tables, a damaged page of queues doesn't cost the
 * users or the catalogue.
 */
interface NamedRows {
  user: UserRow;
  catalogue: CatalogueRow;
  queue: QueueRow & { readonly kind: "queue" };
}
export type NamedTable = keyof NamedRows;
export type NamedRow = NamedRows[NamedTable];
export const NAMED_TABLES = ["user", "catalogue", "queue"] as const;

export const TABLE_OF_KIND: Readonly<Record<NamedRow["kind"], NamedTable>> = {
  user: "user",
  role: "user",
  database: "catalogue",
  group: "catalogue",
  drainingNode: "catalogue",
  alarm: "catalogue",
  queue: "queue",
};

export type NamedColumns = [
  kind: NamedRow["kind"],
  name: Uint8Array,
  crc: number,
  data: Uint8Array,
];

/** The columns of table `session`. `place` orders the sessions by their last activity. */
export type SessionColumns = [
  place: number,
  client: Uint8Array,
  crc: number,
  data: Uint8Array,
];

/** The columns of table `timeline`, which has the time of each log entry (`timeline_block.ts`). */
export type TimelineColumns = [
  crc: number,
  data: Uint8Array,
  lastIndex: number,
  afterIndex: number,
  revision: number,
  timeMs: number,
  offsetBytes: number,
];

/** The columns of the tables `message_head`, `message_body` and `message_note`. */
export type MessageColumns = [number: number, crc: number, data: Uint8Array];

/** The columns of table `message_log`. `bytes` estimates the space that the row takes. */
export type MessageLogColumns = [
  lastIndex: number,
  timeMs: number,
  bytes: number,
  crc: number,
  data: Uint8Array,
];

/**
 * True if the value of a column is a blob. In a damaged file, a column can have another type than
 * the schema declares, and computing its checksum would then throw.
 */
export function isBlob(column: unknown): boolean {
  return column instanceof Uint8Array;
}

export function leaseColumns(
  row: LeaseRow,
): LeaseColumns {
  const { lease, ttlMs, deadlineMs, position = UNBOUND } = row;
  const id = lease.toString();
  const crc = crc32(`${id} ${ttlMs} ${deadlineMs} ${position}`);
  return [id, ttlMs, deadlineMs, position, crc];
}

/** @throws {DkvError} DATA_CORRUPT, naming `path` */
export function leaseOf(row: LeaseColumns, path: string): LeaseRow {
  const [id, ttlMs, deadlineMs, position, crc] = row;
  if (crc32(`${id} ${ttlMs} ${deadlineMs} ${position}`) !== crc) {
    throw corruptError(path, `lease row ${id} fails its checksum`);
  }
  const lease = { lease: BigInt(id), ttlMs, deadlineMs };
  return position === UNBOUND ? lease : { ...lease, position };
}

export function sessionColumns(
  { place, client, data }: SessionRow,
): SessionColumns {
  const id = fromLatin1(client);
  return [place, id, crc32(data, crc32(id, crc32(`${place}`))), data];
}

/** @throws {DkvError} DATA_CORRUPT, naming `path` */
export function sessionOf(
  [place, id, crc, data]: SessionColumns,
  path: string,
): SessionRow {
  const isIntact = isBlob(id) && isBlob(data) &&
    crc32(data, crc32(id, crc32(`${place}`))) === crc;
  if (isIntact) return { place, client: toLatin1(id), data };
  throw corruptError(path, `session row ${place} fails its checksum`);
}

export function namedColumns({ kind, name, data }: NamedRow): NamedColumns {
  const bytes = fromLatin1(name);
  return [kind, bytes, crc32(data, crc32(bytes, crc32(kind))), data];
}

/** @throws {DkvError} DATA_CORRUPT, naming `path` */
export function namedRowOf<Table extends NamedTable>(
  [kind, name, crc, data]: NamedColumns,
  { table, path }: { table: Table; path: string },
): NamedRows[Table] {
  const isIntact = TABLE_OF_KIND[kind] === table && isBlob(name) &&
    isBlob(data) &&
    crc32(data, crc32(name, crc32(kind))) === crc;
  if (isIntact) return { kind, name: toLatin1(name), data } as NamedRows[Table];
  throw corruptError(path, `a row of table ${table} fails its checksum`);
}

/**
 * The commands that load a backup, and their encoding (`proto/entry.proto`, message RestoreStep).
 * `restore.ts` executes them.
 *
 * @module
 */

import { Reader, Writer } from "../base/protobuf.ts";
import type { Quota, RestoredDatabase } from "./catalogue_change.ts";
import type { VersionRow } from "./rows.ts";
import type { UserRow } from "./users.ts";

/** A version of a key, with its revisions from the backup. */
export type RestoredVersion = Omit<VersionRow, "position">;

export interface RestoredLease {
  readonly lease: bigint;
  readonly ttlMs: number;
  /** Counts from the moment at which the lease is loaded. */
  readonly remainingMs: number;
  readonly isPrivate: boolean;
}

/** `id` is random, and new for each run of `dkv restore`. Repeating a step has no further effect. */
export type RestoreStep =
  | {
    readonly type: "begin";
    readonly id: string;
    /** The revision from which this group continues; absent if the restore loads no keys into it. */
    readonly revision?: number;
    readonly databases: readonly RestoredDatabase[];
  }
  | {
    /** All versions of a group must be loaded before its first lease. */
    readonly type: "load";
    readonly id: string;
    /** Numbers the blocks of a group, from 0. */
    readonly block: number;
    /** The result of {@linkcode encodeVersions}. */
    readonly value: Uint8Array;
    readonly leases: readonly RestoredLease[];
  }
  | {
    /** Adds the users and roles that don't fit into `commit`. */
    readonly type: "addUsers";
    readonly users: readonly UserRow[];
  }
  | {
    readonly type: "commit";
    readonly id: string;
    /** The number of blocks; absent if the restore loads no keys into this group. */
    readonly blocks?: number;
    /** The names of the databases of `begin`. */
    readonly databases: readonly string[];
    readonly users: readonly UserRow[];
    /** Enables authentication with this secret, unless it is empty or authentication is enabled. */
    readonly secret: string;
    /** The quota of `default`; null to keep it. */
    readonly quota: Quota | null;
  }
  /** Discards the data of all unfinished restores. */
  | { readonly type: "cancel" };

export type StepOf<Type extends RestoreStep["type"]> = Extract<
  RestoreStep,
  { type: Type }
>;

export interface RestoreRequest {
  readonly type: "restore";
  readonly step: RestoreStep;
}

/** True if a step changes users or the catalogue, which only the group `default` has. */
export function changesCluster(step: RestoreStep): boolean {
  if (step.type === "load") return false;
  if (step.type === "begin") return step.databases.length > 0;
  return step.type !== "commit" || step.quota !== null ||
    step.databases.length + step.users.length + step.secret.length > 0;
}

const LEASE = 1;
const KEY = 2;
const VALUE = 3;

const writer = new Writer();

/** Encodes versions as `proto/entry.proto` describes at RestoreLoad. */
export function encodeVersions(
  versions: readonly RestoredVersion[],
): Uint8Array {
  writer.reset();
  let previous = 0;
  for (const one of versions) {
    // Differences are short, even between the high revisions of a restored database.
    writer.packedInt64(one.revision - previous);
    previous = one.revision;
    const isPut = one.type === "put";
    writer.packedInt64(isPut ? one.version : 0);
    if (isPut) writer.packedInt64(one.revision - one.createRevision);
    if (one.lease !== 0n) writer.sfixed64(LEASE, one.lease);
    writer.latin1(KEY, one.key);
    writer.bytes(VALUE, one.value);
  }
  return writer.finish();
}

/**
 * Decodes versions into rows from `position` on. Their revisions ascend, and values are views of `data`.
 *
 * @throws {DkvError} MALFORMED
 */
export function decodeVersions(
  data: Uint8Array,
  position: number,
): VersionRow[] {
  const reader = new Reader(data, "A block of the backup");
  const rows: VersionRow[] = [];
  for (let revision = 0; reader.more; position++) {
    revision += reader.uint64();
    const version = reader.uint64();
    const type = version === 0 ? "delete" : "put";
    const createRevision = type === "put" ? revision - reader.uint64() : 0;
    let tag = reader.tag();
    let lease = 0n;
    if (tag === (LEASE << 3 | 1) && type === "put") {
      lease = reader.sfixed64();
      tag = reader.tag();
    }
    if (tag !== (KEY << 3 | 2)) throw reader.unexpected(tag);
    const key = reader.latin1();
    if ((tag = reader.tag()) !== (VALUE << 3 | 2)) throw reader.unexpected(tag);
    const value = reader.bytes();
    if (key === "") throw reader.malformed("a key is empty");
    // Each put of a key takes a revision.
    if (type === "put" && (createRevision < 1 || version > revision)) {
      throw reader.malformed(
        `a key from revision ${createRevision} has version ${version} at revision ${revision}`,
      );
    }
    rows.push({
      position,
      revision,
      key,
      type,
      createRevision,
      version,
      lease,
      value,
    });
  }
  return rows;
}

/**
 * The snapshots of one replica in a real process: outgoing files, which a worker copies from the
 * replica's SQLite file, and incoming files, which replace it once they are complete.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { Budget } from "../base/budget.ts";
import { assert, DkvError, type ErrorCode, hasCode } from "../base/errors.ts";
import {
  type IncomingSnapshot,
  NEW_FILE,
  readPieces,
  writeAll,
} from "../base/files.ts";
import { LIMITS } from "../base/limits.ts";
import type { Logger } from "../base/log.ts";
import { randomHex } from "../base/random.ts";
import type { Scheduler } from "../base/scheduler.ts";
import type {
  Configuration,
  Index,
  MemberId,
  SnapshotMeta,
  Term,
} from "../replicate/message.ts";
import { KeyLoader } from "../store/index/key_loader.ts";
import type { ObsoleteFiles } from "./disk/obsolete_files.ts";
import type { ReplicaStorage } from "./disk/replica_storage.ts";
import type { SnapshotWorkers } from "./disk/snapshots.ts";
import { metaOf, SqliteRows } from "./disk/sqlite.ts";
import type { Group } from "./group/group.ts";
import type { SnapshotTransfers } from "./hosted_replica.ts";
import { nodeOfMember } from "./peer/identity.ts";
import type { Peers } from "./peer/peers.ts";

/** The pause before the next attempt, if either node had no disk space for a snapshot. */
const SPACE_RETRY_MS = 5000;
/**
 * These errors are problems of the receiving node, not of the snapshot. Any other error while a
 * snapshot is checked is reported to the sender as an unusable snapshot.
 */
const OWN_FAILURES: readonly ErrorCode[] = [
  "DISK_FULL",
  "OVERLOADED",
  "SHUTTING_DOWN",
];

/** The replica whose snapshots are sent and received. */
export interface SnapshotReplica {
  readonly group: Pick<
    Group,
    "id" | "snapshotMessage" | "snapshotSent" | "hasSnapshotInInbox"
  >;
  /** The current term of the group. */
  readonly term: Term;
  readonly disk: Pick<ReplicaStorage, "path" | "installSnapshot"> & {
    readonly storeState: { readonly appliedIndex: Index };
  };
  /** True once nothing more may be written or sent. */
  readonly isHalted: boolean;
  /** Stops the replica, because its file is damaged. */
  fail(error: unknown): void;
}

export interface SnapshotsOptions {
  /** The members with which the group began. They count until the file has a configuration. */
  readonly bootstrap: Configuration;
  /** The path of the data directory, and the objects that copy, verify and delete its files. */
  readonly files: {
    readonly path: string;
    readonly workers: SnapshotWorkers;
    readonly obsolete: Pick<ObsoleteFiles, "removeDatabase">;
  };
  readonly scheduler: Scheduler;
  readonly sendSnapshot: Peers["sendSnapshot"];
  /**
   * One slot for each other node, by node id. All groups share the slots, because a node accepts
   * only one snapshot at a time from this node.
   */
  readonly slots: Map<string, Budget>;
  readonly logger: Pick<Logger, "info" | "warn">;
}

/** A snapshot file that has been received and verified. */
interface Arrived {
  readonly path: string;
  readonly meta: SnapshotMeta;
  /** All keys of the file, so that the installation needn't load any. */
  readonly loader: KeyLoader;
}

export class Snapshots implements SnapshotTransfers {
  readonly #replica: SnapshotReplica;
  readonly #options: SnapshotsOptions;
  /** Members whose snapshot waits for its slot, or is being sent. */
  readonly #sending = new Set<MemberId>();
  /** The complete incoming file that hasn't been installed yet; null if there is none. */
  #arrived: Arrived | null = null;
  /**
   * The path of the incoming file that was completed last. The loading of any other file stops, so
   * that two snapshots don't fill the memory with their keys at the same time.
   */
  #newestPath = "";

  constructor(replica: SnapshotReplica, options: SnapshotsOptions) {
    this.#replica = replica;
    this.#options = options;
  }

  send(to: MemberId, term: Term): void {
    if (this.#sending.has(to)) return;
    this.#sending.add(to);
    const { slots } = this.#options;
    const slot = slots.getOrInsert(nodeOfMember(to), new Budget(1));
    slot.acquire(1, async () => {
      const index = await this.#send(to, term)
        .finally(() => slot.release(1))
        .catch((error) => this.#report(to, error));
      // This must come before `snapshotSent`, after which Raft may request the next snapshot for
      // the same member. That request would otherwise be ignored.
      this.#sending.delete(to);
      this.#replica.group.snapshotSent(to, {
        ok: index !== null,
        index: index ?? 0,
      });
    });
  }

  /**
   * Copies the replica's file and sends the copy. Returns the index of the snapshot; null if this
   * node no longer leads in `term`.
   */
  async #send(to: MemberId, term: Term): Promise<Index | null> {
    const { sendSnapshot, logger, bootstrap, files: { workers } } =
      this.#options;
    const { group, disk, isHalted } = this.#replica;
    if (isHalted || this.#replica.term !== term) return null;
    const { path, meta, bytes } = await workers.copy(disk.path, bootstrap);
    try {
      const message = group.snapshotMessage(to, { term, meta });
      if (message === null) return null;
      logger.info("sending a snapshot", { to, index: meta.index, bytes });
      const source = readPieces(path, LIMITS.snapshotChunkBytes);
      const snapshot = { group: group.id, message, bytes, source };
      await sendSnapshot(nodeOfMember(to), snapshot)
        .catch(async (cause) => {
          // The receiver has found the copy unusable, so check whether the original is damaged.
          if (hasCode(cause, "MALFORMED")) await workers.verify(disk.path);
          // Drop the code of the receiver's error. Otherwise, a DATA_CORRUPT from the receiver
          // would stop this node's healthy replica.
          throw new Error(cause.message, { cause });
        });
      return meta.index;
    } finally {
      this.#remove(path);
    }
  }

  async #report(to: MemberId, error: Error): Promise<null> {
    // The error is expected: the file of a halted replica may have been deleted during the copy.
    if (this.#replica.isHalted) return null;
    const { message: reason, cause } = error;
    this.#options.logger.warn("cannot send a snapshot", { to, reason });
    if (hasCode(error, "DATA_CORRUPT")) this.#replica.fail(error);
    else if (hasCode(cause ?? error, "DISK_FULL")) {
      await delay(SPACE_RETRY_MS, undefined, { ref: false });
    }
    return null;
  }

  receive(meta: SnapshotMeta): IncomingSnapshot {
    const path = `${this.#options.files.path}/incoming-${randomHex(8)}.db`;
    const file = Deno.openSync(path, NEW_FILE);
    let unsyncedBytes = 0;
    return {
      write: async (bytes) => {
        await writeAll(file, bytes);
        if ((unsyncedBytes += bytes.length) < LIMITS.copySyncBytes) return;
        unsyncedBytes = 0;
        await file.syncData();
      },
      finish: async () => {
        this.#newestPath = path;
        // The file stays open until it has been verified. Closing any descriptor of a file releases
        // all locks of the process on that file, including SQLite's locks.
        const [synced, loaded] = await Promise.allSettled([
          file.sync(),
          this.#verifyAndLoad(path, meta),
        ]);
        file.close();
        if (synced.status === "rejected") throw synced.reason;
        if (loaded.status === "rejected") {
          this.#remove(path);
          const { reason } = loaded;
          if (OWN_FAILURES.includes(reason.code)) throw reason;
          const text = `The snapshot is unusable: ${reason.message}`;
          throw new DkvError("MALFORMED", text);
        }
        this.#keep({ path, meta, loader: loaded.value });
      },
      abort: () => {
        file[Symbol.dispose](); // It may be closed already.
        this.#remove(path);
      },
    };
  }

  /**
   * Keeps a loaded file for its installation, in place of an earlier file that Raft has ignored.
   *
   * @throws {DkvError} OVERLOADED if Raft may still install the earlier file
   */
  #keep(arrived: Arrived): void {
    this.#checkWanted(arrived.path);
    if (this.#arrived !== null && this.#replica.group.hasSnapshotInInbox) {
      throw new DkvError("OVERLOADED", "Another snapshot is being installed");
    }
    this.#discard();
    this.#arrived = arrived;
    this.discardObsolete();
  }

  /** Throws if the incoming file at `path` is no longer worth loading. */
  #checkWanted(path: string): void {
    if (this.#replica.isHalted) {
      throw new DkvError("SHUTTING_DOWN", "The replica has stopped");
    }
    if (path !== this.#newestPath) {
      throw new DkvError("OVERLOADED", "A later snapshot is being loaded");
    }
  }

  *#loadKeys(path: string, rows: SqliteRows): Generator<void, KeyLoader> {
    const loader = new KeyLoader();
    for (; loader.step(rows); yield) this.#checkWanted(path);
    return loader;
  }

  /**
   * Checks a received file, and loads its keys. A bad file must be refused now: during its
   * installation, an error would stop this replica, or the whole node.
   */
  async #verifyAndLoad(path: string, meta: SnapshotMeta): Promise<KeyLoader> {
    const { bootstrap, files: { workers }, scheduler } = this.#options;
    const rows = new SqliteRows({ path });
    try {
      const found = nameOf(metaOf(rows, bootstrap));
      if (found !== nameOf(meta)) {
        throw new Error(`it contains ${found}, not ${nameOf(meta)}`);
      }
      const loading = scheduler.complete(this.#loadKeys(path, rows), {
        priority: "bulk",
      });
      const verifying = workers.verify(path);
      await Promise.allSettled([loading, verifying]);
      await verifying;
      return await loading;
    } finally {
      rows.abandon();
    }
  }

  install(meta: SnapshotMeta): KeyLoader {
    const arrived = this.#arrived;
    assert(
      arrived !== null && nameOf(arrived.meta) === nameOf(meta),
      `No snapshot arrived for index ${meta.index}`,
    );
    this.#arrived = null;
    this.#replica.disk.installSnapshot({ path: arrived.path }, meta);
    return arrived.loader;
  }

  discardObsolete(): void {
    if (this.#arrived === null) return;
    const { isHalted, disk } = this.#replica;
    if (isHalted || this.#arrived.meta.index <= disk.storeState.appliedIndex) {
      this.#discard();
    }
  }

  #discard(): void {
    if (this.#arrived !== null) this.#remove(this.#arrived.path);
    this.#arrived = null;
  }

  #remove(path: string): void {
    this.#options.files.obsolete.removeDatabase(path);
  }
}

function nameOf({ index, term }: SnapshotMeta): string {
  return `${term}/${index}`;
}

/**
 * The files of a node's replicas: `g1.db` for the group `g1`, `groups.json` with the replicas that
 * have been created, and `groups.reserve`.
 *
 * @module
 */

import { GroupBudgets } from "../base/resources.ts";
import { DkvError, hasCode } from "../base/errors.ts";
import { damaged, readJson, writeJson } from "../base/json_file.ts";
import { LIMITS } from "../base/limits.ts";
import { isNoSpace } from "../base/no_space.ts";
import type { BackgroundCheckpointer } from "./checkpointer.ts";
import { type DiskTimes, ReplicaStorage } from "./replica_storage.ts";
import { availableBytes } from "./free_space.ts";
import { SharedReserve } from "./reserve.ts";
import { simpleConfiguration } from "../replicate/members.ts";
import type { MemberId } from "../replicate/message.ts";
import type { GroupId, GroupPlacement } from "../store/catalogue.ts";
import { HostedGroup, type HostOptions } from "../node/hosted_replica.ts";
import type { OwnReplica, Replicas } from "../node/replicas.ts";

/**
 * Each commit of a group costs syncs of its own, so they are rarer than those of `default`. A node replays
 * at most this much of the journal for each group.
 */
const COMMIT_BYTES = 1024 * 1024;
/** The group calls `commitSoon` twice a second, so it commits after half a minute. */
const COMMIT_CALLS = 60;

export interface ReplicaFilesOptions {
  /** The replica of `default`, whose journal the others share. */
  readonly main: HostedGroup;
  readonly checkpointer: BackgroundCheckpointer;
  readonly times: DiskTimes;
}

export class ReplicaFiles implements Replicas<HostedGroup> {
  readonly #options: ReplicaFilesOptions;
  readonly #host: HostOptions;
  readonly #reserve: SharedReserve;
  /** By the name of the database. */
  readonly #loads = new Map<string, GroupBudgets>();

  constructor(options: ReplicaFilesOptions, host: HostOptions) {
    this.#options = options;
    this.#host = host;
    const path = `${host.directory}/groups.reserve`;
    this.#reserve = new SharedReserve(path, LIMITS.sharedReserveBytes);
  }

  load(): Map<GroupId, MemberId> {
    const json = readJson(this.#listPath);
    if (json === undefined) return this.#createList();
    const isValid = typeof json === "object" && json !== null &&
      Object.values(json).every((id) => typeof id === "string");
    if (!isValid) throw damaged(this.#listPath, "it has no replicas");
    return new Map(Object.entries(json as Record<string, string>));
  }

  /**
   * The list exists before the first replica does. So if it is missing later, the replicas have lost
   * the memory of their votes.
   */
  #createList(): Map<GroupId, MemberId> {
    const { member, store } = this.#options.main.group;
    if (store.catalogue.groupsOf(member).length > 0) {
      throw new DkvError(
        "DATA_CORRUPT",
        `${this.#listPath} is missing. Start the node with an empty data directory`,
      );
    }
    writeJson(this.#listPath, {});
    return new Map();
  }

  save(created: ReadonlyMap<GroupId, MemberId>): boolean {
    try {
      writeJson(this.#listPath, Object.fromEntries(created));
      return true;
    } catch (error) {
      if (isNoSpace(error)) return false;
      throw error;
    }
  }

  exists(id: GroupId): boolean {
    return isFile(this.#pathOf(id));
  }

  remove(id: GroupId): void {
    for (const suffix of ["", "-wal", "-shm"]) {
      const path = this.#pathOf(id) + suffix;
      if (isFile(path)) Deno.removeSync(path);
    }
    const { catalogue } = this.#options.main.group.store;
    for (const name of this.#loads.keys()) {
      if (catalogue.database(name) === null) this.#loads.delete(name);
    }
  }

  hasSpace(): boolean {
    // The other groups must still be able to copy their write-ahead logs.
    const wantedBytes = this.#reserve.missingBytes + LIMITS.walReserveBytes;
    return availableBytes(this.#host.directory) >= wantedBytes;
  }

  open(placement: GroupPlacement, replica: OwnReplica): HostedGroup | null {
    do {
      try {
        return this.#open(placement, replica);
      } catch (error) {
        if (!hasCode(error, "DISK_FULL")) throw error;
      }
      // SQLite needs a little space even to read a file.
    } while (!replica.isNew && this.#reserve.release());
    return null;
  }

  #open(
    { id, database, founders }: GroupPlacement,
    { member, isNew }: OwnReplica,
  ): HostedGroup {
    const { main, checkpointer, times } = this.#options;
    // A replica that was added later receives the configuration from the leader.
    const bootstrap = simpleConfiguration(founders.map(({ id }) => id));
    const disk = new ReplicaStorage({
      path: this.#pathOf(id),
      bootstrap,
      group: id,
      mustExist: !isNew,
      journal: main.disk.journal,
      sharedReserve: this.#reserve,
      cacheBytes: LIMITS.groupCacheBytes,
      commitBytes: COMMIT_BYTES,
      commitCalls: COMMIT_CALLS,
      checkpointer: checkpointer.sibling(),
      times,
    });
    this.#reserve.refill();
    const { clusterId } = main.group.store.state;
    const options = { id, member, disk, bootstrap, clusterId, tokenSecret: "" };
    const load = this.#loads.get(database) ??
      new GroupBudgets(this.#host.budgets);
    this.#loads.set(database, load);
    const logger = this.#host.logger.with({ database, group: id });
    return new HostedGroup({ ...options, budgets: load }, {
      ...this.#host,
      logger,
    });
  }

  get #listPath(): string {
    return `${this.#host.directory}/groups.json`;
  }

  #pathOf(id: GroupId): string {
    return `${this.#host.directory}/${id}.db`;
  }
}

function isFile(path: string): boolean {
  try {
    return Deno.statSync(path).isFile;
  } catch (error) {
    if (error instanceof Deno.errors.NotFound) return false;
    throw error;
  }
}

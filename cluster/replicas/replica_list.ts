/**
 * Compares two lists of a node's replicas: the replicas that the catalogue places on the node, and
 * the replicas that the node has created. The second list is on disk, in `groups.json`. Without it,
 * the node would take a lost file for a new replica, which could then vote twice in one term.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { MemberId } from "../../replicate/message.ts";
import {
  type CatalogueReader,
  epochOf,
  type GroupId,
} from "../../store/catalogue/catalogue.ts";
import type { PlacedReplica } from "../../proto/generated/entry.ts";
import type { ReplicaFiles } from "../disk/data_directory.ts";
import type { DiskSteps } from "../disk/disk_steps.ts";
import { corruptError } from "../disk/errors.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";

export interface ReplicaListOptions {
  /** This node's member id in `default`. */
  readonly host: MemberId;
  /** The path of the data directory, for messages. */
  readonly directory: string;
  readonly files: Pick<ReplicaFiles, "loadList" | "createList" | "saveList">;
  /** The replica of `default`, which holds the catalogue. */
  readonly main: { readonly catalogue: CatalogueReader };
  readonly mainDisk: Pick<ReplicaStorage, "commitDurably">;
}

/** Change the list only in `Replicas.changes`: of two overlapping writes, one could get lost. */
export class ReplicaList {
  readonly #options: ReplicaListOptions;
  readonly #created: Map<GroupId, MemberId>;

  /** @throws {DkvError} DATA_CORRUPT if the list is damaged or lost; DISK_FULL */
  constructor(options: ReplicaListOptions) {
    this.#options = options;
    this.#created = options.files.loadList() ?? this.#createList();
  }

  /** The member id of each replica that this node has created, by group, except `default`. */
  get created(): ReadonlyMap<GroupId, MemberId> {
    return this.#created;
  }

  /**
   * True if the node has created a replica that its catalogue is too old to know. The catalogue's
   * _epoch_ counts its changes, and the id of a replica has the epoch in which it was placed.
   */
  get isAheadOfCatalogue(): boolean {
    const { epoch } = this.#options.main.catalogue;
    return this.#created.values().some((id) =>
      epochOf({ id, host: "" }) > epoch
    );
  }

  /**
   * The replica of a group that the catalogue places on this node, even if it is moving away. A new
   * shard counts from the beginning of its split, although it has no placement yet.
   */
  placed(id: GroupId): PlacedReplica | undefined {
    const { catalogue } = this.#options.main;
    const isOwn = ({ host }: PlacedReplica) => host === this.#options.host;
    const placement = catalogue.group(id);
    if (placement === null) {
      return catalogue.splittingOf(id)?.split.founders.find(isOwn);
    }
    const { replicas, former } = placement;
    return [...replicas, ...former].find(isOwn);
  }

  /**
   * Commits the file of `default`, with the catalogue. Returns false if the disk is full.
   *
   * Call it before the list changes. If a crash left the catalogue older than the list, this node
   * would open no replica until it has caught up, or would create deleted replicas again.
   */
  storeCatalogue(): DiskSteps<boolean> {
    return this.#options.mainDisk.commitDurably();
  }

  /** Adds a replica durably. Returns false if the disk is full. */
  *add(id: GroupId, member: MemberId): DiskSteps<boolean> {
    const longer = new Map(this.#created).set(id, member);
    if (!(yield* this.#options.files.saveList(longer))) return false;
    this.#created.set(id, member);
    return true;
  }

  *remove(id: GroupId): DiskSteps {
    this.#created.delete(id);
    // If this fails, the next start removes the replica again.
    yield* this.#options.files.saveList(this.#created);
  }

  /**
   * Creates the empty list. A node creates the list before its first replica. So if the catalogue
   * already places replicas here, the list was lost, and the node can't tell whether those replicas
   * have voted before.
   */
  #createList(): Map<GroupId, MemberId> {
    const { directory, files, host, main } = this.#options;
    const path = `${directory}/groups.json`;
    if (main.catalogue.groupsOf(host).length > 0) {
      throw corruptError(path, "it is missing");
    }
    if (files.createList()) return new Map();
    throw new DkvError("DISK_FULL", `No space left to create ${path}`);
  }
}

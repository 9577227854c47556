/**
 * The cluster version as this node knows it; `base/version.ts` lists the versions.
 *
 * It spreads like Raft's term: every frame to another node carries it, and a node saves a higher one
 * before it handles the messages in the frame. Therefore a data directory is marked before it holds
 * anything that the previous release can't read, and a leader is never behind a command that was
 * forwarded to it. Leaders write the version into their log entries, and the stores follow only these
 * entries.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { isNoSpace } from "../base/files.ts";
import { CLUSTER_VERSION_MAX, RELEASE } from "../base/version.ts";
import { clusterVersionsOf } from "./peer/frame.ts";
import type { Hello } from "../proto/generated/peer.ts";

export interface ClusterVersionOptions {
  /** The version in the data directory. */
  readonly saved: number;
  /** Writes a version to the data directory, durably. */
  readonly save: (version: number) => void;
  /** The other members and the nodes that are about to join, by id; null for a node that is down. */
  readonly others: () => ReadonlyMap<string, Hello | null>;
  readonly onRaised: (version: number) => void;
}

export class ClusterVersion {
  readonly #options: ClusterVersionOptions;
  #current: number;
  #saved: number;

  constructor(options: ClusterVersionOptions) {
    this.#options = options;
    this.#current = this.#saved = options.saved;
  }

  get current(): number {
    return this.#current;
  }

  /** Adopts the version of another node or of a log entry, unless it is lower. */
  observe(version: number): void {
    if (version <= this.#current) return;
    this.#current = version;
    this.save();
    this.#options.onRaised(version);
  }

  /** Saves a new version, unless the disk is full: then a later call does it. */
  save(): void {
    if (this.#saved === this.#current) return;
    try {
      this.#options.save(this.#current);
      this.#saved = this.#current;
    } catch (error) {
      if (!isNoSpace(error)) throw error;
    }
  }

  /**
   * Raises the version to the newest one of this release. Call it with an up-to-date list of members.
   *
   * @throws {DkvError} UPGRADE_REQUIRED if a node is older, or is down and might be.
   */
  finalize(): void {
    if (this.#current === CLUSTER_VERSION_MAX) return;
    const obstacles = [...this.#options.others()].flatMap(([nodeId, hello]) => {
      if (hello === null) return `${nodeId} is unreachable`;
      const isOld = clusterVersionsOf(hello).max < CLUSTER_VERSION_MAX;
      return isOld ? `${nodeId} runs dkv ${hello.softwareVersion}` : [];
    });
    if (obstacles.length === 0) return this.observe(CLUSTER_VERSION_MAX);
    throw new DkvError(
      "UPGRADE_REQUIRED",
      `Cannot finalize the upgrade: ${obstacles.join(", ")}. ` +
        `Start every member with dkv ${RELEASE}, or remove it`,
    );
  }
}

/**
 * The cluster version as this node knows it; `base/version.ts` lists the versions.
 *
 * It spreads like Raft's term: every frame to another node carries it, and a node saves a higher
 * one before it handles the messages in the frame. Therefore a data directory is marked before it
 * holds anything that the previous release can't read, and a leader is never behind a command that
 * was forwarded to it. Leaders write the version into their log entries, and the stores follow only
 * these entries.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { unlessFull } from "../base/files.ts";
import { CLUSTER_VERSION_MAX, RELEASE } from "../base/version.ts";
import { clusterVersionsOf } from "./peer/frame.ts";
import type { NodeHost } from "./host.ts";

export class ClusterVersion {
  readonly #host: NodeHost;
  #current: number;
  /** The version in the data directory. */
  #saved: number;

  constructor(host: NodeHost) {
    this.#host = host;
    this.#current = this.#saved = host.options.identity.format;
    host.environment.files.journal.format = this.#current;
  }

  get current(): number {
    return this.#current;
  }

  /** Adopts the version of another node or of a log entry, unless it is lower. */
  observe(version: number): void {
    if (version <= this.#current) return;
    this.#current = version;
    this.save();
    const { environment, options, replicas } = this.#host;
    environment.files.journal.format = version;
    options.logger.info(`the cluster version is now ${version}`);
    for (const { group } of replicas.all) group.quiescence.disturb();
  }

  /** Saves a new version, unless the disk is full: then a later call does it. */
  save(): void {
    if (this.#saved === this.#current) return;
    const { identity, saveIdentity } = this.#host.options;
    unlessFull(() => {
      saveIdentity({ ...identity, format: this.#current });
      this.#saved = this.#current;
    });
  }

  /**
   * Raises the version to the newest one of this release. Call it with an up-to-date list of
   * members.
   *
   * @throws {DkvError} UPGRADE_REQUIRED if a node is older, or is down and might be.
   */
  finalize(): void {
    if (this.#current === CLUSTER_VERSION_MAX) return;
    const { hellos } = this.#host.addresses;
    const obstacles = [...hellos].flatMap(([nodeId, hello]) => {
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

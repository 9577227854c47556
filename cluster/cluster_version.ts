/**
 * The cluster version as this node knows it; `base/version.ts` lists the versions.
 *
 * The version spreads like Raft's term: every frame to another node carries it, and a node saves a
 * higher version before it handles the messages in that frame. This has two effects:
 *
 * - A data directory has the new version before it holds anything that the previous release can't
 *   read. So the previous release refuses the directory, instead of misreading it.
 * - A leader that gets a forwarded command knows at least the version that the sender knew.
 *
 * Leaders write the version into their log entries. A store changes its version only when it
 * applies such an entry, so all replicas change it at the same point of the log.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { unlessFull } from "../base/files.ts";
import type { Logger } from "../base/log.ts";
import { CLUSTER_VERSION_MAX, RELEASE } from "../base/version.ts";
import type { Hello } from "../proto/generated/peer.ts";
import { clusterVersionsOf } from "./peer/frame.ts";

/** The hello of each other node, by node id; null for a member that is down. */
type Hellos = ReadonlyMap<string, Hello | null>;

export interface ClusterVersionOptions {
  /** The version in the data directory at the start. */
  readonly saved: number;
  /** Writes a version into the data directory, durably. Throws if the disk is full. */
  readonly save: (version: number) => void;
  /** The journal writes new records in the format of the version that is set here. */
  readonly journal: { format: number };
  readonly hellos: () => Hellos;
  /** Called when the version has risen. */
  readonly onRaised: () => void;
  readonly logger: Pick<Logger, "info">;
}

export class ClusterVersion {
  readonly #options: ClusterVersionOptions;
  #current: number;
  /** The version in the data directory. */
  #saved: number;

  constructor(options: ClusterVersionOptions) {
    this.#options = options;
    this.#current = this.#saved = options.saved;
    options.journal.format = this.#current;
  }

  get current(): number {
    return this.#current;
  }

  /** Adopts the version of another node or of a log entry, unless it is lower. */
  observe(version: number): void {
    if (version <= this.#current) return;
    this.#current = version;
    this.save();
    const { journal, logger, onRaised } = this.#options;
    journal.format = version;
    logger.info(`the cluster version is now ${version}`);
    onRaised();
  }

  /** Saves a new version, unless the disk is full: then a later call does it. */
  save(): void {
    if (this.#saved === this.#current) return;
    unlessFull(() => {
      this.#options.save(this.#current);
      this.#saved = this.#current;
    });
  }

  /**
   * Raises the version to the newest version that this release supports. Make a linearizable read
   * first, or this node may overlook a new member that runs an older release.
   *
   * @throws {DkvError} UPGRADE_REQUIRED if a node is older, or is down and might be.
   */
  finalize(): void {
    if (this.#current === CLUSTER_VERSION_MAX) return;
    const obstacles = obstaclesToUpgrade(this.#options.hellos());
    if (obstacles.length === 0) return this.observe(CLUSTER_VERSION_MAX);
    throw new DkvError(
      "UPGRADE_REQUIRED",
      `Cannot finalize the upgrade: ${obstacles.join(", ")}. ` +
        `Start every member with dkv ${RELEASE}, or remove it`,
    );
  }
}

/** Names each node that is too old for the newest cluster version, or is down and might be. */
function obstaclesToUpgrade(hellos: Hellos): string[] {
  return [...hellos].flatMap(([nodeId, hello]) => {
    if (hello === null) return `${nodeId} is unreachable`;
    const isOld = clusterVersionsOf(hello).max < CLUSTER_VERSION_MAX;
    return isOld ? `${nodeId} runs dkv ${hello.softwareVersion}` : [];
  });
}

/**
 * The cluster version as this node knows it. That number says which formats and features all nodes
 * may use, and rises when an upgrade is finalized. `base/version.ts` lists the versions.
 *
 * The version spreads like Raft's term: every frame (a batch of messages) to another node carries
 * it, and a node saves a higher version before it handles the messages in that frame. This has two
 * effects:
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

import { DkvError } from "../../base/errors.ts";
import type { OnDurable } from "../../base/files/background_files.ts";
import { isNoSpace } from "../../base/files/files.ts";
import type { Logger } from "../../base/monitoring/log.ts";
import { CLUSTER_VERSION_MAX, RELEASE } from "../../base/version.ts";
import type { Hello } from "../../proto/generated/peer.ts";
import { clusterVersionsOf } from "../peer/frame.ts";

/**
 * The message with which each other node has introduced itself (`hello.ts`), by node id; null for a
 * member that is down.
 */
type Hellos = ReadonlyMap<string, Hello | null>;

export interface ClusterVersionOptions {
  /** The id of this node. */
  readonly nodeId: string;
  /** The version in the data directory at the start. */
  readonly saved: number;
  /** Writes a version into the data directory, durably and in the background. */
  readonly save: (version: number, done: OnDurable) => void;
  /** Called after each attempt to save, when {@linkcode ClusterVersion.current} is up to date. */
  readonly onSaved: OnDurable;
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
  /** The highest version that this node has seen. It becomes current once it is saved. */
  #observed: number;

  constructor(options: ClusterVersionOptions) {
    this.#options = options;
    this.#current = this.#saved = this.#observed = options.saved;
    options.journal.format = this.#current;
  }

  get current(): number {
    return this.#current;
  }

  /** True while a higher version is being saved. */
  get isRising(): boolean {
    return this.#observed > this.#current;
  }

  /** Saves and then adopts the version of another node or of a log entry, unless it is lower. */
  observe(version: number): void {
    if (version > this.#observed) this.#raise(version);
  }

  /** Saves the current version, if the disk was too full for that before. */
  save(): void {
    if (this.#saved < this.#current && !this.isRising) {
      this.#raise(this.#current);
    }
  }

  /** A full disk doesn't hold the version back, because the node must still apply deletes. */
  #raise(version: number, done?: OnDurable): void {
    const { save, onSaved } = this.#options;
    this.#observed = version;
    save(version, (error) => {
      if (error === null) this.#saved = version;
      const mayAdopt = error === null || isNoSpace(error);
      if (mayAdopt && version > this.#current) this.#adopt(version);
      onSaved(error);
      done?.(mayAdopt ? null : error);
    });
  }

  #adopt(version: number): void {
    const { journal, logger, onRaised } = this.#options;
    this.#current = journal.format = version;
    logger.info(`the cluster version is now ${version}`);
    onRaised();
  }

  /**
   * Raises the version to the newest version that this release supports. Make a linearizable read
   * first, or this node may overlook a new member that runs an older release. Calls `done` once
   * the version is current, or with the error of the disk.
   *
   * @throws {DkvError} UPGRADE_REQUIRED if a node, this one included, is older than another node,
   * or if a member is down, so that its release is unknown.
   */
  finalize(done: OnDurable): void {
    const { nodeId, hellos } = this.#options;
    const releases = new Map<string, Release | null>([[nodeId, OWN_RELEASE]]);
    for (const [id, hello] of hellos()) {
      releases.set(id, hello && releaseOf(hello));
    }
    const obstacles = obstaclesToUpgrade(releases);
    if (obstacles.length > 0) {
      throw new DkvError(
        "UPGRADE_REQUIRED",
        `Cannot finalize the upgrade: ${obstacles.join(", ")}. ` +
          "Start every member with the new release, or remove it",
      );
    }
    if (this.#current === CLUSTER_VERSION_MAX) done(null);
    else this.#raise(CLUSTER_VERSION_MAX, done);
  }
}

/** A release of dkv, and the newest cluster version that it supports. */
interface Release {
  readonly name: string;
  readonly versionMax: number;
}

const OWN_RELEASE: Release = { name: RELEASE, versionMax: CLUSTER_VERSION_MAX };

function releaseOf(hello: Hello): Release {
  const { max } = clusterVersionsOf(hello);
  return { name: hello.softwareVersion, versionMax: max };
}

/** Names each node that is older than another node, or is down and has no known release. */
function obstaclesToUpgrade(
  releases: ReadonlyMap<string, Release | null>,
): string[] {
  const newest = Math.max(
    ...releases.values().map((release) => release?.versionMax ?? 0),
  );
  return [...releases].flatMap(([nodeId, release]) => {
    if (release === null) return `${nodeId} is unreachable`;
    const isOld = release.versionMax < newest;
    return isOld ? `${nodeId} runs dkv ${release.name}` : [];
  }).sort();
}

/**
 * Sends snapshots to members that need entries which this node has dropped from its log.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { LIMITS } from "../base/limits.ts";
import { DkvError, hasCode } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";
import {
  readPieces,
  removeSnapshot,
  type Snapshots,
} from "../disk/snapshots.ts";
import { nodeOfMember } from "../peer/identity.ts";
import type { Peers } from "../peer/peers.ts";
import type { Index, MemberId, Term } from "../replicate/message.ts";
import type { Group } from "../group/group.ts";

/** The pause after a snapshot that had no space. */
const SPACE_RETRY_MS = 5000;

/**
 * Lets the groups of a node take turns, because another node accepts one snapshot at a time. Each group
 * has at most one place per member in it.
 */
export class SnapshotQueue {
  /** By node: resolves when its last snapshot has been sent, or has failed. */
  readonly #last = new Map<string, Promise<unknown>>();

  run(nodeId: string, send: () => Promise<boolean>): Promise<boolean> {
    const sent = this.#last.get(nodeId)?.then(send) ?? send();
    const last = sent.catch(() => {}).then(() => {
      if (this.#last.get(nodeId) === last) this.#last.delete(nodeId);
    });
    this.#last.set(nodeId, last);
    return sent;
  }
}

export interface SnapshotSenderOptions {
  readonly queue: SnapshotQueue;
  readonly group: Group;
  readonly disk: ReplicaStorage;
  readonly snapshots: Snapshots;
  readonly peers: () => Peers;
  readonly logger: Logger;
  /** Called when a snapshot was sent, or couldn't be. */
  onSent(to: MemberId, sent: { ok: boolean; index: Index }): void;
  /** Called if this node's own data is damaged. */
  onFatalError(error: DkvError): void;
}

export class SnapshotSender {
  readonly #options: SnapshotSenderOptions;
  /** Members that a snapshot is being sent to. */
  readonly #sending = new Set<MemberId>();

  constructor(options: SnapshotSenderOptions) {
    this.#options = options;
  }

  /** Makes a snapshot and sends it. Never rejects. */
  async send(to: MemberId, term: Term): Promise<void> {
    if (this.#sending.has(to)) return;
    this.#sending.add(to);
    const { group, queue, logger, onSent, onFatalError } = this.#options;
    const progress = { index: 0 };
    let ok = false;
    try {
      ok = await queue.run(
        nodeOfMember(to),
        () => this.#send(to, { term, progress }),
      );
    } catch (error) {
      if (group.isClosed) return; // Its file may have been deleted during the copy.
      if (error instanceof DkvError && error.code === "DATA_CORRUPT") {
        return onFatalError(error);
      }
      const reason = (error as Error).message;
      logger.warn("cannot send a snapshot", { to, reason });
      if (hasCode(error, "DISK_FULL")) {
        await delay(SPACE_RETRY_MS, undefined, { ref: false });
      }
    }
    // First, because the core may request the next snapshot immediately.
    this.#sending.delete(to);
    onSent(to, { ok, index: progress.index });
  }

  /** Returns false if this node no longer leads in `term`. */
  async #send(
    to: MemberId,
    { term, progress }: { term: Term; progress: { index: Index } },
  ): Promise<boolean> {
    const { group, disk, snapshots, peers, logger } = this.#options;
    if (group.isClosed || group.core.term !== term) return false;
    const snapshot = await snapshots.make(disk.path);
    try {
      const { meta, bytes } = snapshot;
      progress.index = meta.index;
      const message = group.snapshotMessage(to, { term, meta });
      if (message === null) return false;
      logger.info("sending a snapshot", { to, index: meta.index, bytes });
      await peers().sendSnapshot(nodeOfMember(to), {
        group: group.id,
        message,
        bytes,
        source: readPieces(snapshot.path, LIMITS.snapshotChunkBytes),
      });
      return true;
    } finally {
      await removeSnapshot(snapshot);
    }
  }
}

/**
 * A replica of one group on this node, with its files and its part of the connections between nodes.
 *
 * @module
 */

import type { GroupBudgets } from "../base/resources.ts";
import type { Scheduler } from "../base/scheduler.ts";
import type { Settings } from "../base/config.ts";
import { DkvError } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import { randomHex } from "../base/random.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";
import { Snapshots } from "../disk/snapshots.ts";
import { nodeOfMember } from "../peer/identity.ts";
import type { Peers } from "../peer/peers.ts";
import { membersOf } from "../replicate/members.ts";
import type { Configuration, MemberId, Message } from "../replicate/message.ts";
import { Group } from "../group/group.ts";
import { type SnapshotQueue, SnapshotSender } from "./environment.ts";
import type { ReadyCycles } from "./ready_cycles.ts";

/** What a replica shares with the others of its node. */
export interface HostOptions {
  readonly directory: string;
  readonly settings: Settings;
  readonly scheduler: Scheduler;
  /** Those of the node. */
  readonly budgets: GroupBudgets;
  readonly turns: ReadyCycles;
  readonly snapshotQueue: SnapshotQueue;
  readonly peers: () => Peers;
  readonly logger: Logger;
  /** Whole milliseconds since the last tick. */
  readonly sinceTickMs: () => number;
  /** Why this node refuses writes; null if it accepts them. */
  readonly writeRefusal: () => string | null;
  /** Called when the users in `default` may have changed. */
  readonly onUsersChanged: () => void;
  /** Called for a message that no correct replica sends. */
  readonly onImpossible: (reason: string) => void;
  /** Called when nothing more may be written or sent. */
  readonly onFailure: (error: unknown) => void;
}

export interface HostedGroupOptions {
  readonly id: string;
  readonly member: MemberId;
  readonly disk: ReplicaStorage;
  readonly bootstrap: Configuration;
  /** See {@linkcode GroupOptions}. */
  readonly clusterId: string;
  readonly tokenSecret: string;
  readonly budgets: GroupBudgets;
}

export class HostedGroup {
  readonly group: Group;
  readonly disk: ReplicaStorage;
  readonly snapshots: Snapshots;
  readonly #host: HostOptions;
  readonly #sender: SnapshotSender;
  /** Announces the commit index to followers. */
  #commitTimer: ReturnType<typeof setTimeout> | undefined;
  #isHalted = false;

  constructor(
    options: HostedGroupOptions,
    host: HostOptions,
  ) {
    const { id, disk, bootstrap } = options;
    this.#host = host;
    this.disk = disk;
    this.snapshots = new Snapshots(host.directory, bootstrap);
    this.group = new Group({
      ...options,
      settings: host.settings,
      seed: Number.parseInt(randomHex(4), 16),
      origin: Number.parseInt(randomHex(6), 16),
      outputs: {
        send: (message) => this.#send(message),
        wake: () => {
          if (!this.#isHalted) host.turns.wake(this.group);
        },
        runJob: (step, priority) =>
          host.scheduler.run(() => !this.#isHalted && step(), {
            priority,
            onError: host.onFailure,
          }) === null,
        sinceTickMs: host.sinceTickMs,
        ...id !== "default" && {
          isReachable: (member: MemberId) =>
            host.peers().connected(nodeOfMember(member)),
        },
        ...id === "default" &&
          {
            usersChanged: host.onUsersChanged,
            announceCommitAfter: (delayMs: number) => {
              this.#commitTimer = setTimeout(
                () => this.group.announceCommit(),
                delayMs,
              );
            },
          },
        sendSnapshot: (to, term) => void this.#sender.send(to, term),
        installSnapshot: (own, meta) => this.snapshots.install(own, meta),
        refused: ({ from }, reason) => {
          host.onImpossible(reason);
          const text = `Impossible message: ${reason}`;
          host.peers().refuse(
            nodeOfMember(from),
            new DkvError("MALFORMED", text),
          );
        },
        writeRefusal: host.writeRefusal,
        diskExhausted: () => disk.exhausted,
        log: (level, text, fields) => host.logger[level](text, fields),
      },
    });
    this.#sender = new SnapshotSender({
      queue: host.snapshotQueue,
      group: this.group,
      disk,
      snapshots: this.snapshots,
      peers: host.peers,
      logger: host.logger,
      onSent: (to, sent) => {
        if (!this.#isHalted) this.group.snapshotSent(to, sent);
      },
      onFatalError: host.onFailure,
    });
  }

  /** Call when messages to a node may be lost. */
  unreachable(nodeId: string): void {
    for (const member of membersOf(this.group.core.configuration)) {
      if (nodeOfMember(member) === nodeId) this.group.unreachable(member);
    }
  }

  /** Nothing more is written or sent. */
  halt(): void {
    this.#isHalted = true;
    clearTimeout(this.#commitTimer);
    this.#host.turns.remove(this.group);
  }

  #send(message: Message): void {
    const nodeId = nodeOfMember(message.to);
    const peers = this.#host.peers();
    // Some members have no connection: those with an unknown address, and the former member of this
    // node, which stays in the configuration until this one has replaced it.
    if (peers.has(nodeId)) peers.send(nodeId, this.group.id, message);
  }
}

/**
 * Reads the sections of a backup from this node's replicas, in time slices that leave room for
 * clients.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import type { Frame, GroupName } from "../cluster/backup/frame.ts";
import { type BackupRequest, cursorOf } from "../cluster/backup/request.ts";
import {
  type Cursor,
  fullSection,
  incrementalSection,
} from "../cluster/backup/section.ts";
import type { Cancel } from "../base/clock.ts";
import { DkvError, hasCode } from "../base/errors.ts";
import type { Priority, Scheduler } from "../base/scheduler.ts";
import { ALL_ROWS } from "../cluster/group/compaction.ts";
import type { Group } from "../cluster/group/group.ts";
import type { HostedReplica } from "../cluster/hosted_replica.ts";
import type { GroupId } from "../store/catalogue.ts";

/** Compacted rows wait this long for a client to read the next page… */
const STALLED_PIN_MS = 60_000;
/** …and this long for the next incremental backup. */
const FOLLOWER_PIN_MS = 3000;
/** How often a full section starts over because rows had to be removed. */
const RESTARTS_MAX = 3;
/** Above this many writes per second on the node, a full backup slows down. */
const BUSY_WRITES_PER_SECOND = 200;
const SAMPLE_MS = 50;
const PAUSE_POLL_MS = 5;

interface SectionRequest extends BackupRequest {
  /** Called at the moment whose state the section has; again if it starts over. */
  onBegin?(): void;
}

interface Reading {
  readonly name: GroupName;
  readonly request: SectionRequest;
  /** Absent for a full section. */
  readonly since?: Cursor;
}

/** The members of a running replica that a backup uses. */
type SourceReplica = Pick<
  HostedReplica,
  "group" | "disk" | "isHalted" | "fail"
>;

export interface ReplicaReaderOptions {
  /** This node's running replica of a group; undefined if the node has none. */
  readonly replicaOf: (id: GroupId) => SourceReplica | undefined;
  /** How many commands the replicas of this node have applied together. Its growth is the load. */
  readonly commandsApplied: () => number;
  readonly scheduler: Scheduler;
  /** How long a linearizable read may take. */
  readonly requestTimeoutMs: number;
}

export class ReplicaReader {
  readonly #options: ReplicaReaderOptions;
  readonly #followerPins = new WeakMap<Group, Cancel>();
  #load = { sampledMs: 0, commands: 0, isBusy: false };

  constructor(options: ReplicaReaderOptions) {
    this.#options = options;
  }

  /**
   * Resolves when this node's replica of a group has every write that was acknowledged before this
   * call.
   *
   * @throws {DkvError} NO_LEADER
   */
  catchUp(id: GroupId): Promise<void> {
    return new Promise((resolve, reject) =>
      this.#replicaOf(id).group.read(
        (error) => error === null ? resolve() : reject(error),
        this.#options.requestTimeoutMs,
      )
    );
  }

  #replicaOf(id: GroupId): SourceReplica {
    const replica = this.#options.replicaOf(id);
    if (replica !== undefined) return replica;
    throw new DkvError("NO_LEADER", "The replica is not open");
  }

  /**
   * The changes after the request's cursor if the replica has them all, and otherwise its full
   * state.
   *
   * @throws {DkvError} NO_LEADER or UNREACHABLE, after which another replica may succeed
   */
  async *section(
    name: GroupName,
    request: SectionRequest,
  ): AsyncGenerator<Frame> {
    const replica = this.#replicaOf(name.group);
    if (replica.group.core.leader === null) {
      throw new DkvError("NO_LEADER", "The replica has no leader");
    }
    await this.catchUp(name.group);
    const since = cursorOf(request, name.group);
    if (since && (yield* this.#read(replica, { name, request, since }))) return;
    for (let restarts = 0; restarts <= RESTARTS_MAX; restarts++) {
      const { rowRemoval } = replica.group;
      while (rowRemoval.isForced && !replica.isHalted) await delay(SAMPLE_MS);
      if (yield* this.#read(replica, { name, request })) return;
    }
    const text = `${name.name} was compacted ${
      RESTARTS_MAX + 1
    } times during its backup`;
    throw new DkvError("UNREACHABLE", text);
  }

  /** Returns false if the replica lacks rows that the section needs. */
  async *#read(
    replica: SourceReplica,
    { name, request, since }: Reading,
  ): AsyncGenerator<Frame, boolean> {
    // A section begins at the end of an entry.
    while (replica.group.store.isPaused && !replica.isHalted) {
      await delay(PAUSE_POLL_MS);
    }
    const { group, group: { store }, disk: { rows } } = replica;
    const source = { ...name, store, rows };
    const steps = since
      ? incrementalSection(source, since)
      : fullSection(source);
    // The rows after this revision must stay.
    const afterRevision = since?.revision ?? ALL_ROWS;
    let release: Cancel = () => {};
    const step = () => {
      if (replica.isHalted || group.isClosed || group.store !== store) {
        const text = "The replica was closed or replaced during the backup";
        throw new DkvError("UNREACHABLE", text);
      }
      if (store.isRestoring) {
        const text = `${name.name} is being restored`;
        throw new DkvError("DATABASE_RESTORING", text);
      }
      release();
      release = pin(group, afterRevision, STALLED_PIN_MS);
      return steps.next();
    };
    try {
      const { revision } = store;
      request.onBegin?.();
      let next = step();
      while (!next.done) {
        yield next.value;
        next = await this.#options.scheduler.complete(
          { next: () => ({ done: true, value: step() }) },
          { priority: this.#priorityOf(request) },
        );
      }
      if (request.cursors.size > 0) this.#pinForFollower(group, revision);
      return next.value;
    } catch (error) {
      if (!hasCode(error, "DATA_CORRUPT")) throw error;
      replica.fail(error);
      throw new DkvError("UNREACHABLE", error.message);
    } finally {
      release();
    }
  }

  /** Otherwise, compacting to the current revision would leave a gap between two rounds. */
  #pinForFollower(group: Group, afterRevision: number): void {
    this.#followerPins.get(group)?.();
    const release = pin(group, afterRevision, FOLLOWER_PIN_MS);
    this.#followerPins.set(group, release);
  }

  /** An incremental backup never slows down, because it must keep up with the writes. */
  #priorityOf({ cursors }: BackupRequest): Priority {
    if (cursors.size > 0) return "bulk";
    const sampledMs = performance.now();
    const elapsedMs = sampledMs - this.#load.sampledMs;
    if (elapsedMs >= SAMPLE_MS) {
      const commands = this.#options.commandsApplied();
      const perSecond = 1000 * (commands - this.#load.commands) / elapsedMs;
      const isBusy = perSecond > BUSY_WRITES_PER_SECOND;
      this.#load = { sampledMs, commands, isBusy };
    }
    return this.#load.isBusy ? "backup" : "bulk";
  }
}

/** Keeps compacted rows until the time has passed or the result is called. */
function pin(group: Group, afterRevision: number, forMs: number): Cancel {
  const release = group.rowRemoval.pin(afterRevision, group.logTimeMs);
  const timer = setTimeout(release, forMs);
  Deno.unrefTimer(timer);
  return () => {
    clearTimeout(timer);
    release();
  };
}

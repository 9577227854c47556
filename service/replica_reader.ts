/**
 * Reads the sections of a backup from this node's replicas, in time slices that leave room for clients.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import type { Frame, GroupName } from "../cluster/backup/frame.ts";
import { type BackupRequest, cursorOf } from "../cluster/backup/request.ts";
import {
  fullSection,
  incrementalSection,
  type SectionSource,
} from "../cluster/backup/section.ts";
import type { Cancel } from "../base/clock.ts";
import { DkvError, hasCode } from "../base/errors.ts";
import type { Priority, Scheduler } from "../base/scheduler.ts";
import { ALL_ROWS } from "../cluster/group/compaction.ts";
import type { Group } from "../cluster/group/group.ts";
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

/** The parts of `HostedReplica` that a backup needs. */
interface Replica {
  readonly group: Group;
  readonly disk: Pick<SectionSource, "rows">;
  readonly isHalted: boolean;
  fail(error: unknown): void;
}

export interface ReplicaReaderOptions {
  readonly replicas: {
    get(id: GroupId): Replica | undefined;
    readonly all: readonly Replica[];
  };
  readonly scheduler: Scheduler;
  readonly requestTimeoutMs: number;
}

interface SectionRequest extends BackupRequest {
  /** Called at the moment whose state the section has; again if it starts over. */
  onBegin?(): void;
}

interface Reading {
  readonly name: GroupName;
  readonly request: SectionRequest;
  /** The rows after this revision must stay. */
  readonly afterRevision: number;
  frames(source: SectionSource): Generator<Frame, boolean>;
}

export class ReplicaReader {
  readonly #options: ReplicaReaderOptions;
  readonly #followerPins = new WeakMap<Group, Cancel>();
  #load = { sampledMs: 0, commands: 0, isBusy: false };

  constructor(options: ReplicaReaderOptions) {
    this.#options = options;
  }

  /** Resolves when a replica has every write that was acknowledged before this call. */
  catchUp(group: Group): Promise<void> {
    return new Promise((resolve, reject) =>
      group.read(
        (error) => error === null ? resolve() : reject(error),
        this.#options.requestTimeoutMs,
      )
    );
  }

  /**
   * The changes after the request's cursor if the replica has them all, and otherwise its full state.
   *
   * @throws {DkvError} NO_LEADER or UNREACHABLE, after which another replica may succeed
   */
  async *section(
    name: GroupName,
    request: SectionRequest,
  ): AsyncGenerator<Frame> {
    const replica = this.#options.replicas.get(name.group);
    if (replica === undefined || replica.group.core.leader === null) {
      const lack = replica ? "has no leader" : "is not open";
      throw new DkvError("NO_LEADER", `The replica ${lack}`);
    }
    await this.catchUp(replica.group);
    const since = cursorOf(request, name.group);
    const isDone = since !== undefined && (yield* this.#read(replica, {
      name,
      request,
      afterRevision: since.revision,
      frames: (source) => incrementalSection(source, since),
    }));
    if (isDone) return;
    const full = {
      name,
      request,
      afterRevision: ALL_ROWS,
      frames: fullSection,
    };
    for (let restarts = 0; restarts <= RESTARTS_MAX; restarts++) {
      const { rowRemoval } = replica.group;
      while (rowRemoval.isForced && !replica.isHalted) await delay(SAMPLE_MS);
      if (yield* this.#read(replica, full)) return;
    }
    const text = `${name.name} was compacted ${
      RESTARTS_MAX + 1
    } times during its backup`;
    throw new DkvError("UNREACHABLE", text);
  }

  /** Returns false if the replica lacks rows that the section needs. */
  async *#read(
    replica: Replica,
    { name, request, afterRevision, frames }: Reading,
  ): AsyncGenerator<Frame, boolean> {
    // A section begins at the end of an entry.
    while (replica.group.store.isPaused && !replica.isHalted) {
      await delay(PAUSE_POLL_MS);
    }
    const { group, group: { store }, disk: { rows } } = replica;
    const steps = frames({ ...name, store, rows });
    let release: Cancel = () => {};
    const step = () => {
      if (replica.isHalted || group.isClosed || group.store !== store) {
        const text = "The replica was closed or replaced during the backup";
        throw new DkvError("UNREACHABLE", text);
      }
      if (store.isRestoring) {
        throw new DkvError(
          "DATABASE_RESTORING",
          `${name.name} is being restored`,
        );
      }
      release();
      release = pin(group, { afterRevision, forMs: STALLED_PIN_MS });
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
    const release = pin(group, { afterRevision, forMs: FOLLOWER_PIN_MS });
    this.#followerPins.set(group, release);
  }

  /** An incremental backup never slows down, because it must keep up with the writes. */
  #priorityOf({ cursors }: BackupRequest): Priority {
    if (cursors.size > 0) return "bulk";
    const sampledMs = performance.now();
    const elapsedMs = sampledMs - this.#load.sampledMs;
    if (elapsedMs >= SAMPLE_MS) {
      const commands = this.#options.replicas.all
        .reduce((sum, { group }) => sum + group.commandsApplied, 0);
      const perSecond = 1000 * (commands - this.#load.commands) / elapsedMs;
      const isBusy = perSecond > BUSY_WRITES_PER_SECOND;
      this.#load = { sampledMs, commands, isBusy };
    }
    return this.#load.isBusy ? "backup" : "bulk";
  }
}

/** Keeps compacted rows until the time has passed or the result is called. */
function pin(
  group: Group,
  { afterRevision, forMs }: { afterRevision: number; forMs: number },
): Cancel {
  const release = group.rowRemoval.pin(afterRevision, group.logTimeMs);
  const timer = setTimeout(release, forMs);
  Deno.unrefTimer(timer);
  return () => {
    clearTimeout(timer);
    release();
  };
}

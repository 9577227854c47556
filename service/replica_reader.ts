/**
 * Reads the sections of a backup from this node's replicas, for `backup_service.ts`, in time slices
 * that leave room for clients. A _full_ section has the whole state of a group. An _incremental_
 * section has the changes after a _cursor_, which says where the previous section has ended.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import type { BackupFrame, SavedGroup } from "../cluster/backup/frame.ts";
import { type BackupRequest, cursorOf } from "../cluster/backup/request.ts";
import {
  type Cursor,
  fullSection,
  incrementalSection,
} from "../cluster/backup/section.ts";
import type { Cancel } from "../base/time/clock.ts";
import { DkvError, hasCode } from "../base/errors.ts";
import type { Priority, Scheduler } from "../base/resources/scheduler.ts";
import { ALL_ROWS } from "../cluster/group/compaction.ts";
import type { HostedReplica } from "../cluster/replicas/hosted_replica.ts";
import type { GroupId } from "../store/catalogue/catalogue.ts";
import { type BackupView, replicaGone } from "../cluster/group/backup_view.ts";
import type { ReadGate } from "../cluster/group/read_gate.ts";
import { catchUp } from "./gate.ts";

/** How long the replica keeps compacted rows for a backup whose client doesn't read on. */
const STALLED_PIN_MS = 60_000;
/**
 * How long the replica keeps compacted rows for the next incremental backup of `dkv backup
 * --follow`.
 */
const INCREMENTAL_PIN_MS = 3000;
/** A full section starts over if a compaction has removed its rows, but at most this often. */
const RESTARTS_MAX = 3;
/** Above this many writes per second on the node, a full backup slows down. */
const BUSY_WRITES_PER_SECOND = 200;
/** How often the rate of writes is measured at most. */
const SAMPLE_MS = 50;
const POLL_MS = 5;

interface SectionRequest extends BackupRequest {
  /** Called while the replica has the state that the section copies; again if it starts over. */
  readonly onBegin?: () => void;
}

interface Reading {
  readonly name: SavedGroup;
  readonly request: SectionRequest;
  /** Where the previous backup of the group has ended. Absent for a full section. */
  readonly since?: Cursor;
}

/** What a backup needs from a running replica. */
export interface SourceReplica {
  readonly gate: ReadGate;
  readonly hasLeader: boolean;
  /** The files of the replica, and the means to report that they are damaged. */
  readonly hosted: Pick<HostedReplica, "disk" | "isHalted" | "fail">;
}

export interface ReplicaReaderOptions {
  /** This node's running replica of a group; undefined if the node has none. */
  readonly replicaOf: (id: GroupId) => SourceReplica | undefined;
  /** How many commands the replicas of this node have applied together. Its growth is the load. */
  readonly commandsApplied: () => number;
  readonly scheduler: Scheduler;
}

export class ReplicaReader {
  readonly #options: ReplicaReaderOptions;
  readonly #incrementalPins = new WeakMap<ReadGate, Cancel>();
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
  async catchUp(id: GroupId): Promise<void> {
    await catchUp(this.#replicaOf(id).gate, null);
  }

  #replicaOf(id: GroupId): SourceReplica {
    const replica = this.#options.replicaOf(id);
    if (replica !== undefined) return replica;
    throw new DkvError("NO_LEADER", "The replica is not open");
  }

  /**
   * The part of a backup for one group. If the request has a cursor for the group, and the replica
   * still has all changes after it, the section has these changes. Otherwise, it has the full
   * state.
   *
   * @throws {DkvError} NO_LEADER or UNREACHABLE, after which another replica may succeed
   */
  async *section(
    name: SavedGroup,
    request: SectionRequest,
  ): AsyncGenerator<BackupFrame> {
    const replica = this.#replicaOf(name.group);
    if (!replica.hasLeader) {
      throw new DkvError("NO_LEADER", "The replica has no leader");
    }
    await this.catchUp(name.group);
    const since = cursorOf(request, name.group);
    if (since && (yield* this.#read(replica, { name, request, since }))) return;
    for (let restarts = 0; restarts <= RESTARTS_MAX; restarts++) {
      if (yield* this.#read(replica, { name, request })) return;
    }
    const text = `${name.name} was compacted ${
      RESTARTS_MAX + 1
    } times during its backup`;
    throw new DkvError("UNREACHABLE", text);
  }

  /** Returns false if the replica lacks rows that the section needs. */
  async *#read(
    { gate, hosted }: SourceReplica,
    { name, request, since }: Reading,
  ): AsyncGenerator<BackupFrame, boolean> {
    // Wait until no command has paused. A full section also waits for the end of a removal of rows
    // that a client has forced, which would take the section's rows away.
    let opened = gate.openBackup();
    while (opened === null || (since === undefined && opened.isRemovalForced)) {
      if (hosted.isHalted) throw replicaGone();
      await delay(POLL_MS);
      opened = gate.openBackup();
    }
    const view = opened;
    const { onBegin } = request;
    const source = {
      ...name,
      store: view.store,
      rows: hosted.disk.rows,
      onBegin,
    };
    const steps = since
      ? incrementalSection(source, since)
      : fullSection(source);
    // The rows after this revision must stay.
    const afterRevision = since?.revision ?? ALL_ROWS;
    let release: Cancel = () => {};
    // Each step renews the pin, so the pin times out only if the backup stalls.
    const step = () => {
      if (hosted.isHalted) throw replicaGone();
      view.check(name.name);
      release();
      release = pin(view, afterRevision, STALLED_PIN_MS);
      return steps.next();
    };
    try {
      let next = step();
      while (!next.done) {
        // A section yields null while it waits for a paused command to end.
        if (next.value === null) await delay(POLL_MS);
        else yield next.value;
        // A job of a single step, so that the client's pace and the current priority apply.
        next = await this.#options.scheduler.complete(
          { next: () => ({ done: true, value: step() }) },
          { priority: this.#priorityOf(request) },
        );
      }
      if (request.cursors.size > 0) this.#pinForIncremental(gate, view);
      return next.value;
    } catch (error) {
      if (!hasCode(error, "DATA_CORRUPT")) throw error;
      // This replica's file is damaged. After UNREACHABLE, another replica may serve the backup.
      hosted.fail(error);
      throw new DkvError("UNREACHABLE", error.message);
    } finally {
      release();
    }
  }

  /**
   * Keeps the changes after an incremental section for a while, because `dkv backup --follow` will
   * soon ask for them. Without the pin, a compaction in between would force a full section.
   */
  #pinForIncremental(gate: ReadGate, view: BackupView): void {
    this.#incrementalPins.get(gate)?.();
    this.#incrementalPins.set(
      gate,
      pin(view, view.revision, INCREMENTAL_PIN_MS),
    );
  }

  /**
   * The priority of a backup's next step. A full backup yields to clients while the node is busy
   * with writes. An incremental backup never does, because it must keep up with the writes.
   */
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
function pin(view: BackupView, afterRevision: number, forMs: number): Cancel {
  const release = view.pin(afterRevision);
  const timer = setTimeout(release, forMs);
  Deno.unrefTimer(timer);
  return () => {
    clearTimeout(timer);
    release();
  };
}

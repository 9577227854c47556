/**
 * The expected behavior of a run: the committed log, known as soon as any replica commits an entry,
 * and its meaning according to `tests/store/model.ts` and `session_model.ts`. All
 * checkers compare with it.
 *
 * The model predicts each revision, except in a _backlog_: from a log entry that pauses the expiry,
 * or that sets the clocks back while an expired key exists, until nothing expired is left. The
 * model then hides the expired keys from all commands, and learns from `reference.ts` when they are
 * deleted.
 *
 * @module
 */

import { decodeCommandBatch } from "../../store/command.ts";
import type { Command, CommandBatch } from "../../proto/generated/entry.ts";
import type { WriteId } from "../../proto/generated/kvstore.ts";
import { assert } from "../../base/errors.ts";
import { futureMembersOf } from "../../replicate/members.ts";
import type { Index, LogEntry } from "../../replicate/message.ts";
import { toAppliedEntry } from "../../cluster/disk/applied_entry.ts";
import { LIMITS } from "../../base/limits.ts";
import { type AppliedResult, EMPTY_STATE, type Store } from "../../store.ts";
import {
  isProvisional,
  POSTPONED,
} from "../../store/budgets/command_budget.ts";
import type { Result } from "../../store/result.ts";
import { FakeRows } from "../store/fake_rows.ts";
import { Model } from "../store/model.ts";
import { QueueModel } from "../store/queues/queue_model.ts";
import { IndexModel } from "../store/indexes/index_model.ts";
import { ReferenceEntry, type ReferenceOutcome } from "./reference.ts";
import { type Moment, SessionModel } from "./session_model.ts";
import { following, must } from "./violation.ts";
import { loadStore } from "../harness/store.ts";

/** A committed command and its expected result. */
export interface Applied {
  readonly index: Index;
  readonly command: Command;
  readonly result: Result;
  /** False if the command was a retry or changed nothing. */
  readonly isChange: boolean;
  /** False if the command created no revision. */
  readonly isRevision: boolean;
}

/** The expected state at an index. */
export interface Expected {
  readonly revision: number;
  readonly compactRevision: number;
  readonly timeMs: number;
  readonly sessions: number;
  /** Only during a backlog: see `Model.hiddenUntilMs`. */
  readonly hiddenUntilMs?: number;
  /** Whether the role of the guest has its permission. */
  readonly isPermitted: boolean;
  /** Only where a reference store applies the log: with queues, and in shards that split. */
  readonly hash?: number | undefined;
}

/** A lease that expired. Revoked leases are not included. */
export interface Expiry {
  readonly lease: bigint;
  readonly revisionBefore: number;
}

/** What the stores next to the models have done with a command. */
interface Outcomes {
  readonly ofQueues: Result | undefined;
  readonly ofReference: ReferenceOutcome | undefined;
}

/** The committed log and its expected results. */
export class Oracle {
  readonly model: Model;
  /** The expected state at each index; position 0 is the empty state. */
  readonly expected: Expected[] = [
    {
      revision: 1,
      compactRevision: 0,
      timeMs: 0,
      sessions: 0,
      isPermitted: false,
    },
  ];
  readonly committed: LogEntry[] = [];
  readonly #sessions = new SessionModel();
  /** The highest sequence number that was applied for each client. Never forgotten. */
  readonly #newestWrites = new Map<string, number>();
  /** The index of each command, by origin and id. */
  readonly #commands = new Map<string, Index>();
  /** The expected result of each write, by client and sequence number. */
  readonly writes = new Map<string, Applied>();
  onApplied: (applied: Applied) => void = () => {};
  onWallTime: (wallTimeMs: number) => void = () => {};
  onExpiry: (expiry: Expiry) => void = () => {};

  /** In a run with queues, it replaces `model`, which knows no queues. */
  readonly queues: QueueModel | null;

  /** In a run with indexes, all commands go through it to `model`. */
  readonly indexes: IndexModel | null;

  /** How often each kind of event has happened. */
  readonly counts = new Map<string, number>();
  /** True from the log entry that begins a backlog until nothing expired is left. */
  hasBacklog = false;
  /** Without indexes, only a backlog needs the reference store. */
  #referenceStore: Store | undefined;

  constructor({ hasQueues = false, hasIndexes = false } = {}) {
    this.queues = hasQueues ? new QueueModel() : null;
    this.indexes = hasIndexes ? new IndexModel() : null;
    this.model = this.indexes?.model ?? new Model();
    this.#referenceStore = this.indexes?.store;
  }

  /** The last committed index. */
  get index(): Index {
    return this.committed.length;
  }

  /** The revision after the last committed entry. */
  get revision(): number {
    return this.model.revision;
  }

  /** Compares the keys of a replica's store, in place of the comparison with `model`. */
  checkContents?(store: Store, member: string): void;

  entry(index: Index): LogEntry | undefined {
    return this.committed[index - 1];
  }

  /** Adds the next committed entry. */
  commit(entry: LogEntry): void {
    assert(
      entry.index === this.index + 1,
      `Entry ${entry.index} does not follow ${this.index}`,
    );
    this.committed.push(entry);
    const batch = entry.type === "batch"
      ? decodeCommandBatch(entry.data)
      : null;
    const { model } = this;
    if (entry.type === "configuration") {
      model.catalogue.hosts = futureMembersOf(entry.configuration);
    }
    const leases = [...model.leases.keys()];
    this.#beginEntry(batch);
    this.#reportExpiries(leases);
    this.#sessions.expire(this.#now);
    const reference = this.#applyToReference();
    const commands = batch?.commands ?? [];
    if (batch !== null) this.#expireKeys(reference, 0);
    const results = this.#applyToQueues(entry);
    for (const [at, command] of commands.entries()) {
      const isExpire = command.request.type === "expire";
      const before = isExpire ? [...model.leases.keys()] : [];
      this.#expireKeys(reference, at + 1);
      const applied = this.#apply(command, {
        ofQueues: results[at]?.result,
        ofReference: reference?.outcomeAt(at),
      });
      if (this.hasBacklog) this.#expireKeys(reference, at + 1);
      this.#reportExpiries(before);
      this.onApplied(applied);
    }
    this.hasBacklog &&= model.hasBacklog;
    if (!this.hasBacklog) model.hiddenUntilMs = 0;
    const state = this.queues?.store.state;
    const { revision, compactRevision, timeMs } = state ?? model;
    const sessions = this.#sessions.size;
    const { isPermitted } = model.permissions;
    this.expected.push({
      revision,
      compactRevision,
      timeMs,
      sessions,
      hiddenUntilMs: model.hiddenUntilMs,
      isPermitted,
      hash: state?.hash,
    });
  }

  /** Sets the clocks of the model, which ends leases. `batch` is null in other kinds of entries. */
  #beginEntry(batch: CommandBatch | null): void {
    const { model } = this;
    model.isFull = batch?.isFull ?? false;
    model.isExpiryPaused = batch?.isExpiryPaused ?? false;
    if (batch === null) return;
    if (model.isExpiryPaused) this.#count("paused entries");
    // If the clocks are set back, no expired key returns. Even without a backlog, there may be one:
    // the last command can have written a key whose deadline had passed.
    model.hiddenUntilMs = Math.max(model.hiddenUntilMs, model.wallTimeMs);
    const floorMs = model.hidden.length > 0 ? model.hiddenUntilMs : 0;
    model.tick(batch.timeMs);
    if (batch.wallTimeMs) {
      model.wallTimeMs = batch.wallTimeMs;
      this.onWallTime(batch.wallTimeMs);
    }
    this.hasBacklog ||= model.isExpiryPaused || floorMs > model.wallTimeMs;
    model.hiddenUntilMs = this.hasBacklog
      ? Math.max(model.wallTimeMs, floorMs)
      : 0;
    if (this.hasBacklog && model.hasBacklog) {
      this.#count("entries with a backlog");
    }
  }

  /** Reports each of these leases that has ended. */
  #reportExpiries(leases: readonly bigint[]): void {
    const { model } = this;
    for (const lease of leases) {
      if (model.leases.has(lease)) continue;
      if (this.hasBacklog) this.#count("leases ended late");
      this.onExpiry({ lease, revisionBefore: model.revision });
    }
  }

  /** Applies the last committed entry. Null if the models need no reference store for it. */
  #applyToReference(): ReferenceEntry | null {
    const isNeeded = this.indexes !== null ||
      (this.hasBacklog && this.queues === null);
    if (!isNeeded) return null;
    this.#referenceStore ??= loadStore(new FakeRows(), EMPTY_STATE, LIMITS);
    return new ReferenceEntry(this.#referenceStore, this.committed);
  }

  #count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  }

  #applyToQueues(entry: LogEntry): readonly AppliedResult[] {
    return following(
      "queues follow their model",
      `at index ${entry.index}`,
      () => this.queues?.apply(toAppliedEntry(entry)).results ?? [],
    );
  }

  /** Deletes expired keys; during a backlog, only before the command at `offset`. */
  #expireKeys(reference: ReferenceEntry | null, offset: number): void {
    const { model } = this;
    if (!this.hasBacklog) return model.expireKeys();
    const { size } = model.now;
    reference?.followExpiry(model, offset);
    if (model.now.size < size) this.#count("late deletes of keys");
  }

  /** Returns undefined in a run without indexes. */
  #applyToIndexes(
    { request }: Command,
    { ofReference }: Outcomes,
  ): Result | undefined {
    const { indexes, index } = this;
    if (indexes === null) return undefined;
    return following(
      "indexes follow their model",
      `at index ${index}`,
      () => indexes.follow(request, ofReference!),
    );
  }

  /**
   * The result of a command that expired keys have kept from running; null for other commands. The
   * backlogs here are smaller than a batch, so a command may only be repeated after the delete of
   * the keys in its way, or wait while the clocks are set back.
   */
  #delayOf(outcome: ReferenceOutcome | undefined): Result | null {
    if (!this.hasBacklog || !outcome || !isProvisional(outcome.result)) {
      return null;
    }
    const { result, revision, revisionBefore } = outcome;
    const { hiddenUntilMs, wallTimeMs } = this.model;
    must(
      result === POSTPONED
        ? revision > revisionBefore
        : hiddenUntilMs > wallTimeMs,
      "no small write waits for the backlog",
      () => `${JSON.stringify(result)} at index ${this.index}`,
    );
    this.#count("commands delayed");
    return result;
  }

  #apply(command: Command, outcomes: Outcomes): Applied {
    const { writeId, request } = command;
    const { ofQueues, ofReference } = outcomes;
    const { index, model } = this;
    const name = `${command.origin} ${command.id}`;
    const earlier = this.#commands.get(name);
    must(
      earlier === undefined,
      "each command is in the log once",
      () => `${request.type} ${name} is at index ${earlier} and ${index}`,
    );
    this.#commands.set(name, index);
    const known = (writeId && this.#sessions.admit(writeId, this.#now)) ??
      this.#delayOf(ofReference);
    if (known !== null) {
      return {
        index,
        command,
        result: known,
        isChange: false,
        isRevision: false,
      };
    }
    const before = model.revision;
    if (this.hasBacklog && request.type !== "expire" && model.hasBacklog) {
      this.#count("commands in a backlog");
    }
    const result = ofQueues ?? this.#applyToIndexes(command, outcomes) ??
      model.apply(request, command.caller) as Result;
    if (request.type === "endSessions") {
      for (const client of request.clients) {
        this.#sessions.end(client, this.#now);
      }
    }
    const isWrite = request.type === "put" || request.type === "delete" ||
      request.type === "transact" || request.type === "atomicWrite" ||
      request.type === "createIndexes";
    const isRevision = model.revision !== before;
    const isChange = isWrite && !ofQueues
      ? isRevision
      : result.type !== "error";
    const applied = { index, command, result, isChange, isRevision };
    if (writeId !== null) this.#remember(writeId, applied);
    return applied;
  }

  /** Records a write that the model has applied, and checks that no copy of it came too late. */
  #remember(writeId: WriteId, applied: Applied): void {
    const { client, sequence } = writeId;
    const name = `${client}/${sequence}`;
    const { index, result } = applied;
    must(
      !this.writes.has(name),
      "writes are applied once",
      () =>
        `${name} is applied at index ${
          this.writes.get(name)?.index
        } and ${index}`,
    );
    // The simulated clients make one write at a time.
    const newest = this.#newestWrites.get(client) ?? 0;
    must(
      sequence > newest,
      "late copies have no effect",
      () => `${name} is applied at index ${index}, after write ${newest}`,
    );
    this.#newestWrites.set(client, sequence);
    this.writes.set(name, applied);
    this.#sessions.remember(writeId, { result, now: this.#now });
  }

  /** The entry that is being applied. */
  get #now(): Moment {
    return { index: this.index, timeMs: this.model.timeMs };
  }
}

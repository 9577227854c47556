/**
 * The expected behavior of a run: the committed log, known as soon as any replica commits an entry,
 * and its meaning according to `tests/store/model.ts` and `session_model.ts`. All
 * checkers compare with it.
 *
 * @module
 */

import { decodeCommandBatch } from "../../store/command.ts";
import type { Command } from "../../proto/generated/entry.ts";
import type { WriteId } from "../../proto/generated/kvstore.ts";
import { assert } from "../../base/errors.ts";
import { futureMembersOf } from "../../replicate/members.ts";
import type { Entry, Index } from "../../replicate/message.ts";
import { toAppliedEntry } from "../../cluster/disk/applied_entry.ts";
import type { AppliedResult, Store } from "../../store.ts";
import type { Result } from "../../store/result.ts";
import { Model } from "../store/model.ts";
import { QueueModel } from "../store/queues/queue_model.ts";
import { IndexModel } from "../store/indexes/index_model.ts";
import { type Moment, SessionModel } from "./session_model.ts";
import { following, must } from "./violation.ts";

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
  readonly committed: Entry[] = [];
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

  constructor({ hasQueues = false, hasIndexes = false } = {}) {
    this.queues = hasQueues ? new QueueModel() : null;
    this.indexes = hasIndexes ? new IndexModel() : null;
    this.model = this.indexes?.model ?? new Model();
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

  entry(index: Index): Entry | undefined {
    return this.committed[index - 1];
  }

  /** Adds the next committed entry. */
  commit(entry: Entry): void {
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
    model.isFull = batch?.isFull ?? false;
    const before = [...model.leases.keys()];
    model.tick(batch?.timeMs ?? 0);
    for (const lease of before) {
      if (!model.leases.has(lease)) {
        this.onExpiry({ lease, revisionBefore: model.revision });
      }
    }
    this.#sessions.expire(this.#now);
    if (batch?.wallTimeMs) {
      model.wallTimeMs = batch.wallTimeMs;
      this.onWallTime(batch.wallTimeMs);
    }
    if (batch?.commands.length === 0) this.#expireKeys();
    const results = this.#applyToQueues(entry);
    for (const [at, command] of batch?.commands.entries() ?? []) {
      this.#expireKeys();
      const applied = this.#apply(command, entry.index, results[at]?.result);
      this.onApplied(applied);
    }
    const state = this.queues?.store.state;
    const { revision, compactRevision, timeMs } = state ?? model;
    const sessions = this.#sessions.size;
    const { isPermitted } = model.permissions;
    this.expected.push({
      revision,
      compactRevision,
      timeMs,
      sessions,
      isPermitted,
      hash: state?.hash,
    });
  }

  #applyToQueues(entry: Entry): readonly AppliedResult[] {
    return following(
      "queues follow their model",
      `at index ${entry.index}`,
      () => this.queues?.apply(toAppliedEntry(entry)).results ?? [],
    );
  }

  #expireKeys(): void {
    this.model.expireKeys();
    this.#withIndexes((indexes) => indexes.followTime());
  }

  /** Returns undefined in a run without indexes. */
  #withIndexes<T>(use: (indexes: IndexModel) => T): T | undefined {
    const { indexes, index } = this;
    if (indexes === null) return undefined;
    const rule = "indexes follow their model";
    return following(rule, `at index ${index}`, () => use(indexes));
  }

  #apply(command: Command, index: Index, ofQueues?: Result): Applied {
    const { writeId, request } = command;
    const name = `${command.origin} ${command.id}`;
    const earlier = this.#commands.get(name);
    must(
      earlier === undefined,
      "each command is in the log once",
      () => `${request.type} ${name} is at index ${earlier} and ${index}`,
    );
    this.#commands.set(name, index);
    const known = writeId === null
      ? null
      : this.#sessions.admit(writeId, this.#now);
    if (known !== null) {
      return {
        index,
        command,
        result: known,
        isChange: false,
        isRevision: false,
      };
    }
    const { model } = this;
    const before = model.revision;
    const result = ofQueues ??
      this.#withIndexes((indexes) => indexes.apply(request)) ??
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

/**
 * The expected behavior of a run: the committed log, known as soon as any replica commits an entry,
 * and its meaning according to `tests/store/model.ts` and a simple implementation of sessions. All
 * checkers compare with it.
 *
 * @module
 */

import { decodeCommandBatch } from "../../store/command.ts";
import type { Command } from "../../proto/generated/entry.ts";
import type { WriteId } from "../../proto/generated/kvstore.ts";
import { assert } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { futureMembersOf } from "../../replicate/members.ts";
import type { Entry, Index } from "../../replicate/message.ts";
import { toAppliedEntry } from "../../cluster/disk/applied_entry.ts";
import type { AppliedResult } from "../../store.ts";
import type { Result } from "../../store/result.ts";
import { Model } from "../store/model.ts";
import { QueueModel } from "../store/queues/queue_model.ts";
import { must, Violation } from "./violation.ts";

/** The expected state of a client's session. */
interface Session {
  doneBelow: number;
  readonly results: Map<number, Result>;
  /** The log time of the last write. */
  activeMs: number;
}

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
  /** Only in a run with queues. */
  readonly hash?: number | undefined;
}

/** A lease that expired. Revoked leases are not included. */
export interface Expiry {
  readonly lease: bigint;
  readonly revisionBefore: number;
}

/** The committed log and its expected results. */
export class Oracle {
  readonly model = new Model();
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
  /** The longest-idle one first. */
  readonly #sessions = new Map<string, Session>();
  /** The index of each command, by origin and id. */
  readonly #commands = new Map<string, Index>();
  /** The expected result of each write, by client and sequence number. */
  readonly writes = new Map<string, Applied>();
  onApplied: (applied: Applied) => void = () => {};
  onWallTime: (wallTimeMs: number) => void = () => {};
  onExpiry: (expiry: Expiry) => void = () => {};

  /** In a run with queues, it replaces `model`, which knows no queues. */
  readonly queues: QueueModel | null;

  constructor({ hasQueues = false }: { hasQueues?: boolean } = {}) {
    this.queues = hasQueues ? new QueueModel() : null;
  }

  /** The last committed index. */
  get index(): Index {
    return this.committed.length;
  }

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
    const before = [...model.leases.keys()];
    model.tick(batch?.timeMs ?? 0);
    for (const lease of before) {
      if (!model.leases.has(lease)) {
        this.onExpiry({ lease, revisionBefore: model.revision });
      }
    }
    if (batch?.wallTimeMs) {
      model.wallTimeMs = batch.wallTimeMs;
      this.onWallTime(batch.wallTimeMs);
    }
    if (batch?.commands.length === 0) model.expireKeys();
    const results = this.#applyToQueues(entry);
    for (const [at, command] of batch?.commands.entries() ?? []) {
      model.expireKeys();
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
    try {
      return this.queues?.apply(toAppliedEntry(entry)).results ?? [];
    } catch (error) {
      const text = `at index ${entry.index}: ${(error as Error).message}`;
      throw new Violation("queues follow their model", text);
    }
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
    const known = writeId === null ? null : this.#known(writeId);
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
    const result = ofQueues ?? model.apply(request, command.caller) as Result;
    if (request.type === "endSessions") {
      for (const client of request.clients) this.#sessions.delete(client);
    }
    const isWrite = request.type === "put" || request.type === "delete" ||
      request.type === "transact" || request.type === "atomicWrite";
    const isRevision = model.revision !== before;
    const isChange = isWrite && !ofQueues
      ? isRevision
      : result.type !== "error";
    const applied = { index, command, result, isChange, isRevision };
    if (writeId !== null) this.#remember(writeId, applied);
    return applied;
  }

  /** The result for a retried write; null if the write must be applied. */
  #known({ client, sequence, doneBelow }: WriteId): Result | null {
    const session = this.#sessions.get(client);
    if (session !== undefined) {
      this.#touch(client, session);
      session.doneBelow = Math.max(session.doneBelow, doneBelow);
      for (const done of session.results.keys()) {
        if (done < session.doneBelow) session.results.delete(done);
      }
      const known = session.results.get(sequence);
      if (known !== undefined) return known;
    }
    if (sequence < (session?.doneBelow ?? doneBelow)) {
      return { type: "error", code: "SEQUENCE_STALE", message: "" };
    }
    return session === undefined ? this.#makeRoom() : null;
  }

  #touch(client: string, session: Session): void {
    session.activeMs = this.model.timeMs;
    this.#sessions.delete(client);
    this.#sessions.set(client, session);
  }

  /** A new client replaces the longest-idle session if there are too many. */
  #makeRoom(): Result | null {
    const [oldest] = this.#sessions;
    if (this.#sessions.size < LIMITS.sessionsMax || !oldest) return null;
    const idleMs = this.model.timeMs - oldest[1].activeMs;
    if (idleMs < LIMITS.sessionIdleMsMin) {
      return { type: "error", code: "OVERLOADED", message: "" };
    }
    this.#sessions.delete(oldest[0]);
    return null;
  }

  #remember({ client, sequence, doneBelow }: WriteId, applied: Applied): void {
    const name = `${client}/${sequence}`;
    assert(!this.writes.has(name), `The model applied ${name} twice`);
    this.writes.set(name, applied);
    const session = this.#sessions.get(client) ??
      { doneBelow, results: new Map(), activeMs: 0 };
    session.results.set(sequence, applied.result);
    this.#touch(client, session);
  }
}

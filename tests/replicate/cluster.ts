/**
 * A small cluster to test the Raft core: replicas with disks that lose unsynced writes in a crash,
 * and a network controlled by the test.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import {
  entryBytes,
  type LogStorage,
  type Position,
} from "../../replicate/log.ts";
import { simpleConfiguration } from "../../replicate/members.ts";
import type {
  Configuration,
  HardState,
  Index,
  LogEntry,
  MemberId,
  Message,
  SnapshotMeta,
  Term,
} from "../../replicate/message.ts";
import { Replica } from "../../replicate.ts";
import type { CoreMessage, Effect, Input } from "../../replicate/effect.ts";

/**
 * The contents of a disk. Replaced as a whole by each change, so that a crash can restore earlier
 * contents.
 */
export interface DiskContents {
  readonly hardState: HardState;
  readonly base: Position;
  readonly entries: readonly LogEntry[];
  readonly applied: Index;
  /** The last applied configuration. */
  readonly configuration: Configuration;
  readonly configurationIndex: Index;
}

/** One disk. A crash resets `written` to `synced`. */
export class MemoryDisk implements LogStorage {
  synced: DiskContents;
  written: DiskContents;

  constructor(configuration: Configuration) {
    this.synced = {
      hardState: { term: 0, vote: null, commit: 0 },
      base: { index: 0, term: 0 },
      entries: [],
      applied: 0,
      configuration,
      configurationIndex: 0,
    };
    this.written = this.synced;
  }

  get firstIndex(): Index {
    return this.written.base.index + 1;
  }
  get lastIndex(): Index {
    return this.written.base.index + this.written.entries.length;
  }
  term(index: Index): Term {
    const { base, entries } = this.written;
    if (index === base.index) return base.term;
    const entry = entries[index - base.index - 1];
    assert(entry !== undefined, `The disk has no entry ${index}`);
    return entry.term;
  }
  entries(from: Index, to: Index, bytesMax: number): LogEntry[] {
    const { base, entries } = this.written;
    const all = entries.slice(from - base.index - 1, to - base.index - 1);
    let bytes = 0;
    const end = all.findIndex((entry, i) => {
      bytes += entryBytes(entry);
      return i > 0 && bytes > bytesMax;
    });
    return end === -1 ? all : all.slice(0, end);
  }

  write(effect: Extract<Effect, { type: "persist" }>): void {
    const { base, entries, hardState } = this.written;
    const keep = effect.truncateFrom === null
      ? entries
      : entries.slice(0, effect.truncateFrom - base.index - 1);
    const first = effect.entries[0];
    assert(
      first === undefined || first.index === base.index + keep.length + 1,
      `Entry ${first?.index} written after ${base.index + keep.length}`,
    );
    this.written = {
      ...this.written,
      hardState: effect.hardState ?? hardState,
      entries: [...keep, ...effect.entries],
    };
  }
  apply(entries: readonly LogEntry[]): void {
    for (const entry of entries) {
      const { applied } = this.written;
      assert(
        entry.index === applied + 1,
        `Entry ${entry.index} applied after ${applied}`,
      );
      this.written = { ...this.written, applied: entry.index };
      if (entry.type === "configuration") {
        const { configuration, index } = entry;
        this.written = {
          ...this.written,
          configuration,
          configurationIndex: index,
        };
      }
    }
  }
  compact(index: Index): void {
    const { base, entries } = this.written;
    this.written = {
      ...this.written,
      base: { index, term: this.term(index) },
      entries: entries.slice(index - base.index),
    };
  }
  /** Describes a snapshot of the applied state. */
  snapshot(): SnapshotMeta {
    const { applied, configuration } = this.written;
    return { index: applied, term: this.term(applied), configuration };
  }
  install(meta: SnapshotMeta): void {
    this.written = {
      hardState: this.written.hardState,
      base: { index: meta.index, term: meta.term },
      entries: [],
      applied: meta.index,
      configuration: meta.configuration,
      configurationIndex: meta.index,
    };
    this.synced = this.written;
  }
}

/** The default limits of a test cluster. */
export const TEST_LIMITS = {
  seed: 1,
  electionTicksMin: 10,
  heartbeatTicks: 1,
  appendBytesMax: 1000,
  inflightMessagesMax: 8,
  inflightBytesMax: 8000,
  uncommittedBytesMax: 100_000,
  applyBytesMax: 1000,
};

export type TestLimits = typeof TEST_LIMITS;

export const THREE = simpleConfiguration(["1", "2", "3"]);

/**
 * Starts the replica 1 of {@linkcode THREE} in term 1, without the others. Its writes aren't synced
 * by themselves.
 */
export function startReplica(
  limits: Partial<TestLimits> = {},
  disk = new MemoryDisk(THREE),
) {
  const hardState = { term: 1, vote: null, commit: 0 };
  const options = { ...TEST_LIMITS, ...limits, ...disk.synced, hardState };
  const replica = new Replica({ ...options, id: "1", storage: disk });
  function step(input: Input): Effect[] {
    const effects = replica.step(input);
    for (const effect of effects) {
      if (effect.type === "persist") disk.write(effect);
    }
    replica.assertInvariants();
    return effects;
  }
  function receive(from: MemberId, body: object, term = 1): Effect[] {
    const message = { from, to: "1", term, ...body } as CoreMessage;
    return step({ type: "message", message });
  }
  function sync(): Effect[] {
    const index = disk.lastIndex;
    return step({ type: "persisted", index, term: disk.term(index) });
  }
  return { disk, replica, step, receive, sync };
}

/** A replica, its disk, and the messages that must leave only after the next sync. */
export interface Node {
  readonly id: MemberId;
  readonly disk: MemoryDisk;
  /** Null while the node is down. */
  replica: Replica | null;
  afterPersist: Message[];
  /** The ids of the reads that have no answer yet. */
  readonly reads: Set<number>;
  /** True if there are unsynced writes or messages waiting for a sync. */
  isDirty: boolean;
  /** True: sync at the end of each turn. False: only when the test calls `persist`. */
  syncsItself: boolean;
}

/** All nodes, and the messages in flight between them. */
export class TestCluster {
  readonly nodes = new Map<MemberId, Node>();
  /** Messages in flight, oldest first. */
  queue: Message[] = [];
  readonly #limits: TestLimits;
  /** Called for every effect and every message sent, in order. */
  readonly observe: (id: MemberId, effect: Effect) => void;
  /** Leaders send a message just for a new commit index only up to this index. */
  announceCommit = Infinity;
  /** False: the test sends requested snapshots itself. */
  sendsSnapshots = true;

  constructor(
    limits: Partial<TestLimits>,
    observe: (id: MemberId, effect: Effect) => void,
  ) {
    this.#limits = { ...TEST_LIMITS, ...limits };
    this.observe = observe;
  }

  add(id: MemberId, configuration: Configuration): Node {
    const node: Node = {
      id,
      disk: new MemoryDisk(configuration),
      replica: null,
      afterPersist: [],
      reads: new Set(),
      isDirty: false,
      syncsItself: true,
    };
    this.nodes.set(id, node);
    this.start(id);
    return node;
  }

  node(id: MemberId): Node {
    const node = this.nodes.get(id);
    assert(node !== undefined, `No node ${id}`);
    return node;
  }

  replica(id: MemberId): Replica {
    const { replica } = this.node(id);
    assert(replica !== null, `Node ${id} is down`);
    return replica;
  }

  /** Starts a replica from the synced contents of its disk. */
  start(id: MemberId): void {
    const node = this.node(id);
    const { disk } = node;
    disk.written = disk.synced;
    node.replica = new Replica({
      ...this.#limits,
      ...disk.synced,
      id,
      storage: disk,
    });
  }

  /** Stops a replica; unsynced writes are lost. */
  crash(id: MemberId): void {
    const node = this.node(id);
    node.replica = null;
    node.afterPersist = [];
    node.reads.clear();
    node.isDirty = false;
  }

  /** One turn of a node: inputs, a flush, a sync. */
  turn(id: MemberId, ...inputs: Input[]): void {
    const node = this.node(id);
    if (node.replica === null) return;
    for (const input of inputs) this.step(node, input);
    this.#flush(node);
    if (node.syncsItself) this.persist(id);
  }

  /** Syncs a disk until nothing is unsynced, as the group does at the end of a turn. */
  persist(id: MemberId): void {
    const node = this.node(id);
    while (node.isDirty) {
      node.isDirty = false;
      const { disk } = node;
      disk.synced = disk.written;
      const waiting = node.afterPersist;
      node.afterPersist = [];
      for (const message of waiting) this.send(message);
      const index = disk.lastIndex;
      const term = disk.term(index);
      this.step(node, { type: "persisted", term, index });
      this.#flush(node);
      if (!node.syncsItself) break;
    }
  }

  /** Delivers one message, unless its receiver is down. */
  deliver(message: Message): void {
    const node = this.node(message.to);
    if (node.replica === null) return;
    this.turn(message.to, { type: "message", message: message as CoreMessage });
  }

  send(message: Message): void {
    this.observe(message.from, { type: "send", message });
    this.queue.push(message);
  }

  /** Sends a snapshot to a follower, as the group does, or reports a failure. */
  ship(from: MemberId, { to, ok }: { to: MemberId; ok: boolean }): void {
    const node = this.node(from);
    const meta = node.disk.snapshot();
    const { term } = this.replica(from);
    if (ok) this.send({ type: "snapshot", from, to, term, meta });
    const { index } = meta;
    this.turn(from, { type: "snapshotSent", member: to, ok, index });
  }

  /** Drops the entries up to `index` from a log, durably. Call {@linkcode turn} afterwards. */
  compact(id: MemberId, index: Index): void {
    const node = this.node(id);
    node.disk.compact(index);
    node.disk.synced = node.disk.written;
    this.step(node, { type: "compacted", index });
  }

  step(node: Node, input: Input): void {
    if (node.replica === null) return;
    if (input.type === "read") node.reads.add(input.id);
    for (const effect of node.replica.step(input)) this.#perform(node, effect);
    node.replica?.assertInvariants();
  }

  #flush(node: Node): void {
    const { announceCommit } = this;
    this.step(node, { type: "flush", announceCommit });
  }

  #perform(node: Node, effect: Effect): void {
    const { id, disk } = node;
    if (effect.type === "send") return this.send(effect.message);
    this.observe(id, effect);
    switch (effect.type) {
      case "persist":
        disk.write(effect);
        node.isDirty = true;
        return;
      case "sendAfterPersist":
        node.afterPersist.push(effect.message);
        node.isDirty = true;
        return;
      case "apply": {
        disk.apply(effect.entries);
        const { applied } = disk.written;
        return this.step(node, { type: "applied", index: applied });
      }
      case "readReady":
      case "readLost":
        return assert(
          node.reads.delete(effect.id),
          `Read ${effect.id} ends twice`,
        );
      case "sendSnapshot":
        if (!this.sendsSnapshots) return;
        return this.ship(id, { to: effect.member, ok: true });
      case "installSnapshot": {
        disk.install(effect.meta);
        const { meta } = effect;
        return this.step(node, { type: "snapshotInstalled", meta });
      }
    }
  }
}

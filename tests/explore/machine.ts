/**
 * One replica with its disk. The search decides everything that happens to it.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import type {
  Configuration,
  ConfigurationChange,
  LogEntry,
  MemberId,
  Message,
  Term,
} from "../../replicate/message.ts";
import { impossibleReason } from "../../replicate/message_check.ts";
import type { Replica } from "../../replicate.ts";
import type { CoreMessage, Effect } from "../../replicate/effect.ts";
import { type Node, TestCluster } from "../replicate/cluster.ts";
import { checkPromise } from "../sim/checks/durability.ts";
import { must } from "../sim/violation.ts";

/** What can happen to a replica. Each event is one turn, which ends with a sync if necessary. */
export type Event =
  | {
    /** Several messages can arrive in one turn. */
    readonly type: "receive";
    readonly messages: readonly CoreMessage[];
  }
  | {
    /** A follower or candidate starts a campaign; a leader has heard nobody and steps down. */
    readonly type: "timeout";
  }
  | { readonly type: "heartbeat" }
  | { readonly type: "propose" }
  | { readonly type: "read"; readonly id: number }
  | { readonly type: "change"; readonly change: ConfigurationChange }
  | { readonly type: "transfer"; readonly target: MemberId }
  | { readonly type: "unreachable"; readonly member: MemberId }
  | {
    /** Everything that was applied is dropped from the log. */
    readonly type: "compact";
  }
  | { readonly type: "crash" };

/** An event, and where it was interrupted. */
export interface Turn {
  readonly event: Event;
  /** The machine crashes just before this sync of the turn: 1 is the first one, 0 means never. */
  readonly crashBeforeSync: number;
}

/** A replica draws its election timeouts from [ELECTION_TICKS, 2 * ELECTION_TICKS). */
const ELECTION_TICKS = 20;

const LIMITS = {
  // With this seed, the first 65 timeouts of a, b and c are longer than the minimum. So a follower
  // can forget its leader without starting a campaign.
  seed: 9661,
  electionTicksMin: ELECTION_TICKS,
  heartbeatTicks: 1,
  // One entry each. So it makes no difference which entries are in memory.
  appendBytesMax: 1,
  applyBytesMax: 1,
};

/** What all replicas of a cluster have in common. */
export interface Setup {
  /** The first configuration. */
  readonly configuration: Configuration;
  /** False if there will be no "read" events. */
  readonly hasReads: boolean;
}

/** One replica and its disk. */
export class Machine {
  readonly #cluster: TestCluster;
  readonly #node: Node;
  readonly #setup: Setup;
  /** The effects of the last turn, in order. Messages are included when they leave. */
  effects: Effect[] = [];
  /** How often the last turn has synced the disk. */
  syncs = 0;

  constructor(id: MemberId, setup: Setup) {
    this.#setup = setup;
    this.#cluster = new TestCluster(
      LIMITS,
      (_, effect) => this.#observe(effect),
    );
    // Followers learn the commit index from heartbeats and from later entries.
    this.#cluster.announceCommit = 0;
    this.#node = this.#cluster.add(id, setup.configuration);
    this.#node.syncsItself = false;
  }

  get replica(): Replica {
    return this.#node.replica!;
  }
  get log(): readonly LogEntry[] {
    return this.#node.disk.written.entries;
  }
  /** The messages that the last turn has sent. */
  get sent(): readonly Message[] {
    return this.#cluster.queue;
  }
  /** The last term in which this replica has voted for itself. */
  get campaigned(): Term {
    const { vote, term } = this.#node.disk.synced.hardState;
    return vote === this.#node.id ? term : 0;
  }

  perform({ event, crashBeforeSync }: Turn): void {
    const { id } = this.#node;
    this.effects = [];
    this.syncs = 0;
    this.#cluster.queue = [];
    if (event.type === "crash") return this.#restart();
    this.#begin(event);
    this.#cluster.turn(id);
    while (this.#node.isDirty) {
      this.syncs += 1;
      if (this.syncs === crashBeforeSync) return this.#restart();
      this.#cluster.persist(id);
    }
    this.#forgetApplied();
  }

  /**
   * Identifies the state: two replicas with the same text react to all events in the same way.
   * Leaves out the time, because the search decides when a timeout has passed, and what has no
   * influence under {@linkcode LIMITS}.
   */
  text(): string {
    const { id, disk } = this.#node;
    return JSON.stringify(
      [id, disk.written.entries, this.replica.dump()],
      (name, value) => {
        switch (name) {
          case "isPrompt":
          case "isBehind":
          case "lacksRound":
          case "timeoutTicks":
          case "doublings":
          case "randomState":
          case "ticks":
          case "commitSent":
          case "emittedRole":
            return undefined;
          case "emittedHardState":
            return value.vote;
          case "elapsed":
            // A pending read is lost after some time.
            return this.#setup.hasReads && value.ticks >= ELECTION_TICKS;
          case "silence":
            return value.ticks >= ELECTION_TICKS;
          case "ages":
            return JSON.stringify(value); // Keeps the ticks of each read.
          case "ticksSinceAppend":
            return value > 0;
          default:
            return value;
        }
      },
    );
  }

  #begin(event: Exclude<Event, { type: "crash" }>): void {
    switch (event.type) {
      case "receive":
        for (const message of event.messages) {
          // A follower ignores vote requests while its leader is alive, which is like losing them.
          if (message.type === "vote") this.#forgetLeader();
          const reason = impossibleReason(message, this.replica);
          must(reason === null, "correct replicas are believed", () => reason!);
          this.#step({ type: "message", message });
        }
        return;
      case "timeout":
        if (this.replica.role === "leader") return this.#hearNobody();
        this.#forgetLeader();
        return this.#step({ type: "campaign" });
      case "heartbeat":
        if (this.replica.role === "leader") this.#step({ type: "tick" });
        return;
      case "propose":
        return this.#step({
          type: "propose",
          data: new TextEncoder().encode(this.#node.id),
        });
      case "change":
        return this.#step({ type: "configure", change: event.change });
      case "compact":
        return this.#cluster.compact(this.#node.id, this.replica.applied);
      default:
        return this.#step(event);
    }
  }

  #step(input: Parameters<Replica["step"]>[0]): void {
    this.#cluster.step(this.#node, input);
  }

  /** Lets time pass until a follower no longer considers its leader alive. */
  #forgetLeader(): void {
    const { leader, role } = this.replica;
    if (leader === null || role === "leader") return;
    const { elapsed } = this.replica.dump().election;
    for (let tick = elapsed.ticks; tick < ELECTION_TICKS; tick += 1) {
      this.#step({ type: "tick" });
    }
    assert(
      this.replica.leader === leader,
      "A follower has timed out by itself",
    );
  }

  /** Lets time pass until a leader steps down, unless it is the only voter. */
  #hearNobody(): void {
    for (let i = 0; i < ELECTION_TICKS; i += 1) {
      if (this.replica.role === "leader") this.#step({ type: "tick" });
    }
  }

  #restart(): void {
    const { id } = this.#node;
    this.#cluster.crash(id);
    this.#cluster.start(id);
    this.#forgetApplied();
  }

  /**
   * After a crash, a replica applies its whole log again and doesn't know which entries are
   * committed, since both are synced rarely.
   */
  #forgetApplied(): void {
    const { disk } = this.#node;
    const { written } = disk;
    const isCompacted = written.base.index > 0;
    disk.synced = isCompacted ? written : {
      ...written,
      hardState: { ...written.hardState, commit: 0 },
      applied: 0,
      configuration: this.#setup.configuration,
      configurationIndex: 0,
    };
  }

  #observe(effect: Effect): void {
    this.effects.push(effect);
    if (effect.type !== "send") return;
    checkPromise(effect.message, this.#node.disk.synced);
  }
}

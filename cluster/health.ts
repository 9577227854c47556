/**
 * Decides whether a node is ready: it could serve a linearizable read now, accepts writes and isn't far
 * behind. To find out, it regularly makes such a read. Health checks, metrics and `dkv status` all report
 * the same result, because an operator may wait for any of them before stopping the next node.
 *
 * For that reason, a node first becomes ready when all its replicas vote. From then on, only `default`
 * counts: trouble in one database must not take all nodes out of a load balancer.
 *
 * @module
 */

import type { Group } from "./group/group.ts";
import type { Settings } from "../base/config.ts";
import { DkvError } from "../base/errors.ts";
import { nodeOfMember } from "./peer/identity.ts";
import { votersAmong } from "./group/join.ts";
import type { Clock } from "../base/clock.ts";
import type { Readiness } from "../base/readiness.ts";
import type { StateVerdict } from "./group/state_check.ts";
import type { Redundancy } from "./placement/redundancy.ts";
import type { Network } from "./environment.ts";
import type { Replicas } from "./replicas.ts";
import { listed } from "../base/text.ts";
import { isJoint } from "../replicate/members.ts";

export interface NodeHealthOptions {
  readonly group: Group;
  readonly replicas: Pick<Replicas, "all" | "get" | "unavailable">;
  readonly redundancy: Redundancy;
  readonly clock: Pick<Clock, "nowMs">;
  readonly peers: Network;
  /** Where this node tries to reach the node `nodeId`; undefined if it doesn't know. */
  addressOf(nodeId: string): string | undefined;
  /** The address of this node in its configuration file. */
  readonly address: string;
  /** Why the node refuses writes; null if it accepts them. */
  writeRefusal(): string | null;
  readonly settings: Pick<Settings, "electionTicksMin" | "tickMs">;
  /** Called when the node becomes ready or unready. */
  onChange(isReady: boolean): void;
  log(text: string): void;
}

/**
 * A successful read counts for at least this time, and for several election timeouts: a node must not
 * become unready whenever the leader changes.
 */
const READ_VALID_MS_MIN = 2000;
const ELECTIONS = 4;
const LOG_AFTER_MS = 2000;
/** A ready node makes this many reads while one read counts. A node that isn't ready tries all the time. */
const READS = 4;

export class NodeHealth {
  readonly #options: NodeHealthOptions;
  /**
   * What keeps the node out of its cluster; null if nothing does. Parts of the node that find out
   * why it can't take part set this, and clear it again.
   */
  obstacle: string | null = null;
  /** How messages of other nodes have contradicted this node's log since the last read. */
  conflict: string | null = null;
  #isStopping = false;
  /** When the last successful read began. */
  #readMs = -Infinity;
  #isReading = false;
  /** True once all replicas of the node have voted. */
  #isComplete = false;
  /** See {@linkcode NodeCondition}. Both visit all groups, so they aren't computed for each request. */
  #awaited: string | null = "default";
  #warning = "";
  /** True if a restore was unfinished at the last successful read. */
  #wasRestoring = false;
  /** The last time at which no write was waiting, or a write was committed. */
  #progressMs: number;
  #commit = 0;
  #last: Readiness = { isReady: false, reason: "" };
  readonly #readValidMs: number;
  /** For the log: the current state, since when it lasts, and the last one that was logged. */
  #text = "";
  #textMs = 0;
  #logged = "";

  constructor(options: NodeHealthOptions) {
    this.#options = options;
    this.#progressMs = options.clock.nowMs();
    const { electionTicksMin, tickMs } = options.settings;
    const electionMs = ELECTIONS * electionTicksMin * tickMs;
    this.#readValidMs = Math.max(READ_VALID_MS_MIN, electionMs);
  }

  /** Whether the node is ready at this moment. */
  get readiness(): Readiness {
    const { group, peers, addressOf } = this.#options;
    const { core, store, member, configuration } = group;
    const { voters, learners } = configuration;
    const isLearner = learners.includes(member);
    const others = voters.filter((id) => id !== member).map(nodeOfMember);
    const unreachable = others.filter((nodeId) => !peers.isResponsive(nodeId));
    // A lagging follower may not know that a restore has finished, so it waits for a read to confirm it.
    const isRestoring = core.role === "leader" || this.#wasRestoring;
    return readinessOf({
      obstacle: this.obstacle,
      isStopping: this.#isStopping,
      writeRefusal: this.#options.writeRefusal(),
      isMember: isLearner || voters.includes(member),
      awaitsVote: !this.#isComplete && this.#awaitsVote,
      awaited: this.#awaited,
      warning: [this.#warning, isRestoring && restoreWarning(store.restoring)]
        .filter(Boolean).join("; "),
      isDiverged: group.stateCheck.isDiverged,
      hasLeader: core.leader !== null,
      voters: voters.length,
      unreachableVoters: unreachable.map((nodeId) => {
        const address = addressOf(nodeId);
        return address === undefined ? nodeId : `${nodeId} at ${address}`;
      }),
      refusal: unreachable.map((nodeId) =>
        peers.refusalOf(nodeId)
      ).find((text) => text !== null) ?? null,
      silentVoters: others.filter((nodeId) =>
        peers.isResponsive(nodeId) && !peers.isReachedBy(nodeId)
      ),
      address: this.#options.address,
      hasRead: !this.isCutOff,
      conflict: this.conflict,
      isStalled:
        this.#options.clock.nowMs() - this.#progressMs > this.#readValidMs,
      stateVerdict: group.stateCheck.verdict,
      appliedIndex: store.state.appliedIndex,
      commitIndex: core.commit,
    });
  }

  /** True if no linearizable read has succeeded for longer than an election takes. */
  get isCutOff(): boolean {
    return this.#readAgeMs > this.#readValidMs;
  }

  /** Call on each tick of the node. */
  tick(): void {
    const { core, pending } = this.#options.group;
    if (pending.proposals === 0 || core.commit !== this.#commit) {
      this.#progressMs = this.#options.clock.nowMs();
      this.#commit = core.commit;
    }
    const isDue = !this.#last.isReady ||
      this.#readAgeMs >= this.#readValidMs / READS;
    if (isDue && !this.#isReading) this.#read();
    this.#report();
  }

  /** From now on, the node isn't ready. */
  stop(): void {
    this.#isStopping = true;
    this.#report();
  }

  /** True unless the node votes in `default`, or stays a learner. */
  get #awaitsVote(): boolean {
    const { group: { member, configuration, isVoting }, peers } = this.#options;
    if (isVoting) return false;
    if (isJoint(configuration) || !configuration.learners.includes(member)) {
      return true;
    }
    // Two learners may be promoted together, although neither would be alone.
    const running = configuration.learners.filter((id) =>
      id === member || peers.connected(nodeOfMember(id))
    );
    return votersAmong(running, configuration).includes(member) ||
      votersAmong([member], configuration).includes(member);
  }

  /** Call after a linearizable read: an older catalogue may lack groups. */
  #checkReplicas(): void {
    const { group, redundancy, replicas } = this.#options;
    this.#warning = this.#findWarning();
    this.#wasRestoring = group.store.restoring.length > 0;
    if (this.#isComplete) return;
    const opening = [...replicas.unavailable].filter(([, { state }]) =>
      state !== "damaged"
    ).map(([id]) => id);
    // Only an operator repairs wrong data, and needs the warning to do so.
    const groups = [...new Set([...opening, ...redundancy.awaitedGroups()])]
      .filter((id) => !replicas.get(id)?.group.stateCheck.isDiverged);
    this.#awaited = groups.length === 0 ? null : redundancy.namesOf(groups);
    this.#isComplete = groups.length === 0 && !this.#awaitsVote;
  }

  #findWarning(): string {
    const { redundancy, replicas } = this.#options;
    const groups = replicas.all.map(({ group }) => group);
    const having = (verdict: StateVerdict) =>
      groups.filter((one) => one.stateCheck.verdict === verdict).map((one) =>
        one.id
      );
    const [wrong, undecided] = [having("minority"), having("undecided")];
    if (wrong.length > 0) {
      return `the replica of ${
        redundancy.namesOf(wrong)
      } has other data than the majority, and serves no reads. ` +
        `Stop the node, make a copy of its data directory, move ${
          wrong[0]
        }.db out of it, and start the node again`;
    }
    if (undecided.length > 0) {
      return `${redundancy.namesOf(undecided)}: ${UNDECIDED}`;
    }
    const { weakest } = redundancy;
    const damaged = [...replicas.unavailable].filter(([, { state }]) =>
      state === "damaged"
    ).map(([id]) => id);
    return [
      weakest !== null && weakest.spareReplicas < 0 &&
      `no majority for ${weakest.name}`,
      damaged.length > 0 &&
      `the replica of ${redundancy.namesOf(damaged)} is damaged`,
    ].filter(Boolean).join("; ");
  }

  get #readAgeMs(): number {
    return this.#options.clock.nowMs() - this.#readMs;
  }

  #report(): void {
    const { readiness } = this;
    const wasReady = this.#last.isReady;
    this.#last = readiness;
    if (readiness.isReady !== wasReady) {
      this.#options.onChange(readiness.isReady);
    }
    this.#log(readiness);
  }

  /** Logs changes, but not what every start goes through within a second or two. */
  #log({ isReady, reason }: Readiness): void {
    const state = isReady ? "ready" : "not ready";
    const text = reason === "" ? state : `${state}: ${reason}`;
    const nowMs = this.#options.clock.nowMs();
    if (!isSameText(text, this.#text)) this.#textMs = nowMs;
    this.#text = text;
    const isLasting = isReady || nowMs - this.#textMs >= LOG_AFTER_MS;
    if (!isLasting || isSameText(text, this.#logged)) return;
    this.#logged = text;
    this.#options.log(text);
  }

  #read(): void {
    const beganMs = this.#options.clock.nowMs();
    try {
      this.#options.group.read(
        (error) => {
          this.#isReading = false;
          if (error !== null) return;
          this.#readMs = beganMs;
          this.conflict = null;
          this.#checkReplicas();
          this.#report();
        },
        this.#readValidMs,
        { isProbe: true },
      );
      this.#isReading = true;
    } catch (error) {
      // The node has too many reads, or is closing.
      if (!(error instanceof DkvError)) throw error;
    }
  }
}

/** True if two texts differ at most in the progress that they report. */
function isSameText(one: string, other: string): boolean {
  const progress = /\d+ %|#\d+ and \d+ more/;
  return one.replace(progress, "") === other.replace(progress, "");
}

/** What a node knows about itself. */
export interface NodeCondition {
  /**
   * What keeps the node out of its cluster, such as "waiting for the initial members node2 and node3" or
   * "the cluster has rejected this node: …"; null if nothing does.
   */
  readonly obstacle: string | null;
  readonly isStopping: boolean;
  /** Why the node refuses writes, such as a full disk; null if it accepts them. */
  readonly writeRefusal: string | null;
  /** True if the node is a member in the last configuration that it has applied. */
  readonly isMember: boolean;
  /** True if the node is a learner that the leader soon promotes. */
  readonly awaitsVote: boolean;
  /** True if the node knows a leader. */
  readonly hasLeader: boolean;
  /** The number of nodes that vote, including this node if it does. */
  readonly voters: number;
  /** Voters that this node can't send to, with their addresses: `node3 at 10.0.0.3:50051`. */
  readonly unreachableVoters: readonly string[];
  /** Why an unreachable voter refuses this node, or this node refuses the voter; null without a refusal. */
  readonly refusal: string | null;
  /** Voters that this node can send to, but that haven't connected to it. */
  readonly silentVoters: readonly string[];
  /** Where the other nodes should connect to this node. */
  readonly address: string;
  /**
   * True if a linearizable read has succeeded recently. During an election, reads only take longer,
   * so the node stays ready.
   */
  readonly hasRead: boolean;
  /** How messages of other nodes have contradicted this node's log since the last read; or null. */
  readonly conflict: string | null;
  /** True if writes are waiting, and none has been committed for a while. */
  readonly isStalled: boolean;
  /** Whether the node has the same data as the others. */
  readonly stateVerdict: StateVerdict;
  /** True if the node doesn't serve `default` because its data differs. */
  readonly isDiverged: boolean;
  /** The databases and shards whose replicas the node has waited for since its start; or null. */
  readonly awaited: string | null;
  /**
   * Describes a problem that leaves the node ready: a database other than `default` has a fault, or a
   * restore hasn't finished. Usually empty.
   */
  readonly warning: string;
  readonly appliedIndex: number;
  /** The highest index that this node knows to be committed. */
  readonly commitIndex: number;
}

const OTHER_DATA =
  "the node has other data than the majority, and serves no reads. Stop it, move its data directory " +
  "aside, which may have writes that the others lack, and start it again: it copies their data";
const UNDECIDED =
  "the nodes have different data, and no majority has the same. Keep all data directories, and start " +
  "the nodes that are down. If all are running, see docs/operations.md";

/**
 * Names the databases that a restore still hides; returns "" if there are none. The node stays ready, so that
 * a load balancer still sends `dkv restore` to it.
 */
function restoreWarning([first, ...others]: readonly string[]): string {
  if (first === undefined) return "";
  const names = others.length === 0
    ? `${first} is`
    : `${first} and ${others.length} more are`;
  return `${names} unavailable until dkv restore has finished. If it was interrupted, repeat or cancel it`;
}

/** Decides whether a node in this condition is ready. */
export function readinessOf(condition: NodeCondition): Readiness {
  const reason = reasonOf(condition);
  if (reason !== "") return { isReady: false, reason };
  // The node stays ready: perhaps only one other node disagrees, and is itself wrong or hostile. That
  // node must not be able to take this node down.
  const isUndecided = condition.stateVerdict === "undecided";
  return { isReady: true, reason: isUndecided ? UNDECIDED : condition.warning };
}

function reasonOf(condition: NodeCondition): string {
  const { obstacle, isStopping, writeRefusal } = condition;
  if (isStopping) return "the node is stopping";
  if (obstacle !== null) return obstacle;
  if (condition.stateVerdict === "minority") return OTHER_DATA;
  if (condition.isDiverged) return UNDECIDED;
  if (!condition.hasRead) {
    if (condition.conflict !== null) return condition.conflict;
    const hasMajority =
      2 * condition.unreachableVoters.length < condition.voters;
    return condition.hasLeader && hasMajority
      ? behindReason(condition)
      : noLeaderReason(condition);
  }
  if (condition.awaitsVote || !condition.isMember) {
    return "the node has the data, and becomes a voter within seconds";
  }
  if (condition.isStalled) {
    return "writes are not committed: too few nodes acknowledge them";
  }
  if (writeRefusal !== null || condition.awaited === null) {
    return writeRefusal ?? "";
  }
  return `the node is still opening or copying ${condition.awaited}. Stop no other node yet`;
}

function noLeaderReason(condition: NodeCondition): string {
  const { voters, unreachableVoters, silentVoters, isMember } = condition;
  const missing = condition.refusal ??
    `cannot reach ${listed(unreachableVoters)}`;
  const reached = voters - unreachableVoters.length;
  if (2 * reached <= voters) return `no majority: ${missing}`;
  if (silentVoters.length > 0) {
    const have = silentVoters.length === 1 ? "has" : "have";
    const silence = `${
      listed(silentVoters)
    } ${have} not connected to this node`;
    return `no leader: ${silence} at ${condition.address}. Compare this address with the ` +
      "configuration files of the other nodes";
  }
  if (!isMember) {
    return "the cluster has not accepted this node yet. If it was removed or is new, add it with: dkv member add";
  }
  // An election would have ended by now. So the other nodes probably have a leader.
  return unreachableVoters.length === 0
    ? "no leader: an election is in progress"
    : `no leader: ${missing}. If the leader is there, the network between the two is broken`;
}

function behindReason({ appliedIndex, commitIndex }: NodeCondition): string {
  // Until a snapshot has arrived, an empty node knows of no committed entry.
  if (commitIndex === 0) {
    return "the node is catching up: it waits for the leader's data";
  }
  if (appliedIndex >= commitIndex) {
    return "the leader doesn't respond to reads in time";
  }
  const percent = Math.floor(100 * appliedIndex / commitIndex);
  return `the node is catching up: ${percent} % of the log is applied`;
}

/**
 * Decides whether a node is ready: it could serve a linearizable read now, accepts writes and isn't
 * far behind. To find out, it regularly makes such a read. Health checks, metrics and `dkv status`
 * all report the same result, because an operator may wait for any of them before stopping the next
 * node.
 *
 * For that reason, a node first becomes ready when all its replicas vote. From then on, only
 * `default` counts: trouble in one database must not take all nodes out of a load balancer.
 *
 * @module
 */

import type { NodeHost } from "./host.ts";
import { nodeOf } from "../base/config.ts";
import { DkvError } from "../base/errors.ts";
import { nodeOfMember } from "./peer/identity.ts";
import { votersAmong } from "./group/join.ts";
import type { Readiness } from "../base/readiness.ts";
import type { StateVerdict } from "./group/state_check.ts";
import { listed } from "../base/text.ts";
import { isJoint } from "../replicate/members.ts";

/**
 * A successful read counts for at least this time, and for several election timeouts: a node must
 * not become unready whenever the leader changes.
 */
const READ_VALID_MS_MIN = 2000;
const ELECTIONS = 4;
const LOG_AFTER_MS = 2000;
/**
 * A ready node makes this many reads while one read counts. A node that isn't ready tries all the
 * time.
 */
const READS = 4;

const OTHER_DATA =
  "the node has other data than the majority, and serves no reads. Stop it, move its data directory " +
  "aside, which may have writes that the others lack, and start it again: it copies their data";
const UNDECIDED =
  "the nodes have different data, and no majority has the same. Keep all data directories, and start " +
  "the nodes that are down. If all are running, see docs/operations.md";

export class NodeHealth {
  readonly #host: NodeHost;
  /**
   * What keeps the node out of its cluster, such as the loss of a majority; null if nothing does.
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
  /** The databases and shards whose replicas the node has waited for since its start; or null. */
  #awaited: string | null = "default";
  /**
   * A fault of a database that leaves the node ready. Finding it visits all groups, so only reads
   * do that.
   */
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

  constructor(host: NodeHost) {
    this.#host = host;
    this.#progressMs = this.#nowMs;
    const { electionTicksMin, tickMs } = host.settings;
    const electionMs = ELECTIONS * electionTicksMin * tickMs;
    this.#readValidMs = Math.max(READ_VALID_MS_MIN, electionMs);
  }

  /** Whether the node is ready at this moment. */
  get readiness(): Readiness {
    const reason = this.#unreadyReason();
    if (reason !== "") return { isReady: false, reason };
    const { core, store, stateCheck } = this.#host.group;
    // The node stays ready: perhaps only one other node disagrees, and is itself wrong or hostile.
    // That node must not be able to take this node down.
    if (stateCheck.verdict === "undecided") {
      return { isReady: true, reason: UNDECIDED };
    }
    // A lagging follower may not know that a restore has finished, so it waits for a read to
    // confirm it.
    const isRestoring = core.role === "leader" || this.#wasRestoring;
    const restore = isRestoring && restoreWarning(store.restoring);
    const warnings = [this.#warning, restore].filter(Boolean);
    return { isReady: true, reason: warnings.join("; ") };
  }

  /** Empty if the node is ready. */
  #unreadyReason(): string {
    const { group: { stateCheck }, writeRefusal } = this.#host;
    if (this.#isStopping) return "the node is stopping";
    if (this.obstacle !== null) return this.obstacle;
    if (stateCheck.verdict === "minority") return OTHER_DATA;
    if (stateCheck.isDiverged) return UNDECIDED;
    // During an election, reads only take longer, so the node stays ready.
    if (this.isCutOff) return this.conflict ?? this.#cutOffReason();
    if (!this.#isComplete && this.#awaitsVote || !this.#isMember) {
      return "the node has the data, and becomes a voter within seconds";
    }
    if (this.#nowMs - this.#progressMs > this.#readValidMs) {
      return "writes are not committed: too few nodes acknowledge them";
    }
    if (writeRefusal !== null) return writeRefusal;
    if (this.#awaited === null) return "";
    return `the node is still opening or copying ${this.#awaited}. Stop no other node yet`;
  }

  /** Why reads don't succeed. */
  #cutOffReason(): string {
    const { group, peers, addresses, options: { config } } = this.#host;
    const { core, member, configuration: { voters } } = group;
    const others = voters.filter((id) => id !== member).map(nodeOfMember);
    const unreachable = others.filter((id) => !peers.isResponsive(id));
    const withAddress = (id: string) =>
      addresses.of(id) === undefined ? id : `${id} at ${addresses.of(id)}`;
    const refusal = unreachable.map((id) => peers.refusalOf(id)).find(Boolean);
    const missing = refusal ??
      `cannot reach ${listed(unreachable.map(withAddress))}`;
    if (2 * unreachable.length >= voters.length) {
      return `no majority: ${missing}`;
    }
    if (core.leader !== null) {
      return behindReason(group.store.state.appliedIndex, core.commit);
    }
    const silent = others.filter((id) =>
      peers.isResponsive(id) && !peers.isReachedBy(id)
    );
    if (silent.length > 0) {
      const { address } = nodeOf(config, nodeOfMember(member));
      const subject = listed(silent) + (silent.length === 1 ? " has" : " have");
      return `no leader: ${subject} not connected to this node at ${address}. Compare this address with the ` +
        "configuration files of the other nodes";
    }
    if (!this.#isMember) {
      return "the cluster has not accepted this node yet. If it was removed or is new, add it with: dkv member add";
    }
    // An election would have ended by now. So the other nodes probably have a leader.
    return unreachable.length === 0
      ? "no leader: an election is in progress"
      : `no leader: ${missing}. If the leader is there, the network between the two is broken`;
  }

  /** True if the node is a member in the last configuration that it has applied. */
  get #isMember(): boolean {
    const { member, configuration: { voters, learners } } = this.#host.group;
    return voters.includes(member) || learners.includes(member);
  }

  /** True if no linearizable read has succeeded for longer than an election takes. */
  get isCutOff(): boolean {
    return this.#readAgeMs > this.#readValidMs;
  }

  /** Call on each tick of the node. */
  tick(): void {
    const { core, pending } = this.#host.group;
    if (pending.proposals === 0 || core.commit !== this.#commit) {
      this.#progressMs = this.#nowMs;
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
    const { group: { member, configuration, isVoting }, peers } = this.#host;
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
    const { group, redundancy, replicas } = this.#host;
    this.#warning = this.#findWarning();
    this.#wasRestoring = group.store.restoring.length > 0;
    if (this.#isComplete) return;
    const { opening = [] } = replicas.unavailable;
    // Only an operator repairs wrong data, and needs the warning to do so.
    const groups = [...new Set([...opening, ...redundancy.awaitedGroups()])]
      .filter((id) => !replicas.get(id)?.group.stateCheck.isDiverged);
    this.#awaited = groups.length === 0 ? null : redundancy.namesOf(groups);
    this.#isComplete = groups.length === 0 && !this.#awaitsVote;
  }

  #findWarning(): string {
    const { redundancy, replicas } = this.#host;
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
    const { damaged = [] } = replicas.unavailable;
    return [
      weakest !== null && weakest.spareReplicas < 0 &&
      `no majority for ${weakest.name}`,
      damaged.length > 0 &&
      `the replica of ${redundancy.namesOf(damaged)} is damaged`,
    ].filter(Boolean).join("; ");
  }

  get #nowMs(): number {
    return this.#host.environment.clock.nowMs();
  }

  get #readAgeMs(): number {
    return this.#nowMs - this.#readMs;
  }

  #report(): void {
    const { readiness } = this;
    const wasReady = this.#last.isReady;
    this.#last = readiness;
    if (readiness.isReady !== wasReady) {
      this.#host.options.onReady(readiness.isReady);
    }
    this.#log(readiness);
  }

  /** Logs changes, but not what every start goes through within a second or two. */
  #log({ isReady, reason }: Readiness): void {
    const state = isReady ? "ready" : "not ready";
    const text = reason === "" ? state : `${state}: ${reason}`;
    const nowMs = this.#nowMs;
    if (!isSameText(text, this.#text)) this.#textMs = nowMs;
    this.#text = text;
    const isLasting = isReady || nowMs - this.#textMs >= LOG_AFTER_MS;
    if (!isLasting || isSameText(text, this.#logged)) return;
    this.#logged = text;
    this.#host.options.logger.info(text);
  }

  #read(): void {
    const beganMs = this.#nowMs;
    try {
      this.#host.group.read(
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

/**
 * Names the databases that a restore still hides; returns "" if there are none. The node stays
 * ready, so that a load balancer still sends `dkv restore` to it.
 */
function restoreWarning([first, ...others]: readonly string[]): string {
  if (first === undefined) return "";
  const names = others.length === 0
    ? `${first} is`
    : `${first} and ${others.length} more are`;
  return `${names} unavailable until dkv restore has finished. If it was interrupted, repeat or cancel it`;
}

function behindReason(appliedIndex: number, commitIndex: number): string {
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

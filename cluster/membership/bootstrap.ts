/**
 * Finds out how this node starts, by asking the other nodes what they know about the cluster. For
 * as long as the node runs, it also answers the same question for other nodes that start.
 *
 * Each question and each answer has the sender's hello (`hello.ts`). The member id in a hello is
 * empty if the sender has no data. `start_decision.ts` decides from the latest answer of each node.
 *
 * @module
 */

import type { Clock } from "../../base/time/clock.ts";
import type { Config } from "../../base/config.ts";
import { DkvError } from "../../base/errors.ts";
import {
  CLUSTER_VERSION_MIN,
  CLUSTER_VERSION_SERVED,
  OLD_CLUSTER_ADVICE,
} from "../../base/version.ts";
import { clusterVersionsOf } from "../peer/frame.ts";
import type { Hello, Report } from "../../proto/generated/peer.ts";
import { withDigest } from "../peer/handshake.ts";
import {
  digestOf,
  type Identity,
  type KnownMembers,
  nodeOfMember,
} from "../peer/identity.ts";
import type { Ask, Question } from "../peer/questions.ts";
import { MEMBERS_MAX, membersOf } from "../../replicate/members.ts";
import type { Configuration, Index } from "../../replicate/message.ts";
import type { ReadCallback } from "../group/pending_reads.ts";
import { type HelloData, helloOf } from "./hello.ts";
import {
  type Answer,
  decideStart,
  hasData,
  initialClusterVersion,
  lostMajority,
  type StartDecision,
} from "./start_decision.ts";

/**
 * How long another node has to answer. A node that has waited for a long time allows more, because
 * the others may be busy.
 */
const ANSWER_MS_MIN = 1000;
const ANSWER_MS_MAX = 8000;
/** The share of its waiting time so far that a node adds to the time for an answer. */
const PATIENCE = 0.25;
/**
 * A node logs why it waits only after this time. The nodes of a cluster rarely start at the same
 * moment, so a short wait is normal.
 */
const QUIET_MS = 2000;
/**
 * The pause between two rounds of questions. It ends early if another node starts and asks this
 * node, because the answers have then changed.
 */
const RETRY_MS = 500;
/**
 * A node that has answered "no data" is asked again only after this time, multiplied by the number
 * of other nodes. Otherwise, while a large cluster starts, the questions per second would grow with
 * the square of its size.
 */
const REFRESH_MS_PER_NODE = 500;

/** What a node with data knows about its cluster at one moment, and what it can find out. */
export interface MemberData extends HelloData {
  /** The newest applied configuration of `default`, and the index of its log entry. */
  readonly configuration: Configuration;
  readonly configurationIndex: Index;
  readonly hasLeader: boolean;
  /** The address of every other node, by node id. */
  addresses(): ReadonlyMap<string, string>;
  /** Makes a linearizable read of `default`. Throws if the node is overloaded or stopping. */
  read(done: ReadCallback, timeoutMs: number): void;
  /** Why a node must not start over with an empty data directory; empty if it may. */
  refusalToReplace(nodeId: string): string;
}

export interface BootstrapOptions {
  readonly config: Config;
  readonly identity: () => Identity;
  /**
   * Nodes that are down, and that the operator has declared to have no data. A new cluster starts
   * without them.
   */
  readonly absent: readonly string[];
  readonly known: KnownMembers;
  /** Returns null while the data directory is empty. */
  readonly data: () => MemberData | null;
  readonly clock: Clock;
  readonly ask: Ask;
  /**
   * Called when this node, without data, learns that another node has data. The callback saves that
   * as `hasSeenData`, so that this node never bootstraps a second cluster, even after a restart.
   */
  readonly onData: () => void;
  /** Called whenever the node has to wait for others. */
  readonly onWaiting: (reason: string) => void;
  /** Logs why the node waits. Called once for each new reason, and not in the first seconds. */
  readonly log: (reason: string) => void;
}

/** How the node starts, once it needn't wait any longer. */
export type FinalDecision = Exclude<StartDecision, { type: "wait" | "stop" }>;

interface Outcome {
  resolve(decision: FinalDecision | null): void;
  reject(error: unknown): void;
}

export class Bootstrap {
  readonly #options: BootstrapOptions;
  /**
   * The last hello of each node that has asked this node. A hello is only stored once the node at
   * the sender's address has confirmed it.
   */
  readonly #seen = new Map<string, Hello>();
  /** Nodes whose hello has changed since this node last asked them. The next round asks them. */
  readonly #news = new Set<string>();
  /** The callbacks that wait for each node to confirm its hello. */
  readonly #checks = new Map<string, Question["respond"][]>();
  readonly #answers = new Map<string, Answer>();
  /** The addresses of the members that have dialed this empty node, and have answered there. */
  readonly #dialers = new Map<string, string>();
  /** The dialers whose answer is outstanding. */
  readonly #uncheckedDialers = new Set<string>();
  /**
   * The highest position of this node's journal that another node has reported while it confirmed
   * its hello. A node that starts during a round of questions has no answer in that round, and may
   * be the only one to know that this node's directory is an older copy.
   */
  #confirmedPosition = 0;
  #startMs = 0;
  #refreshMs = 0;
  #isStopped = false;
  #reason = "";
  /** Ends the pause before the next question. */
  #askAgain = () => {};

  constructor(options: BootstrapOptions) {
    this.#options = options;
  }

  /**
   * Asks the other nodes until it is clear how this node starts. `resolve` gets null if it was
   * stopped before, and `reject` a {@linkcode DkvError} if the node can't start with its data
   * directory.
   */
  decide(outcome: Outcome): void {
    this.#startMs = this.#options.clock.nowMs();
    this.#askAll(outcome);
  }

  /**
   * Runs one _round_: it sends a question to the other nodes, and decides when each question has an
   * answer or has failed. A node that has recently answered "no data" may be left out.
   */
  #askAll(outcome: Outcome): void {
    const addresses = this.#addresses();
    const nowMs = this.#options.clock.nowMs();
    const isRefresh = nowMs >= this.#refreshMs;
    const timeoutMs = Math.min(
      ANSWER_MS_MIN + PATIENCE * (nowMs - this.#startMs),
      ANSWER_MS_MAX,
    );
    if (isRefresh) {
      this.#refreshMs = nowMs + REFRESH_MS_PER_NODE * addresses.size;
    }
    const due = [...addresses].filter(([nodeId]) =>
      this.#news.has(nodeId) || isRefresh || !isEmpty(this.#answers.get(nodeId))
    );
    this.#news.clear();
    let open = due.length;
    for (const [nodeId, address] of due) {
      const respond = (response: Report | DkvError) => {
        this.#answers.set(nodeId, answerOf(response, { nodeId, address }));
        if (--open === 0) this.#conclude(addresses, outcome);
      };
      const hello = this.#hello();
      this.#options.ask({ nodeId, address }, { hello, timeoutMs, respond });
    }
    if (due.length === 0) this.#conclude(addresses, outcome);
  }

  #conclude(asked: ReadonlyMap<string, string>, outcome: Outcome): void {
    if (this.#isStopped) return outcome.resolve(null);
    try {
      const decision = this.#decide(asked);
      if (decision.type === "stop") outcome.reject(decision.error);
      else if (decision.type === "wait") this.#wait(decision.reason, outcome);
      else outcome.resolve(decision);
    } catch (error) {
      outcome.reject(error);
    }
  }

  /**
   * Reports why the node must wait, and starts the next round of questions after a pause. _News_
   * ends the pause early: a node has a new hello, or is a new dialer.
   */
  #wait(reason: string, outcome: Outcome): void {
    const { clock, identity, log, onData, onWaiting } = this.#options;
    if (!identity().hasSeenData && hasData(this.#answers)) onData();
    onWaiting(reason);
    if (clock.nowMs() - this.#startMs >= QUIET_MS && reason !== this.#reason) {
      this.#reason = reason;
      log(reason);
    }
    const cancel = clock.after(RETRY_MS, () => this.#askAgain());
    this.#askAgain = () => {
      cancel();
      this.#askAgain = () => {};
      if (this.#isStopped) outcome.resolve(null);
      else this.#askAll(outcome);
    };
    if (this.#news.size > 0) this.#askAgain();
  }

  /** The cluster version for an empty data directory, once the node has decided how to start. */
  get clusterVersion(): number {
    return initialClusterVersion(this.#answers);
  }

  /**
   * Says so if too many voters have lost their data for the cluster to elect a leader again, which
   * only an operator can solve. Otherwise returns null.
   */
  problem(): string | null {
    const data = this.#options.data();
    if (data === null || data.hasLeader) return null;
    const { founders } = this.#options.known;
    // These nodes have lost their data. An initial member that still has its first data directory
    // doesn't count: it is only empty because it hasn't heard of the new cluster yet.
    const empty = [...this.#seen.values()]
      .filter(({ memberId, nodeId, incarnation }) =>
        memberId === "" && founders.get(nodeId) !== incarnation
      )
      .map(({ nodeId }) => nodeId);
    return lostMajority(data.configuration.voters, empty);
  }

  /**
   * Tells the other nodes that this node has become a member. Nodes that wait for a new cluster
   * then ask again at once, instead of after their pause.
   */
  announce(): void {
    for (const [nodeId, address] of this.#addresses()) {
      this.#options.ask(
        { nodeId, address },
        { hello: this.#hello(), timeoutMs: ANSWER_MS_MIN, respond: () => {} },
      );
    }
  }

  stop(): void {
    this.#isStopped = true;
    this.#askAgain();
  }

  #decide(asked: ReadonlyMap<string, string>): StartDecision {
    const { absent } = this.#options;
    const identity = this.#options.identity();
    const data = this.#options.data();
    const self = {
      ...identity,
      // The answers and `#seen` have only hashed incarnations, so a raw one would never match.
      incarnation: digestOf(identity.incarnation),
      absent,
      seen: new Map(
        [...this.#seen].map(([nodeId, hello]) => [nodeId, hello.incarnation]),
      ),
      confirmedPosition: this.#confirmedPosition,
      member: data === null || identity.memberId === null ? null : {
        memberId: identity.memberId,
        position: data.position,
        members: membersOf(data.configuration),
        configurationIndex: data.configurationIndex,
      },
    };
    return decideStart(self, { asked, answers: this.#answers });
  }

  /**
   * The addresses of the nodes to ask, by node id. A node without data knows only the nodes in its
   * configuration file, and the members that have dialed it.
   */
  #addresses(): ReadonlyMap<string, string> {
    const { config, identity, data } = this.#options;
    const { nodeId } = identity();
    return data()?.addresses() ?? new Map([
      ...config.nodes.filter(({ id }) => id !== nodeId)
        .map(({ id, address }) => [id, address] as const),
      ...this.#dialers,
    ]);
  }

  /**
   * Call when a _dialer_, another node, opens a connection to this node while it waits. Without its
   * data, this node would otherwise wait for ever if the cluster has removed or moved the nodes of
   * its configuration file. The hello may be false, so the dialer counts only if the node at the
   * address in the hello reports this node as a member.
   */
  dialedBy({ nodeId, address }: Hello): void {
    const { ask, data, identity } = this.#options;
    const unchecked = this.#uncheckedDialers;
    const hasReport = typeof this.#answers.get(nodeId) === "object";
    if (data() !== null || hasReport || unchecked.has(nodeId)) return;
    if (this.#dialers.size + unchecked.size >= MEMBERS_MAX) return;
    unchecked.add(nodeId);
    ask(
      { nodeId, address },
      {
        hello: { ...this.#hello(), nodeId: "" },
        timeoutMs: ANSWER_MS_MAX,
        respond: (response) => {
          unchecked.delete(nodeId);
          const answer = answerOf(response, { nodeId, address });
          if (typeof answer === "string" || answer.memberId === "") return;
          if (!answer.members.map(nodeOfMember).includes(identity().nodeId)) {
            return;
          }
          this.#dialers.set(nodeId, address);
          this.#news.add(nodeId);
          this.#askAgain();
        },
      },
    );
  }

  /**
   * Remembers the hello of a node that asks. Anyone who reaches this port can send one. So this
   * node first asks at the node's address whether the hello is genuine. If it isn't, or if the node
   * doesn't respond, `done` gets an error.
   */
  #remember(
    { hello, timeoutMs }: Question,
    done: (error?: DkvError) => void,
  ): void {
    const { nodeId, incarnation, memberId } = hello;
    const isSame = (other: Hello | undefined) =>
      other?.nodeId === nodeId && other.memberId === memberId &&
      other.incarnation === incarnation;
    if (isSame(this.#seen.get(nodeId))) return done();
    const address = this.#addresses().get(nodeId) ?? "";
    // Concurrent questions from one node share one check.
    const waiting = this.#checks.getOrInsert(nodeId, []);
    waiting.push((response) => {
      if (response instanceof DkvError) {
        const text =
          `it cannot reach ${nodeId} at ${address}: ${response.message}`;
        return done(new DkvError(response.code, text));
      }
      if (!isSame(response.hello)) {
        const text =
          `the node at ${address}, the address of ${nodeId}, is another one`;
        return done(new DkvError("IDENTITY_MISMATCH", text));
      }
      this.#seen.set(nodeId, hello);
      this.#confirmedPosition = Math.max(
        this.#confirmedPosition,
        response.position,
      );
      this.#news.add(nodeId);
      done();
      this.#askAgain();
    });
    if (waiting.length > 1) return;
    this.#options.ask(
      { nodeId, address },
      {
        // The hello has no node id. Otherwise, the other node would check this question in turn,
        // and the checks would never end.
        hello: { ...this.#hello(), nodeId: "" },
        timeoutMs,
        respond: (response) => {
          this.#checks.delete(nodeId);
          for (const check of waiting) check(response);
        },
      },
    );
  }

  #hello(): Hello {
    const { config, data, identity } = this.#options;
    return helloOf(data(), { config, identity: identity() });
  }

  /**
   * Answers the question of another node. A node without data first waits for the check of the
   * hello (`#remember`); a node with data answers meanwhile.
   */
  answer({ hello, timeoutMs: leftMs, respond }: Question): void {
    const { config, identity, data } = this.#options;
    // Leave half of the time for the response.
    const timeoutMs = Math.max(1, Math.min(leftMs, ANSWER_MS_MAX) / 2);
    // A program that knows a raw incarnation can pose as its node. So this node stores and reports
    // only SHA-256 hashes of incarnations, and hashes the asking node's incarnation to compare it.
    const question = { hello: withDigest(hello), timeoutMs, respond };
    const { nodeId, clusterName } = hello;
    if (clusterName !== config.cluster) {
      const text = `it belongs to the cluster ${config.cluster}`;
      return respond(new DkvError("IDENTITY_MISMATCH", text));
    }
    if (nodeId === identity().nodeId) {
      const text = `it also has the id ${nodeId}, or its address is wrong`;
      return respond(new DkvError("IDENTITY_MISMATCH", text));
    }
    const report = () => this.#report(question);
    // The hello of a node without an address, such as a removed node, can't be checked.
    if (!this.#addresses().has(nodeId)) report();
    else if (data() === null) {
      // The asking node may bootstrap a cluster because this node answers "no data". So this node
      // records the asking node's data directory first. It can then ignore a late "no data" from an
      // earlier directory of that node, and doesn't bootstrap a second cluster because of it.
      this.#remember(question, (error) => error ? respond(error) : report());
    } else {
      // This answer needn't wait for the check. The check fails if the asking node has moved to
      // another address, and such a node must still get an answer.
      this.#remember(question, () => {});
      report();
    }
  }

  /** Responds with what this node knows about the cluster, and whether the asking node can join. */
  #report({ hello: asking, timeoutMs, respond }: Question): void {
    const { known } = this.#options;
    const { nodeId, incarnation } = asking;
    const data = this.#options.data();
    // `answer` has hashed `incarnation`. `known.founders` and `known.positionOf` use hashes, too.
    const isInitialMember = known.founders.get(nodeId) === incarnation;
    const members = data === null
      ? [...known.founders.keys()]
      : membersOf(data.configuration);
    // Only an empty node that wants to join needs to know whether there is a leader. An initial
    // member doesn't join: it only needs the list of initial members. It must not wait for a
    // leader, because the cluster may need its vote to elect one.
    const mayJoin = nodeId !== "" && asking.memberId === "" &&
      !(isInitialMember && members.includes(nodeId));
    const finish = (isLed: boolean) => {
      // The configuration may have changed during the read.
      const now = this.#options.data();
      // The leader checks this again when it changes the members. But only this response tells the
      // asking node why it can't join.
      const joinRefusal = isLed ? now!.refusalToReplace(nodeId) : "";
      respond({
        // Anyone may ask, so the cluster id stays blank. A node without a leader may let an unknown
        // node connect if that node has the cluster id (`peer_addresses.ts`).
        hello: { ...withDigest(this.#hello()), clusterId: "" },
        // Only a founder needs this list, to start as a member (`start_decision.ts`).
        founders: Array.from(
          isInitialMember ? known.founders : [],
          ([nodeId, incarnation]) => ({ nodeId, incarnation }),
        ),
        members,
        learners: now?.configuration.learners ?? [],
        configurationIndex: now?.configurationIndex ?? 0,
        hasLeader: isLed && joinRefusal === "",
        joinRefusal,
        position: known.positionOf(incarnation),
      });
    };
    if (data === null || !mayJoin) return finish(false);
    try {
      // This node may still believe in a leader that has just lost its majority. A linearizable
      // read succeeds only if a majority confirms the leader.
      data.read((error) => finish(error === null), timeoutMs);
    } catch {
      finish(false); // The node is overloaded or stopping.
    }
  }
}

/** True if the node has responded that it has no data. */
function isEmpty(answer: Answer | undefined): boolean {
  return typeof answer === "object" && answer.memberId === "";
}

/** Converts a response for {@linkcode decideStart}. An unusable response becomes the reason why. */
function answerOf(
  response: Report | DkvError,
  { nodeId, address }: { nodeId: string; address: string },
): Answer {
  if (response instanceof DkvError) return response.message;
  const { hello, ...report } = response;
  if (hello.nodeId !== nodeId) {
    return `${address} is the address of ${hello.nodeId}`;
  }
  const { fingerprint, memberId, incarnation } = hello;
  const { current, max } = clusterVersionsOf(hello);
  if (max < CLUSTER_VERSION_SERVED) {
    const advice = max < CLUSTER_VERSION_MIN
      ? OLD_CLUSTER_ADVICE
      : "Upgrade it first";
    return `it runs dkv ${hello.softwareVersion}, which is too old. ${advice}`;
  }
  // A node without data uses no cluster version yet, so its highest supported version counts.
  const clusterVersion = memberId === "" ? max : current;
  return {
    ...report,
    founders: new Map(
      report.founders.map((founder) => [founder.nodeId, founder.incarnation]),
    ),
    nodeId,
    incarnation,
    fingerprint,
    memberId,
    clusterVersion,
  };
}

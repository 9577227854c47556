/**
 * Finds out how this node starts: asks the other nodes, and answers them.
 * {@linkcode decideStart} decides.
 *
 * @module
 */

import type { Clock } from "../base/clock.ts";
import type { Config } from "../base/config.ts";
import { DkvError } from "../base/errors.ts";
import { CLUSTER_VERSION_MIN, RESTORE_ADVICE } from "../base/version.ts";
import { clusterVersionsOf } from "./peer/frame.ts";
import type { Hello, Report } from "../proto/generated/peer.ts";
import { withDigest } from "./peer/handshake.ts";
import { digestOf, type Identity, type KnownMembers } from "./peer/identity.ts";
import type { Ask, Question } from "./peer/questions.ts";
import { membersOf } from "../replicate/members.ts";
import type { Configuration, Index } from "../replicate/message.ts";
import type { ReadCallback } from "./group/pending_reads.ts";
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
/** Reasons to wait are logged after this time: the nodes of a cluster rarely start at once. */
const QUIET_MS = 2000;
/** How often the others are asked. A node asks again at once when another one has news. */
const RETRY_MS = 500;
/**
 * How often nodes without data are asked again, for each node in the file. So the number of
 * questions per second grows with the number of nodes, not with its square.
 */
const REFRESH_MS_PER_NODE = 500;

/** What a node with data knows about its cluster at one moment, and what it can find out. */
export interface MemberData extends HelloData {
  /** The newest configuration of `default` that the node has applied, and the index of its entry. */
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
  /** Nodes that the operator has declared to be without data. */
  readonly absent: readonly string[];
  readonly known: KnownMembers;
  /** Returns null while the data directory is empty. */
  readonly data: () => MemberData | null;
  readonly clock: Clock;
  readonly ask: Ask;
  /** Called when a node without data learns that another one has data. */
  readonly onData: () => void;
  /** Called whenever the node has to wait for others. */
  readonly onWaiting: (reason: string) => void;
  /** Called with each new reason, unless the node waits only shortly. */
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
  /** The last hello of each node that has asked this node, and has confirmed the hello. */
  readonly #seen = new Map<string, Hello>();
  /** Nodes whose hello has changed since they were asked. */
  readonly #news = new Set<string>();
  /** The callbacks that wait for each node to confirm its hello. */
  readonly #checks = new Map<string, Question["respond"][]>();
  readonly #answers = new Map<string, Answer>();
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

  /** Describes a problem that only an operator can solve; null if there is none. */
  problem(): string | null {
    const data = this.#options.data();
    if (data === null || data.hasLeader) return null;
    const { founders } = this.#options.known;
    // An initial member that doesn't know yet that the cluster is bootstrapped has lost nothing.
    const empty = [...this.#seen.values()]
      .filter(({ memberId, nodeId, incarnation }) =>
        memberId === "" && founders.get(nodeId) !== incarnation
      )
      .map(({ nodeId }) => nodeId);
    return lostMajority(data.configuration.voters, empty);
  }

  /**
   * Tells the other nodes that this node has bootstrapped the cluster, so that they needn't wait.
   */
  announce(): void {
    for (const [nodeId, address] of this.#addresses()) {
      this.#options.ask({ nodeId, address }, {
        hello: this.#hello(),
        timeoutMs: ANSWER_MS_MIN,
        respond: () => {},
      });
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
      incarnation: digestOf(identity.incarnation),
      absent,
      seen: new Map(
        [...this.#seen].map(([nodeId, hello]) => [nodeId, hello.incarnation]),
      ),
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
   * The addresses of the other members. If this node has no data: of the other nodes in the
   * configuration file.
   */
  #addresses(): ReadonlyMap<string, string> {
    const { config, identity, data } = this.#options;
    const { nodeId } = identity();
    return data()?.addresses() ?? new Map(
      config.nodes.filter(({ id }) => id !== nodeId)
        .map(({ id, address }) => [id, address]),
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
      this.#news.add(nodeId);
      done();
      this.#askAgain();
    });
    if (waiting.length > 1) return;
    this.#options.ask({ nodeId, address }, {
      hello: { ...this.#hello(), nodeId: "" },
      timeoutMs,
      respond: (response) => {
        this.#checks.delete(nodeId);
        for (const check of waiting) check(response);
      },
    });
  }

  #hello(): Hello {
    const { config, data, identity } = this.#options;
    return helloOf(data(), { config, identity: identity() });
  }

  /** Answers the question of another node. */
  answer({ hello, timeoutMs: leftMs, respond }: Question): void {
    const { config, identity, data } = this.#options;
    // Leave half of the time for the response.
    const timeoutMs = Math.max(1, Math.min(leftMs, ANSWER_MS_MAX) / 2);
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
    if (!config.nodes.some(({ id }) => id === nodeId)) report();
    else if (data() === null) {
      // Record the asking node before we answer "no data", because it may bootstrap a cluster on
      // that answer.
      this.#remember(question, (error) => error ? respond(error) : report());
    } else {
      this.#remember(question, () => {}); // The node may have moved.
      report();
    }
  }

  #report({ hello: asking, timeoutMs, respond }: Question): void {
    const { known } = this.#options;
    const { nodeId, incarnation } = asking;
    const data = this.#options.data();
    const isInitialMember = known.founders.get(nodeId) === incarnation;
    const members = data === null
      ? [...known.founders.keys()]
      : membersOf(data.configuration);
    // An initial member doesn't join: it only needs the list of initial members. It must not wait
    // for a leader, because without it there may be none.
    const mayJoin = nodeId !== "" && asking.memberId === "" &&
      !(isInitialMember && members.includes(nodeId));
    const finish = (isLed: boolean) => {
      // The configuration may have changed during the read.
      const now = this.#options.data();
      // The leader checks this again when it changes the members. But only this response tells the
      // asking node why it can't join.
      const joinRefusal = isLed ? now!.refusalToReplace(nodeId) : "";
      respond({
        hello: { ...withDigest(this.#hello()), clusterId: "" },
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
      // A majority must confirm the leader, which may just have lost it.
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
  if (max < CLUSTER_VERSION_MIN) {
    return `it runs dkv ${hello.softwareVersion}, which is too old. ${RESTORE_ADVICE}`;
  }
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

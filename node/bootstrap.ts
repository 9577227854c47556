/**
 * Finds out how this node starts: asks the other nodes, and answers them.
 * {@linkcode decideStart} decides.
 *
 * @module
 */

import type { Buffer } from "node:buffer";
import type * as grpc from "@grpc/grpc-js";
import { toBuffer } from "../base/bytes.ts";
import { type Config, nodeOf } from "../base/config.ts";
import { DkvError } from "../base/errors.ts";
import {
  decodeHello,
  decodeReport,
  encodeHello,
  encodeReport,
  type Hello,
  PROTOCOL_VERSION,
  type Report,
} from "../peer/frame.ts";
import { withDigest } from "../peer/handshake.ts";
import {
  digestOf,
  type Identity,
  type KnownMembers,
} from "../peer/identity.ts";
import {
  ask,
  certificateRefusal,
  PEER_LIMITS,
  PEER_SERVICE,
  statusOfError,
  toDkvError,
} from "../peer/rpc.ts";
import { membersOf } from "../replicate/members.ts";
import type { PeerCredentials } from "../tls/peer_credentials.ts";
import type { Group } from "../group/group.ts";
import type { NodeHost } from "./host.ts";
import {
  type Answer,
  decideStart,
  hasData,
  lostMajority,
  type StartDecision,
} from "./start_decision.ts";

/**
 * How long another node has to answer. A node that has waited for long is more patient, because the
 * others may be busy.
 */
const ANSWER_MS_MIN = 1000;
const ANSWER_MS_MAX = 8000;
/** The share of its waiting time that a node adds. */
const PATIENCE = 0.25;
/** Reasons to wait are logged after this time: the nodes of a cluster rarely start at once. */
const QUIET_MS = 2000;
/** How often the others are asked. A node asks again at once when another one has news. */
const RETRY_MS = 500;
/**
 * How often nodes without data are asked again, for each node in the file. So the number of questions
 * per second grows with the number of nodes, not with its square.
 */
const REFRESH_MS_PER_NODE = 500;

export interface BootstrapOptions {
  readonly config: Config;
  readonly identity: () => Identity;
  /** Nodes that the operator has declared to be without data. */
  readonly absent: readonly string[];
  readonly known: KnownMembers;
  /** The version of dkv. */
  readonly version: string;
  /** Null while the data directory is empty. */
  readonly member: () => NodeHost | null;
  readonly credentials: PeerCredentials;
  /** Called when a node without data learns that another one has data. */
  readonly onData: () => void;
  /** Called whenever the node has to wait for others. */
  readonly onWaiting: (reason: string) => void;
  /** Called with each new reason, unless the node waits only shortly. */
  readonly log: (reason: string) => void;
}

/** How the node starts, once it needn't wait any longer. */
export type FinalDecision = Exclude<StartDecision, { type: "wait" | "stop" }>;

export class Bootstrap {
  readonly #options: BootstrapOptions;
  /** The last hello of each node that has asked this one, and has confirmed it. */
  readonly #seen = new Map<string, Hello>();
  /** Nodes whose hello has changed since they were asked. */
  readonly #news = new Set<string>();
  /** Questions to other nodes for their current hello. */
  readonly #checks = new Map<string, Promise<Hello>>();
  #isStopped = false;
  #reason = "";
  /** Ends the pause before the next question. */
  #askAgain = () => {};

  constructor(options: BootstrapOptions) {
    this.#options = options;
  }

  /** Adds the method with which other nodes ask this one. */
  addTo(server: Pick<grpc.Server, "addService">): void {
    const { Ask } = PEER_SERVICE;
    server.addService({ Ask }, {
      Ask: (
        call: grpc.ServerUnaryCall<Buffer, Buffer>,
        respond: grpc.sendUnaryData<Buffer>,
      ) => {
        this.#answer(call).then(
          (report) => respond(null, toBuffer(encodeReport(report))),
          (error) => respond(statusOfError(toDkvError(error))),
        );
      },
    });
  }

  /**
   * Asks the other nodes until it is clear how this one starts. Null if it was stopped before.
   *
   * @throws {DkvError} if the node can't start with its data directory.
   */
  async decide(): Promise<FinalDecision | null> {
    const answers = new Map<string, Answer>();
    const startMs = performance.now();
    let refreshMs = 0;
    while (true) {
      const addresses = this.#addresses();
      const again = new Promise<void>((resolve) => this.#askAgain = resolve);
      const nowMs = performance.now();
      const isRefresh = nowMs >= refreshMs;
      const timeoutMs = Math.min(
        ANSWER_MS_MIN + PATIENCE * (nowMs - startMs),
        ANSWER_MS_MAX,
      );
      if (isRefresh) refreshMs = nowMs + REFRESH_MS_PER_NODE * addresses.size;
      await Promise.all([...addresses].map(async ([nodeId, address]) => {
        const isNews = this.#news.delete(nodeId);
        if (!isRefresh && !isNews && isEmpty(answers.get(nodeId))) return;
        answers.set(nodeId, await this.#ask(nodeId, address, timeoutMs));
      }));
      if (this.#isStopped) return null;
      const decision = this.#decide(addresses, answers);
      if (decision.type === "stop") throw decision.error;
      if (decision.type !== "wait") return decision;
      const { reason } = decision;
      const { identity, onData, onWaiting } = this.#options;
      if (!identity().hasSeenData && hasData(answers)) onData();
      onWaiting(reason);
      const isLasting = performance.now() - startMs >= QUIET_MS;
      if (isLasting && reason !== this.#reason) {
        this.#reason = reason;
        this.#options.log(reason);
      }
      await this.#pause(again);
    }
  }

  /** Describes a problem that only an operator can solve; null if there is none. */
  problem(): string | null {
    const { disk, group } = this.#options.member() ?? {};
    if (disk === undefined || group?.core.leader !== null) return null;
    const { founders } = this.#options.known;
    // An initial member that hasn't heard yet that the cluster is bootstrapped has lost nothing.
    const empty = [...this.#seen.values()]
      .filter(({ memberId, nodeId, incarnation }) =>
        memberId === "" && founders.get(nodeId) !== incarnation
      )
      .map(({ nodeId }) => nodeId);
    return lostMajority(disk.configuration.configuration.voters, empty);
  }

  /** Tells the other nodes that this one has bootstrapped the cluster, so that they needn't wait. */
  announce(): void {
    for (const [nodeId, address] of this.#addresses()) {
      void this.#ask(nodeId, address);
    }
  }

  stop(): void {
    this.#isStopped = true;
    this.#askAgain();
  }

  async #pause(again: Promise<void>): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(resolve, RETRY_MS);
    await Promise.race([promise, again]);
    clearTimeout(timer);
  }

  #decide(
    asked: ReadonlyMap<string, string>,
    answers: ReadonlyMap<string, Answer>,
  ): StartDecision {
    const { absent, member } = this.#options;
    const identity = this.#options.identity();
    const { disk } = member() ?? {};
    const self = {
      ...identity,
      incarnation: digestOf(identity.incarnation),
      absent,
      seen: new Map(
        [...this.#seen].map(([nodeId, hello]) => [nodeId, hello.incarnation]),
      ),
      member: disk === undefined || identity.memberId === null ? null : {
        memberId: identity.memberId,
        position: member()!.position,
        members: membersOf(disk.configuration.configuration),
        configurationIndex: disk.configuration.index,
      },
    };
    return decideStart(self, { asked, answers });
  }

  /** The other members, or without data, the other nodes in the configuration file. */
  #addresses(): ReadonlyMap<string, string> {
    const { config, identity, member } = this.#options;
    const { nodeId } = identity();
    return member()?.addresses ?? new Map(
      config.nodes.filter(({ id }) => id !== nodeId)
        .map(({ id, address }) => [id, address]),
    );
  }

  async #ask(
    nodeId: string,
    address: string,
    timeoutMs = ANSWER_MS_MIN,
  ): Promise<Answer> {
    try {
      const { hello, ...report } = await this.#request(
        { nodeId, address },
        this.#hello(),
        timeoutMs,
      );
      if (hello.nodeId !== nodeId) {
        return `${address} is the address of ${hello.nodeId}`;
      }
      const { fingerprint, memberId, incarnation } = hello;
      return { ...report, nodeId, incarnation, fingerprint, memberId };
    } catch (error) {
      if (error instanceof DkvError) return error.message;
      throw error;
    }
  }

  async #request(
    { nodeId, address }: { nodeId: string; address: string },
    hello: Hello,
    timeoutMs: number,
  ): Promise<Report> {
    const response = await ask(address, {
      request: toBuffer(encodeHello(hello)),
      timeoutMs,
      limits: PEER_LIMITS,
      credentials: this.#options.credentials.to(nodeId),
    });
    return decodeReport(response);
  }

  /**
   * Remembers the hello of a node that asks. Anyone who reaches this port can send one. So this node
   * first asks at the node's address whether it is right.
   *
   * @throws {DkvError} if it isn't, or if the node doesn't respond.
   */
  async #remember(asking: Hello, timeoutMs: number): Promise<void> {
    const { nodeId, incarnation, memberId } = asking;
    const last = this.#seen.get(nodeId);
    if (last?.incarnation === incarnation && last.memberId === memberId) return;
    const address = this.#addresses().get(nodeId) ?? "";
    const hello = await this.#check({ nodeId, address }, timeoutMs);
    const isSame = hello.nodeId === nodeId && hello.memberId === memberId &&
      hello.incarnation === incarnation;
    if (!isSame) {
      const text =
        `the node at ${address}, the address of ${nodeId}, is another one`;
      throw new DkvError("IDENTITY_MISMATCH", text);
    }
    this.#seen.set(nodeId, asking);
    this.#news.add(nodeId);
    this.#askAgain();
  }

  /** The current hello of another node. Questions at the same time share one response. */
  #check(
    other: { nodeId: string; address: string },
    timeoutMs: number,
  ): Promise<Hello> {
    const { nodeId, address } = other;
    const running = this.#checks.get(nodeId);
    if (running !== undefined) return running;
    const anonymous = { ...this.#hello(), nodeId: "" };
    const check = this.#request(other, anonymous, timeoutMs)
      .then(({ hello }) => hello, (error) => {
        const { code, message } = toDkvError(error);
        const text = `it cannot reach ${nodeId} at ${address}: ${message}`;
        throw new DkvError(code, text);
      })
      .finally(() => this.#checks.delete(nodeId));
    this.#checks.set(nodeId, check);
    return check;
  }

  #hello(): Hello {
    const { config, member, version } = this.#options;
    const identity = this.#options.identity();
    const { address } = nodeOf(config, identity.nodeId);
    return {
      protocolVersion: PROTOCOL_VERSION,
      clusterName: config.cluster,
      fingerprint: identity.fingerprint,
      clusterId: member()?.group.store.state.clusterId ?? "",
      nodeId: identity.nodeId,
      memberId: identity.memberId ?? "",
      incarnation: identity.incarnation,
      softwareVersion: version,
      address,
      position: member()?.position ?? 0,
    };
  }

  async #answer(
    call: grpc.ServerUnaryCall<Buffer, Buffer>,
  ): Promise<Report> {
    const asking = withDigest(decodeHello(call.request));
    // The rest is for the response.
    const leftMs = Number(call.getDeadline()) - Date.now();
    const timeoutMs = Math.max(1, Math.min(leftMs, ANSWER_MS_MAX) / 2);
    const { config, known, member } = this.#options;
    const self = this.#options.identity().nodeId;
    const { nodeId, clusterName, incarnation } = asking;
    if (clusterName !== config.cluster) {
      const text = `it belongs to the cluster ${config.cluster}`;
      throw new DkvError("IDENTITY_MISMATCH", text);
    }
    const refusal = nodeId === "" ? null : certificateRefusal(call, nodeId);
    if (refusal !== null) throw new DkvError("IDENTITY_MISMATCH", refusal);
    if (nodeId === self) {
      const text = `it also has the id ${nodeId}, or its address is wrong`;
      throw new DkvError("IDENTITY_MISMATCH", text);
    }
    if (config.nodes.some(({ id }) => id === nodeId)) {
      const remembered = this.#remember(asking, timeoutMs);
      // The other node may rely on the answer that this one has no data. Then this one must know of it.
      if (member() === null) await remembered;
      else remembered.catch(() => {}); // The node may have moved.
    }
    const { disk, group } = member() ?? {};
    const isInitialMember = known.founders.get(nodeId) === incarnation;
    const members = disk === undefined
      ? [...known.founders.keys()]
      : membersOf(disk.configuration.configuration);
    // An initial member only needs the list of initial members. There is no leader without it, so it must not wait.
    const mayJoin = nodeId !== "" && asking.memberId === "" &&
      !(isInitialMember && members.includes(nodeId));
    const isLed = group !== undefined && mayJoin &&
      await hasMajority(group, timeoutMs);
    // The leader checks again when it changes the members. Here, the node learns the reason.
    const joinRefusal = isLed
      ? member()!.redundancy.refusalToReplace(nodeId)
      : "";
    return {
      hello: { ...withDigest(this.#hello()), clusterId: "" },
      founders: isInitialMember ? known.founders : new Map(),
      members,
      learners: disk?.configuration.configuration.learners ?? [],
      configurationIndex: disk?.configuration.index ?? 0,
      hasLeader: isLed && joinRefusal === "",
      joinRefusal,
      position: known.positionOf(incarnation),
    };
  }
}

/** True if the node has responded that it has no data. */
function isEmpty(answer: Answer | undefined): boolean {
  return typeof answer === "object" && answer.memberId === "";
}

/** True if a majority confirms the leader now, which may just have lost it. */
function hasMajority(group: Group, timeoutMs: number): Promise<boolean> {
  const { promise, resolve } = Promise.withResolvers<boolean>();
  try {
    group.read((error) => resolve(error === null), timeoutMs);
  } catch {
    resolve(false); // The node is overloaded or stopping.
  }
  return promise;
}

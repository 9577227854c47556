/**
 * Watches whether a node is ready. It regularly makes a linearizable read, as a client would, and
 * reports changes.
 *
 * @module
 */

import type { Group } from "../group/group.ts";
import type { Settings } from "../base/config.ts";
import { DkvError } from "../base/errors.ts";
import { nodeOfMember } from "../peer/identity.ts";
import { votersAmong } from "../group/join.ts";
import { type Readiness, readinessOf } from "./readiness.ts";

export interface NodeHealthOptions {
  readonly group: Pick<
    Group,
    | "core"
    | "store"
    | "member"
    | "configuration"
    | "read"
    | "pending"
    | "stateCheck"
  >;
  /** True if this node can send to the other one. */
  isConnected(nodeId: string): boolean;
  /** Where this node tries to reach the other one; undefined if it doesn't know. */
  addressOf(nodeId: string): string | undefined;
  /** Why this node and the other one refuse each other; null if they don't. */
  refusalOf(nodeId: string): string | null;
  /** True if the other node can send to this one. */
  isReachedBy(nodeId: string): boolean;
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
 * For how long a successful read counts, at least, and in election timeouts: a node must not become
 * unready whenever the leader changes.
 */
const READ_VALID_MS_MIN = 2000;
const ELECTIONS = 4;
const LOG_AFTER_MS = 2000;
/** A ready node makes so many reads in that time. A node that isn't ready tries all the time. */
const READS = 4;

export class NodeHealth {
  readonly #options: NodeHealthOptions;
  /**
   * What keeps the node out of its cluster; null if nothing does. Parts of the node that find out
   * why it can't take part set this, and clear it again.
   */
  obstacle: string | null = null;
  /** How messages of other nodes have contradicted the log of this one since the last read. */
  conflict: string | null = null;
  #isStopping = false;
  /** When the last successful read began. */
  #readMs = -Infinity;
  #isReading = false;
  /** When no write was waiting, or one was committed, for the last time. */
  #progressMs = performance.now();
  #commit = 0;
  #last: Readiness = { isReady: false, reason: "" };
  readonly #readValidMs: number;
  /** For the log: the current state, since when it lasts, and the last one that was logged. */
  #text = "";
  #textMs = 0;
  #logged = "";

  constructor(options: NodeHealthOptions) {
    this.#options = options;
    const { electionTicksMin, tickMs } = options.settings;
    const electionMs = ELECTIONS * electionTicksMin * tickMs;
    this.#readValidMs = Math.max(READ_VALID_MS_MIN, electionMs);
  }

  /** Whether the node is ready at this moment. */
  get readiness(): Readiness {
    const { group, isConnected, refusalOf, isReachedBy, addressOf } =
      this.#options;
    const { core, store, member } = group;
    const { configuration } = group;
    const { voters, learners } = configuration;
    const isLearner = learners.includes(member);
    const others = voters.filter((id) => id !== member).map(nodeOfMember);
    const unreachable = others.filter((nodeId) => !isConnected(nodeId));
    return readinessOf({
      obstacle: this.obstacle,
      isStopping: this.#isStopping,
      writeRefusal: this.#options.writeRefusal(),
      isMember: isLearner || voters.includes(member),
      // An operator who replaces disks one by one must wait for that.
      awaitsVote: isLearner &&
        votersAmong([member], configuration).includes(member),
      hasLeader: core.leader !== null,
      voters: voters.length,
      unreachableVoters: unreachable.map((nodeId) => {
        const address = addressOf(nodeId);
        return address === undefined ? nodeId : `${nodeId} at ${address}`;
      }),
      refusal: unreachable.map(refusalOf).find((text) => text !== null) ?? null,
      silentVoters: others.filter((nodeId) =>
        isConnected(nodeId) && !isReachedBy(nodeId)
      ),
      address: this.#options.address,
      hasRead: this.#readAgeMs <= this.#readValidMs,
      conflict: this.conflict,
      isStalled: performance.now() - this.#progressMs > this.#readValidMs,
      stateVerdict: group.stateCheck.verdict,
      appliedIndex: store.state.appliedIndex,
      commitIndex: core.commit,
    });
  }

  /** Call on each tick of the node. */
  tick(): void {
    const { core, pending } = this.#options.group;
    if (pending.proposals === 0 || core.commit !== this.#commit) {
      this.#progressMs = performance.now();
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

  get #readAgeMs(): number {
    return performance.now() - this.#readMs;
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
    const nowMs = performance.now();
    if (!isSameText(text, this.#text)) this.#textMs = nowMs;
    this.#text = text;
    const isLasting = isReady || nowMs - this.#textMs >= LOG_AFTER_MS;
    if (!isLasting || isSameText(text, this.#logged)) return;
    this.#logged = text;
    this.#options.log(text);
  }

  #read(): void {
    const beganMs = performance.now();
    try {
      this.#options.group.read((error) => {
        this.#isReading = false;
        if (error !== null) return;
        this.#readMs = beganMs;
        this.conflict = null;
        this.#report();
      }, this.#readValidMs);
      this.#isReading = true;
    } catch (error) {
      // The node has too many reads, or is closing.
      if (!(error instanceof DkvError)) throw error;
    }
  }
}

/** True if two texts differ at most in a percentage. */
function isSameText(one: string, other: string): boolean {
  return one.replace(/\d+ %/, "") === other.replace(/\d+ %/, "");
}

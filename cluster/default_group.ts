/**
 * What the group `default` tells a node about its cluster: the members, the leader, the users and
 * the catalogue. Every node has a replica of this group.
 *
 * The parts of a node don't import this class. Each part declares the few members that it uses, so
 * no part depends on how a group divides its state between Raft and the store.
 *
 * @module
 */

import type { CatalogueChange } from "../proto/generated/entry.ts";
import type {
  Configuration,
  Index,
  MemberId,
  Term,
} from "../replicate/message.ts";
import type { CatalogueReader } from "../store/catalogue/catalogue.ts";
import type { UserDirectory } from "../store/users/users.ts";
import type { Group } from "./group/group.ts";
import type { JoinRequest } from "./group/join.ts";
import type { ReadCallback } from "./group/pending_reads.ts";

/** This node's replica of `default`. Every getter returns the current value. */
export class DefaultGroup {
  /** This node's member id. */
  readonly member: MemberId;
  readonly #group: Group;

  constructor(group: Group) {
    this.member = group.member;
    this.#group = group;
  }

  // ---------------------------------------------------------------- Raft

  /** Null if this node knows no leader. */
  get leader(): MemberId | null {
    return this.#group.core.leader;
  }

  get isLeader(): boolean {
    return this.#group.core.role === "leader";
  }

  get term(): Term {
    return this.#group.core.term;
  }

  get commitIndex(): Index {
    return this.#group.core.commit;
  }

  /** The number of this node's writes that have no result yet. */
  get pendingWrites(): number {
    return this.#group.pending.proposals;
  }

  /** The number of ticks since the node started. */
  get ticks(): number {
    return this.#group.ticks;
  }

  /** The time of the log, which only advances, and continues from one leader to the next. */
  get logTimeMs(): number {
    return this.#group.logTimeMs;
  }

  /** The Unix time by the clocks of a majority; by this node's clock if too few are known. */
  get wallMs(): number {
    return this.#group.clock.wallMs;
  }

  // ---------------------------------------------------------------- members

  /** The newest configuration in this node's log. Raft uses it even before it is committed. */
  get latestConfiguration(): Configuration {
    return this.#group.core.configuration;
  }

  /** The newest configuration that is committed, and that this node has applied. */
  get appliedConfiguration(): Configuration {
    return this.#group.configuration;
  }

  /** False until this node has applied the log up to the entry that made it a member. */
  get hasJoined(): boolean {
    return this.#group.isFilled;
  }

  /** True if this node counts toward a majority, whichever way a membership change ends. */
  get isVoting(): boolean {
    return this.#group.isVoting;
  }

  // ---------------------------------------------------------------- applied state

  get appliedIndex(): Index {
    return this.#group.store.appliedIndex;
  }

  /** Empty until the first leader has written the id. */
  get clusterId(): string {
    return this.#group.store.state.clusterId;
  }

  get catalogue(): CatalogueReader {
    return this.#group.store.catalogue;
  }

  get users(): UserDirectory {
    return this.#group.store.users;
  }

  /** The names of the databases whose restore hasn't finished. */
  get restoring(): readonly string[] {
    return this.#group.store.restore.hiddenDatabases;
  }

  /** Whether this replica has the same data as the other replicas. */
  get stateCheck(): Pick<Group["stateCheck"], "verdict" | "isDiverged"> {
    return this.#group.stateCheck;
  }

  // ---------------------------------------------------------------- requests

  /**
   * Calls `done(null)` when this node has applied every change of the users and the catalogue that
   * was acknowledged before the call.
   *
   * @throws {DkvError} OVERLOADED, SHUTTING_DOWN; NO_LEADER if this replica has wrong data
   */
  read(done: ReadCallback, timeoutMs: number): void {
    this.#group.requests.read(done, timeoutMs, { skipsData: true });
  }

  /**
   * A linearizable read for the node's own health checks, which is never logged as a slow request.
   * With `skipsData`, it doesn't wait until writes of keys and queues are applied.
   */
  probe(
    done: ReadCallback,
    { timeoutMs, skipsData }: { timeoutMs: number; skipsData: boolean },
  ): void {
    this.#group.requests.read(done, timeoutMs, { isProbe: true, skipsData });
  }

  /**
   * Proposes a change of the catalogue once, and calls `onEnd` when it has succeeded or failed. A
   * failure isn't reported: callers see that the catalogue is unchanged, and propose it again.
   */
  changeCatalogue(change: CatalogueChange, onEnd: () => void = () => {}): void {
    this.#group.requests.proposeOwn({ type: "changeCatalogue", change }, onEnd);
  }

  /** Lets a connected node join, if this node leads and the cluster expects the other node. */
  join(request: JoinRequest): void {
    this.#group.membership.join(request);
  }

  /** On the leader: hands the leadership to `target`, if `target` is fit and up to date. */
  preferLeader(target: MemberId): void {
    this.#group.leadership.prefer(target);
  }
}

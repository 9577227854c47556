/**
 * The one cluster that a client belongs to: the cluster that an option names, or else the cluster
 * at a majority of the client's addresses. Every call carries its id, and nodes of other clusters
 * refuse the call.
 *
 * A restored cluster counts as another cluster. It lacks the last writes and the sessions, so a
 * client that moved there silently would read old data, and could apply a retry twice.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { NodeStatus } from "../../proto/formats/node_status.ts";
import { DEFAULT_ENDPOINTS } from "./addresses.ts";

/**
 * The client's cluster id, for good, once a cluster that was restored from a backup has taken over
 * the addresses. No node has this id, so all nodes refuse the client, even nodes of the old cluster
 * that come back.
 */
const REPLACED = "replaced";

export class ClusterChoice {
  /** The id of the client's cluster; empty until the cluster is chosen. */
  id: string;
  readonly #addresses: readonly string[];
  /** The latest status query to each address. These promises never reject. */
  readonly #queries = new Map<string, Promise<unknown>>();
  /** The result of that query, for each address whose node has responded and knows its cluster. */
  readonly #statuses = new Map<string, NodeStatus>();
  readonly #chosen = Promise.withResolvers<void>();
  /**
   * The revision at which the client's cluster was restored from a backup; Infinity until one of
   * its nodes has responded. Another cluster with a higher revision counts as its replacement.
   */
  #restoredRevision = Infinity;

  constructor(addresses: readonly string[], id = "") {
    this.#addresses = addresses;
    this.id = id;
  }

  /** True if a majority of the addresses is in one other cluster. */
  get isOutnumbered(): boolean {
    return (this.#majority?.clusterId ?? this.id) !== this.id;
  }

  /**
   * Returns the result of a status query if the node is in the client's cluster. Until the cluster
   * is chosen, it also waits for the queries of the other addresses.
   *
   * @throws {DkvError} the error of the query; WRONG_CLUSTER; NO_LEADER while the cluster is
   *   unknown; IDENTITY_MISMATCH once a restored cluster has replaced the client's cluster.
   */
  async admit(
    address: string,
    query: Promise<NodeStatus>,
  ): Promise<NodeStatus> {
    const record = (status?: NodeStatus) => this.#record(address, status);
    this.#queries.set(address, query.then(record, () => record()));
    const status = await query;
    if (this.id === "" && status.clusterId !== "") {
      const all = Promise.all(this.#queries.values());
      await Promise.race([this.#chosen.promise, all]);
      if (this.id === "" && this.#isEnough(status)) this.id = status.clusterId;
    }
    if (status.clusterId === "") {
      const text = `${status.nodeId} doesn't know its cluster yet`;
      const reason = status.notReady && `: ${status.notReady}`;
      throw new DkvError("NO_LEADER", text + reason);
    }
    if (status.clusterId !== this.id) throw this.#refusal();
    this.#restoredRevision = status.restoredRevision;
    return status;
  }

  #record(address: string, status: NodeStatus | undefined): void {
    // The members that the client has learned have no say: the cluster itself has named them.
    if (!this.#addresses.includes(address)) return;
    if (status?.clusterId) this.#statuses.set(address, status);
    else this.#statuses.delete(address);
    const majority = this.#majority;
    if (majority === undefined) return;
    this.id ||= majority.clusterId;
    this.#chosen.resolve();
    const isNewer = majority.restoredRevision > this.#restoredRevision;
    if (isNewer && this.isOutnumbered) this.id = REPLACED;
  }

  get #majority(): NodeStatus | undefined {
    return [...this.#statuses.values()].find(({ clusterId }) =>
      2 * this.#count(clusterId) > this.#addresses.length
    );
  }

  #count(id: string): number {
    return [...this.#statuses.values()].filter((status) =>
      status.clusterId === id
    )
      .length;
  }

  /**
   * True if the client may choose the cluster of this status, although that cluster has not
   * responded at a majority of the addresses. No other cluster may have responded, and the silent
   * addresses must plausibly be members of this cluster that are down. That is not plausible if the
   * cluster has too few members, or if it has a leader although most addresses are silent. A leader
   * doesn't need the learners, so each learner of the cluster explains one silent address: a lost
   * zone may have had most of the nodes, but few voters.
   */
  #isEnough(
    { clusterId, memberCount, learnerCount, leader }: NodeStatus,
  ): boolean {
    const count = this.#count(clusterId);
    const half = this.#addresses.length / 2;
    if (count < this.#statuses.size) return false;
    // A program that uses the default addresses may well run just one node, at the first address.
    if (this.#addresses.join() === DEFAULT_ENDPOINTS) return true;
    return memberCount > half &&
      (count + learnerCount >= half || leader === "");
  }

  #refusal(): DkvError {
    const seen = this.#addresses.map((address) => {
      const id = this.#statuses.get(address)?.clusterId;
      return `${address} is ${id ? `in cluster ${id}` : "unavailable"}`;
    }).join(", ");
    if (this.id === REPLACED) {
      const text = "A restored cluster has replaced the cluster of this client";
      return new DkvError("IDENTITY_MISMATCH", `${text}: connect again`, {
        advice: "close this client, and call `connect`",
      });
    }
    const advice =
      "Start the nodes, correct the addresses, or pass a cluster id";
    return this.id === ""
      ? new DkvError("NO_LEADER", `No majority: ${seen}. ${advice}`)
      : new DkvError(
        "WRONG_CLUSTER",
        `Expected cluster ${this.id}: ${seen}. If the data was wiped, restart this program`,
      );
  }
}

/**
 * The one cluster that a client belongs to: the cluster that an option names, or else the cluster
 * at a majority of the client's addresses. Every call carries its id, and nodes of other clusters
 * refuse the call.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { NodeStatus } from "../../proto/formats/node_status.ts";
import { DEFAULT_ENDPOINTS } from "./addresses.ts";

/**
 * Takes the place of the id for good. No node has this id, so even the old disks refuse the client.
 */
const REPLACED = "replaced";

export class ClusterChoice {
  /** Empty until the cluster is chosen. */
  id: string;
  readonly #addresses: readonly string[];
  /** The latest query of each address, and its result if the node knows its cluster. */
  readonly #queries = new Map<string, Promise<unknown>>();
  readonly #statuses = new Map<string, NodeStatus>();
  readonly #chosen = Promise.withResolvers<void>();
  /** Of the client's cluster; Infinity until one of its nodes has responded. */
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
      throw new DkvError("NO_LEADER", `${text}: ${status.notReady}`);
    }
    if (status.clusterId !== this.id) throw this.#refusal();
    this.#restoredRevision = status.restoredRevision;
    return status;
  }

  #record(address: string, status: NodeStatus | undefined): void {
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
    return [...this.#statuses.values()].filter((one) => one.clusterId === id)
      .length;
  }

  /**
   * True if a cluster can be chosen without a majority, because its other members explain the
   * silent addresses. A cluster that has a leader although most addresses are silent has its
   * members elsewhere.
   */
  #isEnough({ clusterId, memberCount, leader }: NodeStatus): boolean {
    const count = this.#count(clusterId);
    const half = this.#addresses.length / 2;
    if (count < this.#statuses.size) return false;
    // A single node on this machine has only the first of the default addresses.
    if (this.#addresses.join() === DEFAULT_ENDPOINTS) return true;
    return memberCount > half && (count >= half || leader === "");
  }

  #refusal(): DkvError {
    const seen = this.#addresses.map((address) => {
      const id = this.#statuses.get(address)?.clusterId;
      return `${address} is ${id ? `in cluster ${id}` : "unavailable"}`;
    }).join(", ");
    if (this.id === REPLACED) {
      const text = "A restored cluster has replaced the cluster of this client";
      return new DkvError("IDENTITY_MISMATCH", `${text}: connect again`);
    }
    const advice =
      "Start the nodes, correct the addresses, or pass a cluster id";
    return this.id === ""
      ? new DkvError("NO_LEADER", `No majority: ${seen}. ${advice}`)
      : new DkvError("WRONG_CLUSTER", `Expected cluster ${this.id}: ${seen}`);
  }
}

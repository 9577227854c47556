/**
 * Lists and changes the members of the cluster, and transfers leadership, for clients.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { nodeOfMember } from "../peer/identity.ts";
import type { Admission } from "./admission.ts";
import type { Audit } from "./audit.ts";
import type { Group } from "../group/group.ts";
import { type MemberInfo, Membership } from "./membership.ts";
import type { CallOptions } from "./service_types.ts";
import { printable } from "../group/validate.ts";

const CHANGE_MEMBERS = {
  type: "administer",
  action: "change the members of the cluster",
} as const;

export class ClusterService {
  readonly #group: Group;
  readonly #admission: Admission;
  readonly #audit: Audit;
  readonly #membership: Membership;
  readonly #tickMs: number;
  readonly #drain: (
    node: string,
    options: CallOptions & { isDraining: boolean },
  ) => Promise<unknown>;

  constructor(
    group: Group,
    { admission, audit, tickMs, drain }: {
      admission: Admission;
      audit: Audit;
      tickMs: number;
      /** Changes whether a node is draining. */
      drain: (
        node: string,
        options: CallOptions & { isDraining: boolean },
      ) => Promise<unknown>;
    },
  ) {
    this.#drain = drain;
    this.#audit = audit;
    this.#group = group;
    this.#admission = admission;
    this.#membership = new Membership(group, { tickMs });
    this.#tickMs = tickMs;
  }

  /** Transfers leadership to a node, or to any if `nodeId` is empty. Returns the new leader. */
  transferLeadership(nodeId: string, options: CallOptions): Promise<string> {
    return this.#audit.run(
      `transfer the leadership to ${
        nodeId === "" ? "any node" : printable(nodeId)
      }`,
      options,
      () => this.#transfer(nodeId, options),
    );
  }

  async #transfer(nodeId: string, options: CallOptions): Promise<string> {
    const action = "transfer the leadership";
    const access = { type: "administer", action } as const;
    // Not with a read: without a majority, the error should be that of the transfer.
    await this.#admission.readyFor(access, { ...options, serializable: true });
    this.#admission.check(access, options.caller);
    const { configuration, term: before } = this.#group.core;
    const target = nodeId === ""
      ? null
      : configuration.voters.find((member) => nodeOfMember(member) === nodeId);
    if (target === undefined) {
      throw new DkvError(
        "MEMBERSHIP_REFUSED",
        `${printable(nodeId)} cannot lead: it is not a voter`,
      );
    }
    if (target === null && configuration.voters.length < 2) {
      throw new DkvError(
        "MEMBERSHIP_REFUSED",
        "Leadership cannot be transferred: there is no other voter",
      );
    }
    if (target !== null && this.#group.core.leader === target) return nodeId;
    this.#group.transferLeadership(target);
    const hasMoved = () => {
      const { leader, term } = this.#group.core;
      return leader !== null && term > before &&
        (target === null || leader === target);
    };
    const end = performance.now() + this.#admission.timeoutOf(options);
    while (performance.now() < end) {
      const { leader } = this.#group.core;
      if (hasMoved() && leader !== null) return nodeOfMember(leader);
      await new Promise((resolve) => setTimeout(resolve, this.#tickMs));
    }
    throw new DkvError(
      "DEADLINE_EXCEEDED",
      "Leadership was not transferred before the deadline",
    );
  }

  /** The members of the cluster. */
  async members(
    options: CallOptions & { serializable: boolean },
  ): Promise<MemberInfo[]> {
    await this.#admission.readyFor({ type: "look" }, options);
    this.#admission.check({ type: "look" }, options.caller);
    return this.#membership.list();
  }

  /** The current members, for a client that is about to change them. */
  async membersToChange(options: CallOptions): Promise<MemberInfo[]> {
    await this.#admission.checkNow(CHANGE_MEMBERS, options);
    return this.#membership.list();
  }

  /** The `invitedAs` of a node's {@linkcode MemberInfo}. */
  invitedAs(nodeId: string): string {
    return this.#membership.invitedAs(nodeId);
  }

  /**
   * Invites a node by its id or, if that is unknown, by its address. The node joins when it is
   * started without data. With `hold` it stays a learner until it is promoted.
   */
  async add(
    nodeId: string,
    options: CallOptions & { hold: boolean; address: string },
  ): Promise<void> {
    await this.#configure(
      `add member ${printable(nodeId)}`,
      options,
      (timeoutMs) => this.#membership.add(nodeId, { ...options, timeoutMs }),
    );
  }

  /** Sets the address at which the others connect to a node. */
  async move(
    nodeId: string,
    options: CallOptions & { address: string },
  ): Promise<void> {
    await this.#configure(
      `move member ${printable(nodeId)}`,
      options,
      (timeoutMs) => this.#membership.move(nodeId, { ...options, timeoutMs }),
    );
  }

  /** Removes a node, whose process then exits. */
  async remove(nodeId: string, options: CallOptions): Promise<void> {
    await this.#configure(
      `remove member ${printable(nodeId)}`,
      options,
      (timeoutMs) => this.#remove(nodeId, { ...options, timeoutMs }),
    );
  }

  /** Drains the node first. Otherwise, a node in the configuration file would join again. */
  async #remove(
    nodeId: string,
    options: CallOptions & { timeoutMs: number },
  ): Promise<void> {
    const isStarted = this.#membership.list()
      .some((member) => member.nodeId === nodeId && member.isStarted);
    const isNew = isStarted &&
      !this.#group.store.catalogue.isDraining(nodeId);
    if (isNew) await this.#drain(nodeId, { ...options, isDraining: true });
    try {
      await this.#membership.remove(nodeId, options);
    } catch (error) {
      const isRefused = error instanceof DkvError &&
        error.code === "MEMBERSHIP_REFUSED";
      if (isNew && isRefused) {
        await this.#drain(nodeId, { ...options, isDraining: false });
      }
      throw error;
    }
  }

  /** Makes a learner that has caught up a voter. */
  async promote(nodeId: string, options: CallOptions): Promise<void> {
    await this.#configure(
      `promote member ${printable(nodeId)}`,
      options,
      (timeoutMs) => this.#membership.promote(nodeId, { timeoutMs }),
    );
  }

  /** Runs a change when this node has the current configuration, which changes are based on. */
  async #configure(
    what: string,
    options: CallOptions,
    change: (timeoutMs: number) => Promise<void>,
  ): Promise<void> {
    await this.#audit.run(what, options, async () => {
      await this.#admission.checkNow(CHANGE_MEMBERS, options);
      await change(this.#admission.timeoutOf(options));
    });
  }
}

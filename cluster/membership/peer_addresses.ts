/**
 * The other nodes: their addresses, and whether they may connect to this node and join the cluster.
 *
 * Addresses come from these sources, in this order:
 *
 * ```text
 *   the replicated configuration    members that were added or moved while the cluster was running
 *   the configuration file          the other members
 *   a connected node's hello        nodes that are not in this node's configuration yet
 *   the configuration file          nodes that are not members, and were not removed: they may join
 * ```
 *
 * The first source doesn't count for an address that is _stale_: it was stored before a node's data
 * directory was moved or copied (`stale_addresses.ts`). Such an address counts again once its node
 * connects and names it, or an operator gives it again.
 *
 * @module
 */

import { isSameAddress } from "../../base/network/address.ts";
import type { OnDurable } from "../../base/files/background_files.ts";
import { type Config, nodeOf } from "../../base/config.ts";
import { DkvError } from "../../base/errors.ts";
import type { Logger } from "../../base/monitoring/log.ts";
import { listed } from "../../base/encoding/text.ts";
import type { CatalogueChange } from "../../proto/generated/entry.ts";
import type { Hello } from "../../proto/generated/peer.ts";
import {
  invitedMember,
  isInvited,
  isInvitedByAddress,
  isRejoined,
  type KnownMembers,
  type MemberIdentity,
  nodeOfMember,
} from "../peer/identity.ts";
import type { NodeId } from "../peer/handshake.ts";
import { MEMBERS_MAX, membersOf, placeOf } from "../../replicate/members.ts";
import type { Configuration, MemberId } from "../../replicate/message.ts";
import { invitationAt, type JoinRequest } from "../group/join.ts";
import type { NodeAddress, StaleAddresses } from "./stale_addresses.ts";

/**
 * The group `default`, whose members are the nodes of the cluster.
 *
 * Its _configuration_ is the list of these members in the Raft log.
 */
export interface MembersGroup {
  /** The newest configuration in the log, which may not be committed yet. */
  readonly latestConfiguration: Configuration;
  /** The newest configuration that is committed and applied. */
  readonly appliedConfiguration: Configuration;
  readonly leader: MemberId | null;
  readonly isLeader: boolean;
  /** False until this node has applied the entry that made it a member. */
  readonly hasJoined: boolean;
  /** Empty while this node doesn't know the id. */
  readonly clusterId: string;
  readonly catalogue: { isDraining(nodeId: NodeId): boolean };
  join(request: JoinRequest): void;
  changeCatalogue(change: CatalogueChange & { type: "drainNode" }): void;
}

export interface PeerAddressesOptions {
  readonly config: Config;
  readonly identity: Pick<MemberIdentity, "cluster" | "nodeId" | "memberId">;
  /** The path of the data directory, for messages. */
  readonly directory: string;
  readonly main: MembersGroup;
  /** Remembers the data directory of each member, and refuses any other directory. */
  readonly known: Pick<KnownMembers, "refusalOf" | "remember">;
  readonly stale: StaleAddresses;
  /** Called when `known` or `stale` has tried to save a change. */
  readonly onSaved: OnDurable;
  /** True if this node has an open connection to the other node. */
  readonly isConnected: (nodeId: NodeId) => boolean;
  /** Whether this process is permitted to connect to `host:port`. */
  readonly mayReach: (address: string) => boolean;
  /** Called with the address of every other node, when any address may have changed. */
  readonly onAddresses: (addresses: ReadonlyMap<NodeId, string>) => void;
  readonly logger: Pick<Logger, "info" | "warn" | "error">;
}

/** The other nodes of the cluster, and the nodes that may join it. */
export class PeerAddresses {
  readonly #options: PeerAddressesOptions;
  /** The addresses in the configuration file. */
  readonly #file: ReadonlyMap<NodeId, string>;
  /** The latest hello of each connected node. */
  readonly #hellos = new Map<NodeId, Hello>();
  /** The zone that each node has reported. It stays known while the node is down. */
  readonly #zones = new Map<NodeId, string | null>();
  /** For each invitation by address alone, the node that has connected from that address. */
  readonly #invited = new Map<MemberId, NodeId>();
  /**
   * Connected nodes that are in neither the configuration nor the file, with the address in their
   * hello.
   */
  readonly #unlisted = new Map<NodeId, string>();
  /**
   * The applied and the latest configuration from which the addresses were last computed. Emptying
   * the list makes the next tick compute the addresses again.
   */
  #configurations: readonly Configuration[] = [];
  /** The last result of {@linkcode current}. */
  #current: ReadonlyMap<NodeId, string> = new Map();
  /** The removed nodes of the file, which {@linkcode current} has last left out. */
  #removed: readonly NodeId[] = [];
  /** The address at which the data directory was last used, if it has moved; otherwise null. */
  readonly #movedFrom: string | null;
  readonly #isDraining = (nodeId: NodeId) =>
    this.#options.main.catalogue.isDraining(nodeId);

  constructor(options: PeerAddressesOptions) {
    this.#options = options;
    this.#file = new Map(
      options.config.nodes.map(({ id, address }) => [id, address]),
    );
    this.#movedFrom = this.#noticeMove();
  }

  get #own(): NodeAddress {
    const { config, identity: { nodeId } } = this.#options;
    return { nodeId, address: nodeOf(config, nodeId).address };
  }

  /** Makes the stored addresses stale if the data directory was last used at another address. */
  #noticeMove(): string | null {
    const { main, stale } = this.#options;
    const stored = [main.appliedConfiguration, main.latestConfiguration]
      .flatMap(({ places = [] }) => places)
      .map(({ member, address }) => ({
        nodeId: nodeOfMember(member),
        address,
      }));
    return stale.startAt(this.#own, stored);
  }

  /**
   * Saves this node's address. Call once the node listens there: a start that fails because of a
   * wrong address must not count as a move.
   */
  recordStart(): void {
    const { stale, config, directory, logger } = this.#options;
    stale.saveStart();
    if (this.#movedFrom !== null) {
      logger.info(
        `${directory} was last used at ${this.#movedFrom}, and may be a copy. So this node looks ` +
          `for the other members at their addresses in ${
            config.path || "--nodes"
          }`,
      );
    }
    this.#warnIfUnlisted();
  }

  /**
   * The address to report for a member: its stored address unless that is stale, or else its
   * address in the configuration file. Undefined if neither exists.
   */
  ofMember(configuration: Configuration, member: MemberId): string | undefined {
    const nodeId = nodeOfMember(member);
    const address = placeOf(configuration, member)?.address;
    const isUsable = address !== undefined &&
      !this.#options.stale.has({ nodeId, address });
    return isUsable ? address : this.#file.get(nodeId);
  }

  /** Call with an address that an operator has given for a node. It is no longer stale. */
  confirm(given: NodeAddress): void {
    const { stale, onSaved } = this.#options;
    if (stale.update({ confirmed: [given] }, onSaved)) {
      this.#configurations = [];
    }
  }

  /** The nodes of the members for which neither the cluster nor the file has a usable address. */
  get #withoutAddress(): NodeId[] {
    const configuration = this.#options.main.latestConfiguration;
    return membersOf(configuration).filter((member) =>
      !isInvitedByAddress(member) &&
      this.ofMember(configuration, member) === undefined
    ).map(nodeOfMember);
  }

  /**
   * Checks at the start that the cluster or the file has an address for every member. A node that
   * joined later skips the check, because it may have to learn addresses from the cluster first.
   *
   * @throws {DkvError} IDENTITY_MISMATCH
   */
  checkMembers(): void {
    const { main, identity: { memberId, cluster }, directory } = this.#options;
    if (isRejoined(memberId)) return;
    const configuration = main.latestConfiguration;
    const unknown = membersOf(configuration).find((member) =>
      placeOf(configuration, member) === undefined &&
      !this.#file.has(nodeOfMember(member))
    );
    if (unknown === undefined) return;
    const nodeId = nodeOfMember(unknown);
    throw new DkvError(
      "IDENTITY_MISMATCH",
      `Cannot use data directory ${directory}: its cluster ${cluster} has the member ${nodeId}, ` +
        "whose address is unknown because the configuration file does not list it",
    );
  }

  /**
   * Computes the address of every other node. If a node has moved to an address that this process
   * isn't permitted to connect to, its previous address is kept: the node may still run there.
   */
  current(): Map<NodeId, string> {
    const { main, mayReach, config, logger } = this.#options;
    this.#configurations = [
      main.appliedConfiguration,
      main.latestConfiguration,
    ];
    const current = this.#resolve(this.#configurations);
    for (const [nodeId, address] of current) {
      if (mayReach(address)) continue;
      const previous = this.#current.get(nodeId) ?? this.#file.get(nodeId);
      if (previous === undefined) current.delete(nodeId);
      else current.set(nodeId, previous);
      logger.error(
        `no permission to connect to ${nodeId} at ${address}: add it to allowedPeers in ` +
          `${config.path || "its options"} and restart this node`,
      );
    }
    this.#current = current;
    return current;
  }

  /** The address of every other node, as last computed. */
  get all(): ReadonlyMap<NodeId, string> {
    return this.#current;
  }

  /** The address of another node, as last computed; undefined if it is unknown. */
  of(nodeId: NodeId): string | undefined {
    return this.#current.get(nodeId);
  }

  /**
   * The zone that a node has reported, or else its zone in the configuration file. Null only if the
   * node itself says that it has no zone. Undefined if it hasn't connected since this node started,
   * and the file names no zone.
   */
  zoneOf(nodeId: NodeId): string | null | undefined {
    const { config, identity } = this.#options;
    if (this.#zones.has(nodeId)) return this.#zones.get(nodeId);
    const zone = config.nodes.find(({ id }) => id === nodeId)?.zone;
    return nodeId === identity.nodeId ? zone : zone ?? undefined;
  }

  /**
   * True if a member of `default` is running: it is this node, or it is connected. False for a
   * former member, even if its node now runs with another data directory.
   */
  isUp(member: MemberId): boolean {
    const { main, identity } = this.#options;
    const { voters, learners } = main.appliedConfiguration;
    if (!voters.includes(member) && !learners.includes(member)) return false;
    return member === identity.memberId || this.#isRunning(member);
  }

  /**
   * True if the node of another member is connected, and runs with that member's data directory.
   */
  #isRunning(member: MemberId): boolean {
    const nodeId = nodeOfMember(member);
    return this.#hellos.get(nodeId)?.memberId === member &&
      this.#options.isConnected(nodeId);
  }

  /**
   * The hello of every other member and every connected node, by node id; null for a member that is
   * down.
   */
  get hellos(): ReadonlyMap<NodeId, Hello | null> {
    const { main, identity } = this.#options;
    const hellos = new Map<NodeId, Hello | null>(this.#hellos);
    for (const member of membersOf(main.latestConfiguration)) {
      if (member === identity.memberId || isInvited(member)) continue;
      if (!this.#isRunning(member)) hellos.set(nodeOfMember(member), null);
    }
    return hellos;
  }

  /** Reports the addresses again if the members have changed. Call it on every tick. */
  update(): void {
    const { main, onAddresses } = this.#options;
    const [applied, latest] = this.#configurations;
    const hasApplied = applied !== main.appliedConfiguration;
    const isSame = !hasApplied && latest === main.latestConfiguration;
    if (isSame && this.#removed.every(this.#isDraining)) return;
    onAddresses(this.current());
    if (!hasApplied) return;
    this.#warnIfMoved();
    this.#warnIfUnlisted();
    this.#warnIfOutgrown();
  }

  /**
   * Warns if the configuration file lacks most voters. After losing its disk, this node would ask
   * only the nodes in its file, and could overlook the cluster.
   */
  #warnIfOutgrown(): void {
    const { main, config, identity, logger } = this.#options;
    const { voters, votersOutgoing } = main.appliedConfiguration;
    if (!voters.includes(identity.memberId) || votersOutgoing.length > 0) {
      return;
    }
    const unlisted = voters.map(nodeOfMember).filter((id) =>
      !this.#file.has(id)
    );
    if (2 * unlisted.length <= voters.length) return;
    logger.warn(
      `add ${unlisted.join(", ")} to ${
        config.path || "--nodes"
      } before the next start: ` +
        "if the nodes listed there lose their disks, they start a second cluster",
    );
  }

  /** Warns if the configuration file lacks members whose stored addresses are stale. */
  #warnIfUnlisted(): void {
    const { main, config, logger } = this.#options;
    const { places = [] } = main.latestConfiguration;
    const unlisted = this.#withoutAddress.filter((nodeId) =>
      places.some(({ member }) => nodeOfMember(member) === nodeId)
    );
    if (unlisted.length === 0) return;
    logger.warn(
      `add ${listed(unlisted)} to ${
        config.path || "--nodes"
      } and restart this node: ` +
        "a data directory that was moved or copied doesn't use the addresses that the cluster had stored",
    );
  }

  #warnIfMoved(): void {
    const { main, config, identity, logger } = this.#options;
    const expected = this.ofMember(
      main.appliedConfiguration,
      identity.memberId,
    )!;
    if (isSameAddress(expected, this.#own.address)) return;
    logger.warn(
      `the cluster expects this node at ${expected}: change its address in ${
        config.path || "its options"
      } ` +
        "and restart it",
    );
  }

  /**
   * Whether a node that isn't in {@linkcode current} may connect anyway. The handshake refuses any
   * other node whose address is unknown.
   */
  mayJoin(hello: Hello): boolean {
    // After a move, only the member itself can tell this node where it is.
    if (this.#withoutAddress.includes(hello.nodeId)) return true;
    if (!isRejoined(hello.memberId)) return false;
    const configuration = this.#options.main.latestConfiguration;
    return invitationAt(configuration, hello.address) !== undefined ||
      this.#mayBeMember(hello);
  }

  /**
   * True if the cluster may have added the connecting node while this node was out of touch. Such a
   * node must be let in: it may be the leader by now, and then no other node can send this node the
   * current configuration.
   */
  #mayBeMember({ clusterId }: Hello): boolean {
    const { main, identity } = this.#options;
    // A node that is still joining doesn't know the nodes that join with it.
    if (isRejoined(identity.memberId) && !main.hasJoined) return true;
    // With a leader, this node knows the current members.
    if (main.leader !== null) return false;
    // The handshake has compared the cluster ids, if both nodes have one.
    return clusterId !== "" && main.clusterId !== "";
  }

  /**
   * Checks that a node that connects doesn't use an old or a wrong data directory, and returns the
   * reason to refuse it. If there is none, it remembers the node's hello until
   * {@linkcode disconnected}, and returns null.
   */
  admit(hello: Hello): string | null {
    const { main, identity, known, isConnected } = this.#options;
    const { nodeId, memberId } = hello;
    if (nodeOfMember(memberId) !== nodeId) {
      return `node ${nodeId} cannot be member ${memberId}`;
    }
    const members = membersOf(main.latestConfiguration);
    const isMember = members.includes(memberId);
    if (!isMember && !isRejoined(memberId) && !isRejoined(identity.memberId)) {
      return `${memberId} is no longer a member: it was replaced. Start it with its newer data directory, and keep this one`;
    }
    const last = this.#hellos.get(nodeId);
    // A hello with a lower journal position than the node has reported before reveals an old copy
    // of its data directory. But if the node is still connected with the same directory, newer
    // messages may just have overtaken this hello, so its position isn't checked.
    const isSame = last?.incarnation === hello.incarnation;
    const position = isSame ? Infinity : hello.position;
    const refusal = known.refusalOf(memberId, { ...hello, position });
    if (refusal !== null) return refusal;
    // A node with an empty data directory must not replace a member that is still running.
    const running = last?.memberId ?? "";
    if (!isMember && members.includes(running) && isConnected(nodeId)) {
      return `${running} is still running, so ${memberId} cannot replace it`;
    }
    if (isMember) known.remember(memberId, hello, this.#options.onSaved);
    this.#hellos.set(nodeId, hello);
    this.#zones.set(nodeId, hello.zone || null);
    // The next tick computes the addresses again, and this node connects to the new one.
    if (this.#learnAddress(hello)) this.#configurations = [];
    if (this.#updateStale(hello)) this.#configurations = [];
    return null;
  }

  /**
   * Confirms the addresses of the connected nodes. If this node has stale addresses, as it does
   * after a move, or is still joining, it also takes over the stale addresses in a hello.
   * Otherwise, an empty or lagging directory among copies would get the original's addresses with
   * the log or a snapshot, and would use them. Returns true if the stale addresses have changed.
   */
  #updateStale({ staleAddresses }: Hello): boolean {
    const { main, identity, stale, onSaved } = this.#options;
    const isJoining = isRejoined(identity.memberId) && !main.hasJoined;
    return stale.update({
      learned: isJoining || stale.text !== "" ? staleAddresses : "",
      confirmed: [this.#own, ...this.#hellos.values()],
    }, onSaved);
  }

  /**
   * Remembers the address in a hello, if the configuration doesn't tell where that node is. Returns
   * true if this has changed the known addresses.
   */
  #learnAddress({ nodeId, memberId, address }: Hello): boolean {
    const configuration = this.#options.main.latestConfiguration;
    const invitation = isRejoined(memberId)
      ? invitationAt(configuration, address)
      : undefined;
    if (
      invitation !== undefined &&
      this.#invited.get(invitation.member) !== nodeId
    ) {
      this.#invited.set(invitation.member, nodeId);
      return true;
    }
    if (this.#current.has(nodeId)) return false;
    if (this.#unlisted.get(nodeId) === address) return false;
    if (this.#unlisted.size >= MEMBERS_MAX) return false;
    this.#unlisted.set(nodeId, address);
    return true;
  }

  /** Call when a node has closed its last connection to this node. */
  disconnected(nodeId: NodeId): void {
    this.#hellos.delete(nodeId);
    if (this.#unlisted.has(nodeId) || !this.#current.has(nodeId)) {
      this.#zones.delete(nodeId);
    }
    if (this.#unlisted.delete(nodeId)) this.#configurations = [];
  }

  /**
   * On the leader: adds the connected nodes that started without data to the cluster. A node may
   * join in place of its former member, in place of an invitation, or because the configuration
   * file lists it.
   *
   * The file doesn't count for a node that is marked as draining, which means that all replicas
   * must leave it. A removed node keeps that mark, so it can't return unless an operator invites
   * it.
   */
  joinConnected(): void {
    const { main, isConnected } = this.#options;
    if (!main.isLeader) return;
    const configuration = main.latestConfiguration;
    const members = membersOf(configuration);
    for (const { nodeId, memberId: member, address } of this.#hellos.values()) {
      if (!isRejoined(member) || !isConnected(nodeId)) continue;
      if (members.includes(member)) continue;
      const isDraining = this.#isDraining(nodeId);
      const isListed = this.#file.has(nodeId) && !isDraining;
      const hasInvitation = members.includes(invitedMember(nodeId)) ||
        invitationAt(configuration, address) !== undefined;
      // An operator has added the node again after its removal.
      if (isDraining && hasInvitation) {
        const change = { node: nodeId, isDraining: false };
        main.changeCatalogue({ type: "drainNode", ...change });
      }
      main.join({ member, address, isListed });
    }
  }

  /**
   * The address of every other node, from all sources. Later configurations take precedence. The
   * earlier configuration is included for the members that are being removed: they still need the
   * entry that commits their removal.
   *
   * A removed node keeps its mark as draining, and is left out although the file lists it. With a
   * connection from the leader, a removed node that has missed its removal would take the leader
   * for slow, and wait for it instead of asking the voters (`removal_check.ts`).
   */
  #resolve(configurations: readonly Configuration[]): Map<NodeId, string> {
    const found = new Map<NodeId, string>();
    for (const configuration of configurations) {
      for (const member of membersOf(configuration)) {
        const address = this.ofMember(configuration, member);
        if (isInvitedByAddress(member)) continue;
        if (address !== undefined) found.set(nodeOfMember(member), address);
      }
    }
    for (const [member, nodeId] of this.#invited) {
      const address = configurations
        .map((configuration) => placeOf(configuration, member)?.address)
        .findLast((place) => place !== undefined);
      if (address === undefined) this.#invited.delete(member);
      else if (!found.has(nodeId)) found.set(nodeId, address);
    }
    for (const [nodeId, address] of this.#unlisted) {
      if (found.has(nodeId)) this.#unlisted.delete(nodeId);
      else found.set(nodeId, address);
    }
    this.#removed = [...this.#file.keys()].filter((nodeId) =>
      !found.has(nodeId) && this.#isDraining(nodeId)
    );
    for (const [nodeId, address] of this.#file) {
      if (this.#removed.includes(nodeId)) continue;
      const isTaken = found.has(nodeId) ||
        [...found.values()].some((other) => isSameAddress(other, address));
      if (!isTaken) found.set(nodeId, address);
    }
    found.delete(this.#options.identity.nodeId);
    return found;
  }
}

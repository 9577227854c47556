/**
 * The connections of a simulated node, in place of `cluster/peer/peers.ts`. Both ends check the
 * handshake as real nodes do, and notice only after a while that the other one is down, paused or
 * cut off. Nodes find each other by id, whatever their addresses are.
 *
 * @module
 */

import { type DkvError, hasCode } from "../../base/errors.ts";
import type { Network } from "../../cluster/environment.ts";
import type {
  HostedReplica,
  SnapshotTransfers,
} from "../../cluster/hosted_replica.ts";
import { decodeFrame, encodeFrame } from "../../cluster/peer/frame.ts";
import type { Hello } from "../../proto/generated/peer.ts";
import { refusalOf, withDigest } from "../../cluster/peer/handshake.ts";
import { nodeOfMember } from "../../cluster/peer/identity.ts";
import type { PeersOptions } from "../../cluster/peer/peers.ts";
import type { MemberId, Message, Term } from "../../replicate/message.ts";
import { KeyLoader } from "../../store/index/key_loader.ts";
import type { Cluster } from "./cluster.ts";
import { damageIn } from "./disk.ts";
import type { Process } from "./machine.ts";
import { Violation } from "./violation.ts";

/** How often a node checks its connections, and opens missing ones. */
const CHECK_MS = 100;

/** Carries messages in one direction. */
interface Connection {
  readonly from: SimPeers;
  readonly to: SimPeers;
  readonly hello: Hello;
  /** When both ends last reached each other. */
  workedMs: number;
}

export class SimPeers implements Network {
  readonly #process: Process;
  readonly #cluster: Cluster;
  readonly #options: PeersOptions;
  readonly #name: string;
  #addresses: ReadonlyMap<string, string>;
  readonly #outbound = new Map<string, Connection>();
  readonly #inbound = new Map<string, Connection>();
  readonly #refusals = new Map<string, string | null>();
  /** Nodes to which a message was dropped since the last flush. */
  readonly #dropped = new Set<string>();
  /** Groups and members to which a snapshot is on its way. */
  readonly #shipping = new Set<string>();

  constructor(process: Process, options: PeersOptions) {
    this.#process = process;
    this.#cluster = process.machine.cluster;
    this.#options = options;
    this.#name = process.machine.name;
    this.#addresses = options.addresses;
  }

  connected = (nodeId: string) => this.#outbound.has(nodeId);
  isResponsive = this.connected;
  isReachedBy = (nodeId: string) => this.#inbound.has(nodeId);
  refusalOf = (nodeId: string) => this.#refusals.get(nodeId) ?? null;
  stop = () => Promise.resolve();

  setAddresses(addresses: ReadonlyMap<string, string>): void {
    this.#addresses = addresses;
  }

  refuse(nodeId: string, { message }: DkvError): void {
    throw new Violation("only possible messages", `${nodeId}: ${message}`);
  }

  start(): void {
    const { clock: { nowMs }, plan } = this.#cluster;
    for (const one of [...this.#outbound.values(), ...this.#inbound.values()]) {
      const other = one.from === this ? one.to : one.from;
      const reached = this.#reach(other.#name);
      if (reached === other) one.workedMs = nowMs;
      else if (reached || nowMs - one.workedMs > plan.noticeMs) {
        this.#close(one);
      }
    }
    for (const nodeId of this.#addresses.keys()) {
      const other = !this.connected(nodeId) && this.#reach(nodeId);
      if (other) this.#connect(other);
    }
    this.#process.after(CHECK_MS, () => this.start());
  }

  /** Ends all connections of this node, as a firewall does that has lost its state. */
  reset(): void {
    for (const one of [...this.#outbound.values(), ...this.#inbound.values()]) {
      this.#close(one);
    }
  }

  /** The other node, if it would respond now. */
  #reach(nodeId: string): SimPeers | undefined {
    const { clock, network } = this.#cluster;
    const other = this.#cluster.machine(nodeId)?.host?.peers;
    const responds = other && other.#process.pausedUntilMs <= clock.nowMs &&
      network.isOpen(this.#name, nodeId) && network.isOpen(nodeId, this.#name);
    return responds ? other : undefined;
  }

  #connect(to: SimPeers): void {
    const old = to.#inbound.get(this.#name);
    if (old !== undefined) this.#close(old);
    const refusal = to.#refusalOf(this) ?? this.#refusalOf(to);
    this.#refusals.set(to.#name, refusal);
    if (refusal !== null) return;
    const hello = this.#options.hello();
    const workedMs = this.#cluster.clock.nowMs;
    const connection = { from: this, to, hello, workedMs };
    this.#outbound.set(to.#name, connection);
    to.#inbound.set(this.#name, connection);
  }

  #refusalOf(other: SimPeers): string | null {
    const hello = withDigest(other.#options.hello());
    const nodes = [...this.#addresses.keys()];
    if (this.#options.invites(hello)) nodes.push(hello.nodeId);
    return refusalOf(hello, {
      ...this.#options,
      own: this.#options.hello(),
      nodes,
    });
  }

  #close({ from, to }: Connection): void {
    from.#outbound.delete(to.#name);
    from.#dropped.add(to.#name);
    to.#inbound.delete(from.#name);
    to.#options.onInboundClosed(from.#name);
  }

  send(nodeId: string, group: string, message: Message): void {
    if (!this.#addresses.has(nodeId)) return;
    const { machine, spentMs } = this.#process;
    this.#cluster.groups.get(group)!.sent(machine, message);
    const connection = this.#outbound.get(nodeId);
    if (connection === undefined) return void this.#dropped.add(nodeId);
    const { to, hello } = connection;
    const position = this.#options.position();
    const envelopes = [{ group, message }];
    const clusterVersion = this.#options.clusterVersion();
    let frame = {
      type: "messages",
      envelopes,
      position,
      clusterVersion,
      wallMs: this.#process.wallMs(),
    } as const;
    // Encoding all messages would take too long.
    if (machine.random.chance(100)) {
      frame = decodeFrame(encodeFrame(frame)) as typeof frame;
    }
    this.#cluster.network.send(
      [this.#name, nodeId],
      () =>
        to.#process.run(() => {
          if (to.#inbound.get(this.#name) !== connection) return;
          to.#options.onMessages(hello, frame);
        }),
      spentMs,
    );
  }

  flush(): void {
    for (const nodeId of this.#dropped) {
      this.#dropped.delete(nodeId);
      this.#options.onUnreachable(nodeId);
    }
  }

  // ---------------------------------------------------------------- snapshots

  static snapshotsOf(
    replica: HostedReplica,
    peers: () => SimPeers,
  ): SnapshotTransfers {
    const arrived = new Map<number, Uint8Array>();
    return {
      send: (to, term) => peers().#ship(replica, { to, term }),
      receive: ({ index }) => ({
        write: (image) => Promise.resolve(void arrived.set(index, image)),
        finish: () => Promise.resolve(),
        abort: () => Promise.resolve(),
      }),
      discardObsolete() {},
      install: (meta) => {
        const image = arrived.get(meta.index)!;
        replica.disk.installSnapshot({ path: ":memory:", image }, meta);
        return new KeyLoader();
      },
    };
  }

  #ship(replica: HostedReplica, { to, term }: { to: MemberId; term: Term }) {
    const { group, disk } = replica;
    const name = `${group.id} ${group.member}>${to}`;
    if (this.#shipping.has(name)) return;
    this.#shipping.add(name);
    const image = disk.rows.image();
    const { appliedIndex: index, appliedTerm } = disk.storeState;
    const meta = {
      index,
      term: appliedTerm,
      configuration: group.configuration,
    };
    const { elections, states } = this.#cluster.groups.get(group.id)!;
    // Until a replica knows that it differs, nothing in dkv keeps it from spreading its data.
    const isWrong = states.differs(group.member);
    const { random } = this.#process.machine;
    this.#process.after(
      random.between(10, random.pick([400, 400, 2000])),
      () => {
        this.#shipping.delete(name);
        const damage = damageIn(image);
        if (damage !== null) replica.fail(damage);
        if (replica.isHalted) return;
        const message = group.snapshotMessage(to, { term, meta });
        if (message !== null) elections.leads(message.from, message.term);
        const ok = message !== null && !isWrong &&
          this.#deliver({ group: group.id, message }, image);
        this.#cluster.note(
          this.#name,
          "snapshot",
          `${name} at ${index}: ${ok}`,
        );
        group.snapshotSent(to, { ok, index });
      },
    );
  }

  #deliver(
    envelope: { group: string; message: Message & { type: "snapshot" } },
    image: Uint8Array,
  ): boolean {
    const { group, message: { to: member, meta } } = envelope;
    const { to, hello } = this.#outbound.get(nodeOfMember(member)) ?? {};
    if (!to || !hello || to !== this.#reach(to.#name)) return false;
    if (!to.#process.machine.takesCopies) return false;
    const { snapshotSink, onMessages } = to.#options;
    try {
      snapshotSink(group, meta).write(image);
    } catch (error) {
      if (hasCode(error, "UNREACHABLE")) return false;
      throw error;
    }
    this.#cluster.count("snapshots");
    to.#process.after(
      0,
      () => onMessages(hello, { envelopes: [envelope], position: 0 }),
    );
    return true;
  }
}

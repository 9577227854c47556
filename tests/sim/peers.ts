/**
 * The connections of a simulated node, in place of `cluster/peer/peers.ts`. Both ends check the
 * handshake as real nodes do, and notice only after a while that the other one is down, paused or
 * cut off. Nodes find each other by id, whatever their addresses are.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { Network } from "../../cluster/environment.ts";
import {
  decodeFrame,
  encodeFrame,
  type SnapshotDescription,
  type SnapshotSink,
} from "../../cluster/peer/frame.ts";
import type { Hello } from "../../proto/generated/peer.ts";
import { refusalOf, withDigest } from "../../cluster/peer/handshake.ts";
import { nodeOfMember } from "../../cluster/peer/identity.ts";
import type { PeersOptions } from "../../cluster/peer/peers.ts";
import type { Message } from "../../replicate/message.ts";
import type { Cluster } from "./cluster.ts";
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
  isSuspended = false;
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
  readonly #pulsesUntilMs = new Map<string, number>();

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
  expectTick = () => {};
  stop = () => Promise.resolve();

  /** Lets the pulses of a node arrive for a while. The simulator has no watchdog thread. */
  hearPulses(nodeId: string, ms: number): void {
    this.#pulsesUntilMs.set(nodeId, this.#cluster.clock.nowMs + ms);
  }

  takeDelayedNodes(): string[] {
    return [...this.#pulsesUntilMs]
      .filter(([, untilMs]) => this.#cluster.clock.nowMs < untilMs)
      .map(([nodeId]) => nodeId);
  }

  setAddresses(addresses: ReadonlyMap<string, string>): void {
    this.#addresses = addresses;
  }

  refuse(nodeId: string, { message }: DkvError): void {
    throw new Violation("only possible messages", `${nodeId}: ${message}`);
  }

  start(): void {
    const { clock: { nowMs }, network, plan } = this.#cluster;
    for (const one of [...this.#outbound.values(), ...this.#inbound.values()]) {
      const other = one.from === this ? one.to : one.from;
      const reached = this.#reach(other.#name);
      if (network.isBlocked(one.from.#name, one.to.#name)) this.#close(one);
      else if (reached === other) one.workedMs = nowMs;
      else if (reached || nowMs - one.workedMs > plan.noticeMs) {
        this.#close(one);
      }
    }
    for (const nodeId of this.#addresses.keys()) {
      const other = !this.connected(nodeId) && this.#reach(nodeId);
      if (other && !network.isBlocked(this.#name, nodeId)) this.#connect(other);
    }
    this.#process.after(CHECK_MS, () => this.start());
  }

  /** Ends all connections of this node, as a firewall does that has lost its state. */
  reset(): void {
    for (const one of [...this.#outbound.values(), ...this.#inbound.values()]) {
      this.#close(one);
    }
  }

  suspend(): void {
    this.isSuspended = true;
    this.reset();
    this.#cluster.count("disconnects for a hanging disk");
  }

  resume(): void {
    this.isSuspended = false;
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
    if (this.isSuspended || to.isSuspended) return;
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

  /** Opens a connection for a snapshot. It breaks together with the connection for messages. */
  openSnapshot(snapshot: SnapshotDescription): SnapshotSink {
    const nodeId = nodeOfMember(snapshot.message.to);
    const connection = this.#outbound.get(nodeId);
    const works = () =>
      this.#outbound.get(nodeId) === connection &&
      this.#reach(nodeId) === connection?.to &&
      this.#cluster.machine(nodeId)!.takesCopies;
    const broken = new DkvError("UNREACHABLE", "the connection was reset");
    if (connection === undefined || !works()) throw broken;
    const sink = connection.to.#options.snapshotSink(
      connection.hello,
      snapshot,
    );
    if (sink.offset > 0) this.#cluster.count("snapshots resumed");
    return {
      offset: sink.offset,
      write: (bytes, done) => works() ? sink.write(bytes, done) : done(broken),
    };
  }
}

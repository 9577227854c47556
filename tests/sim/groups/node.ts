/**
 * A simulated node with replicas of many groups. It does what `node/host.ts` does, without sockets
 * and files: the groups share a journal and their turns, and follow the catalogue.
 *
 * @module
 */

import { KeyLoader } from "../../../store/key_loader.ts";
import type { Settings } from "../../../base/config.ts";
import { Balancing } from "../../../node/balancing.ts";
import type { BalancerOptions } from "../../../placement/balancer.ts";
import { Group } from "../../../group/group.ts";
import { HostedGroups } from "../../../node/replicas.ts";
import type { JoinRequest } from "../../../group/join.ts";
import type { NodeLocation } from "../../../placement/placement.ts";
import { ReadyCycles } from "../../../node/ready_cycles.ts";
import { isInvited, nodeOfMember } from "../../../peer/identity.ts";
import type {
  MemberId,
  Message,
  SnapshotMeta,
  Term,
} from "../../../replicate/message.ts";
import { DEFAULT, type GroupId } from "../../../store/catalogue.ts";
import type { Clock } from "../clock.ts";
import type { SimDisk } from "../disk.ts";
import { Crashed } from "../machine.ts";
import type { Random } from "../random.ts";
import { SimFiles } from "./files.ts";
import type { NodeReplica, OpenNodeReplica } from "./replica.ts";

/** As in `node/host.ts`: after a pause, at most this many ticks are made up for. */
const CATCH_UP_TICKS_MAX = 2;

/** What a node needs from the simulation. */
export interface NodeHost {
  readonly clock: Clock;
  readonly settings: Settings;
  readonly balancer: Partial<BalancerOptions>;
  replica(id: GroupId, node: SimNode): NodeReplica;
  /** The computer that a node runs on. */
  machineOf(nodeId: string): string;
  isConnected(from: SimNode, to: string): boolean;
  send(from: NodeReplica, message: Message): void;
  ship(from: NodeReplica, to: MemberId, term: Term): void;
  joiners(node: SimNode): JoinRequest[];
  opened(replica: NodeReplica): void;
  /** A replica was deleted. */
  removed(replica: NodeReplica): void;
  ticked(node: SimNode): void;
  /** Handles an error that must end the process. */
  failed(node: SimNode, error: unknown): void;
  note(who: string, what: string, detail: string): void;
}

export class SimNode {
  readonly name: string;
  readonly #host: NodeHost;
  readonly #random: Random;
  /** The replica of `default`. */
  readonly main: NodeReplica;
  files = new SimFiles(this);
  turns: ReadyCycles | null = null;
  groups: HostedGroups<OpenNodeReplica> | null = null;
  #balancing: Balancing | null = null;
  /** The number of starts. Callbacks meant for an earlier run are dropped. */
  generation = 0;
  isLost = false;
  pausedUntilMs = 0;
  #busyUntilMs = 0;
  /** How long the commits of the current part of a turn took. */
  turnMs = 0;
  /** Each commit takes a random time up to this. */
  commitMsMax = 0;
  /** Makes one of the next writes to the disk lose power or fail. */
  writesUntilCrash: { count: number; phase: "before" | "after" } | null = null;
  #lastTickMs = 0;
  /** Snapshots received completely, as `disk/snapshots.ts` stores them. */
  readonly #arrived = new Map<string, Uint8Array>();

  constructor(
    { name, random }: { name: string; random: Random },
    host: NodeHost,
  ) {
    this.name = name;
    this.#random = random;
    this.#host = host;
    this.main = host.replica(DEFAULT, this);
  }

  /** The node's member id in `default`. */
  get host(): MemberId {
    return this.main.member;
  }

  get isUp(): boolean {
    return this.groups !== null;
  }

  // ---------------------------------------------------------------- start and end

  start(): void {
    const { clock, settings } = this.#host;
    this.generation++;
    this.#arrived.clear();
    this.pausedUntilMs = 0;
    this.#busyUntilMs = 0;
    this.#host.note(this.name, "start", `as ${this.host}`);
    this.main.disk.onCommit = (phase) => this.onWrite(phase);
    this.turns = new ReadyCycles({
      flush: () => {},
      onIdle: () => {
        for (const { disk } of this.#open()) if (disk.dirty) disk.maintain();
      },
      onFailure: (error) => this.#host.failed(this, error),
      nextIteration: (run) => this.#nextIteration(run),
    });
    const main = this.#openGroup(this.main);
    this.groups = new HostedGroups({
      host: this.host,
      main,
      replicas: this.files,
    });
    this.#balancing = this.#makeBalancing(main.group);
    this.#lastTickMs = clock.nowMs;
    const { generation } = this;
    const phaseMs = this.#random.below(settings.tickMs);
    clock.after(phaseMs, () => this.#onTimer(generation));
  }

  /** Ends the process. What is not durable is lost. */
  crash(why: string): void {
    if (!this.isUp) return;
    this.#host.note(this.name, "dies", why);
    const replicas = [...this.#open()].map(({ replica }) => replica);
    this.turns!.halt();
    this.groups = null;
    this.#main = null;
    this.generation++;
    this.writesUntilCrash = null;
    this.turnMs = 0;
    for (const replica of replicas) replica.end();
    this.files.crash();
    this.main.disk.reopen();
  }

  /** Begins with an empty disk. */
  replaceDisk(disk: SimDisk, member: MemberId): void {
    this.files = new SimFiles(this);
    this.main.mount(disk, member);
  }

  /** Called by the disk before and after each write. Throws if the node loses power. */
  onWrite(phase: "before" | "after"): void {
    const death = this.writesUntilCrash;
    if (death !== null && death.phase === phase && --death.count < 0) {
      throw new Crashed(`${phase} a write`);
    }
    if (phase === "before" && this.commitMsMax > 0) {
      this.turnMs += this.#random.below(this.commitMsMax + 1);
    }
  }

  // ---------------------------------------------------------------- time

  pause(ms: number): void {
    const untilMs = this.#host.clock.nowMs + ms;
    this.pausedUntilMs = Math.max(this.pausedUntilMs, untilMs);
  }

  /** When the process can run again. */
  get availableMs(): number {
    return Math.max(this.pausedUntilMs, this.#busyUntilMs);
  }

  /** Runs a function in the process as soon as it can run, unless it dies before. */
  whenAvailable(run: () => void): void {
    const { generation } = this;
    const { clock } = this.#host;
    const attempt = () => {
      if (generation !== this.generation || !this.isUp) return;
      const waitMs = this.availableMs - clock.nowMs;
      if (waitMs > 0) clock.after(waitMs, attempt);
      else run();
    };
    attempt();
  }

  guard(run: () => void): void {
    try {
      run();
    } catch (error) {
      this.#host.failed(this, error);
    }
  }

  #nextIteration(run: () => void): () => void {
    let isCancelled = false;
    // Sometimes other events come first.
    const delayMs = this.#random.chance(100) ? 1 : 0;
    this.#host.clock.after(delayMs, () =>
      this.whenAvailable(() => {
        if (isCancelled) return;
        run();
        this.#busyUntilMs = this.#host.clock.nowMs + this.turnMs;
        this.turnMs = 0;
      }));
    return () => {
      isCancelled = true;
    };
  }

  #onTimer(generation: number): void {
    if (generation !== this.generation) return;
    const { clock, settings: { tickMs } } = this.#host;
    const waitMs = this.availableMs - clock.nowMs;
    if (waitMs > 0) {
      clock.after(waitMs, () => this.#onTimer(generation));
      return;
    }
    const ticks = Math.floor((clock.nowMs - this.#lastTickMs) / tickMs);
    this.#lastTickMs += ticks * tickMs;
    this.guard(() => {
      for (let i = 0; i < Math.min(ticks, CATCH_UP_TICKS_MAX); i++) {
        this.main.group!.tick();
        this.groups!.tick();
        this.#balancing!.tick();
      }
    });
    if (generation !== this.generation) return;
    const { group } = this.main;
    if (group!.core.role === "leader") {
      for (const request of this.#host.joiners(this)) group!.join(request);
    }
    this.#host.ticked(this);
    clock.after(tickMs, () => this.#onTimer(generation));
  }

  // ---------------------------------------------------------------- messages

  /** Takes a message from the node with the member id `host` in `default`. */
  receive(
    id: GroupId,
    { host, message, snapshot }: {
      host: MemberId;
      message: Message;
      snapshot: Uint8Array | null;
    },
  ): void {
    this.whenAvailable(() => {
      if (message.type === "snapshot") {
        // `node/host.ts` refuses snapshots for groups that it doesn't have.
        if (id !== DEFAULT && this.groups!.get(id) === undefined) return;
        this.#arrived.set(nameOf(id, message.meta), snapshot!);
      }
      if (id !== DEFAULT) this.groups!.receive(id, host, message);
      else if (message.from !== host) return;
      else if (message.type === "load") this.#balancing!.receive(message);
      else this.main.group!.receive(message);
    });
  }

  // ---------------------------------------------------------------- replicas

  *#open(): Iterable<OpenNodeReplica> {
    if (this.#main !== null) yield this.#main;
    if (this.groups !== null) yield* this.groups.all;
  }

  #main: OpenNodeReplica | null = null;

  openReplica(
    id: GroupId,
    { disk, member }: { disk: SimDisk; member: MemberId },
  ): OpenNodeReplica {
    const replica = this.#host.replica(id, this);
    disk.onCommit = (phase) => this.onWrite(phase);
    replica.mount(disk, member);
    this.#host.opened(replica);
    return this.#openGroup(replica);
  }

  /** The files of a replica are deleted. */
  removed(id: GroupId): void {
    const replica = this.#host.replica(id, this);
    replica.end();
    // The node may have died before it opened the replica.
    if (replica.member !== "") this.#host.removed(replica);
  }

  #openGroup(replica: NodeReplica): OpenNodeReplica {
    const { id, member, disk } = replica;
    const { clock, settings } = this.#host;
    const random = this.#random;
    const { generation } = this;
    const group = new Group({
      id,
      member,
      disk,
      settings,
      seed: random.next(),
      origin: random.next() * 2 ** 16 + random.below(2 ** 16),
      clusterId: id === DEFAULT
        ? random.next().toString(16)
        : this.main.group!.store.state.clusterId,
      tokenSecret: "",
      outputs: {
        send: (message) => this.#host.send(replica, message),
        wake: () => {
          if (!open.isHalted) this.turns!.wake(open);
        },
        sinceTickMs: () =>
          Math.min(
            clock.nowMs - this.#lastTickMs,
            CATCH_UP_TICKS_MAX * settings.tickMs,
          ),
        ...id !== DEFAULT && {
          isReachable: (member: MemberId) =>
            this.#host.isConnected(this, nodeOfMember(member)),
        },
        ...id === DEFAULT &&
          {
            announceCommitAfter: (delayMs: number) =>
              clock.after(delayMs, () => {
                const isAlive = generation === this.generation &&
                  !open.isHalted;
                if (isAlive) group.announceCommit();
              }),
          },
        sendSnapshot: (to, term) => this.#host.ship(replica, to, term),
        installSnapshot: (_disk, meta) => {
          disk.installCopy(this.#arrived.get(nameOf(id, meta))!, meta);
          this.#arrived.delete(nameOf(id, meta));
          return new KeyLoader();
        },
        refused: (message, reason) => {
          throw new Error(`${reason}: ${JSON.stringify(message)}`);
        },
        writeRefusal: () => null,
        diskExhausted: () => false,
        log: (level, text, fields) => {
          if (level === "debug") return;
          const detail = `${text} ${fields ? JSON.stringify(fields) : ""}`;
          this.#host.note(`${this.name} ${id}`, level, detail);
        },
      },
    });
    const open = replica.open(group);
    if (id === DEFAULT) this.#main = open;
    return open;
  }

  // ---------------------------------------------------------------- balancing

  #makeBalancing(main: Group): Balancing {
    const { settings: { tickMs }, balancer } = this.#host;
    return new Balancing({
      host: this.host,
      main,
      groups: () => this.groups!.all,
      readsOf: () => 0,
      tickMs,
      balancer,
      locations: () => this.#locations(main),
      isUp: (host) =>
        host === this.host || this.#host.isConnected(this, nodeOfMember(host)),
      isDiskFull: () => false,
      send: (message) => this.#host.send(this.main, message),
      change: (change) => this.groups!.propose(change),
    });
  }

  #locations({ configuration: { voters, learners } }: Group): NodeLocation[] {
    return [...voters, ...learners].flatMap((host) =>
      isInvited(host) ? [] : [{
        host,
        machine: this.#host.machineOf(nodeOfMember(host)),
        zone: null,
      }]
    );
  }
}

function nameOf(id: GroupId, { index, term }: SnapshotMeta): string {
  return `${id}/${term}/${index}`;
}

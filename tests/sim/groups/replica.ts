/**
 * The replica of one group on a simulated node. It outlives restarts, and continues with another id if
 * the group returns to the node later.
 *
 * @module
 */

import type { Group } from "../../../group/group.ts";
import type { OpenReplica } from "../../../node/replicas.ts";
import type { MemberId } from "../../../replicate/message.ts";
import type { SimDisk } from "../disk.ts";
import type { GroupChecks } from "../group_checks.ts";
import { Crashed } from "../machine.ts";
import type { SimReplica } from "../replica.ts";
import type { SimNode } from "./node.ts";

export class NodeReplica implements SimReplica {
  readonly id: string;
  readonly node: SimNode;
  readonly checks: GroupChecks;
  /** Called after each part of a turn. */
  readonly #onTurn: (replica: NodeReplica) => void;
  member: MemberId = "";
  group: Group | null = null;
  generation = 0;
  readonly calls = new Set<() => void>();
  readonly diskExhausted = false;
  #disk: SimDisk | null = null;

  constructor(
    options: {
      id: string;
      node: SimNode;
      checks: GroupChecks;
      onTurn: (replica: NodeReplica) => void;
    },
  ) {
    this.id = options.id;
    this.node = options.node;
    this.checks = options.checks;
    this.#onTurn = options.onTurn;
  }

  get name(): string {
    return this.node.name;
  }

  get disk(): SimDisk {
    return this.#disk!;
  }

  get isUp(): boolean {
    return this.group !== null;
  }

  get pausedUntilMs(): number {
    return this.node.pausedUntilMs;
  }

  get turnMs(): number {
    return this.node.turnMs;
  }

  /** Uses a disk, which belongs to `member`. */
  mount(disk: SimDisk, member: MemberId): void {
    this.#disk = disk;
    this.member = member;
    this.checks.watch(this);
  }

  open(group: Group): OpenNodeReplica {
    this.generation++;
    this.group = group;
    return new OpenNodeReplica(this, group);
  }

  /** The process ends, or the node deletes the replica. */
  end(): void {
    this.group = null;
    this.generation++;
    const calls = [...this.calls];
    this.calls.clear();
    for (const lost of calls) lost();
  }

  whenAvailable(run: (group: Group) => void): void {
    const { generation } = this;
    this.node.whenAvailable(() => {
      if (generation === this.generation && this.group !== null) {
        run(this.group);
      }
    });
  }

  guard(run: () => void): void {
    this.node.guard(run);
  }

  /** Runs a part of a turn, with the checks of the group. */
  check<T>(part: () => T): T {
    this.checks.beforeTurn(this);
    let result: T;
    try {
      result = part();
    } catch (error) {
      // What the node committed before it died, it may have told others.
      if (error instanceof Crashed) this.checks.updateOracle(this);
      throw error;
    }
    this.checks.afterTurn(this);
    this.#onTurn(this);
    return result;
  }
}

/** A replica from its start to its end. */
export class OpenNodeReplica implements OpenReplica {
  readonly replica: NodeReplica;
  readonly group: Group;
  isHalted = false;

  constructor(replica: NodeReplica, group: Group) {
    this.replica = replica;
    this.group = group;
  }

  get disk(): SimDisk {
    return this.replica.disk;
  }

  get core(): Group["core"] {
    return this.group.core;
  }

  beginCycle(): boolean {
    return this.replica.check(() => this.group.beginCycle());
  }

  continueCycle(): boolean {
    return this.replica.check(() => this.group.continueCycle());
  }

  halt(): void {
    this.isHalted = true;
    this.replica.node.turns?.remove(this);
  }
}

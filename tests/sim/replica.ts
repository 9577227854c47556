/**
 * The replica of one group on one machine, as clients and checkers see it. It outlives restarts,
 * and continues with another id if the group returns to the machine later.
 *
 * @module
 */

import type { Group } from "../../cluster/group/group.ts";
import type { HostedReplica } from "../../cluster/replicas/hosted_replica.ts";
import type { ReadGate } from "../../cluster/group/read_gate.ts";
import { Admission } from "../../service/admission.ts";
import { gateOf } from "../../service/gate.ts";
import {
  type CatalogueReader,
  DEFAULT,
} from "../../store/catalogue/catalogue.ts";
import { defaultSettings } from "../harness/settings.ts";
import { QuotaModel } from "../store/queues/quota_model.ts";
import type { SimDisk } from "./disk.ts";
import type { SimGroup } from "./group.ts";
import type { Machine } from "./machine.ts";

export class SimReplica {
  readonly machine: Machine;
  /** Empty until the first start. */
  member = "";
  disk!: SimDisk;
  /** Null while the replica doesn't run. */
  group: Group | null = null;
  /** The gate of `group`, through which clients read. */
  gate!: ReadGate;
  /** Decides which writes the quota of `group` accepts. Null in a run without queues. */
  quota: QuotaModel | null = null;
  /** Increases with each start and end. */
  generation = 0;
  /** Callbacks of pending client calls, which fail when the replica ends. */
  readonly calls = new Set<() => void>();
  readonly #checks: SimGroup;

  constructor(machine: Machine, checks: SimGroup) {
    this.machine = machine;
    this.#checks = checks;
  }

  get isUp(): boolean {
    return this.group !== null;
  }

  /** The catalogue as the node of this replica knows it. The replica must be up. */
  get catalogue(): CatalogueReader {
    return this.machine.process!.host!.replicas.main.group.store.catalogue;
  }

  /** Puts the checks around each part of the replica's Ready cycles. */
  open({ group, disk, database }: HostedReplica): void {
    this.generation++;
    this.group = group;
    // Only the clients of `default` are users, so each group's own store can decide.
    const admission = new Admission(group, {
      settings: defaultSettings(),
      isExposed: false,
      users: null,
      database: DEFAULT,
      catalogue: () => group.store.catalogue,
    });
    const countRead = () => {};
    this.gate = gateOf(group, {
      database,
      admission,
      countRead,
      catalogue: () => this.catalogue,
    });
    const { queues } = this.#checks.oracle;
    this.quota = queues && new QuotaModel({
      store: () => group.store,
      quota: () => this.#checks.quota,
      count: (what) => queues.count(what),
    });
    if (this.quota !== null) group.useQuota(this.quota);
    this.member = group.member;
    this.disk = disk as SimDisk;
    const [begin, end] = [group.beginCycle, group.endCycle];
    group.beginCycle = () => this.#checks.cycle(this, () => begin.call(group));
    group.endCycle = () => this.#checks.cycle(this, () => end.call(group));
    this.#checks.opened(this);
  }

  end(): void {
    this.group = null;
    this.generation++;
    for (const lost of this.calls) lost();
    this.calls.clear();
  }

  /** Runs a function in the process as soon as it can run, unless the replica ends before. */
  whenAvailable(run: (group: Group) => void): void {
    const { group } = this;
    if (group === null) return;
    this.machine.process!.run(() => group === this.group && run(group));
  }
}

/**
 * Faults that hit a node right after it has taken a step of a split. Most steps follow each other
 * within milliseconds, so faults at random times would rarely fall between two of them.
 *
 * @module
 */

import { toAppliedEntry } from "../../../cluster/disk/applied_entry.ts";
import type { Splitting } from "../../../proto/generated/entry.ts";
import type { GroupId } from "../../../store/catalogue/catalogue.ts";
import type { Cluster } from "../cluster.ts";
import { strike } from "../faults.ts";
import type { Machine } from "../machine.ts";
import { SPLIT_DATABASE } from "../plan.ts";
import { Random } from "../random.ts";
import type { SimReplica } from "../replica.ts";

/** Of 1,000 steps, how many a fault follows on the first node that takes the step. */
const FAULTS_PER_MILLE = 200;

/** How far a node has come in a split, in the order of `cluster/split/splits.ts`. */
type Step =
  | "begun"
  | "decided"
  | "entry logged"
  | "entry applied"
  | "file made"
  | "child opened"
  | "child led"
  /** The node has missed the split, and waits for a snapshot of the new shard. */
  | "empty start";

export class AimedFaults {
  readonly #cluster: Cluster;
  readonly #random: Random;
  /** The steps that some node has taken, each with the group of its new shard. */
  readonly #taken = new Set<string>();

  constructor(cluster: Cluster, name: string) {
    this.#cluster = cluster;
    this.#random = new Random(cluster.plan.seed, `${name} aimed faults`);
  }

  /** Call after each cycle of a replica of a shard. Any fault of the plan may follow. */
  afterCycle({ machine, member, group }: SimReplica): void {
    const { catalogue, isHealed, plan: { faults } } = this.#cluster;
    if (isHealed || faults.size === 0) return;
    const { id, isFilled } = group!;
    const placement = catalogue!.group(id);
    if (placement === null) return; // The database was deleted in this cycle.
    const { parent, founders } = placement;
    const isFounder = founders.some((founder) => founder.id === member);
    if (parent !== undefined && isFounder && !isFilled) {
      this.#take("empty start", { machine, child: id, target: id });
    }
    const { splitting } = catalogue!.database(SPLIT_DATABASE)!;
    if (splitting === undefined) return;
    const step = this.#stepOf(machine, splitting);
    const { split: { group: child }, parent: target } = splitting;
    this.#take(step, { machine, child, target });
  }

  /** `target` is the group that a fault hits. */
  #take(
    step: Step,
    { machine, child, target }: {
      machine: Machine;
      child: GroupId;
      target: GroupId;
    },
  ): void {
    const cluster = this.#cluster;
    const random = this.#random;
    if (this.#taken.has(`${child} ${step}`)) return;
    this.#taken.add(`${child} ${step}`);
    // So few replicas start empty that a fault follows each time.
    if (step !== "empty start" && !random.chance(FAULTS_PER_MILLE)) return;
    const fault = random.pick([...cluster.plan.faults.keys()]);
    const group = cluster.groups.get(target)!;
    cluster.clock.after(0, () => {
      const { process } = machine;
      if (process === null || cluster.isHealed || group.isDeleted) return;
      if (strike(fault, { cluster, machine, process, group, random })) {
        cluster.count(`splits: faults after ${step}`);
      }
    });
  }

  #stepOf(machine: Machine, { parent, split, isDecided }: Splitting): Step {
    const { groups } = this.#cluster;
    const child = groups.get(split.group)?.on(machine).group;
    if (child) return child.core.leader === null ? "child opened" : "child led";
    if (machine.directory.files.has(split.group)) return "file made";
    if (!isDecided) return "begun";
    const { group, disk } = groups.get(parent)!.on(machine);
    if (group === null) return "decided";
    const { shardsMin } = group.store.ownership.shard!;
    if (shardsMin > split.child) return "entry applied";
    const isLogged = disk.durable.entries.some((entry) =>
      entry.index > group.store.appliedIndex &&
      toAppliedEntry(entry).batch?.commands
        .some(({ request }) => request.type === "split")
    );
    return isLogged ? "entry logged" : "decided";
  }
}

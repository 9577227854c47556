/**
 * A watch of one shard of the database that splits. It moves between replicas, and when its shard
 * has split, it is replaced by watches of both parts. Together they must deliver every change once.
 *
 * @module
 */

import { DkvError } from "../../../base/errors.ts";
import type { Group } from "../../../cluster/group/group.ts";
import {
  type ShardName,
  successorsOf,
} from "../../../proto/formats/shard_layout.ts";
import type { WatchEvent } from "../../../store.ts";
import type { Watch } from "../../../store/watches/watch.ts";
import { WatchCheck } from "../checks/watches.ts";
import type { Cluster } from "../cluster.ts";
import type { Random } from "../random.ts";
import type { SimReplica } from "../replica.ts";
import { must } from "../violation.ts";
import { DATA, owns } from "./keys.ts";
import {
  callerOf,
  type Directory,
  rangeOfName,
  type Shard,
} from "./routing.ts";

export interface ShardWatchOptions {
  readonly cluster: Cluster;
  readonly directory: Directory;
  readonly random: Random;
  /** All watches of the database that are running. A watch adds and removes itself. */
  readonly watches: Set<ShardWatch>;
}

/** The replica that a watch uses, in one run of that replica. */
interface Connection {
  readonly replica: SimReplica;
  readonly generation: number;
  watch: Watch | null;
}

export class ShardWatch {
  readonly name: ShardName;
  readonly #options: ShardWatchOptions;
  readonly #shard: Shard;
  readonly #check: WatchCheck;
  /** Of 1,000 deliveries during the faults, how many find the client's buffer full. */
  readonly #fullPerMille: number;
  #connection: Connection | null = null;
  /** True once the shard has said that the watch has missed a split. */
  #isRefused = false;

  constructor(
    name: ShardName,
    fromRevision: number,
    options: ShardWatchOptions,
  ) {
    const { directory, random, watches } = options;
    this.name = name;
    this.#options = options;
    this.#shard = directory.shards[name.number]!;
    this.#fullPerMille = random.pick([0, 100, 600, 950]);
    const meant = rangeOfName(directory.layout, name);
    this.#check = new WatchCheck(
      { model: this.#shard.oracle.history },
      {
        name: `the watch of ${JSON.stringify(name)}`,
        range: DATA,
        includes: (key) => owns(meant, key),
        fromRevision,
      },
    );
    watches.add(this);
    this.#look();
  }

  /** Checks at the end of a run that nothing up to this revision is missing. */
  complete(revision: number): void {
    must(
      this.#shard.oracle.lastRevisionFor(this.name.known) === Infinity,
      "watches learn of splits",
      () => `the watch of ${JSON.stringify(this.name)} is still open`,
    );
    this.#check.complete(revision);
  }

  /** Checks the connection from time to time. */
  #look(): void {
    const { cluster, random } = this.#options;
    cluster.clock.after(random.between(20, 300), () => {
      if (this.#shard.group.isDeleted) return;
      if (!this.#isRefused) this.#keepConnected();
      else if (this.#divide()) return;
      this.#look();
    });
  }

  /** Returns false if the catalogue doesn't list the new shard yet. */
  #divide(): boolean {
    const { directory, watches } = this.#options;
    const successors = successorsOf(directory.layout, this.name);
    if (successors.length === 0) return false;
    watches.delete(this);
    for (const name of successors) {
      new ShardWatch(name, this.#check.nextRevision, this.#options);
    }
    return true;
  }

  #keepConnected(): void {
    const { cluster, random } = this.#options;
    const choice = this.#shard.group.clientTargets().filter(({ isUp }) => isUp);
    const { replica, generation, watch } = this.#connection ?? {};
    const isOpen = replica !== undefined &&
      replica.generation === generation && choice.includes(replica);
    if (isOpen && (cluster.isHealed || !random.chance(30))) return;
    watch?.stop();
    this.#connection = null;
    if (choice.length > 0) this.#connect(random.pick(choice));
  }

  #connect(replica: SimReplica): void {
    const { cluster, random } = this.#options;
    const { generation } = replica;
    const connection: Connection = { replica, generation, watch: null };
    this.#connection = connection;
    // What the replica sends arrives after its cycle, when the oracle has the entries.
    const send = (receive: () => void) =>
      cluster.clock.after(
        0,
        () => this.#connection === connection && receive(),
      );
    const isFull = () => !cluster.isHealed && random.chance(this.#fullPerMille);
    const cancel = (error: DkvError, compactRevision = 0) =>
      send(() => this.#ended(error, compactRevision));
    const add = ({ watchers }: Group) => {
      if (this.#connection !== connection) return;
      try {
        connection.watch = watchers.add({
          caller: callerOf(this.name),
          range: DATA,
          fromRevision: this.#check.nextRevision,
          skip: this.#check.skip,
          withPrevious: random.chance(500),
          noPuts: false,
          noDeletes: false,
          hasRoom: () => !isFull(),
          deliver: (events, throughRevision) => {
            if (isFull()) return false;
            send(() => this.#delivered(events, throughRevision));
            return true;
          },
          progressed: (revision) => send(() => this.#delivered([], revision)),
          cancel,
        });
      } catch (error) {
        if (!(error instanceof DkvError)) throw error;
        cancel(error, replica.group!.store.compactRevision);
      }
    };
    // Like `service/grpc/watch.ts`, begin with a linearizable read. A replica that hasn't applied
    // the split in the watch's name would otherwise deliver the keys of both shards.
    const reader = { caller: callerOf(this.name), timeoutMs: null };
    replica.whenAvailable(() =>
      replica.gate.wait(
        { type: "read", range: DATA },
        reader,
        (error) => error ? cancel(error) : replica.whenAvailable(add),
      )
    );
  }

  #delivered(events: readonly WatchEvent[], throughRevision: number): void {
    const lastRevision = this.#shard.oracle.lastRevisionFor(this.name.known);
    must(
      throughRevision <= lastRevision,
      "watches learn of splits",
      () =>
        `a watch gets to ${throughRevision}, past the split at ${lastRevision}`,
    );
    this.#check.delivered(events, throughRevision);
  }

  #ended(error: DkvError, compactRevision: number): void {
    this.#connection = null;
    if (error.code === "REVISION_COMPACTED") {
      this.#check.compacted(compactRevision);
    }
    if (error.code !== "WRONG_SHARD") return;
    const lastRevision = this.#shard.oracle.lastRevisionFor(this.name.known);
    const { nextRevision } = this.#check;
    // From a compacted revision, the successors decide whether the watch can go on.
    const isHandedOn = nextRevision < compactRevision && this.#check.skip === 0;
    must(
      nextRevision > lastRevision || isHandedOn,
      "a watch gets everything before a split",
      () =>
        `a watch ends before ${nextRevision}; the split is at ${lastRevision}`,
    );
    this.#isRefused = true;
    this.#options.cluster.count("splits: watches divided");
  }
}

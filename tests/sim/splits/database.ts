/**
 * The database that an operator splits while the faults go on. Its clients and watches belong to
 * the whole database, and all its shards are checked against one model.
 *
 * @module
 */

import {
  currentName,
  layoutOf,
  ownerOf,
  positionOf,
  rangeOfShard,
  type ShardLayout,
} from "../../../proto/formats/shard_layout.ts";
import type { Database, GroupId } from "../../../store/catalogue/catalogue.ts";
import { indexQuery } from "../../store/requests.ts";
import { answerOf } from "../../store/indexes/index_model.ts";
import { View } from "../../../store/reads/view.ts";
import { listAll } from "../checks/states.ts";
import type { Cluster } from "../cluster.ts";
import { SimGroup } from "../group.ts";
import { Random } from "../random.ts";
import type { SimReplica } from "../replica.ts";
import { must } from "../violation.ts";
import { AimedFaults } from "./aimed_faults.ts";
import { SplitBackups } from "./backups.ts";
import { SplitClient } from "./client.ts";
import { DatabaseModel } from "./database_model.ts";
import {
  DATA,
  DECLARED_QUEUE,
  indexOf,
  inheritsIndex,
  LOCKS,
  owns,
  SHARD_KEYS,
} from "./keys.ts";
import { drawQuota, Quotas } from "./quotas.ts";
import { checkRestores } from "./restores.ts";
import type { Directory, Shard } from "./routing.ts";
import { ShardOracle } from "./shard_oracle.ts";
import { ShardWatch } from "./watch.ts";

/** More shards would leave most of them without a key. */
const SHARDS_MAX = 5;
/** The longest time between two requests for a split. */
const SPLIT_MS_MAX = 1500;

export class SplitDatabase implements Directory {
  readonly name: string;
  /** The group of shard 0. A database that is created again under the same name has another. */
  readonly id: GroupId;
  layout: ShardLayout;
  readonly shards: Shard[] = [];
  readonly clients: readonly SplitClient[];
  readonly #cluster: Cluster;
  readonly #model: DatabaseModel;
  readonly #backups: SplitBackups;
  readonly #aimedFaults: AimedFaults;
  readonly #random: Random;
  readonly #watches = new Set<ShardWatch>();

  /** Starts the clients and the operator. Call {@linkcode follow} next. */
  constructor({ name, groups, cuts = [] }: Database, cluster: Cluster) {
    this.name = name;
    this.id = groups[0]!;
    this.layout = layoutOf(groups.length, cuts);
    this.#cluster = cluster;
    this.#random = new Random(cluster.plan.seed, `${this.id} splits`);
    const model = this.#model = new DatabaseModel(
      () => this.shards[0]!.group.leaseTimes,
      (what) => cluster.count(`splits: ${what}`),
    );
    const quotas = new Quotas(cluster);
    this.#backups = new SplitBackups(cluster, this, model);
    this.#aimedFaults = new AimedFaults(cluster, this.id);
    this.clients = Array.from(
      { length: cluster.plan.clients },
      (_, at) =>
        new SplitClient({
          cluster,
          directory: this,
          model,
          quotas,
          number: at + 1,
        }),
    );
    for (const client of this.clients) client.think();
    this.#splitLater();
  }

  /** Adds the shards that a newer catalogue lists to the cluster. */
  follow({ groups, cuts = [] }: Database): void {
    const cluster = this.#cluster;
    const layout = this.layout = layoutOf(groups.length, cuts);
    for (const id of groups.slice(this.shards.length)) {
      const number = this.shards.length;
      const placement = cluster.catalogue!.group(id)!;
      const parent = this.shards.find(({ group }) =>
        group.id === placement.parent
      );
      const range = rangeOfShard({ ...layout, cuts: [] }, number);
      const oracle = new ShardOracle(
        this.#model,
        parent
          ? { parent: parent.oracle, child: number }
          : { initial: { range, shardsMin: placement.shardsMin! } },
      );
      const members = placement.founders.map((founder) => founder.id);
      const afterCycle = (replica: SimReplica) => {
        if (!this.isDeleted) this.#aimedFaults.afterCycle(replica);
      };
      const shard = { oracle, parent: parent?.group, afterCycle };
      const group = new SimGroup({ id, members, shard }, cluster);
      this.shards.push({ group, oracle });
      cluster.groups.set(id, group);
      if (parent) cluster.count("splits");
      else this.#watch(currentName({ ...layout, cuts: [] }, number));
    }
  }

  #watch(name: ShardWatch["name"]): void {
    const cluster = this.#cluster;
    const options = {
      cluster,
      directory: this,
      random: this.#random,
      watches: this.#watches,
    };
    for (let count = 0; count < cluster.plan.watches; count++) {
      new ShardWatch(name, 1, options);
    }
  }

  get isDeleted(): boolean {
    return this.shards[0]!.group.isDeleted;
  }

  stopClients(): void {
    for (const client of this.clients) client.stop();
  }

  /** Asks for a split from time to time, whatever else is going on. */
  #splitLater(): void {
    const cluster = this.#cluster;
    const random = this.#random;
    cluster.clock.after(random.between(100, SPLIT_MS_MAX), () => {
      if (cluster.isHealed || this.isDeleted) return;
      if (this.shards.length >= SHARDS_MAX) return;
      // A cut right at a key, or right after it, tests the ends of the ranges.
      const shardKey = random.pick(SHARD_KEYS);
      const position = positionOf(shardKey, this.layout.base);
      const cut = position + random.pick([0, 1, 1000]);
      const { oracle } = this.shards[ownerOf(shardKey, this.layout)]!;
      const quota = drawQuota(random, oracle);
      cluster.operator.change({ type: "setQuota", name: this.name, quota });
      const change = { type: "beginSplit", name: this.name, cut } as const;
      cluster.note("operator", "split", cluster.operator.change(change));
      this.#splitLater();
    });
  }

  /** Describes the part of a split that isn't done yet; undefined if all splits have ended. */
  get unfinished(): string | undefined {
    const { catalogue } = this.#cluster.main.leader?.group?.store ?? {};
    const { splitting } = catalogue?.database(this.name) ?? {};
    if (splitting) return `${JSON.stringify(splitting)} goes on`;
    const busy = this.shards.find(({ oracle: { store } }) =>
      store.ownership.shard!.trimCursor !== null || store.indexWork.hasBuilds
    );
    return busy && `${busy.group} still trims, or builds an index`;
  }

  /**
   * Call when all splits have ended. Each shard must have everything that it owns, and nothing
   * else.
   */
  checkContents(): void {
    for (const [number, { group, oracle }] of this.shards.entries()) {
      const range = rangeOfShard(this.layout, number);
      must(
        oracle.range.start === range.start && oracle.range.end === range.end,
        "each position has one owner",
        () => `${group.id} owns ${JSON.stringify([oracle.range, range])}`,
      );
      const { store } = oracle;
      const foreign = [
        ...[DATA, LOCKS].flatMap((range) =>
          listAll(store, { range, revision: 0 })
        )
          .map(({ key }) => key),
        ...store.queues.names().filter((name) => name !== DECLARED_QUEUE),
        ...SHARD_KEYS.filter((shardKey) => {
          // Every shard keeps a declaration, but not the entries of foreign tenants.
          const count = this.#countIndexed(oracle, shardKey);
          return count !== null && (count > 0 || !inheritsIndex(shardKey));
        }),
      ].filter((key) => !owns(range, key));
      must(
        foreign.length === 0,
        "a shard deletes what it has given away",
        () => `${group.id} still has ${foreign}`,
      );
      this.#model.queues.checkSchedules(range);
    }
    const lost = SHARD_KEYS.filter((shardKey) => {
      const { oracle } = this.shards[ownerOf(shardKey, this.layout)]!;
      return this.#model.indexed.has(indexOf(shardKey).prefix) &&
        this.#countIndexed(oracle, shardKey) === null;
    });
    must(lost.length === 0, "splits lose no index", () => lost.join(" "));
  }

  /** Call after the run. Restores the backups at moments before, at and after each split. */
  async checkBackups(): Promise<void> {
    const cluster = this.#cluster;
    const { changes } = this.#model;
    // After a jump of the clocks, a time may mean several moments: see `checks/moments.ts`.
    const momentsMs = cluster.counts.has("clockJump")
      ? []
      : this.shards.flatMap(({ oracle }) => oracle.splits)
        .flatMap(({ wallTimeMs }) =>
          [-1, 0, this.#random.below(1000)].map((ms) => wallTimeMs + ms)
        );
    for (const series of this.#backups.series) {
      const moments = await checkRestores(series, { changes, momentsMs });
      cluster.count("splits: backups restored");
      if (moments > 0) cluster.count("splits: moments restored", moments);
    }
  }

  /** The number of records in the index of a shard key; null if the index can't be queried. */
  #countIndexed({ store }: ShardOracle, shardKey: string): number | null {
    const answer = answerOf(
      indexQuery(indexOf(shardKey)),
      new View(() => store),
    );
    return typeof answer === "string" ? null : answer.entries.length;
  }

  toString(): string {
    return this.shards.map(({ group }) => group).join("\n");
  }

  /** Returns a check that the watches have delivered everything that is committed now. */
  expectWatches(): () => void {
    const revisions = this.shards.map(({ oracle }) => oracle.revision);
    return () => {
      for (const watch of this.#watches) {
        watch.complete(revisions[watch.name.number]!);
      }
    };
  }
}

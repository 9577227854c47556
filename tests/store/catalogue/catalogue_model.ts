/**
 * A simple model of the catalogue, with which tests compare the real one.
 *
 * @module
 */

import type { StoreLimits } from "../../../store.ts";
import type { CatalogueReader } from "../../../store/catalogue/catalogue.ts";
import type {
  CatalogueChange,
  SplitStep,
  StoredDatabase,
  StoredPlacement,
} from "../../../proto/generated/entry.ts";

interface ModelGroup {
  readonly database: string;
  readonly founders: ReadonlyMap<string, string>;
  /** The ids of the replicas by host. */
  readonly wanted: ReadonlyMap<string, string>;
  readonly former: ReadonlyMap<string, string>;
  /** The host that a move has added. */
  readonly target?: string | undefined;
  /** The host of the last replica that was dropped, unless one was added since. */
  readonly vacated?: string | undefined;
  readonly epoch: number;
  /** What the placement of a shard says about its range and its origin. */
  readonly shard?: Partial<StoredPlacement>;
}

/** A database without its groups, which the model finds by their `database`. */
type ModelDatabase = Omit<StoredDatabase, "groups">;

type Quota = (CatalogueChange & { type: "setQuota" })["quota"];

const NONE: Quota = { bytes: 0, keys: 0, requestsPerSecond: 0 };
const WIDTH = 2 ** 32;
const NAME = /^[a-z0-9][a-z0-9._-]{0,63}$/;

/** Everything in a catalogue. */
export function shownCatalogue(catalogue: CatalogueReader) {
  const hosts = catalogue.groups().flatMap(({ replicas, former }) =>
    [...replicas, ...former].map(({ host }) => host)
  );
  return {
    groupsByHost: Object.fromEntries(
      [...new Set(hosts)].sort().map((host) => [
        host,
        catalogue.groupsOf(host).map(({ id }) => id),
      ]),
    ),
    epoch: catalogue.epoch,
    databases: catalogue.databases(),
    groups: catalogue.groups(),
    drainingNodes: catalogue.drainingNodes(),
    alarms: catalogue.alarms(),
  };
}

export class CatalogueModel {
  readonly #limits: StoreLimits;
  epoch = 0;
  /** The log time. */
  timeMs = 0;
  /** The hosts that may get replicas; null for any. */
  hosts: readonly string[] | null = null;
  #created = 0;
  readonly #databases = new Map<string, ModelDatabase>([["default", {
    isSharded: false,
    replicas: 0,
    quota: NONE,
  }]]);
  readonly #groups = new Map<string, ModelGroup>();
  readonly #alarms = new Set<string>();
  readonly #draining = new Set<string>();

  constructor(limits: StoreLimits) {
    this.#limits = limits;
  }

  /** Comparable with {@linkcode shownCatalogue}. */
  shown() {
    const pairs = (places: ReadonlyMap<string, string>) =>
      [...places].map(([host, id]) => ({ id, host }));
    const hostsOf = ({ wanted, former }: ModelGroup) => [
      ...wanted.keys(),
      ...former.keys(),
    ];
    const groups = [...this.#groups]
      .sort(([a], [b]) => Number(a.slice(1)) - Number(b.slice(1)));
    const hosts = groups.flatMap(([, group]) => hostsOf(group));
    return {
      groupsByHost: Object.fromEntries(
        [...new Set(hosts)].sort().map((host) => [
          host,
          groups.filter(([, group]) => hostsOf(group).includes(host))
            .map(([id]) => id),
        ]),
      ),
      epoch: this.epoch,
      databases: [...this.#databases].sort(([a], [b]) => a < b ? -1 : 1)
        .map(([name, rest]) => ({
          name,
          groups: name === "default" ? ["default"] : this.#groupsOf(name),
          ...rest,
        })),
      groups: groups.map(([id, group]) => ({
        id,
        database: group.database,
        founders: pairs(group.founders),
        replicas: pairs(group.wanted),
        former: pairs(group.former),
        incoming: group.wanted.get(group.target ?? "") ?? "",
        epoch: group.epoch,
        ...group.shard,
        ...group.vacated && { vacated: group.vacated },
      })),
      alarms: [...this.#alarms].sort(),
      drainingNodes: [...this.#draining].sort(),
    };
  }

  /** Returns the code of the expected error; null if the change succeeds. */
  apply(change: CatalogueChange): string | null {
    const before = JSON.stringify(this.shown());
    const code = this.#apply(change);
    if (JSON.stringify(this.shown()) !== before) this.epoch++;
    return code;
  }

  #groupsOf(database: string): string[] {
    return [...this.#groups].filter(([, one]) => one.database === database)
      .map(([id]) => id);
  }

  #apply(change: CatalogueChange): string | null {
    const { databasesMax, shardsMax, groupsMax, replicasMax } = this.#limits;
    const next = this.epoch + 1;
    switch (change.type) {
      case "createDatabase": {
        const { name, isSharded, replicas, shards, quota } = change;
        const hosts = shards.map(({ hosts }) => hosts);
        if (!NAME.test(name)) return "DATABASE_INVALID";
        if (this.#databases.has(name)) return "DATABASE_EXISTS";
        if (hosts.length === 0 || hosts.length > (isSharded ? shardsMax : 1)) {
          return "DATABASE_INVALID";
        }
        if (replicas < 1 || replicas > replicasMax) return "DATABASE_INVALID";
        if (isNegative(quota)) return "DATABASE_INVALID";
        const isPossible = (one: readonly string[]) =>
          this.#isPossible(one) && this.#areMembers(one);
        if (!hosts.every(isPossible)) return "MEMBERSHIP_REFUSED";
        if (this.#databases.size === databasesMax) return "DATABASE_LIMIT";
        if (this.#groups.size + hosts.length > groupsMax) {
          return "DATABASE_LIMIT";
        }
        this.#databases.set(name, { isSharded, replicas, quota });
        for (const [at, some] of hosts.entries()) {
          const founders = new Map(
            some.map((host) => [host, idOf(host, next)]),
          );
          const base = hosts.length;
          const range = { base, start: at * WIDTH, end: (at + 1) * WIDTH };
          this.#groups.set(`g${++this.#created}`, {
            ...{ database: name, founders, wanted: founders },
            ...{ former: new Map(), epoch: next },
            ...isSharded && { shard: { range, shardsMin: base } },
          });
        }
        return null;
      }
      case "deleteDatabase": {
        const { name } = change;
        if (name === "default") return "DATABASE_INVALID";
        for (const id of this.#groupsOf(name)) this.#groups.delete(id);
        return this.#databases.delete(name) ? null : "DATABASE_NOT_FOUND";
      }
      case "setQuota": {
        const { name, quota } = change;
        const database = this.#databases.get(name);
        if (database === undefined) return "DATABASE_NOT_FOUND";
        if (isNegative(quota)) return "DATABASE_INVALID";
        this.#databases.set(name, { ...database, quota });
        return null;
      }
      case "placeGroup":
      case "settleGroup":
        return this.#moveGroup(change, next);
      case "setAlarm":
        return this.#setAlarm(change);
      case "placeLeaders":
        return this.#databases.has(change.name) ? null : "DATABASE_NOT_FOUND";
      case "drainNode":
        return this.#drain(change);
      case "beginSplit":
        return this.#beginSplit(change);
      case "advanceSplit":
        return this.#advanceSplit(change);
      case "setShardsMax":
        return this.#setShardsMax(change);
      case "setReplicas":
        return this.#setReplicas(change);
    }
  }

  #setReplicas({ name, replicas }: CatalogueChange & { type: "setReplicas" }) {
    if (!this.#databases.has(name)) return "DATABASE_NOT_FOUND";
    const isPossible = replicas > 0 && replicas <= this.#limits.replicasMax;
    if (name === "default" || !isPossible) return "DATABASE_INVALID";
    this.#update(name, { replicas });
    return null;
  }

  #setShardsMax(change: CatalogueChange & { type: "setShardsMax" }) {
    const database = this.#databases.get(change.name);
    if (database === undefined) return "DATABASE_NOT_FOUND";
    if (!database.isSharded || change.shardsMax < 0) {
      return "DATABASE_INVALID";
    }
    if (change.shardsMax > this.#limits.shardsMax) return "DATABASE_LIMIT";
    this.#update(change.name, { shardsMax: change.shardsMax || undefined });
    return null;
  }

  /** Changes fields of a database, and removes the undefined fields. */
  #update(name: string, fields: Partial<ModelDatabase>): void {
    const changed = { ...this.#databases.get(name), ...fields };
    this.#databases.set(name, JSON.parse(JSON.stringify(changed)));
  }

  /** The group with the last start up to `cut`, and the start that follows that group's start. */
  #shardAt(name: string, cut: number) {
    const shards = this.#groupsOf(name)
      .map((id) => ({ id, ...this.#groups.get(id)!.shard!.range! }))
      .sort((a, b) => a.start - b.start);
    const at = shards.findLastIndex(({ start }) => start <= cut);
    const shard = shards[at];
    return shard &&
      { ...shard, end: shards[at + 1]?.start ?? shard.base * WIDTH };
  }

  #beginSplit({ name, cut }: CatalogueChange & { type: "beginSplit" }) {
    const database = this.#databases.get(name);
    if (database === undefined) return "DATABASE_NOT_FOUND";
    if (!database.isSharded) return "DATABASE_INVALID";
    const { cuts = [], splitting } = database;
    if ([...cuts, splitting?.split.cut].includes(cut)) return null;
    const shard = this.#shardAt(name, cut);
    if (!shard || cut === shard.start || cut >= shard.end) {
      return "DATABASE_INVALID";
    }
    if (splitting) return "MEMBERSHIP_REFUSED";
    const child = this.#groupsOf(name).length;
    const { shardsMax, groupsMax } = this.#limits;
    if (child >= shardsMax || this.#groups.size >= groupsMax) {
      return "DATABASE_LIMIT";
    }
    const { wanted, former, target } = this.#groups.get(shard.id)!;
    const hosts = [...wanted.keys()];
    if (former.size > 0 || target || !this.#areMembers(hosts)) {
      return "MEMBERSHIP_REFUSED";
    }
    const founders = hosts.map((host) => ({
      id: idOf(host, this.epoch + 1),
      host,
    }));
    const split = { cut, child, group: `g${++this.#created}`, founders };
    this.#update(name, {
      splitting: { split, parent: shard.id, ready: [], isDecided: false },
      splitError: undefined,
      splitErrorTimeMs: undefined,
    });
    return null;
  }

  #advanceSplit(
    { database: name, group, step, host, index, error }: SplitStep,
  ) {
    const database = this.#databases.get(name);
    if (database === undefined) return "DATABASE_NOT_FOUND";
    const { splitting, cuts = [] } = database;
    if (splitting?.split.group !== group) return "MEMBERSHIP_REFUSED";
    const { split: { founders, cut, child }, ready, isDecided, parent } =
      splitting;
    const isAllowed = {
      ready: founders.some((founder) => founder.host === host),
      abort: !isDecided,
      decide: ready.length > founders.length / 2,
      commit: isDecided,
      finish: this.#groups.has(group),
    }[step];
    if (!isAllowed) return "MEMBERSHIP_REFUSED";
    if (step === "ready") {
      const all = [...new Set([...ready, host!])];
      this.#update(name, { splitting: { ...splitting, ready: all } });
    } else if (step === "decide") {
      this.#update(name, { splitting: { ...splitting, isDecided: true } });
    } else if (step === "abort") {
      this.#update(name, {
        splitting: undefined,
        splitError: error,
        splitErrorTimeMs: error && this.timeMs,
      });
    } else if (step === "finish") this.#update(name, { splitting: undefined });
    else if (!this.#groups.has(group)) {
      const { base, end } = this.#shardAt(name, cut)!;
      const range = { base, start: cut, end };
      const wanted = new Map(founders.map(({ host, id }) => [host, id]));
      this.#groups.set(group, {
        ...{ database: name, founders: wanted, wanted },
        ...{ former: new Map(), epoch: this.epoch + 1 },
        shard: { range, shardsMin: child + 1, parent, splitIndex: index },
      });
      this.#update(name, { cuts: [...cuts, cut] });
    }
    return null;
  }

  #drain({ node, isDraining }: CatalogueChange & { type: "drainNode" }) {
    if (!isDraining) this.#draining.delete(node);
    else if (!this.#draining.has(node)) {
      const isRefused = !NAME.test(node) ||
        this.#draining.size === this.#limits.drainingNodesMax;
      if (isRefused) return "MEMBERSHIP_REFUSED";
      this.#draining.add(node);
    }
    return null;
  }

  #setAlarm({ name, isRaised }: CatalogueChange & { type: "setAlarm" }) {
    if (!isRaised) this.#alarms.delete(name);
    else if (NAME.test(name)) this.#alarms.add(name);
    else return "MEMBERSHIP_REFUSED";
    return null;
  }

  #moveGroup(
    change: CatalogueChange & { type: "placeGroup" | "settleGroup" },
    epoch: number,
  ): string | null {
    const group = this.#groups.get(change.group);
    if (group === undefined || change.epoch < group.epoch) {
      return "MEMBERSHIP_REFUSED";
    }
    const isMoving = group.former.size > 0 || group.target !== undefined;
    if (change.type === "settleGroup") {
      const wanted = [...group.wanted.values()].sort().join();
      if (change.members.toSorted().join() !== wanted) {
        return "MEMBERSHIP_REFUSED";
      }
      if (isMoving) {
        this.#groups.set(change.group, {
          ...group,
          former: new Map(),
          target: undefined,
          epoch,
        });
      }
      return null;
    }
    const { splitting } = this.#databases.get(group.database)!;
    if ([splitting?.parent, splitting?.split.group].includes(change.group)) {
      return "MEMBERSHIP_REFUSED";
    }
    const { hosts } = change;
    if (!this.#isPossible(hosts)) return "MEMBERSHIP_REFUSED";
    if (hosts.join() === [...group.wanted.keys()].join()) return null;
    const [target, ...more] = hosts.filter((host) => !group.wanted.has(host));
    const lost = [...group.wanted.keys()].filter((one) => !hosts.includes(one));
    const isOneStep = more.length === 0 && lost.length <= 1 &&
      this.#areMembers(target ? [target] : []);
    const isRedirected = lost.includes(group.target ?? "") &&
      (group.former.size > 0 || target === undefined);
    if (!isOneStep || (isMoving && !isRedirected)) return "MEMBERSHIP_REFUSED";
    const kept = new Map([...group.wanted, ...group.former]);
    const wanted = new Map(
      hosts.map((host) => [host, kept.get(host) ?? idOf(host, epoch)]),
    );
    for (const host of hosts) kept.delete(host);
    if (kept.size > 2 * this.#limits.replicasMax) return "MEMBERSHIP_REFUSED";
    this.#groups.set(change.group, {
      ...group,
      wanted,
      former: kept,
      target,
      vacated: target ? undefined : lost[0] ?? group.vacated,
      epoch,
    });
    return null;
  }

  #areMembers(hosts: readonly string[]): boolean {
    return hosts.every((host) => this.hosts?.includes(host) ?? true);
  }

  #isPossible(hosts: readonly string[]): boolean {
    const nodes = new Set(hosts.map(nodeOf));
    return hosts.length > 0 && hosts.length <= this.#limits.replicasMax &&
      nodes.size === hosts.length &&
      hosts.every((host) =>
        NAME.test(nodeOf(host)) && /^[^/]+(\/[a-z0-9]{1,64})?$/.test(host)
      );
  }
}

function nodeOf(host: string): string {
  return host.replace(/\/.*/s, "");
}

function idOf(host: string, epoch: number): string {
  return `${nodeOf(host)}/${epoch}`;
}

function isNegative(quota: Quota): boolean {
  return Object.values(quota).some((one) => one < 0);
}

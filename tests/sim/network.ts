/**
 * The network between the simulated machines, with one link for each direction of each pair.
 *
 * @module
 */

import type { Clock } from "./clock.ts";
import type { Cluster } from "./cluster.ts";
import { Random } from "./random.ts";

export type Route = readonly [from: string, to: string];

/** The behavior of all links. */
export interface NetworkPlan {
  readonly delayMsMin: number;
  readonly delayMsMax: number;
  /** Of 1,000 messages, how many are lost. */
  readonly losses: number;
  /** Of 1,000 messages, how many are duplicated. */
  readonly duplicates: number;
  /** True if messages can overtake each other. */
  readonly isReordering: boolean;
}

interface Link {
  /** The number of partitions that cut the link. */
  cuts: number;
  /** True if the sender can't connect, although connections in the other direction work. */
  isBlocked: boolean;
  /** Messages are held back until this time. */
  clogUntilMs: number;
  /** The arrival time of the last message, to preserve the order. */
  lastMs: number;
}

/** All links. */
export class Network {
  plan: NetworkPlan;
  /** How long each piece of a snapshot travels. Default: a random time for each connection. */
  snapshotPieceMs: number | undefined;
  /** True while every snapshot arrives unusable. */
  spoilsSnapshots = false;
  readonly #cluster: Cluster;
  readonly #clock: Clock;
  readonly #random: Random;
  /** By sender and receiver. */
  readonly #links = new Map<string, Map<string, Link>>();

  constructor(cluster: Cluster) {
    this.plan = cluster.plan.network;
    this.#cluster = cluster;
    this.#clock = cluster.clock;
    this.#random = new Random(cluster.plan.seed, "network");
  }

  /** Sends a message. Calls `arrive` for each copy that arrives, if any. */
  send([from, to]: Route, arrive: () => void, delayMs = 0): void {
    const link = this.#link(from, to);
    const random = this.#random;
    if (link.cuts > 0) return this.#cluster.count("messages cut off");
    if (random.chance(this.plan.losses)) {
      return this.#cluster.count("messages lost");
    }
    const isTwice = random.chance(this.plan.duplicates);
    if (isTwice) this.#cluster.count("messages duplicated");
    for (let copy = 0; copy < (isTwice ? 2 : 1); copy++) {
      const { delayMsMin, delayMsMax, isReordering } = this.plan;
      const { nowMs } = this.#clock;
      let atMs = nowMs + delayMs + random.between(delayMsMin, delayMsMax);
      atMs = Math.max(atMs, link.clogUntilMs);
      if (!isReordering) atMs = link.lastMs = Math.max(atMs, link.lastMs);
      this.#clock.after(atMs - nowMs, () => link.cuts === 0 && arrive());
    }
  }

  isOpen(from: string, to: string): boolean {
    const link = this.#link(from, to);
    return link.cuts === 0 && link.clogUntilMs <= this.#clock.nowMs;
  }

  /** Cuts links for a while, and describes that. */
  cut(routes: readonly Route[], ms: number): string {
    for (const link of routes.map((route) => this.#link(...route))) {
      link.cuts++;
      this.#clock.after(ms, () => link.cuts = Math.max(0, link.cuts - 1));
    }
    return `${routes.map((route) => route.join(">")).join(" ")} for ${ms} ms`;
  }

  /** Refuses the connections that `from` opens to `to`, as a firewall does, until `heal`. */
  block(from: string, to: string): void {
    this.#link(from, to).isBlocked = true;
  }

  isBlocked(from: string, to: string): boolean {
    return this.#link(from, to).isBlocked;
  }

  clog(from: string, to: string, ms: number): void {
    this.#link(from, to).clogUntilMs = this.#clock.nowMs + ms;
  }

  /** Ends all disturbances. */
  heal(): void {
    for (
      const link of this.#links.values().flatMap((links) => links.values())
    ) {
      link.cuts = 0;
      link.isBlocked = false;
      link.clogUntilMs = 0;
    }
    this.plan = {
      delayMsMin: 1,
      delayMsMax: 3,
      losses: 0,
      duplicates: 0,
      isReordering: false,
    };
  }

  #link(from: string, to: string): Link {
    const links = this.#links.getOrInsertComputed(from, () => new Map());
    let link = links.get(to);
    if (link === undefined) {
      link = { cuts: 0, isBlocked: false, clogUntilMs: 0, lastMs: 0 };
      links.set(to, link);
    }
    return link;
  }
}

/**
 * What each node has to do and to store, and how much more even it would get if a replica moved.
 *
 * The balancer compares nodes by four measures: load, bytes, replicas and leaders. The last two
 * matter for groups that are idle now and could be busy later. A measure is _even_ if all nodes have
 * the mean. The sum of the squared distances from the mean, over all nodes and measures, says how
 * uneven the cluster is. Each move of the balancer lowers it by a minimum amount, so a series of
 * moves can't return to where it began.
 *
 * A node's load is the sum over its groups, so a move changes it at once, while a measurement of the
 * node itself would follow late and cause further moves.
 *
 * @module
 */

import { MIB } from "../base/limits.ts";
import type { GroupId, HostId } from "../store/catalogue.ts";
import type { NodeLocation } from "./placement.ts";

/** A node, as the leader of `default` knows it. */
export interface BalancerNode extends NodeLocation {
  /** Log time since when the node is unreachable, or null if it is up. */
  readonly downSinceMs: number | null;
  readonly isDraining: boolean;
  /** The node stores what it has, but accepts no more replicas. */
  readonly isDiskFull: boolean;
}

/** A group, as the catalogue places it and its leader reports it. */
export interface BalancerGroup {
  readonly id: GroupId;
  /** The hosts where the catalogue wants the replicas. */
  readonly hosts: readonly HostId[];
  /** The hosts of the voters that the group has now. They differ from `hosts` during a move. */
  readonly voters: readonly HostId[];
  /** How many replicas the group should have: 3 or 5. */
  readonly replicasWanted: number;
  /** The leader's host, or null while there is none. */
  readonly leader: HostId | null;
  /**
   * CPU seconds per second that the group costs its leader's node, averaged over a window. After a
   * leader change, this is the former leader's value until the new leader has a whole window.
   */
  readonly leaderLoad: number;
  /** The same for the node of each follower. */
  readonly followerLoad: number;
  /** The size of one replica. */
  readonly bytes: number;
}

interface Measure {
  /** How much the measure counts, compared with the others. */
  readonly weight: number;
  /** If the mean is lower than this, differences are relative to this instead: they don't matter. */
  readonly unitMin: number;
  /** A node is uneven if it differs from the mean by this share of the mean, */
  readonly shareMin: number;
  /** and by this amount: with 4 replicas on 3 nodes, a node with 2 isn't uneven. */
  readonly amountMin: number;
}

const MEASURES: readonly Measure[] = [
  /* load     */ { weight: 1, unitMin: 0.1, shareMin: 0.1, amountMin: 0 },
  /* bytes    */
  { weight: 0.5, unitMin: 256 * MIB, shareMin: 0.2, amountMin: 0 },
  /* replicas */ { weight: 0.1, unitMin: 1, shareMin: 0.1, amountMin: 0.99 },
  /* leaders  */ { weight: 0.1, unitMin: 1, shareMin: 0.1, amountMin: 0.99 },
];

/** An amount for each of {@linkcode MEASURES}. */
export type Amounts = readonly [
  load: number,
  bytes: number,
  replicas: number,
  leaders: number,
];

/** The mean of each measure, and with it the scale on which nodes are compared. */
export class Evenness {
  readonly #means: readonly number[];
  readonly #units: readonly number[];
  /** What a difference counts, by measure: the weight, divided by the square of the unit. */
  readonly #factors: readonly number[];
  /** What each unit of a move must gain at least. */
  readonly #margins: readonly number[];

  constructor(nodes: readonly Amounts[]) {
    const count = Math.max(1, nodes.length);
    this.#means = MEASURES.map((_, at) =>
      nodes.reduce((sum, amounts) => sum + amounts[at]!, 0) / count
    );
    this.#units = MEASURES.map(({ unitMin }, at) =>
      Math.max(this.#means[at]!, unitMin)
    );
    this.#factors = MEASURES.map(({ weight }, at) =>
      weight / this.#units[at]! ** 2
    );
    // Without a margin, two nodes could exchange their roles again and again.
    this.#margins = MEASURES.map(({ weight, shareMin }, at) =>
      weight * shareMin / 2 / this.#units[at]!
    );
  }

  /**
   * How far a node is from the mean, as a share of it, in the measure in which it is farthest. 0 if
   * all measures are close enough.
   */
  distance(node: Amounts): number {
    let farthest = 0;
    for (const [at, { shareMin, amountMin }] of MEASURES.entries()) {
      const difference = Math.abs(node[at]! - this.#means[at]!);
      const share = difference / this.#units[at]!;
      if (difference < amountMin || share < shareMin) continue;
      farthest = Math.max(farthest, share);
    }
    return farthest;
  }

  /** How much more even two nodes get if `moved` goes from one to the other; negative if less. */
  gain(from: Amounts, to: Amounts, moved: Amounts): number {
    let gain = 0;
    for (let at = 0; at < moved.length; at++) {
      const amount = moved[at]!;
      gain += this.#factors[at]! * amount * (from[at]! - to[at]! - amount) -
        this.#margins[at]! * Math.abs(amount);
    }
    return gain;
  }

  /** How much less even the cluster gets if `added` comes to a node. */
  cost(node: Amounts, added: Amounts): number {
    return added.reduce(
      (sum, amount, at) =>
        sum + this.#factors[at]! * amount * (2 * node[at]! + amount),
      0,
    );
  }

  /** How much a node has to do and to store, where 1 in each measure is the mean. */
  fullness(node: Amounts): number {
    return MEASURES.reduce(
      (sum, { weight }, at) => sum + weight * node[at]! / this.#units[at]!,
      0,
    );
  }
}

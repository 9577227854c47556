/**
 * What the command line and the console say about the number of a database's replicas: how many it
 * has, when it should have more, and what speaks against a number.
 *
 * @module
 */

import { counted } from "../../base/encoding/text.ts";
import type { DatabaseInfo, DatabaseList } from "../databases/databases.ts";

/** The fewest replicas of which a majority is left after the loss of one node. */
const REPLICAS_FOR_ONE_LOSS = 3;
/** The fewest replicas of which a majority is left after the loss of two nodes. */
const REPLICAS_FOR_TWO_LOSSES = 5;

/**
 * The present and the wanted number of replicas: `3 of 5`, or `3-4 of 5` if the shards differ.
 * `default` has `all`.
 */
export function replicasText({ shards, replicas }: DatabaseInfo): string {
  if (replicas === undefined) return "all";
  const counts = shards.map(({ presentReplicas, nodes }) =>
    presentReplicas ?? nodes.length
  );
  const [fewest, most] = [Math.min(...counts), Math.max(...counts)];
  const present = fewest === most ? fewest : `${fewest}-${most}`;
  return `${present} of ${replicas}`;
}

/**
 * A line for each database that survives the loss of only one node, although the cluster has enough
 * nodes for two. There are no lines if a zone would then hold half of the replicas: following the
 * advice could make the database depend on that zone.
 */
export function replicaHintsOf(
  { databases, fatalZones = [] }: DatabaseList,
): string[] {
  // For each number of replicas, `fatalZones` has a zone whose loss would stop a shard, or an empty
  // text. A cluster with too few nodes has no element for this number.
  if (fatalZones[REPLICAS_FOR_TWO_LOSSES - 1] !== "") return [];
  return databases.filter(({ replicas = 0 }) =>
    replicas >= REPLICAS_FOR_ONE_LOSS && replicas < REPLICAS_FOR_TWO_LOSSES
  ).map(({ name }) =>
    `${name}: survives the loss of only one node. For two, run: ` +
    `dkv database replicas ${name} --replicas ${REPLICAS_FOR_TWO_LOSSES}`
  );
}

/** The warnings for an operator who gives a database this number of replicas. */
export function replicaWarningsOf(
  { name, replicas }: { name: string; replicas: number },
  { fatalZones = [] }: DatabaseList,
): string[] {
  const possible = Math.min(replicas, fatalZones.length);
  const fatalZone = fatalZones[possible - 1] ?? "";
  return [
    replicas < REPLICAS_FOR_ONE_LOSS &&
    `with fewer than ${REPLICAS_FOR_ONE_LOSS} replicas, ${name} won't survive the loss of a node`,
    possible < replicas &&
    `only ${counted(possible, "node")} can have a replica of ${name}. ` +
      "The other replicas follow when nodes join",
    fatalZone !== "" &&
    `zone ${fatalZone} would hold half of the replicas or more, so its loss would stop ${name}`,
  ].filter((line) => line !== false);
}

/**
 * Lets `dkv cluster --nodes N` run more nodes on one machine, or fewer, than its configuration file
 * lists. Each start can add nodes. They get the next free ports, and keep them: `nodes.json` in the
 * data directory lists all nodes.
 *
 * ```text
 *   config/nodes.json   node1 node2 node3
 *   data/nodes.json     node1 node2 node3 node4 node5 node6      after --nodes 6
 * ```
 *
 * @module
 */

import { existsSync } from "node:fs";
import {
  joinHostPort,
  PORT_MAX,
  splitHostPort,
} from "../../base/network/host_port.ts";
import { type Config, readConfig, readConfigJson } from "../../base/config.ts";
import { DkvError } from "../../base/errors.ts";
import { writeJson } from "../../base/files/files.ts";
import { hideFileFromGit } from "../../base/files/git_ignore.ts";
import { LIMITS } from "../../base/limits.ts";

export interface LocalClusterOptions {
  /** The directory with the data of all nodes. */
  readonly data: string;
  /**
   * The number of nodes. Null: as many as last time, or at first, all in the configuration file.
   */
  readonly count: number | null;
  readonly isFree: (port: number) => boolean;
}

/**
 * The configuration to start the cluster with.
 *
 * @throws {DkvError} CONFIG_INVALID
 */
export function localConfig(
  config: Config,
  { data, count, isFree }: LocalClusterOptions,
): Config {
  const path = `${data}/nodes.json`;
  const saved = existsSync(path) ? fileOf(readConfig(path)).nodes : [];
  if (count === null && saved.length === 0) return config;
  const file = fileOf(config);
  const isAdded = ({ id }: Entry) => file.nodes.every((node) => node.id !== id);
  const known = [...file.nodes, ...saved.filter(isAdded)];
  const wanted = count ?? saved.length;
  checkCount(wanted, { known, data });
  const used = known.flatMap(({ address, http }) => [address, http ?? address]);
  const ports = new Set(used.map((address) => splitHostPort(address).port));
  const nextAfter = (address: string) => {
    let { host, port } = splitHostPort(address);
    while (ports.has(port) || !isFree(port)) {
      if (++port > PORT_MAX) refuse(`No free port after ${address}`);
    }
    ports.add(port);
    return joinHostPort({ host, port });
  };
  const nodes = known.slice(0, wanted);
  for (let number = nodes.length + 1; nodes.length < wanted; number++) {
    const id = `node${number}`;
    if (nodes.some((node) => node.id === id)) continue;
    const { address, http, zone } = nodes.at(-1)!;
    const next = { address: nextAfter(address), http: http && nextAfter(http) };
    nodes.push({ id, ...next, zone });
  }
  hideFileFromGit(data, "nodes.json");
  writeJson(path, { ...file, nodes });
  return readConfig(path);
}

/**
 * Checks `--nodes`. It must include all nodes that have run before: they are still members, and the
 * cluster could lose its majority without them.
 */
function checkCount(
  count: number,
  { known, data }: { known: readonly Entry[]; data: string },
): void {
  const { nodesMax } = LIMITS;
  if (count < 1 || count > nodesMax) {
    refuse(`--nodes takes a number from 1 to ${nodesMax}`);
  }
  const started = known.findLastIndex(({ id }) => existsSync(`${data}/${id}`)) +
    1;
  if (count >= started) return;
  refuse(
    `${data}/ has the data of ${started} nodes, so --nodes must be at least ${started}. docs/scaling.md ` +
      "explains how to remove nodes",
  );
}

/** A node as the configuration file lists it. */
type Entry = {
  id: string;
  address: string;
  [name: string]: string | undefined;
};

/** The JSON of a configuration file. The file has been checked, so its shape is known. */
function fileOf({ path }: Config) {
  return readConfigJson(path) as { nodes: Entry[] };
}

function refuse(text: string): never {
  throw new DkvError("CONFIG_INVALID", text);
}

/**
 * Lets a cluster on one machine have more nodes, or fewer, than its configuration file lists. Each start
 * can add nodes. They get the next free ports, and keep them: `nodes.json` in the data directory lists
 * all nodes.
 *
 * ```text
 *   config/nodes.json   node1 node2 node3
 *   data/nodes.json     node1 node2 node3 node4 node5 node6      after --nodes 6
 * ```
 *
 * @module
 */

import { joinHostPort } from "../../base/host_port.ts";
import {
  type Config,
  type NodeConfig,
  readConfig,
  readConfigJson,
} from "../../base/config.ts";
import { DkvError } from "../../base/errors.ts";
import { writeJson } from "../../base/files.ts";
import { LIMITS } from "../../base/limits.ts";

/** A node as the configuration file lists it. */
type NodeEntry = Pick<NodeConfig, "id" | "address"> & { http?: string };

export interface LocalClusterOptions {
  /** The directory with the data of all nodes. */
  readonly data: string;
  /** The number of nodes. Null: as many as last time, or at first, all in the configuration file. */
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
  const saved = exists(path) ? readConfig(path).nodes : null;
  if (count === null && saved === null) return config;
  const known = [...config.nodes, ...(saved ?? []).filter(isNotIn(config))];
  const wanted = count ?? saved!.length;
  checkCount(wanted, { known, data });
  const nodes = known.slice(0, wanted).map(entryOf);
  const next = new NextNode(known, isFree);
  while (nodes.length < wanted) nodes.push(next.take());
  const file = readConfigJson(config.path) as object;
  writeJson(path, { ...file, nodes });
  return readConfig(path);
}

function isNotIn({ nodes }: Config): (node: NodeConfig) => boolean {
  return ({ id }) => nodes.every((node) => node.id !== id);
}

/** Nodes without their data would be missing in the majority. */
function checkCount(
  count: number,
  { known, data }: { known: readonly NodeConfig[]; data: string },
): void {
  const { nodesMax } = LIMITS;
  if (!Number.isInteger(count) || count < 1 || count > nodesMax) {
    refuse(`--nodes takes a number from 1 to ${nodesMax}`);
  }
  const started = known.findLastIndex(({ id }) => exists(`${data}/${id}`)) + 1;
  if (count >= started) return;
  refuse(
    `${data}/ has the data of ${started} nodes, so --nodes must be at least ${started}. docs/scaling.md ` +
      "explains how to remove nodes",
  );
}

/** Chooses names and ports for new nodes. */
class NextNode {
  readonly #isFree: (port: number) => boolean;
  readonly #ids: Set<string>;
  readonly #ports: Set<number>;
  #last: NodeConfig;

  constructor(nodes: readonly NodeConfig[], isFree: (port: number) => boolean) {
    this.#isFree = isFree;
    this.#ids = new Set(nodes.map(({ id }) => id));
    this.#ports = new Set(
      nodes.flatMap(({ port, http }) => [port, http?.port ?? port]),
    );
    this.#last = nodes.at(-1)!;
  }

  take(): NodeEntry {
    let number = this.#ids.size + 1;
    while (this.#ids.has(`node${number}`)) number++;
    const id = `node${number}`;
    this.#ids.add(id);
    const { http } = this.#last;
    const listen = this.#after(this.#last);
    const listenHttp = http === null ? null : this.#after(http);
    const addresses = { ...listen, listen, http: listenHttp, listenHttp };
    this.#last = { ...this.#last, id, ...addresses };
    return entryOf(this.#last);
  }

  /** The address with the next free port on the same host. */
  #after(
    { address, host, port }: { address: string; host: string; port: number },
  ) {
    let next = port + 1;
    while (this.#ports.has(next) || !this.#isFree(next)) next++;
    if (next > 65535) refuse(`No free port after ${address}`);
    this.#ports.add(next);
    return { address: joinHostPort({ host, port: next }), host, port: next };
  }
}

function entryOf(node: NodeConfig): NodeEntry {
  const { id, address, listen, http, listenHttp, zone } = node;
  return {
    id,
    address,
    ...http === null ? {} : { http: http.address },
    ...zone === null ? {} : { zone },
    ...listen.address !== address && { listen: listen.address },
    ...listenHttp?.address !== http?.address &&
      { listenHttp: listenHttp?.address },
  };
}

function exists(path: string): boolean {
  try {
    Deno.statSync(path);
    return true;
  } catch (error) {
    if (error instanceof Deno.errors.NotFound) return false;
    throw error;
  }
}

function refuse(text: string): never {
  throw new DkvError("CONFIG_INVALID", text);
}

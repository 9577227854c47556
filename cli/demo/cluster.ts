/**
 * The cluster that the demo uses: a private one that it starts and deletes, or a running one, in
 * which it only touches keys with a prefix of its own.
 *
 * @module
 */

import { type Client, connect, type NodeStatus } from "../../client/client.ts";
import { readConfig } from "../../base/config.ts";
import { assert, DkvError } from "../../base/errors.ts";
import { ClusterLauncher } from "../launch/launcher.ts";

/** A node of the cluster. */
export interface DemoNode {
  readonly id: string;
  readonly address: string;
  /** Connected to this node only. */
  readonly client: Client;
}

const WAIT_MS_MAX = 15_000;
const PROBE_MS = 1000;
const POLL_MS = 10;

/**
 * Polls until `poll` returns something else than undefined. A DkvError counts as undefined.
 *
 * @param condition what it waits for, for the error message.
 * @throws {DkvError} DEADLINE_EXCEEDED after `timeoutMs`.
 */
export async function until<T>(
  condition: string,
  poll: () => Promise<T | undefined>,
  timeoutMs: number = WAIT_MS_MAX,
): Promise<T> {
  const end = performance.now() + timeoutMs;
  let reason = "";
  do {
    try {
      const result = await poll();
      if (result !== undefined) return result;
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      reason = `: ${error.message}`;
    }
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  } while (performance.now() < end);
  throw new DkvError(
    "DEADLINE_EXCEEDED",
    `Timed out after ${timeoutMs} ms waiting until ${condition}${reason}`,
  );
}

/** See the module comment. Disposing of it cleans up everything the demo has created. */
export class DemoCluster implements AsyncDisposable {
  /** All keys of the demo start with this. */
  readonly prefix: string;
  /** True if the demo itself starts the nodes, and therefore may kill them. */
  readonly isPrivate: boolean;
  nodes: readonly DemoNode[] = [];
  /** Where to start private nodes; empty if the cluster is running already. */
  readonly #addresses: readonly string[];
  readonly #tempDir: string;
  /** The processes of a private cluster. */
  readonly launcher = new ClusterLauncher((id) => ({
    config: readConfig(`${this.#directory}/nodes.json`),
    id,
    dataDir: `${this.#directory}/${id}`,
  }));
  readonly #clients = new Set<Client>();
  #directory = "";
  /** The parent of `#directory`, if the demo has created it. */
  #createdRoot = "";
  #closed = false;

  /** A private cluster gets a new directory in `tempDir`, when {@linkcode start} is called. */
  constructor(addresses: readonly string[], tempDir: string) {
    this.#addresses = addresses;
    this.#tempDir = tempDir;
    this.isPrivate = addresses.length > 0;
    this.prefix = `demo/${crypto.randomUUID().slice(0, 8)}/`;
  }

  /** Connects to a running cluster. */
  static async connect(addresses: readonly string[]): Promise<DemoCluster> {
    const cluster = new DemoCluster([], "");
    try {
      const nodes: DemoNode[] = [];
      for (const address of addresses) {
        const client = await cluster.client([address]);
        const { nodeId } = await client.status();
        if (nodes.some(({ id }) => id === nodeId)) continue;
        nodes.push({ id: nodeId, address, client });
      }
      cluster.nodes = nodes;
    } catch (error) {
      await cluster[Symbol.asyncDispose]();
      throw error;
    }
    return cluster;
  }

  /** Starts a node at each address, with data in a temporary directory. */
  async start(): Promise<void> {
    // An interrupted demo goes on until it notices; it must not create files.
    if (this.#closed) throw new DkvError("CANCELLED", "The demo has ended");
    const dir = this.#tempDir;
    if (makeDirectory(dir)) this.#createdRoot = dir;
    this.#directory = Deno.makeTempDirSync({ dir, prefix: "dkv-demo-" });
    const specs = this.#addresses.map((address, at) => ({
      id: `node${at + 1}`,
      address,
    }));
    const path = `${this.#directory}/nodes.json`;
    const text = JSON.stringify({ cluster: "demo", nodes: specs });
    Deno.writeTextFileSync(path, text);
    await Promise.all(specs.map(({ id }) => this.launcher.restart(id)));
    const nodes: DemoNode[] = [];
    for (const { id, address } of specs) {
      nodes.push({ id, address, client: await this.client([address]) });
    }
    this.nodes = nodes;
  }

  /** Connects a client, which is closed together with the cluster. */
  async client(addresses: readonly string[]): Promise<Client> {
    const client = await connect(addresses);
    this.#clients.add(client);
    return client;
  }

  node(id: string): DemoNode {
    const node = this.nodes.find((node) => node.id === id);
    assert(node !== undefined, `No node ${id} in the cluster`);
    return node;
  }

  /** Waits until all given nodes report the same leader, and returns its id. */
  async leader(nodes: readonly DemoNode[] = this.nodes): Promise<string> {
    return await until("the nodes agree on a leader", async () => {
      const states = await statuses(nodes);
      const { leader = "" } = states[0] ?? {};
      const agreed = leader !== "" && nodes.some(({ id }) => id === leader) &&
        states.every((state) => state.leader === leader);
      return agreed ? leader : undefined;
    });
  }

  /** Stops the private nodes and deletes their files, or deletes the keys of the demo. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#closed = true;
    try {
      const [node] = this.nodes;
      if (!this.isPrivate && node !== undefined) {
        await node.client.delete({ prefix: this.prefix });
      }
    } finally {
      for (const client of this.#clients) await client.close();
      await this.launcher.stopAll(0);
      if (this.#directory !== "") {
        Deno.removeSync(this.#directory, { recursive: true });
      }
      if (this.#createdRoot !== "") removeIfEmpty(this.#createdRoot);
    }
  }
}

/** Fetches the status of several nodes. */
export async function statuses(
  nodes: readonly DemoNode[],
): Promise<NodeStatus[]> {
  return await Promise.all(
    nodes.map(({ client }) => client.status(undefined, { timeoutMs: 2000 })),
  );
}

/** The addresses of the nodes in a configuration file that are running and know a leader. */
export async function runningNodes(path: string): Promise<string[]> {
  const { cluster, nodes } = readConfig(path);
  const found = await Promise.all(nodes.map(async ({ address, host, port }) => {
    try {
      // Usually no cluster is running, and a plain connection is refused much faster than gRPC.
      (await Deno.connect({ hostname: host, port })).close();
      await using client = await connect(address, { timeoutMs: PROBE_MS });
      const state = await client.status();
      return state.cluster === cluster && state.leader !== "" ? [address] : [];
    } catch {
      return [];
    }
  }));
  return found.flat();
}

/** Returns false if the directory exists already. */
function makeDirectory(path: string): boolean {
  try {
    Deno.mkdirSync(path);
    return true;
  } catch (error) {
    if (error instanceof Deno.errors.AlreadyExists) return false;
    throw error;
  }
}

function removeIfEmpty(path: string): void {
  try {
    Deno.removeSync(path);
  } catch {
    // Not empty, or already deleted.
  }
}

/**
 * The cluster that the demo uses: a private cluster that it starts and deletes, or a running
 * cluster, in which it only touches keys with a prefix of its own.
 *
 * @module
 */

import { existsSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { readConfig } from "../../base/config.ts";
import { assert, DkvError } from "../../base/errors.ts";
import { makeDirectory, writeJson } from "../../base/files/files.ts";
import {
  type Change,
  type Client,
  connect,
  type NodeStatus,
  type Watch,
} from "../../client/client.ts";
import { tempDirectory } from "../installation.ts";
import { ClusterLauncher } from "../launch/launcher.ts";
import { STATUS_TIMEOUT_MS } from "../monitor.ts";
import type { PlainClient } from "./plain_client.ts";
import { StepFailed } from "./report.ts";
import { onFile } from "../../base/files/file_errors.ts";

/** A node of the cluster. */
export interface DemoNode {
  readonly id: string;
  readonly address: string;
  /** Connected to this node only. */
  readonly client: Client;
  /** A plain gRPC client for this node, which doesn't use the client library. */
  readonly plain: PlainClient;
}

const WAIT_MS_MAX = 15_000;
const POLL_MS = 10;

/**
 * Asks a node for its status, without retries.
 *
 * @throws {StepFailed} if another node responds at its address, or a node of another cluster.
 */
async function statusOf(
  { id, address, client }: DemoNode,
): Promise<NodeStatus> {
  const status = await client.status(address, { timeoutMs: STATUS_TIMEOUT_MS });
  const { nodeId, clusterId } = status;
  // A node that is still starting may not know its cluster yet.
  if (nodeId === id && [client.clusterId, ""].includes(clusterId)) {
    return status;
  }
  throw new StepFailed(
    `expected ${id} of cluster ${client.clusterId} at ${address}, but found ${nodeId} of cluster ${clusterId}`,
  );
}

/** The nodes that the demo uses, and everything that it must clean up. */
export class DemoCluster {
  /** All keys of the demo start with this prefix. */
  readonly prefix = `demo/${crypto.randomUUID().slice(0, 8)}/`;
  readonly nodes: DemoNode[] = [];
  /** The processes of a private cluster. */
  readonly launcher = new ClusterLauncher((id) => ({
    config: readConfig(`${this.#directory}/nodes.json`),
    id,
    dataDir: `${this.#directory}/${id}`,
  }));
  readonly #cleanup = new AsyncDisposableStack();
  readonly #waitMsMax: number;
  #directory = "";

  /** `waitMsMax` limits each wait for the nodes. */
  constructor(waitMsMax = WAIT_MS_MAX) {
    this.#waitMsMax = waitMsMax;
  }

  /** Starts a private node at each address, with data in a temporary directory. */
  async start(addresses: readonly string[]): Promise<void> {
    const dir = tempDirectory();
    if (!existsSync(dir)) {
      makeDirectory(dir);
      // The removal fails if another program has put something there.
      this.#cleanup.defer(() => Deno.remove(dir).catch(() => {}));
    }
    this.#directory = onFile(
      dir,
      () => Deno.makeTempDirSync({ dir, prefix: "dkv-demo-" }),
    );
    this.#cleanup.defer(() =>
      Deno.remove(this.#directory, { recursive: true })
    );
    this.#cleanup.defer(() => this.launcher.stopAll(0));
    const nodes = addresses.map((address, at) => ({
      id: `node${at + 1}`,
      address,
    }));
    writeJson(`${this.#directory}/nodes.json`, { cluster: "demo", nodes });
    await Promise.all(nodes.map(({ id }) => this.launcher.restart(id)));
    for (const node of nodes) {
      // On a busy machine, the first election can outlast the timeout of `connect`.
      const client = await this.until(
        `${node.id} is in the cluster`,
        () => this.client([node.address]),
      );
      await this.#add({ ...node, client });
    }
  }

  /** Connects to the nodes of a running cluster. */
  async join(addresses: readonly string[]): Promise<void> {
    for (const address of addresses) {
      const client = await this.client([address]);
      const { nodeId: id } = await client.status();
      if (this.nodes.every((node) => node.id !== id)) {
        await this.#add({ id, address, client });
      }
    }
    this.#cleanup.defer(async () => {
      await this.at(0).client.deleteRange({ prefix: this.prefix });
    });
  }

  async #add(node: Omit<DemoNode, "plain">): Promise<void> {
    // Loaded only now: grpc-js reads environment variables that the demo's launcher may not read.
    const { PlainClient } = await import("./plain_client.ts");
    const plain = this.#cleanup.use(new PlainClient(node.address));
    this.nodes.push({ ...node, plain });
  }

  /**
   * Connects a client, which is closed together with the cluster. The client keeps to `addresses`.
   * If it followed the members, another node would answer in place of a node that was killed.
   */
  async client(addresses: readonly string[]): Promise<Client> {
    return this.#cleanup.use(
      await connect(addresses, { followMembers: false }),
    );
  }

  /** The node at an index; wraps around if the cluster has fewer nodes. */
  at(index: number): DemoNode {
    const node = this.nodes[index % this.nodes.length];
    assert(node !== undefined, "The cluster has no nodes");
    return node;
  }

  /** Sends a request to every node. */
  onAll<T>(request: (client: Client) => Promise<T>): Promise<T[]> {
    return Promise.all(this.nodes.map(({ client }) => request(client)));
  }

  /** The status of each node, from that node. */
  statuses(nodes: readonly DemoNode[] = this.nodes): Promise<NodeStatus[]> {
    return Promise.all(nodes.map(statusOf));
  }

  /**
   * Polls until `poll` returns something other than false. A DkvError counts as false.
   *
   * @param condition describes the awaited state, for the error message.
   * @throws {DkvError} DEADLINE_EXCEEDED after `timeoutMs`.
   */
  async until<T>(
    condition: string,
    poll: () => Promise<T | false> | T | false,
    timeoutMs = this.#waitMsMax,
  ): Promise<T> {
    const endMs = performance.now() + timeoutMs;
    let reason = "";
    for (; performance.now() < endMs; await delay(POLL_MS)) {
      try {
        const result = await poll();
        if (result !== false) return result;
      } catch (error) {
        if (!(error instanceof DkvError)) throw error;
        reason = `: ${error.message}`;
      }
    }
    const text = `Timed out after ${timeoutMs} ms waiting until ${condition}`;
    throw new DkvError("DEADLINE_EXCEEDED", text + reason);
  }

  /** Yields a watch's changes for a limited time, so that a lost change can't hang the demo. */
  async *changesOf(watch: Watch): AsyncGenerator<Change> {
    const timer = setTimeout(() => watch.return(), this.#waitMsMax);
    try {
      yield* watch;
    } finally {
      clearTimeout(timer);
    }
  }

  /** Waits until all given nodes report the same leader among them, and returns its id. */
  leader(nodes: readonly DemoNode[] = this.nodes): Promise<string> {
    return this.until("the nodes agree on a leader", async () => {
      const statuses = await this.statuses(nodes);
      const leader = nodes.find(({ id }) =>
        statuses.every((status) => status.leader === id)
      );
      return leader?.id ?? false;
    });
  }

  /** Waits until all nodes have applied the same index, and returns their statuses. */
  agreed(timeoutMs?: number): Promise<NodeStatus[]> {
    return this.until("all nodes have applied the same index", async () => {
      const all = await this.statuses();
      return all.every(({ leader, appliedIndex }) =>
        leader !== "" && appliedIndex === all[0]?.appliedIndex
      ) && all;
    }, timeoutMs);
  }

  /** Stops the private nodes and deletes their files, or deletes the keys of the demo. */
  close(): Promise<void> {
    return this.#cleanup.disposeAsync();
  }
}

/**
 * The single node of `deno task bench scale`, with its client.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { MIB } from "../../base/limits.ts";
import { LISTENING } from "../../base/monitoring/log.ts";
import { delay } from "../../base/time/timer.ts";
import { closedLoop } from "../../cli/load.ts";
import { type Client, unchecked } from "../../mod.ts";
import { eventually, TestCluster } from "../../tests/harness/cluster.ts";
import { peakBytesOf, type Work, workOf } from "../../tests/harness/memory.ts";
import { ROOT } from "../../tests/harness/needs.ts";
import { connectOf } from "../../tests/harness/other_checkout.ts";
import { outputOf } from "../../tests/harness/outcome.ts";
import {
  idOf,
  numberOf,
  type User,
  USER_INDEXES,
  USER_PREFIX,
  userOf,
} from "../../tests/harness/user_records.ts";
import type { Cleanup } from "./cleanup.ts";
import type { ColdReadable } from "./scale_cold.ts";
import type { Loadable } from "./scale_inserts.ts";

export const SETTINGS = { memoryBytesMax: 512 * MIB };
export const IN_FLIGHT = 256;
/** The inserts that an interrupted run had in flight are among this many newest records. */
const GAP_DISTANCE_MAX = 10 * IN_FLIGHT;
export const ID = "node1";
const CALL_MS_MAX = 3 * 60_000;
const WAIT_MS_MAX = 30 * 60_000;
/** Longer than any run. No call may time out, and no compaction may begin during a workload. */
export const DAY_MS = 86_400_000;
/** A node is idle if it uses at most `cpuMs` within `forMs`. */
const IDLE = { cpuMs: 100, forMs: 3000 };
/** Matches the metrics of a node that has background work left. */
const LAG_REGEXP = /^dkv_background_lag_seconds\S* (?!0$)/m;

type Users = ReturnType<typeof usersOf>;

function usersOf(kv: Client) {
  return kv.collection(USER_PREFIX, unchecked<User>(), {
    indexes: USER_INDEXES,
  });
}

/** Waits until the node has verified its files, has no background work left, and is idle. */
async function settle(cluster: TestCluster): Promise<void> {
  const { pid } = cluster.node(ID);
  await eventually("the node is idle", async () => {
    const { verifiedAtMs } = await cluster.status(ID);
    const before = await workOf(pid);
    await delay(IDLE.forMs);
    const cpuMs = (await workOf(pid)).cpuMs - before.cpuMs;
    return verifiedAtMs > 0 && cpuMs <= IDLE.cpuMs &&
      !LAG_REGEXP.test((await cluster.page(ID, "/metrics")).text);
  }, WAIT_MS_MAX);
}

/** Starts a node for the parts `bulk` and `calls`. Without `checkout`, runs this checkout. */
export async function startNode(
  cleanup: Cleanup,
  { checkout, dataDir }: { checkout: string | undefined; dataDir?: string },
) {
  const cluster = await cleanup.own(() =>
    TestCluster.start({
      nodes: 1,
      settings: { ...SETTINGS, historyMs: DAY_MS },
      checkout: () => checkout,
      ...dataDir && { dataDir: () => dataDir },
    })
  );
  const open = await connectOf(checkout);
  const command = ["run", "-q", "--frozen", "-P=dkv", "cli/main.ts"];
  const flags = [`--endpoints=${cluster.addresses}`, "--timeout=24h"];
  return {
    cluster,
    connect: (database: string) =>
      open(cluster.addresses, { database, timeoutMs: DAY_MS }),
    dkv: (...args: string[]) =>
      outputOf([...command, ...args, ...flags], { cwd: checkout ?? ROOT }),
    settle: () => settle(cluster),
    work: () => workOf(cluster.node(ID).pid),
  };
}

export class ScaleNode implements Loadable, ColdReadable, AsyncDisposable {
  records = 0;
  readonly #cluster: TestCluster;
  readonly #connect: () => Promise<Client>;
  #kv: Client;
  /** Kept, because the first query of a new collection checks its indexes. */
  #users: Users;

  private constructor(
    cluster: TestCluster,
    { kv, connect }: { kv: Client; connect: () => Promise<Client> },
  ) {
    this.#cluster = cluster;
    this.#connect = connect;
    this.#kv = kv;
    this.#users = usersOf(kv);
  }

  /** Connects with the client library of a checkout. Default: this checkout. */
  static async open(
    cluster: TestCluster,
    checkout?: string,
  ): Promise<ScaleNode> {
    const open = await connectOf(checkout);
    const connect = () => open(cluster.addresses, { timeoutMs: CALL_MS_MAX });
    const node = new ScaleNode(cluster, { kv: await connect(), connect });
    await node.#fillGaps();
    return node;
  }

  /** The collection works until the next restart. */
  users(): Users {
    return this.#users;
  }

  get dir(): string {
    return this.#cluster.dataDir(ID);
  }

  async getById(id: string): Promise<number> {
    return await this.users().get(id) === null ? 0 : 1;
  }

  async getByEmail(email: string): Promise<number> {
    return await this.users().by("email").get(email) === null ? 0 : 1;
  }

  async pageOfTeam(team: string, limit: number): Promise<number> {
    const page = await this.users().by("newest").page({ equals: team, limit });
    return page.entries.length;
  }

  async insertUpTo(end: number): Promise<void> {
    await this.#insert(end - this.records);
    assertEquals(await this.#count(), end, "The number of records");
  }

  /** The verification after a start reads the whole file, so the method waits for its end. */
  async reopen(): Promise<void> {
    await this.#kv.close();
    await this.#cluster.stop(ID);
    await this.#cluster.launch(ID).waitForLine(LISTENING, WAIT_MS_MAX);
    this.#kv = await this.#connect();
    this.#users = usersOf(this.#kv);
    assertEquals(await this.#count(), this.records, "The number of records");
    // The first query checks the indexes, which must not count as a cold read.
    await this.#users.by("updatedAt").page({ limit: 1 });
    await this.settle();
  }

  settle(): Promise<void> {
    return settle(this.#cluster);
  }

  work(): Promise<Work> {
    return workOf(this.#pid);
  }

  async diskBytes(): Promise<number> {
    return (await this.#kv.status()).diskBytes;
  }

  /** The peak of the resident memory since the node's start. */
  peakBytes(): Promise<number> {
    return peakBytesOf(this.#pid);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#kv.close();
  }

  get #pid(): number {
    return this.#cluster.node(ID).pid;
  }

  #count(): Promise<number> {
    return this.#kv.count({ prefix: USER_PREFIX });
  }

  /** Finds where the inserts continue. An interrupted run may have left gaps. */
  async #fillGaps(): Promise<void> {
    const users = this.users();
    const { entries } = await users.by("updatedAt").page({
      reverse: true,
      limit: 1,
    });
    this.records = entries[0] ? numberOf(entries[0].value) + 1 : 0;
    for (let n = this.records - 1; await this.#count() < this.records; n--) {
      assert(n >= this.records - GAP_DISTANCE_MAX, "Old records are missing");
      await users.put(idOf(n), userOf(n));
    }
  }

  async #insert(count: number): Promise<void> {
    const users = this.users();
    const first = this.records;
    await closedLoop(async (n) => {
      await users.put(idOf(first + n), userOf(first + n));
      this.records++;
    }, { inFlight: IN_FLIGHT, count });
  }
}

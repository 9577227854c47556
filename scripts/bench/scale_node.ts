/**
 * The single node of `deno task bench scale`, with its client.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { MIB } from "../../base/limits.ts";
import { LISTENING } from "../../base/log.ts";
import { delay } from "../../base/timer.ts";
import { closedLoop } from "../../cli/load.ts";
import { type Client, unchecked } from "../../mod.ts";
import { eventually, type TestCluster } from "../../tests/harness/cluster.ts";
import { peakBytesOf, type Work, workOf } from "../../tests/harness/memory.ts";
import {
  idOf,
  numberOf,
  type User,
  USER_INDEXES,
  USER_PREFIX,
  userOf,
} from "../../tests/harness/user_records.ts";
import { connectOf } from "./dkv.ts";
import type { ColdReadable } from "./scale_cold.ts";
import type { Loadable } from "./scale_inserts.ts";

export const SETTINGS = { memoryBytesMax: 512 * MIB };
export const IN_FLIGHT = 256;
/** The inserts that were in flight at a kill are among this many newest records. */
const GAP_DISTANCE_MAX = 10 * IN_FLIGHT;
export const ID = "node1";
const CALL_MS_MAX = 3 * 60_000;
const WAIT_MS_MAX = 30 * 60_000;
/** A node is idle if it uses at most `cpuMs` within `forMs`. */
const IDLE = { cpuMs: 100, forMs: 3000 };
/** Matches the metrics of a node that has background work left. */
const LAG_REGEXP = /^dkv_background_lag_seconds\S* (?!0$)/m;

export type Users = ReturnType<typeof usersOf>;

function usersOf(kv: Client) {
  return kv.collection(USER_PREFIX, unchecked<User>(), {
    indexes: USER_INDEXES,
  });
}

/** Waits until the node has verified its files, has no background work left, and is idle. */
export async function settle(cluster: TestCluster): Promise<void> {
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

export class ScaleNode implements Loadable, ColdReadable, AsyncDisposable {
  records = 0;
  /** The highest result of `takePeakBytes`. */
  overallPeakBytes = 0;
  readonly #cluster: TestCluster;
  readonly #connect: () => Promise<Client>;
  #kv: Client;
  /** Kept, because the first query of a new collection checks its indexes. */
  #users: Users;
  /** The peak memory of the processes that were killed since `takePeakBytes`. */
  #killedPeakBytes = 0;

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

  /** Kills the node after about `count` inserts, while further inserts are in flight. */
  async killDuringInserts(count: number): Promise<void> {
    const reached = Promise.withResolvers<void>();
    const end = this.records + count;
    const inserting = this.#insert(Infinity, () => {
      if (this.records !== end) return;
      this.#cluster.freeze(ID);
      reached.resolve();
    });
    await Promise.race([reached.promise, inserting]);
    this.#killedPeakBytes = await this.takePeakBytes();
    await this.#cluster.kill(ID);
    await Promise.allSettled([inserting]);
    await this.#kv.close();
  }

  /** Starts the node again. Returns its CPU time until it has answered a put and a count. */
  async restart(): Promise<number> {
    await this.#cluster.launch(ID).waitForLine(LISTENING, WAIT_MS_MAX);
    this.#kv = await this.#connect();
    this.#users = usersOf(this.#kv);
    await this.#kv.put("restarted", "");
    const found = await this.#count();
    // A sample takes a while, in which the node would go on verifying its file.
    this.#cluster.freeze(ID);
    const { cpuMs } = await this.work();
    this.#cluster.thaw(ID);
    assert(
      found >= this.records,
      `${found} of ${this.records} records are left`,
    );
    await this.#fillGaps();
    return cpuMs;
  }

  /** The verification after a start reads the whole file, so the method waits for its end. */
  async reopen(): Promise<void> {
    await this.#kv.close();
    await this.#cluster.stop(ID);
    await this.restart();
    await this.settle();
  }

  settle(): Promise<void> {
    return settle(this.#cluster);
  }

  /** Reads the node's file into the page cache. Loading another store may have evicted the file. */
  async cacheFile(): Promise<void> {
    const file = await Deno.open(`${this.dir}/default.db`);
    await file.readable.pipeTo(new WritableStream());
  }

  work(): Promise<Work> {
    return workOf(this.#pid);
  }

  async diskBytes(): Promise<number> {
    return (await this.#kv.status()).diskBytes;
  }

  /** The peak of the resident memory since the last call. */
  async takePeakBytes(): Promise<number> {
    const bytes = Math.max(this.#killedPeakBytes, await peakBytesOf(this.#pid));
    await peakBytesOf(this.#pid, "reset");
    this.#killedPeakBytes = 0;
    this.overallPeakBytes = Math.max(this.overallPeakBytes, bytes);
    return bytes;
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

  /** Finds where the inserts continue. A kill may have lost some inserts, and kept later ones. */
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

  async #insert(count: number, onInserted?: () => void): Promise<void> {
    const users = this.users();
    const first = this.records;
    // The inserts end with the node. Their retries would count as work of the restart.
    const exited = new AbortController();
    void this.#cluster.node(ID).exited.then(() => exited.abort());
    const { signal } = exited;
    await closedLoop(async (n) => {
      await users.put(idOf(first + n), userOf(first + n), { signal });
      this.records++;
      onInserted?.();
    }, { inFlight: IN_FLIGHT, count });
  }
}

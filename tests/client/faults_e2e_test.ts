/**
 * A client for each kind of database and three real nodes, with one fault after the other:
 * writes are applied once, watches are complete, leases and locks are kept.
 */

import { assert, assertEquals } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { type Change, type Client, connect } from "../../client/client.ts";
import { Users } from "../../client/users.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../harness/cluster.ts";
import { createKinds } from "../harness/kinds.ts";
import { Proxy } from "../harness/proxy.ts";

/**
 * Each loop pauses this much longer between its puts than the previous loop. So the loops leave CPU
 * time for the nodes to recover, and don't all pause at the moment of a fault.
 */
const PAUSE_STEP_MS = 10;

/**
 * Loops that each put to a key of their own. The version of the key shows whether a put was lost or
 * applied twice.
 */
class Counters {
  /** The options of the next puts. */
  options: { timeoutMs?: number } = {};
  readonly #kv: Client;
  readonly #running: Promise<number>[];
  #stopping = false;
  /** The number of acknowledged puts of each loop. */
  readonly #counts: number[];

  constructor(kv: Client, loops: number) {
    this.#kv = kv;
    this.#counts = Array(loops).fill(0);
    this.#running = Array.from({ length: loops }, (_, at) => this.#loop(at));
  }

  get acknowledged(): number {
    return this.#counts.reduce((sum, count) => sum + count);
  }

  async #loop(at: number): Promise<number> {
    let count = 0;
    while (!this.#stopping) {
      const { version } = await this.#kv.put(
        `counter${at}`,
        String(count),
        this.options,
      );
      count++;
      assertEquals(version, count, `counter${at}`);
      this.#counts[at] = count;
      await delay(PAUSE_STEP_MS * (at + 1));
    }
    return count;
  }

  /** Waits until every loop, and so every shard, has made more puts. */
  async progress(): Promise<void> {
    const goals = this.#counts.map((count) => count + 5);
    // Rejects if a loop fails.
    const failed = Promise.race(this.#running);
    const reached = eventually(
      "more writes",
      () => this.#counts.every((count, at) => count >= goals[at]!),
    );
    await Promise.race([reached, failed]);
  }

  /** Stops the loops and compares their counts with the store. */
  async check(): Promise<void> {
    this.#stopping = true;
    const counts = await Promise.all(this.#running);
    for (const [at, count] of counts.entries()) {
      const entry = await this.#kv.get(`counter${at}`);
      assertEquals(entry?.version, count);
      assertEquals(entry?.text(), String(count - 1));
    }
  }
}

interface Fault {
  readonly name: string;
  /** Causes the fault and returns a function that repairs it. */
  inflict(cluster: TestCluster): Promise<() => Promise<void> | void>;
}

const FAULTS: readonly Fault[] = [
  {
    name: "the leader is killed",
    async inflict(cluster) {
      const leader = await cluster.leader();
      await cluster.kill(leader);
      return () => cluster.restart(leader);
    },
  },
  {
    name: "the leader is suspended, and continues later",
    async inflict(cluster) {
      const leader = await cluster.leader();
      cluster.freeze(leader);
      return () => cluster.thaw(leader);
    },
  },
  {
    name: "a follower that serves reads is suspended",
    async inflict(cluster) {
      const [follower = ""] = await cluster.followers();
      cluster.freeze(follower);
      return () => cluster.thaw(follower);
    },
  },
  {
    name: "the leader is cut off from the other nodes, but not from the client",
    async inflict(cluster) {
      const leader = await cluster.leader();
      cluster.isolate(leader);
      await cluster.leader(leader);
      return () => cluster.reconnect(leader);
    },
  },
  {
    name:
      "the leader receives messages of the others, but they don't receive its own",
    async inflict(cluster) {
      const leader = await cluster.leader();
      const others = cluster.ids.filter((id) => id !== leader);
      for (const id of others) {
        cluster.proxy(leader, id).pause("forward");
        cluster.proxy(id, leader).pause("back");
      }
      await cluster.leader(leader);
      return () => cluster.reconnect(leader);
    },
  },
  {
    name: "a follower is cut off",
    async inflict(cluster) {
      const [follower = ""] = await cluster.followers();
      cluster.isolate(follower);
      return () => cluster.reconnect(follower);
    },
  },
  {
    name: "the connection to a follower is slow",
    async inflict(cluster) {
      const leader = await cluster.leader();
      const [follower = ""] = cluster.ids.filter((id) => id !== leader);
      const proxies = [
        cluster.proxy(leader, follower),
        cluster.proxy(follower, leader),
      ];
      for (const proxy of proxies) proxy.delay(40);
      return () => {
        for (const proxy of proxies) proxy.delay(0);
      };
    },
  },
];

/** Asserts that every change of every counter was delivered, once and in order. */
function assertComplete(changes: readonly Change[]): void {
  const versions = new Map<string, number>();
  for (const { key, entry } of changes) {
    const version = (versions.get(key) ?? 0) + 1;
    assertEquals(entry?.version, version, key);
    versions.set(key, version);
  }
}

/** Takes a lease and a lock. The result checks that both were kept. */
async function hold(kv: Client, ttlMs: number): Promise<() => Promise<void>> {
  const key = `held/${ttlMs}`;
  const lease = await kv.prefix("held/").lease({ ttlMs });
  await kv.put(key, "x", { lease: lease.id });
  const lock = await kv.lock(key, { ttlMs });
  return async () => {
    assertEquals((await kv.get(key))?.text(), "x");
    assertEquals(lease.signal.reason ?? lock.signal.reason, undefined);
  };
}

/** Starts counters, a watch of them, leases and locks. `check` ends the counters. */
async function startWork(kv: Client) {
  const watch = kv.watch({ prefix: "counter", partial: true });
  await watch.started();
  const taken: Change[] = [];
  const taking = Array.fromAsync(watch, (change) => taken.push(change));
  taking.catch(() => {}); // Awaited below.
  const checkShortLeases = await hold(kv, 15_000);
  const checkLongLeases = await hold(kv, 60_000);
  const counters = new Counters(kv, 8);
  const progress = async () => {
    await counters.progress();
    assert(await kv.get("counter0") !== null);
  };
  const check = async () => {
    await counters.check();
    await Promise.race([
      taking,
      eventually("all changes", () => taken.length === counters.acknowledged),
    ]);
    assertComplete(taken);
    await checkLongLeases();
  };
  return { counters, progress, checkShortLeases, check };
}

clusterTest(
  "faults: no write is lost or repeated, no change is missed, no lock is lost",
  { proxied: true },
  async (cluster) => {
    await using stack = new AsyncDisposableStack();
    const databases = await createKinds(cluster);
    const works = await Promise.all(
      databases.map(async (one) => startWork(stack.use(await one.connect()))),
    );
    const progress = () => Promise.all(works.map((work) => work.progress()));
    await progress();
    for (const { name, inflict } of FAULTS) {
      const undo = await inflict(cluster);
      await progress().catch((cause) => {
        throw new Error(`No progress: ${name}`, { cause });
      });
      await undo();
      await progress();
    }
    await Promise.all(works.map((work) => work.checkShortLeases()));
    // On a busy machine, starting all nodes can take longer than a short lease lasts, and than the
    // client's timeout. After more progress, only puts with the longer timeout are in flight.
    for (const { counters } of works) counters.options = { timeoutMs: 60_000 };
    await progress();
    await cluster.killAll();
    await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
    await progress();
    await Promise.all(works.map((work) => work.check()));
    for (const part of databases.flatMap(({ parts }) => parts)) {
      await cluster.agreed(part);
    }
  },
);

clusterTest(
  "client faults: a connection and a watch open although every attempt takes seconds",
  ONE_NODE,
  async (cluster) => {
    await using proxy = new Proxy(cluster.addresses[0]!);
    proxy.delay(1600, "forward");
    await using kv = await connect(proxy.address, { timeoutMs: 60_000 });
    await using watch = kv.watch({ key: "k" });
    await watch.started({ timeoutMs: 60_000 });
    await using near = await connect(cluster.addresses);
    const { revision } = await near.put("k", "");
    assertEquals((await watch.next()).value?.revision, revision);
  },
);

clusterTest(
  "client faults: a login succeeds although every attempt takes seconds",
  ONE_NODE,
  async (cluster) => {
    const login = { user: "root", password: "slow-to-check" };
    await using admin = await connect(cluster.addresses);
    const users = new Users(admin);
    await users.add(login.user, login.password);
    await users.grantRole(login.user, "root");
    await users.enableAuth();
    await using proxy = new Proxy(cluster.addresses[0]!);
    proxy.before("forward", async (chunk) => {
      const isLogin = new TextDecoder().decode(chunk).includes(login.password);
      if (isLogin) await delay(6000);
    });
    await using kv = await connect(proxy.address, {
      ...login,
      followMembers: false,
      timeoutMs: 30_000,
    });
    assertEquals((await kv.put("k", "")).version, 1);
  },
);

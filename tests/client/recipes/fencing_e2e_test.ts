/** Fencing stops the holders of a lock that don't notice its loss, under random faults. */

import { assert, assertEquals, assertGreater } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { type Client, connect, type Lock } from "../../../client/client.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../../harness/cluster.ts";
import { Proxy } from "../../harness/proxy.ts";
import { Random } from "../../sim/random.ts";

/** Seed of the random faults below. */
const SEED = 20261129;
const TTL_MS = 1000;
/** How many writes a holder sends at once. When its connection is cut, these arrive too late. */
const BURST = 4;

/** What the holders of the lock did. */
class Ledger {
  /** The last holder, with its token. */
  holder: { readonly at: number; readonly token: number } | null = null;
  readonly accepted: string[] = [];
  readonly refused: string[] = [];
}

/** A client whose connections can be cut. */
class Holder implements AsyncDisposable {
  readonly #at: number;
  readonly #proxies: readonly Proxy[];
  readonly #random: Random;
  readonly #ledger: Ledger;

  constructor(
    cluster: TestCluster,
    { at, ledger }: { at: number; ledger: Ledger },
  ) {
    this.#at = at;
    this.#ledger = ledger;
    this.#proxies = cluster.addresses.map((address) => new Proxy(address));
    this.#random = new Random(SEED + 1 + at);
  }

  /** Acquires the lock, writes and releases it, again and again. */
  async run(stop: AbortSignal): Promise<void> {
    const addresses = this.#proxies.map(({ address }) => address);
    await using kv = await connect(addresses, { timeoutMs: 20_000 });
    while (!stop.aborted) {
      let lock: Lock;
      try {
        lock = await kv.lock("jobs", { ttlMs: TTL_MS, signal: stop });
      } catch (error) {
        // It lost its place in the queue while it was cut off.
        const isLost = error instanceof DkvError &&
          error.code === "LEASE_NOT_FOUND";
        if (!isLost && error !== stop.reason) throw error;
        continue;
      }
      this.#ledger.holder = { at: this.#at, token: lock.token };
      await this.#write(kv, lock);
      await lock.release();
    }
  }

  /** Ignores `lock.signal`, so that only the guard stops writes after a loss. */
  async #write(kv: Client, lock: Lock): Promise<void> {
    const bursts = this.#random.between(10, 60);
    for (let burst = 0; burst < bursts; burst++) {
      const writes = Array.from({ length: BURST }, async (_, at) => {
        const value = `${lock.token} ${this.#at} ${burst * BURST + at}`;
        const { ok } = await kv.atomic().guard(lock.guard)
          .put("report", value).commit();
        (ok ? this.#ledger.accepted : this.#ledger.refused).push(value);
        return ok;
      });
      if ((await Promise.all(writes)).includes(false)) return;
    }
  }

  cut(...directions: ("forward" | "back")[]): void {
    for (const proxy of this.#proxies) proxy.pause(...directions);
  }

  heal(): void {
    for (const proxy of this.#proxies) proxy.resume();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const proxy of this.#proxies) await proxy[Symbol.asyncDispose]();
  }
}

/** Cuts off each holder until another one has the lock; suspends the cluster's leader once. */
async function injectFaults(
  cluster: TestCluster,
  { holders, ledger }: { holders: readonly Holder[]; ledger: Ledger },
): Promise<void> {
  const random = new Random(SEED);
  const next = async () => {
    const { token } = ledger.holder ?? { token: 0 };
    await eventually(
      "another holder",
      () => ledger.holder !== null && ledger.holder.token > token,
    );
  };
  await next();
  for (let round = 0; round < 6; round++) {
    const isFrozen = round === 3;
    const leader = await cluster.leader();
    if (isFrozen) cluster.freeze(leader);
    const holder = holders[ledger.holder?.at ?? 0];
    const direction = random.pick(["forward", "back"] as const);
    const isWhole = random.chance(1, 2);
    holder?.cut(...(isWhole ? [] : [direction]));
    await next();
    holder?.heal();
    if (isFrozen) cluster.thaw(leader);
    await next();
  }
}

clusterTest(
  "fencing: holders that don't notice the loss of a lock change nothing",
  {},
  async (cluster) => {
    await using stack = new AsyncDisposableStack();
    const ledger = new Ledger();
    const holders = Array.from(
      { length: 4 },
      (_, at) => stack.use(new Holder(cluster, { at, ledger })),
    );
    const stop = new AbortController();
    const running = Promise.all(
      holders.map((holder) => holder.run(stop.signal)),
    );
    running.catch(() => {});
    try {
      await injectFaults(cluster, { holders, ledger });
    } finally {
      stop.abort(new Error("enough"));
      await Promise.allSettled([running]);
    }
    await running;

    const kv = stack.use(await connect(cluster.addresses));
    const last = await kv.get("report");
    assert(last !== null);
    const written: string[] = [];
    for await (const change of kv.watch({ key: "report", from: 1 })) {
      written.push(change.entry?.text() ?? "");
      if (change.revision === last.modRevision) break;
    }
    const tokens = written.map((value) => Number(value.split(" ")[0]));
    for (const [at, token] of tokens.entries()) {
      const before = tokens[at - 1] ?? 0;
      assert(token >= before, `seed ${SEED}: ${token} wrote after ${before}`);
    }
    // No two holders share a token, no write is applied twice, and every result is correct.
    const authors = written.map((value) => value.split(" ", 2).join(" "));
    assertEquals(new Set(authors).size, new Set(tokens).size);
    const all = new Set(written);
    assertEquals(all.size, written.length);
    assertEquals(ledger.accepted.filter((value) => !all.has(value)), []);
    assertEquals(ledger.refused.filter((value) => all.has(value)), []);
    // The test proves something only if some writes came too late.
    assertGreater(ledger.refused.length, 0);
    assertGreater(new Set(tokens).size, 6);
  },
);

/**
 * Views share and keep answers. Each result of each view must still be what its function reads at
 * the same revision with a request for each read: with lagging watches and TTLs, and across a
 * failover, a split, a compaction and lost connections.
 */

import { assert, assertEquals, assertGreater } from "@std/assert";
import { z } from "zod";
import { delay } from "../../../base/time/timer.ts";
import { Admin } from "../../../client/admin.ts";
import {
  type Client,
  type Keyspace,
  or,
  type Tx,
} from "../../../client/client.ts";
import type { SnapshotResult } from "../../../client/operations/transact.ts";
import { clusterTest, eventually } from "../../harness/cluster.ts";
import { createDatabase } from "../../harness/kinds.ts";
import { Proxy } from "../../harness/proxy.ts";
import { SEED } from "../../harness/seed.ts";
import { Random } from "../../sim/random.ts";
import { lagWatches } from "./lagging_watches.ts";
import {
  randomPage,
  randomRead,
  randomTransaction,
  randomWrite,
  readBalance,
} from "./random_calls.ts";

type Read = (tx: Tx) => Promise<unknown>;

const TENANTS = ["ann", "bob"];
const VIEWS = 24;
/** How many results the views must have had before and after each fault. */
const RESULTS_PER_PHASE = 60;
const WORDS = ["printer", "toner", "paper"];
/** Two releases, whose defaults differ. */
const SHIFTS = [1, 7].map((minutes) =>
  z.object({
    day: z.int(),
    text: z.string(),
    minutes: z.number().default(minutes),
  })
);

/** The reads that `random_calls.ts` lacks. Some spoil what they get. */
function otherReads(tenant: Keyspace): Read[] {
  const indexes = { text: { words: ["text"] } } as const;
  const ofShifts = SHIFTS.flatMap((schema, day): Read[] => {
    const shifts = tenant.collection("shift/", schema, { indexes });
    const where = or({ day }, { minutes: 7 }), search = WORDS[day]!;
    return [
      async (tx) => {
        const groups = await shifts.in(tx).totals({
          of: "minutes",
          groupBy: "day",
        });
        const text = JSON.stringify(groups);
        for (const group of groups) Object.assign(group, { sum: -1 });
        return text;
      },
      (tx) => shifts.in(tx).totals({ where, of: ["minutes", "day"] }),
      (tx) => shifts.in(tx).by("text").count({ search }),
      (tx) => shifts.in(tx).by("text").page({ search, limit: 2 }),
    ];
  });
  return [
    ...ofShifts,
    readBalance,
    async (tx) => {
      const entries = await tx.list({ prefix: "note/" }).toArray();
      const texts = entries.map((entry) => entry.text());
      for (const { value } of entries) value.fill(0);
      return texts;
    },
  ];
}

function write(random: Random, writer: Client): Promise<unknown> {
  const tenant = writer.tenants.of(random.pick(TENANTS));
  const ttlMs = random.between(20, 400);
  const shift = JSON.stringify({
    day: random.below(2),
    text: random.sample(WORDS, 2).join(" "),
    minutes: random.pick([undefined, 0, 7, 0.1, 2.2]),
  });
  const shiftKey = `shift/${random.below(12)}`;
  const otherKey = `${random.pick(["ticket", "note"])}/${
    random.pick([..."abcdef"])
  }`;
  return random.pick<() => Promise<unknown>>([
    () => randomWrite(random, tenant),
    () => randomTransaction(random, tenant),
    () => tenant.put(shiftKey, shift, random.chance(300) ? { ttlMs } : {}),
    () => tenant.expire(otherKey, ttlMs),
  ])();
}

/** Makes a run read a given state, with a request for each read. */
function readAt({ run }: Tx, chosen: SnapshotResult): void {
  const { requests } = run;
  run.shared = {
    chooseRevision: () => Promise.resolve(chosen),
    get: (key, options) => requests.get(key, options),
    count: (options) => requests.count(options),
    list: (options) => requests.list(options),
    query: (query) => requests.query(query),
    shareCall: (_, send) => send(),
    async *totals(_, candidates) {
      yield* candidates;
      return true;
    },
  };
}

/** A view whose results are compared with fresh runs. */
class CheckedView implements AsyncDisposable {
  compared = 0;
  fault: unknown;
  readonly #tenant: Keyspace;
  readonly #read: Read;
  readonly #view: AsyncIterable<unknown> & AsyncDisposable;
  #chosen: SnapshotResult | undefined;
  #latest: unknown;

  constructor(tenant: Keyspace, parts: readonly Read[]) {
    this.#tenant = tenant;
    this.#read = (tx) => Promise.all(parts.map((part) => part(tx)));
    this.#view = tenant.live((tx) => {
      const shared = tx.run.shared!,
        chooseRevision = shared.chooseRevision.bind(shared);
      shared.chooseRevision = async (read, own) =>
        this.#chosen = await chooseRevision(read, own);
      return this.#read(tx);
    });
    this.#compareAll().catch((cause) =>
      this.fault = new Error(`${cause}\n${parts.join("\n")}`, { cause })
    );
  }

  async #compareAll(): Promise<void> {
    let revision = 0;
    for await (const result of this.#view) {
      const chosen = this.#chosen!;
      assert(
        chosen.storeRevision >= revision,
        "A result is older than the last",
      );
      revision = chosen.storeRevision;
      this.#latest = result;
      let runs = 0;
      // A second run means that the revision was compacted, so that nothing can be compared.
      const fresh = await this.#tenant.transaction(
        (tx) => runs++ > 0 ? null : (readAt(tx, chosen), this.#read(tx)),
        { timeoutMs: 60_000 },
      );
      if (fresh === null) continue;
      assertEquals(result, fresh);
      this.compared++;
    }
  }

  async isCurrent(): Promise<boolean> {
    const fresh = await this.#tenant.transaction(this.#read);
    return JSON.stringify(this.#latest) === JSON.stringify(fresh);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#view[Symbol.asyncDispose]();
  }
}

/** The views of a tenant draw their reads from one pool, so that many reads are equal. */
function openViews(random: Random, reader: Client): CheckedView[] {
  const pools = TENANTS.map((name) => {
    const tenant = reader.tenants.of(name);
    const drawn = Array.from(
      { length: 12 },
      (_, at) => (at % 4 === 0 ? randomPage : randomRead)(random, tenant),
    );
    return { tenant, reads: [...drawn, ...otherReads(tenant)] };
  });
  return Array.from({ length: VIEWS }, () => {
    const { tenant, reads } = random.pick(pools);
    return new CheckedView(tenant, random.sample(reads, random.between(2, 5)));
  });
}

clusterTest(
  "live: each result is what a fresh run reads at the same revision",
  { inProcess: true },
  async (cluster) => {
    const random = new Random(SEED, "same revision");
    const database = await createDatabase(cluster, { name: "desk", shards: 1 });
    await using stack = new AsyncDisposableStack();
    const writer = stack.use(await database.connect({ timeoutMs: 60_000 }));
    const proxies = cluster.addresses.map((one) => stack.use(new Proxy(one)));
    stack.use(lagWatches(() => {
      const lagMs = random.pick([0, 150, 400]);
      return () => delay(lagMs);
    }));
    const addresses = proxies.map(({ address }) => address);
    const reader = stack.use(
      await database.connect({ addresses, timeoutMs: 60_000 }),
    );
    const views = openViews(random, reader).map((view) => stack.use(view));
    const compared = () => {
      for (const { fault } of views) if (fault) throw fault;
      return views.reduce((sum, view) => sum + view.compared, 0);
    };
    const writeWhile = async (goesOn: () => boolean) => {
      while (goesOn()) await write(random, writer);
    };
    const writeForResults = () => {
      const wanted = compared() + RESULTS_PER_PHASE;
      return writeWhile(() => compared() < wanted);
    };
    let stopped = "";
    const faults = [
      () => {},
      async () => await cluster.stop(stopped = await cluster.leader()),
      () => cluster.restart(stopped),
      () => writer.databases.split("desk", { shards: 2 }),
      () => new Admin(writer).compactAll(),
      () => proxies.forEach((proxy) => proxy.drop()),
    ];
    for (const fault of faults) {
      let isOver = false;
      await Promise.all([
        Promise.try<unknown, []>(fault).finally(() => isOver = true),
        writeWhile(() => !isOver),
      ]);
      await writeForResults();
    }
    for (const view of views) {
      await eventually("a current view", () => view.isCurrent());
    }
    assertGreater(compared(), faults.length * RESULTS_PER_PHASE - 1);
  },
);

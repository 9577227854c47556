/** A queue that is declared for every tenant, through the commands of a store. */

import { assert, assertEquals } from "@std/assert";
import {
  INITIAL_WIDTH,
  positionOfLatin1,
} from "../../../proto/formats/shard_layout.ts";
import { EVERY_TENANT } from "../../../proto/formats/tenant.ts";
import type * as api from "../../../proto/generated/kvstore.ts";
import { Store } from "../../../store.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import type { Request } from "../../../store/command.ts";
import { childState } from "../../../store/ownership.ts";
import { EMPTY_STATE } from "../../../store/rows.ts";
import { Random } from "../../sim/random.ts";
import { FakeRows, TEST_LIMITS } from "../fake_rows.ts";
import {
  applyEntry,
  enqueue,
  outcome,
  raiseVersion,
  restoreSteps,
  transact,
} from "../requests.ts";
import { forEachSeed } from "../../harness/seed.ts";

const DECLARED = `${EVERY_TENANT}queue:jobs/`;
const CUT = INITIAL_WIDTH / 2;
const SPLIT: Request = {
  type: "split",
  cut: CUT,
  child: 1,
  group: "g",
  founders: [],
};
const TRIM: Request = { type: "trimShard", shardsMin: 2 };
const ONE_A_SECOND = { rateLimit: { count: 1, perMs: 1000 } };

const queueOf = (tenant: string) => `${tenant}/queue:jobs/`;
const manyTenants = (length: number) =>
  Array.from({ length }, (_, at) => `t${at}`);
/** One message for each tenant. In a string, each letter is the name of a tenant. */
const send = (tenants: Iterable<string>, id = "") =>
  Array.from(tenants, (tenant) => enqueue(queueOf(tenant), { id }));

function listen(
  concurrency: number,
  { lease = 1n, queue = DECLARED } = {},
): Request {
  const request = {
    queue,
    lease,
    ttlMs: 3_600_000,
    concurrency,
    holder: "worker",
  };
  return { type: "listen", request, stream: 1 };
}

function configure(change: Partial<api.ConfigureQueueRequest>): Request {
  const unchanged = { rateLimit: null, defaults: null, keep: null };
  return transact({
    type: "configureQueue",
    queue: DECLARED,
    ...unchanged,
    ...change,
  });
}

function setCapacity(capacity: Partial<api.Capacity>, lease = 1n): Request {
  return transact({
    type: "setCapacity",
    queue: DECLARED,
    lease,
    capacity: { version: 1, credits: 0, tenantCredits: 0, ...capacity },
  });
}

type Job = Pick<api.FinishRequest, "queue" | "lease" | "id" | "delivery">;

function finish(job: Job, how: Partial<api.FinishRequest> = {}): Request {
  return transact({ type: "finish", ...job, errors: [], ...how });
}

class Shard {
  readonly rows = new FakeRows();
  store: Store = this.restart(EMPTY_STATE);
  nowMs = 1_000_000;

  restart(state = this.store.state): Store {
    const range = { base: 1, start: 0, end: INITIAL_WIDTH };
    const initialShard = { range, shardsMin: 1 };
    return this.store = new Store(this.rows, {
      state,
      limits: TEST_LIMITS,
      initialShard,
    });
  }

  apply(...requests: Request[]): string[] {
    return applyEntry(this.store, requests, this.nowMs, TRUSTED).results
      .map(({ result }) => outcome(result));
  }

  /** Lets time pass, and applies the entries that a leader would propose. Returns their number. */
  wait(ms: number): number {
    let entries = 0;
    for (
      this.nowMs += ms;
      this.store.timers.dueWallMs <= this.nowMs;
      entries++
    ) {
      this.apply();
    }
    return entries;
  }

  /** What a listener of the declaration holds, in the order of the deliveries. */
  jobs(lease = 1n) {
    const { messages, origins } = this.store.queues
      .deliveries(DECLARED, lease, { after: 0, bytesMax: Infinity });
    return messages.map(({ id, delivery, attempt }, at) => {
      const tenant = origins[at]!.prefix.slice(0, -1);
      return { tenant, queue: queueOf(tenant), lease, id, delivery, attempt };
    });
  }

  /** Completes jobs until the listener has none, and returns their tenants. */
  drain(): string[] {
    const tenants = [];
    for (let jobs; (jobs = this.jobs()).length > 0;) {
      tenants.push(...jobs.map(({ tenant }) => tenant));
      this.apply(...jobs.map((job) => finish(job)));
    }
    return tenants;
  }

  /** The tenants of the jobs that a listener holds, and "…" if more credits would bring more. */
  load(lease = 1n): string {
    const exhausted = this.store.queues.exhaustedCapacity(DECLARED, lease);
    return this.jobs(lease).map(({ tenant }) => tenant).join("") +
      (exhausted ? "…" : "");
  }

  status(tenant: string): api.QueueStatus {
    return this.store.queues.status(queueOf(tenant), this.nowMs);
  }
}

Deno.test("declarations: tenants take turns, after their own listeners", () => {
  for (const concurrency of [1, 10]) {
    const shard = new Shard();
    shard.apply(
      ...send("aaaabbc"),
      enqueue("queue:jobs/"),
      enqueue("a/queue:other/"),
    );
    shard.apply(
      listen(concurrency),
      listen(1, { queue: queueOf("d") }),
      ...send("d"),
    );
    assertEquals(shard.drain().join(""), "abcabaa");
  }
});

Deno.test("declarations: a listener gets as many jobs as its newest capacity allows, without revisions", () => {
  const shard = new Shard();
  shard.apply(listen(9), setCapacity({}), ...send("abcd"));
  const { revision } = shard.store.state;
  assertEquals(shard.load(), "…");
  shard.apply(
    setCapacity({ version: 3, credits: 2 }),
    setCapacity({ version: 2, credits: 9 }),
  );
  assertEquals(shard.load(), "ab…");
  shard.restart();
  shard.apply(finish(shard.jobs()[0]!));
  assertEquals([shard.load(), shard.store.state.revision], ["bc…", revision]);
  shard.apply(configure({ isPaused: true }));
  assertEquals(shard.load(), "bc");
  shard.apply(
    configure({ isPaused: false }),
    { type: "revoke", lease: 1n },
    setCapacity({}),
  );
  assertEquals(shard.load(), "");
});

Deno.test("declarations: a listener passes a tenant of which it holds enough, and other listeners don't", () => {
  const shard = new Shard();
  shard.apply(
    listen(2),
    setCapacity({ credits: 9, tenantCredits: 2 }),
    ...send("aaaaaaab"),
  );
  assertEquals(shard.load(), "aba");
  shard.apply(listen(4, { lease: 2n }));
  assertEquals([shard.load(), shard.load(2n)], ["aba", "aaaa"]);
  shard.apply(finish(shard.jobs()[0]!));
  assertEquals(shard.load(), "baa");
});

Deno.test("declarations: slow jobs don't collect the handlers while other tenants wait", () => {
  const shard = new Shard();
  shard.apply(listen(4), ...send("sq".repeat(20)));
  for (let round = 0; round < 10; round++) {
    shard.apply(finish(shard.jobs().find(({ tenant }) => tenant === "q")!));
  }
  assertEquals(shard.status("s").running, 2);
});

Deno.test("declarations: a tenant whose message comes back unstarted keeps its turn", () => {
  const shard = new Shard();
  shard.apply(listen(2), ...send("abcdabcd"));
  const [a, b] = shard.jobs();
  shard.apply(finish(a!), finish(b!, { isUnstarted: true }));
  assertEquals(shard.jobs().map(({ tenant }) => tenant), ["b", "c"]);
});

Deno.test("declarations: each tenant has its own rate limit, also while its queue is empty", () => {
  const shard = new Shard();
  const own = { queue: queueOf("c"), rateLimit: { count: 2, perMs: 1000 } };
  shard.apply(
    configure(ONE_A_SECOND),
    configure(own),
    listen(9),
    ...send("abbccc"),
  );
  assertEquals(shard.drain().sort().join(""), "abcc");
  shard.apply(...send("a"));
  shard.wait(999);
  assertEquals(shard.drain(), []);
  shard.wait(1);
  assertEquals(shard.drain().join(""), "abc");
  shard.wait(1000);
  assertEquals([...shard.store.queues.names()], [own.queue, DECLARED]);
});

Deno.test("declarations: only the started jobs of an ended listener count against the rate limit", () => {
  const listener = { queue: DECLARED, lease: 1n };
  const ends = (started: number): Request[] => [
    transact({
      type: "stopListening",
      ...listener,
      startedDeliveries: [started],
      leave: true,
    }),
    { type: "pauseListener", ...listener, stream: 1, sentThrough: started },
  ];
  for (const way of ends(0).keys()) {
    const shard = new Shard();
    shard.apply(configure(ONE_A_SECOND), listen(3), ...send("abcabc"));
    shard.apply(
      ends(shard.jobs()[0]!.delivery)[way]!,
      listen(9, { lease: 2n }),
    );
    assertEquals(shard.jobs(2n).map(({ tenant }) => tenant), ["b", "c"]);
  }
});

Deno.test("declarations: a tenant inherits the settings that it lacks, and either pause holds", () => {
  const shard = new Shard();
  const queue = queueOf("a");
  shard.apply(
    configure({
      isPaused: true,
      defaults: { backoff: null, priority: 1, timeoutMs: 50 },
    }),
    configure({
      queue,
      isPaused: true,
      defaults: { backoff: null, priority: 2 },
    }),
    enqueue(queue, { id: "x", priority: undefined }),
    ...send("bc"),
    listen(9),
    listen(1, { queue: queueOf("c") }),
  );
  const { priority, timeoutMs } = shard.store.queues.message(queue, "x")!;
  assertEquals([priority, timeoutMs], [2, 50]);
  assertEquals([shard.drain(), shard.status("c").running], [[], 0]);
  shard.apply(configure({ isPaused: false }));
  assertEquals([shard.drain(), shard.status("c").running], [["b"], 1]);
});

Deno.test("declarations: a change reaches many tenants in several entries, and a removal leaves nothing", () => {
  const shard = new Shard();
  const tenants = manyTenants(2100);
  shard.apply(...send(tenants));
  shard.apply(configure({ keep: { ageMs: 60_000, bytes: 1000 } }), listen(500));
  shard.restart();
  assertEquals(shard.wait(0), 1);
  assertEquals(shard.drain().sort(), tenants.sort());
  assertEquals(shard.status("t999").completed, 1);
  shard.apply({ type: "revoke", lease: 1n }, configure({ undeclare: true }));
  shard.wait(0);
  assertEquals([...shard.store.queues.names()], []);
});

Deno.test("declarations: a change writes only the waiting queues that it affects", () => {
  const shard = new Shard();
  shard.apply(
    configure({ keep: { ageMs: 60_000, bytes: 1000 } }),
    listen(1),
    ...send("a"),
  );
  shard.drain();
  shard.apply(configure({ isPaused: true }), ...send("ab"));
  const { messages } = shard.rows;
  const putQueue = messages.putQueue.bind(messages);
  const written = new Set<string>();
  messages.putQueue = (queue, data) => {
    written.add(queue);
    putQueue(queue, data);
  };
  shard.apply(configure({ keep: { ageMs: 0, bytes: 0 } }));
  shard.wait(0);
  assertEquals(written, new Set([DECLARED, queueOf("a")]));
  assertEquals(shard.status("a").completed, 0);
});

Deno.test("declarations: a stop tells equal ids apart, and the declaration outlasts its listener", () => {
  const shard = new Shard();
  shard.apply(listen(2), ...send("ab", "x"));
  const startedDeliveries = [shard.jobs()[1]!.delivery];
  const stop = { queue: DECLARED, lease: 1n, startedDeliveries };
  shard.apply(transact({ type: "stopListening", ...stop, leave: true }));
  assert([...shard.store.queues.names()].includes(DECLARED));
  shard.apply(listen(2));
  assertEquals(shard.jobs().map((job) => job.tenant + job.attempt), [
    "a1",
    "b2",
  ]);
});

Deno.test("declarations: a crash counts only against a suspect whose start was reported", () => {
  const shard = new Shard();
  shard.apply(...send("pi"));
  for (let round = 0; round < 40; round++) {
    shard.apply(listen(2));
    const starts = shard.jobs().filter(({ tenant }) => tenant === "p")
      .map((job) => transact({ type: "report", ...job }));
    shard.apply(...starts, { type: "revoke", lease: 1n });
  }
  assertEquals([shard.status("p").dead, shard.status("i").dead], [1, 0]);
});

Deno.test("declarations: at version 14, the jobs that were lost twice start side by side", () => {
  for (const queue of [DECLARED, queueOf("a")]) {
    const [steady, restarted] = [new Shard(), new Shard()];
    for (const shard of [steady, restarted]) {
      shard.apply(...send("aaaaaa"));
      for (const lease of [1n, 2n]) {
        shard.apply(listen(9, { lease, queue }));
        shard.apply({ type: "revoke", lease });
      }
      shard.apply(...[3n, 4n].map((lease) => listen(9, { lease, queue })));
      assertEquals(shard.status("a").running, 1);
      if (shard === restarted) shard.restart();
      raiseVersion(shard.store, 14);
      assertEquals(shard.status("a").running, 6);
    }
    assertEquals(restarted.store.state.hash, steady.store.state.hash);
  }
});

Deno.test("declarations: the new half of a split has the suspects of its cluster version", () => {
  const tenant = manyTenants(20).find((name) =>
    positionOfLatin1(name, 1) >= CUT
  )!;
  for (const [clusterVersion, running] of [[13, 1], [14, 3]] as const) {
    const shard = new Shard();
    shard.apply(...send([tenant, tenant, tenant]));
    for (const lease of [1n, 2n, 3n]) {
      shard.apply(listen(9, { lease }));
      shard.apply({ type: "revoke", lease });
    }
    raiseVersion(shard.store, clusterVersion);
    shard.apply(SPLIT);
    shard.restart(childState(shard.store.state));
    shard.apply(listen(9));
    assertEquals(shard.status(tenant).running, running);
  }
});

Deno.test("declarations: after a split, each half serves only its own tenants", () => {
  // Each half has more foreign tenants in a row than one log entry drops.
  const isLower = (tenant: string) => positionOfLatin1(tenant, 1) < CUT;
  const tenants = manyTenants(2400);
  for (const isParent of [true, false]) {
    const own = tenants.filter((tenant) => isLower(tenant) === isParent).slice(
      0,
      5,
    );
    const foreign = tenants.filter((tenant) => isLower(tenant) !== isParent);
    const shard = new Shard();
    shard.apply(
      listen(2),
      ...send([own[0]!, ...foreign, ...own.slice(1)]),
      SPLIT,
    );
    const [running] = shard.jobs();
    if (!isParent) shard.restart(childState(shard.store.state));
    shard.apply(listen(2));
    assertEquals([shard.wait(0), shard.jobs()[0]], [1, running]);
    assertEquals(shard.drain(), own);
    while (shard.store.ownership.currentFilter !== null) shard.apply(TRIM);
    assertEquals([...shard.store.queues.names()], [DECLARED]);
  }
});

Deno.test("declarations: a restore keeps the settings, and ends the deliveries", () => {
  const [old, shard] = [new Shard(), new Shard()];
  old.apply(configure(ONE_A_SECOND), listen(1), ...send("aab"));
  for (const step of restoreSteps(old, { id: "r", revision: 100 })) {
    assertEquals(shard.apply({ type: "restore", step }), ["ok"]);
  }
  assertEquals([shard.jobs(), shard.status("a").ready], [[], 2]);
  shard.apply(listen(9));
  assertEquals(shard.drain(), ["a", "b"]);
});

Deno.test("declarations: the end of a restore pauses between the queues of tenants", () => {
  const [old, shard] = [new Shard(), new Shard()];
  old.apply(listen(50), ...send(manyTenants(50)));
  const requests = restoreSteps(old, { id: "r", revision: 100 })
    .map((step): Request => ({ type: "restore", step }));
  const request = requests.pop()!;
  shard.apply(...requests);
  const { store, nowMs: timeMs } = shard;
  const commands = [{
    origin: 1,
    id: 0,
    caller: TRUSTED,
    writeId: null,
    request,
  }];
  const steps = store.applyInSteps({
    index: 2,
    term: 1,
    batch: { timeMs, commands },
  });
  const ready = () =>
    manyTenants(50).filter((tenant) => shard.status(tenant).ready > 0).length;
  for (let isDone = false; !isDone;) {
    const before = ready();
    store.stepBudget.beginStep(10);
    isDone = steps.next().done === true;
    assert(ready() - before <= 10);
  }
  assertEquals(ready(), 50);
});

function randomRequest(random: Random, shard: Shard): Request {
  const own = queueOf(random.pick(manyTenants(6)));
  const queue = random.chance(750) ? DECLARED : own;
  const lease = random.pick([1n, 2n, 3n]);
  const jobs = shard.jobs(lease);
  if (random.chance(100)) {
    const capacity = {
      version: random.below(9),
      credits: random.below(5),
      tenantCredits: random.below(3),
    };
    return setCapacity(capacity, lease);
  }
  const kind = random.below(20);
  if (kind < 2) return { type: "revoke", lease };
  if (kind < 5) return listen(random.between(1, 3), { lease, queue });
  if (kind < 7) {
    return configure(random.pick([
      { queue, isPaused: random.chance(300) },
      { queue, ...ONE_A_SECOND },
      { undeclare: true },
    ]));
  }
  if (kind < 8) return random.chance(200) ? SPLIT : TRIM;
  if (kind < 11 || jobs.length === 0) {
    const delayMs = random.pick([0, 0, 500]);
    return enqueue(own, { delayMs, orderingKey: random.pick(["", "k"]) });
  }
  const job = random.pick(jobs);
  if (kind < 13) return transact({ type: "report", ...job });
  return finish(job, { isUnstarted: random.chance(300) });
}

Deno.test("declarations: a replica that restarts agrees with the others, and no tenant is forgotten", () => {
  forEachSeed([0, 1, 2, 3], (seed) => {
    const random = new Random(seed, "declarations");
    const [steady, restarting] = [new Shard(), new Shard()];
    for (let entry = 0; entry < 150; entry++) {
      const length = random.below(4);
      const requests = Array.from(
        { length },
        () => randomRequest(random, steady),
      );
      restarting.nowMs = steady.nowMs += random.pick([0, 10, 400]);
      if (random.chance(300)) restarting.restart();
      assertEquals(restarting.apply(...requests), steady.apply(...requests));
      assertEquals(restarting.store.state, steady.store.state);
    }
    steady.apply(
      ...[1n, 2n, 3n].map((lease) => ({ type: "revoke", lease } as const)),
    );
    steady.apply(configure({ isPaused: false }), listen(3));
    do steady.wait(2000); while (steady.drain().length > 0);
    for (const tenant of manyTenants(6)) {
      const { ready, isPaused } = steady.status(tenant);
      const isForeign =
        steady.store.ownership.historyFilter?.(tenant) === false;
      assert(ready === 0 || isPaused || isForeign, tenant);
    }
  });
});

Deno.test("declarations: frequent changes don't keep a sweep from the last tenants, nor from the first", () => {
  const shard = new Shard();
  const keep = (ageMs: number) => configure({ keep: { ageMs, bytes: 10_000 } });
  const kept = () => [..."az"].map((tenant) => shard.status(tenant).completed);
  shard.apply(keep(60_000), listen(2), ...send("az"));
  shard.drain();
  shard.apply(...send(manyTenants(2100)));
  shard.wait(5000);
  shard.apply(keep(50_000));
  assertEquals(kept(), [1, 1]);
  const none = configure({ keep: { ageMs: 0, bytes: 0 } });
  shard.apply(none);
  shard.apply();
  assertEquals(kept(), [1, 0]);
  shard.restart();
  shard.wait(0);
  assertEquals(kept(), [0, 0]);
});

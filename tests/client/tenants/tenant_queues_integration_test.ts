/** One listener serves the queues of all tenants, on a real node. */

import { assert, assertEquals } from "@std/assert";
import { z } from "zod";
import { encode } from "../../../base/encoding/protobuf.ts";
import { DkvError, hasCode } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import { delay } from "../../../base/time/timer.ts";
import { type Client, connect, type Queue } from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { QUEUE_PATH } from "../../../client/operations/queue_message.ts";
import { Users } from "../../../client/users.ts";
import { layoutOf, ownerOf } from "../../../proto/formats/shard_layout.ts";
import { QUEUES_LISTEN } from "../../../proto/generated/kvstore_client.ts";
import { eventually } from "../../harness/cluster.ts";
import { rawCalls } from "../../harness/raw_calls.ts";
import {
  aborted,
  clientSteps,
  create,
  inEachLayout,
  rejectsWith,
} from "../helpers.ts";

const TENANTS = ["ann", "bob", "cat", "dan", "eve", "fay", "gus", "\ufeffhäl"];
const [IN_FIRST, IN_SECOND] = [0, 1].map((shard) =>
  TENANTS.find((tenant) => ownerOf(tenant, layoutOf(2, [])) === shard)!
) as [string, string];
const keep = { ageMs: 600_000, bytes: 100_000 };

const NO_ROOM = new DkvError("QUOTA_EXCEEDED", "No room");

function times<Result>(
  length: number,
  call: (at: number) => Promise<Result>,
): Promise<Result[]> {
  return Promise.all(Array.from({ length }, (_, at) => call(at)));
}

/** Lets a listener take the only message of a queue, and be lost. `kv` is for the queue's shard. */
async function loseMessage(kv: Client, queue: Queue): Promise<void> {
  const listen = {
    queue: queue[QUEUE_PATH],
    lease: 1n,
    ttlMs: 600_000,
    concurrency: 1,
    holder: "",
  };
  const call = await rawCalls(kv).retry(
    (endpoint) =>
      Promise.resolve(
        endpoint.open(QUEUES_LISTEN, { onMessage() {}, onEnd() {} }),
      ),
    {},
  );
  call.send(encode(QUEUES_LISTEN.writeRequest, listen));
  call.end();
  await eventually(
    "the delivery",
    async () => (await queue.status()).running === 1,
  );
  await new LowLevel(kv).revoke(listen.lease);
  call.cancel();
}

/** A job without retries fails while its worker lacks a role, which returns within the lease. */
async function revokeBriefly(root: Client, worker: Client): Promise<void> {
  const users = new Users(root);
  await users.grantRole("worker", "all");
  const jobs = root.tenants.queue("brief");
  await jobs.configure({ keep, defaults: { backoffMs: [] } });
  let isFailureRefused = false;
  await using _ = await worker.tenants.queue("brief").listen(
    async ({ attempt }, { complete }) => {
      if (attempt === 1) await users.revokeRole("worker", "all");
      await complete();
    },
    {
      leaseTtlMs: 600_000,
      onError(error, message) {
        isFailureRefused ||= !message &&
          `${error}`.includes("bob/queue:brief/");
      },
    },
  );
  const id = await jobs.of("bob").enqueue("");
  await eventually("the refused report", () => isFailureRefused);
  await users.grantRole("worker", "all");
  assertEquals((await jobs.of("bob").result(id)).state, "completed");
}

clientSteps("tenant_queues", {
  "a busy listener leaves the other jobs ready, for a cancel and for idle listeners":
    inEachLayout(async (kv) => {
      const jobs = kv.tenants.queue("jobs");
      await using listeners = new AsyncDisposableStack();
      const end = Promise.withResolvers<void>();
      using _end = { [Symbol.dispose]: end.resolve };
      const started = new Set<string>();
      const listen = async () =>
        listeners.use(
          await jobs.listen((
            _,
            { tenant },
          ) => (started.add(tenant), end.promise)),
        );
      await listen();
      await Promise.all(
        TENANTS.map((tenant) => jobs.of(tenant).enqueue("", { id: "long" })),
      );
      const holdsOneJob = async () =>
        started.size === 1 && (await jobs.status()).running === 1;
      await eventually("one held job", holdsOneJob);
      await jobs.pause();
      // A shard may have delivered a second job just before the pause. Wait until that job is back.
      await eventually("one held job during the pause", holdsOneJob);
      const waiting = TENANTS.find((tenant) => !started.has(tenant))!;
      assertEquals(await jobs.of(waiting).cancel("long"), 1);
      await jobs.resume();
      await times(6, listen);
      await eventually("a job on each listener", () => started.size === 7);
      assert(!started.has(waiting));
    }),

  "a listener that stops leaves the rate limit to the jobs that it hasn't started":
    inEachLayout(async (kv) => {
      const jobs = kv.tenants.queue("jobs");
      await jobs.configure({ rateLimit: { count: 1, perMs: 3_600_000 } });
      await Promise.all(
        [...TENANTS, ...TENANTS].map((tenant) => jobs.of(tenant).enqueue("")),
      );
      const started: string[] = [];
      const first = await jobs.listen((_, { tenant, signal }) => {
        started.push(tenant);
        return aborted(signal);
      }, { prefetch: 9 });
      await eventually("the first job", () => started.length === 1);
      await first.stop({ timeoutMs: 0 });
      await using _ = await jobs.listen((_, { tenant }) =>
        started.push(tenant)
      );
      await eventually(
        "the other jobs",
        () => started.length >= TENANTS.length,
      );
      assertEquals(started.sort(), TENANTS);
    }),

  "a refused tenant has `concurrency` jobs in a listener, and the other tenants go on":
    inEachLayout(async (kv) => {
      for (const [concurrency, prefetch] of [[1, 0], [1, 5], [3, 5]] as const) {
        const jobs = kv.tenants.queue(`jobs${concurrency}-${prefetch}`);
        await jobs.configure({ defaults: { backoffMs: [] } });
        await times(10, () => jobs.of("full").enqueue(""));
        const refused = new Set<string>();
        let [isFull, done] = [true, 0];
        await using _ = await jobs.listen(({ id }, { tenant }) => {
          if (tenant !== "full" || !isFull) return void done++;
          refused.add(id);
          throw NO_ROOM;
        }, { concurrency, prefetch, onError() {} });
        await eventually("the refusals", () => refused.size >= concurrency);
        await Promise.all(TENANTS.map((tenant) => jobs.of(tenant).enqueue("")));
        await eventually("the other tenants", () => done === TENANTS.length);
        assertEquals(refused.size, concurrency);
        isFull = false;
        await eventually(
          "the refused tenant",
          () => done === TENANTS.length + 10,
        );
      }
    }),

  async "a listener holds a limited number of refused jobs"(_, cluster) {
    await using kv = await create(cluster, "refusals", { shards: 2 });
    const jobs = kv.tenants.queue("jobs");
    const max = LIMITS.listenerStalledJobsMax;
    await times(
      max + 100,
      (at) => jobs.of(`t${at % 100}`).enqueue("", { id: `${at}` }),
    );
    const refused = new Set<string>();
    let runs = 0;
    await using _listener = await jobs.listen(({ id }) => {
      if (refused.add(id).size >= max) runs++;
      throw NO_ROOM;
    }, { concurrency: 64, onError() {} });
    await eventually("the retries of the refused jobs", () => runs > 100);
    assertEquals(refused.size, max);
  },

  async "all shards share one concurrency, and each job has its tenant's keys and result"(
    _,
    cluster,
  ) {
    await using kv = await create(cluster, "shared", { shards: 3 });
    const jobs = kv.tenants.queue("jobs", z.number(), { result: z.string() });
    await jobs.configure({ keep });
    await Promise.all(
      TENANTS.map((tenant) => jobs.of(tenant).enqueue(7, { id: "same" })),
    );
    assertEquals((await jobs.status()).ready, TENANTS.length);
    let running = 0, runningMax = 0;
    await using _listener = await jobs.listen(
      async ({ data }, { tenant, transaction }) => {
        runningMax = Math.max(runningMax, ++running);
        await transaction((tx) => tx.increment("sum", { by: data }));
        running--;
        return tenant;
      },
      { concurrency: 2 },
    );
    for (const tenant of TENANTS) {
      assertEquals((await jobs.of(tenant).result("same")).result, tenant);
      assertEquals((await kv.get(`${tenant}/sum`))?.text(), "7");
    }
    assertEquals([runningMax, (await jobs.listeners()).length], [2, 3]);
  },

  async "a declared time limit fails a run, and a name that isn't text reaches no handler"(
    kv,
  ) {
    const jobs = kv.tenants.queue("limited");
    await jobs.configure({ defaults: { timeLimitMs: 1, backoffMs: [] } });
    const failed: unknown[] = [];
    await using _ = await jobs.listen((_, { signal }) => aborted(signal), {
      onError: (error, message) =>
        failed.push([(error as Error).name, message?.tenant]),
    });
    const binary = kv.prefix(Uint8Array.of(0x80, 0x2f)).queue(jobs.name);
    for (const queue of [jobs.of("ann"), binary]) {
      await rejectsWith(
        "MESSAGE_FAILED",
        queue.result(await queue.enqueue("")),
      );
    }
    assertEquals(failed, [["TimeoutError", "ann"], ["GiveUpError", undefined]]);
  },

  async "a tenant with a rate limit gets its turn beside the long jobs of another shard"(
    _,
    cluster,
  ) {
    await using kv = await create(cluster, "rates", { shards: 2 });
    const jobs = kv.tenants.queue("jobs");
    await jobs.of(IN_SECOND).configure({
      rateLimit: { count: 1, perMs: 60_000 },
    });
    const backlog = 30;
    await Promise.all(
      Array.from({ length: backlog }, () => jobs.of(IN_FIRST).enqueue("")),
    );
    const served: string[] = [];
    await using _listener = await jobs.listen(async (_, { tenant }) => {
      if (served.push(tenant) === 1) await jobs.of(IN_SECOND).enqueue("");
      // Each job makes the waiting delivery too old for its rate limit.
      await delay(130);
    }, { prefetch: 2 });
    await eventually("the limited job", () => served.includes(IN_SECOND));
    assert(served.indexOf(IN_SECOND) < backlog, served.join());
  },

  async "a listener that stops gives back the job of one shard while a job of another runs"(
    _,
    cluster,
  ) {
    await using kv = await create(cluster, "stopping", { shards: 2 });
    const jobs = kv.tenants.queue("jobs");
    const started = Promise.withResolvers<void>();
    const ended = Promise.withResolvers<void>();
    await using listener = await jobs.listen(() => {
      started.resolve();
      return ended.promise;
    }, { prefetch: 1 });
    await jobs.of(IN_FIRST).enqueue("");
    await started.promise;
    const waiting = jobs.of(IN_SECOND);
    await waiting.enqueue("");
    assertEquals((await waiting.status()).running, 1);
    const stopped = listener.stop();
    await eventually(
      "the job's return",
      async () => (await waiting.status()).ready === 1,
    ).finally(ended.resolve);
    await stopped;
  },

  async "a suspect keeps the jobs of other shards from starting"(_, cluster) {
    await using kv = await create(cluster, "suspects", { shards: 2 });
    await using shard = await connect(cluster.addresses, {
      database: "suspects#0",
    });
    const jobs = kv.tenants.queue("jobs");
    await jobs.of(IN_FIRST).enqueue("");
    for (let loss = 0; loss < 4; loss++) {
      await loseMessage(shard, jobs.of(IN_FIRST));
    }
    const ended: string[] = [];
    await using _listener = await jobs.listen(
      async (_, { tenant, progress }) => {
        if (tenant === IN_FIRST) {
          await jobs.of(IN_SECOND).enqueue("");
          await progress("The other job has arrived by now");
        }
        ended.push(tenant);
      },
      { concurrency: 2 },
    );
    await eventually("both jobs", () => ended.length === 2);
    assertEquals(ended, [IN_FIRST, IN_SECOND]);
  },

  async "splits neither abort nor repeat a job, also while the listener stops"(
    admin,
    cluster,
  ) {
    await using kv = await create(cluster, "halves", { shards: 1 });
    const jobs = kv.tenants.queue("jobs");
    const errors: unknown[] = [], runs: string[] = [];
    let split = Promise.withResolvers<void>();
    const listener = await jobs.listen(async ({ id }, { tenant, signal }) => {
      runs.push(`${tenant} ${id}`);
      await split.promise;
      signal.throwIfAborted();
    }, { concurrency: 5, prefetch: 1, onError: (error) => errors.push(error) });
    const sendToAll = (id: string) =>
      Promise.all(TENANTS.map((tenant) => jobs.of(tenant).enqueue("", { id })));
    const left = async () => {
      const { ready, running, listeners } = await jobs.status();
      return { jobs: ready + running, listeners };
    };

    await sendToAll("before");
    await eventually("the handlers", () => runs.length === 5);
    await admin.databases.split("halves", { shards: 3 });
    await sendToAll("after");
    assertEquals(runs.length, 5);
    split.resolve();
    await eventually("all jobs", async () => (await left()).jobs === 0);
    assertEquals([runs.length, new Set(runs).size], [16, 16]);

    split = Promise.withResolvers();
    await sendToAll("last");
    await eventually("the handlers", () => runs.length === 21);
    const stopped = listener.stop();
    await admin.databases.split("halves", { shards: 4 });
    split.resolve();
    await stopped;
    assertEquals([await left(), errors], [{ jobs: 3, listeners: 0 }, []]);
  },

  // The last step, because it enables authentication.
  async "a worker that loses its role gets nothing further, and its job keeps its retries"(
    kv,
    cluster,
  ) {
    const users = new Users(kv);
    await users.add("root", "secret");
    await users.add("worker", "secret");
    for (const [role, prefix] of [["all", ""], ["ann", "ann/"]] as const) {
      await users.addRole(role);
      await users.grantPermission(role, "readWrite", { prefix });
      await users.grantRole("worker", role);
    }
    await users.enableAuth();
    const logIn = (user: string) =>
      connect(cluster.addresses, {
        user,
        password: "secret",
        timeoutMs: 60_000,
      });
    await using root = await logIn("root");
    await using worker = await logIn("worker");
    const jobs = root.tenants.queue("secret"),
      own = worker.tenants.queue("secret");
    const errors: unknown[] = [], seen: string[] = [];
    await using _revoked = await own.listen(async (_, { tenant, signal }) => {
      seen.push(tenant);
      await aborted(signal);
    }, {
      concurrency: 2,
      leaseTtlMs: 1000,
      onError: (error) => errors.push(error),
    });
    await jobs.of("bob").enqueue("", { backoffMs: [] });
    await eventually("the first job", () => seen.length > 0);
    await new Users(root).revokeRole("worker", "all");
    const id = await jobs.of("ann").enqueue("");

    const holders: boolean[][] = [];
    await using _next = await jobs.listen(async (_, { tenant }) => {
      const collections = tenant === "ann" ? [jobs, own] : [];
      const found = await Promise.all(
        collections.map((queues) => queues.of(tenant).get(id)),
      );
      holders.push(found.map((message) => message!.holder !== null));
    });
    await eventually("both jobs", () => holders.length === 2);
    assertEquals(
      [new Set(seen), holders.flat()],
      [new Set(["bob"]), [
        true,
        false,
      ]],
    );
    assert(errors.some((error) => hasCode(error, "PERMISSION_DENIED")));
    await rejectsWith("PERMISSION_DENIED", own.status());
    await rejectsWith("PERMISSION_DENIED", own.pause());
    await rejectsWith("PERMISSION_DENIED", own.listen(() => {}));
    await revokeBriefly(root, worker);
  },
});

/** What a listener sends to a fake node, and when it runs its handlers. */

import { assert, assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { connect } from "../../../client/client.ts";
import { RetryAfterError } from "../../../client/queues/handler_errors.ts";
import type { MessageContext } from "../../../client/queues/handler_run.ts";
import { eventually } from "../../harness/cluster.ts";
import { needs, NODE_NEEDS } from "../../harness/needs.ts";
import { type FakeCall, serveFake, stopClock } from "../fake_node.ts";
import { FakeTime } from "../fake_time.ts";
import { aborted } from "../helpers.ts";

interface Request {
  readonly id?: string;
  readonly operations?: readonly {
    readonly id: number;
    readonly transact?: {
      readonly then: readonly { finish?: { id: string; errors: object[] } }[];
    };
  }[];
}

const OPTIONS = { sanitizeOps: false, sanitizeResources: false };

/** A test in simulated time. In real time, a slow machine could let a listener's lease expire. */
function test(name: string, fn: (time: FakeTime) => Promise<void>): void {
  needs(NODE_NEEDS, `listener: ${name}`, async () => {
    using time = new FakeTime();
    await time.advanceUntil(fn(time));
  }, OPTIONS);
}

/** A node that hands some messages to every listener, and records the listeners' requests. */
class FakeQueue {
  /** The ids in each transaction that completes messages, whether it is accepted or not. */
  readonly requests: string[][] = [];
  readonly completed: string[] = [];
  readonly failed: string[] = [];
  /** The ids whose finish gets MESSAGE_NOT_HELD. */
  readonly lost = new Set<string>();
  /** The ids that a read shows as cancelled. The stream never tells. */
  readonly cancelled = new Set<string>();
  timeLimitMs = 0;
  renewals = 0;
  answersRenewals = true;
  /** If set, the pipeline answers only after this promise has resolved. */
  outage: Promise<void> | undefined;
  /** If set, a new capacity is confirmed only after this promise has resolved. */
  silence: Promise<void> | undefined;
  /** Called with each request for a new capacity. */
  onCapacity = () => {};
  readonly #ids: readonly string[];

  constructor(ids: readonly string[]) {
    this.#ids = ids;
  }

  readonly serve = (
    { operations, id = "" }: Request,
    call: FakeCall<Request>,
  ) => {
    if (operations !== undefined) {
      const results = operations.map(({ id, transact }) => {
        if (!transact) return { id, get: {} };
        const ids = transact.then.flatMap(({ finish }) =>
          finish?.errors.length === 0 ? [finish.id] : []
        );
        if (ids.length > 0) this.requests.push(ids);
        if (ids.some((id) => this.lost.has(id))) {
          return { id, error: { code: "MESSAGE_NOT_HELD" } };
        }
        this.completed.push(...ids);
        for (const { finish } of transact.then) {
          if (finish?.errors.length) this.failed.push(finish.id);
        }
        const results = transact.then.filter((one) => "get" in one && one.get)
          .map(() => ({ get: {} }));
        return { id, transact: { succeeded: true, results } };
      });
      if (this.outage) {
        return void this.outage.then(() => call.write({ results }));
      }
      return void call.write({ results });
    }
    if (call.getPath().endsWith("/Listen")) {
      const messages = this.#ids.map((id, at) => ({
        id,
        delivery: at + 1,
        timeoutMs: this.timeLimitMs,
      }));
      // A listener for all tenants takes each id as the name of a tenant, too.
      const origins = this.#ids.map((id) => ({
        prefix: Buffer.from(`${id}/`),
      }));
      return void call.write({ messages, origins });
    }
    if (call.getPath().endsWith("/GetMessage")) {
      const delivery = this.#ids.indexOf(id) + 1;
      const message = { id, delivery, isCancelled: this.cancelled.has(id) };
      return void call.write({ message }, () => call.end());
    }
    if (call.getPath().endsWith("/KeepAlive")) {
      this.renewals++;
      if (!this.answersRenewals) return;
    }
    if (call.getPath().endsWith("/Transact")) {
      this.onCapacity();
      return void Promise.resolve(this.silence)
        .then(() => call.write({ succeeded: true }, () => call.end()));
    }
    const status = { role: "leader", leader: "x", clusterId: "c" };
    call.write({ ...status, ttlMs: 1 }, () => call.end());
  };
}

needs(
  NODE_NEEDS,
  "listener: one handler runs prefetched jobs without a commit, and their finishes share requests",
  async () => {
    const ids = Array.from({ length: 130 }, (_, at) => `${at}`);
    const queue = new FakeQueue(ids);
    queue.lost.add("128");
    using node = await serveFake(queue.serve);
    await using kv = await connect(node.address);
    // A slow machine would otherwise use up the time of a turn, and so divide the requests.
    using _clock = stopClock();
    const handled: string[] = [];
    await using _ = await kv.queue("mail")
      .listen(({ id }) => handled.push(id), { prefetch: 129 });
    await eventually("the finishes", () => queue.completed.length === 129);
    assertEquals(handled, ids);
    // The message that is no longer held must not keep its neighbour from being completed.
    assertEquals(
      queue.requests,
      [ids.slice(0, 128), ["128", "129"], ["128"], ["129"]],
    );
  },
  OPTIONS,
);

test("a job that this process has cancelled doesn't start, even before the stream tells", async () => {
  for (const isAtomic of [false, true]) {
    const queue = new FakeQueue(["first", "second", "third"]);
    queue.cancelled.add("second");
    using node = await serveFake(queue.serve);
    await using kv = await connect(node.address);
    const mail = kv.queue("mail"), handled: string[] = [];
    await using _ = await mail.listen(async ({ id }) => {
      if (handled.push(id) > 1) return;
      if (isAtomic) await kv.atomic().cancel(mail, "second").commit();
      else await mail.cancel("second");
    }, { prefetch: 2 });
    await eventually("the last job", () => handled.includes("third"));
    assertEquals(handled, ["first", "third"]);
  }
});

test("between handlers that block, finishes are sent and the lease is renewed", async (time) => {
  const queue = new FakeQueue(["first", "second"]);
  using node = await serveFake(queue.serve);
  await using kv = await connect(node.address);
  const renewals: number[] = [];
  await using _ = await kv.queue("mail").listen(() => {
    // After this time, a renewal is overdue.
    if (renewals.push(queue.renewals) === 1) time.block(310);
  }, { concurrency: 2, leaseTtlMs: 1000, onError() {} });
  await eventually("the finishes", () => queue.completed.length === 2);
  assertEquals(queue.requests, [["first"], ["second"]]);
  assert(renewals[1]! > renewals[0]!);
});

test("after a silence, only the handler that has seen its signal aborted runs again", async () => {
  const queue = new FakeQueue(["deaf", "attentive"]);
  using node = await serveFake(queue.serve);
  await using kv = await connect(node.address);
  const silence = Promise.withResolvers<void>();
  const runs: string[] = [];
  await using _ = await kv.queue("mail").listen(async ({ id }, context) => {
    if (runs.push(id) > 2) return;
    if (id === "deaf") return await silence.promise;
    queue.answersRenewals = false;
    await aborted(context.signal);
    queue.answersRenewals = true;
    silence.resolve();
  }, { concurrency: 2, leaseTtlMs: 1000, onError() {} });
  await eventually("the finishes", () => queue.completed.length === 2);
  assertEquals(runs, ["deaf", "attentive", "attentive"]);
});

/** Values that a handler can throw, and that throw `failure` when the listener inspects them. */
const UNREADABLE: Record<string, (failure: Error) => unknown> = {
  "a getter": (failure) =>
    Object.defineProperty(new RetryAfterError(1), "delayMs", {
      get() {
        throw failure;
      },
    }),
  "the prototype": (failure) =>
    new Proxy(
      {},
      {
        getPrototypeOf() {
          throw failure;
        },
      },
    ),
};

for (const [part, unreadable] of Object.entries(UNREADABLE)) {
  test(`a job fails as usual even if reading ${part} of its error throws`, async () => {
    const queue = new FakeQueue(["first", "second"]);
    using node = await serveFake(queue.serve);
    await using kv = await connect(node.address);
    await using _ = await kv.queue("mail").listen(({ id }) => {
      if (id === "first") throw unreadable(new Error("unreadable"));
    }, { prefetch: 1, onError() {} });
    await eventually("a finish", () => queue.completed.length > 0);
    assertEquals([queue.failed, queue.completed], [["first"], ["second"]]);
  });
}

test("a copy, an heir and a proxy of a handler's context have its signal", async () => {
  const queue = new FakeQueue(["first"]);
  using node = await serveFake(queue.serve);
  await using kv = await connect(node.address);
  const given = Promise.withResolvers<MessageContext>();
  await using _ = await kv.queue("mail")
    .listen((_, context) => given.resolve(context));
  const context = await given.promise;
  const heir: MessageContext = Object.create(context);
  for (const wrapper of [{ ...context }, heir, new Proxy(context, {})]) {
    assert(wrapper.signal === context.signal);
  }
});

test("stalled jobs give up their credits, go on at once with their answers, and count again", async () => {
  const queue = new FakeQueue(["writer", "reader", "healthy", "last"]);
  using node = await serveFake(queue.serve);
  await using kv = await connect(node.address, { timeoutMs: 60_000 });
  const outage = Promise.withResolvers<void>();
  queue.outage = outage.promise;
  const events: string[] = [];
  const answered = () => events.filter((one) => one === "answer").length;
  await using _ = await kv.tenants.queue("mail").listen(
    async (_, { tenant, progress, transaction }) => {
      if (tenant === "last") return void events.push("last starts");
      if (tenant === "healthy") {
        outage.resolve();
        // This job keeps the only credit until the stalled jobs have their answers.
        await eventually("the answers", () => answered() === 2);
        return;
      }
      if (tenant === "writer") await progress("");
      else await transaction((tx) => tx.get("a"));
      events.push("answer");
      await eventually("a finish", () => queue.completed.includes("healthy"));
      events.push("end");
    },
    { prefetch: 3 },
  );
  await eventually("the finishes", () => queue.completed.length === 4);
  assertEquals(events, ["answer", "answer", "end", "end", "last starts"]);
});

for (const unanswered of ["call", "finish"]) {
  test(`after a ${unanswered} without an answer, no prefetched job starts until the shard answers`, async () => {
    const ids = ["first", "second", "third"];
    const queue = new FakeQueue(ids);
    using node = await serveFake(queue.serve);
    await using kv = await connect(node.address, { timeoutMs: 60_000 });
    const outage = Promise.withResolvers<void>();
    const probed = Promise.withResolvers<void>();
    const started: string[] = [];
    await using _ = await kv.tenants.queue("mail").listen(
      async (_, { tenant, progress }) => {
        started.push(tenant);
        if (tenant === "second") return await probed.promise;
        if (tenant !== "first") return;
        queue.outage = queue.silence = outage.promise;
        queue.onCapacity = probed.resolve;
        if (unanswered === "call") await progress("");
      },
      { prefetch: 2, leaseTtlMs: 4000 },
    );
    await probed.promise;
    const { renewals } = queue;
    await eventually("a later request", () => queue.renewals > renewals);
    const startedInSilence = [...started];
    outage.resolve();
    await eventually(
      "the finishes",
      () => new Set(queue.completed).size === 3,
    );
    assertEquals(
      startedInSilence,
      ids.slice(0, unanswered === "call" ? 1 : 2),
    );
  });
}

/** What a listener sends to a fake node, and when it runs its handlers. */

import { assert, assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { connect } from "../../../client/client.ts";
import type { MessageContext } from "../../../client/queues/handler_run.ts";
import { eventually } from "../../harness/cluster.ts";
import { needs, NODE_NEEDS } from "../../harness/needs.ts";
import { type FakeCall, serveFake, stopClock } from "../fake_node.ts";
import { aborted } from "../helpers.ts";

interface Request {
  readonly operations?: readonly {
    readonly id: number;
    readonly transact?: {
      readonly then: readonly { finish?: { id: string; errors: object[] } }[];
    };
  }[];
}

const OPTIONS = { sanitizeOps: false, sanitizeResources: false };

/** Blocks the event loop until a renewal is overdue, for a `leaseTtlMs` of 1000. */
function block(): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 310);
}

/** A node that hands some messages to every listener, and records the listeners' requests. */
class FakeQueue {
  /** The ids in each transaction that completes messages, whether it is accepted or not. */
  readonly requests: string[][] = [];
  readonly completed: string[] = [];
  /** The ids whose finish gets MESSAGE_NOT_HELD. */
  readonly lost = new Set<string>();
  timeLimitMs = 0;
  renewals = 0;
  answersRenewals = true;
  /** If set, the pipeline answers only after this promise has resolved. */
  outage: Promise<void> | undefined;
  readonly #ids: readonly string[];

  constructor(ids: readonly string[]) {
    this.#ids = ids;
  }

  readonly serve = ({ operations }: Request, call: FakeCall<Request>) => {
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
    if (call.getPath().endsWith("/KeepAlive")) {
      this.renewals++;
      if (!this.answersRenewals) return;
    }
    if (call.getPath().endsWith("/Transact")) {
      return void call.write({ succeeded: true }, () => call.end());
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

needs(
  NODE_NEEDS,
  "listener: between handlers that block, finishes are sent and the lease is renewed",
  async () => {
    const queue = new FakeQueue(["first", "second"]);
    using node = await serveFake(queue.serve);
    await using kv = await connect(node.address);
    const renewals: number[] = [];
    await using _ = await kv.queue("mail").listen(() => {
      if (renewals.push(queue.renewals) === 1) block();
    }, { concurrency: 2, leaseTtlMs: 1000, onError() {} });
    await eventually("the finishes", () => queue.completed.length === 2);
    assertEquals(queue.requests, [["first"], ["second"]]);
    assert(renewals[1]! > renewals[0]!);
  },
  OPTIONS,
);

needs(
  NODE_NEEDS,
  "listener: after a silence, only the handler that has seen its signal aborted runs again",
  async () => {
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
  },
  OPTIONS,
);

needs(
  NODE_NEEDS,
  "listener: a copy, an heir and a proxy of a handler's context have its signal",
  async () => {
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
  },
  OPTIONS,
);

needs(
  NODE_NEEDS,
  "listener: a tenant's job gives up its place while a call gets no answer, and then waits for a place",
  async () => {
    const queue = new FakeQueue(["writer", "reader", "healthy"]);
    using node = await serveFake(queue.serve);
    await using kv = await connect(node.address, { timeoutMs: 60_000 });
    const outage = Promise.withResolvers<void>();
    queue.outage = outage.promise;
    const events: string[] = [];
    await using _ = await kv.tenants.queue("mail").listen(
      async (_, context) => {
        const note = () => events.push(context.tenant);
        if (context.tenant === "writer") await context.progress("").then(note);
        else if (context.tenant === "reader") {
          await context.transaction((tx) => tx.get("a").then(note));
        } else {
          outage.resolve();
          // This answer follows the answers to the other two jobs.
          await kv.get("b").then(note);
        }
      },
      { prefetch: 2 },
    );
    await eventually("the finishes", () => queue.completed.length === 3);
    assertEquals([events.shift(), events.sort()], ["healthy", [
      "reader",
      "writer",
    ]]);
  },
  OPTIONS,
);

needs(
  NODE_NEEDS,
  "listener: a tenant's job also waits for a place after its transaction has given up",
  async () => {
    const queue = new FakeQueue(["stalled", "healthy"]);
    using node = await serveFake(queue.serve);
    await using kv = await connect(node.address, { timeoutMs: 60_000 });
    const outage = Promise.withResolvers<void>();
    queue.outage = outage.promise;
    const patience = new AbortController();
    const ended: string[] = [];
    await using _ = await kv.tenants.queue("mail").listen(
      async (_, { tenant, transaction }) => {
        if (tenant === "stalled") {
          await transaction((tx) => tx.get("a"), { signal: patience.signal })
            .catch(() => {});
        } else {
          patience.abort();
          outage.resolve();
          await kv.get("b");
        }
        ended.push(tenant);
      },
      { prefetch: 1 },
    );
    await eventually("the finishes", () => queue.completed.length === 2);
    assertEquals(ended, ["healthy", "stalled"]);
  },
  OPTIONS,
);

needs(
  NODE_NEEDS,
  "listener: the time limit of a tenant's job pauses while the job waits for a place",
  async () => {
    const queue = new FakeQueue(["stalled", "slow"]);
    queue.timeLimitMs = 50;
    using node = await serveFake(queue.serve);
    await using kv = await connect(node.address, { timeoutMs: 60_000 });
    const outage = Promise.withResolvers<void>();
    queue.outage = outage.promise;
    // The wait for the store does count, so the clock stands still until the store has answered.
    using clock = new DisposableStack();
    clock.use(stopClock());
    const events: string[] = [];
    await using _ = await kv.tenants.queue("mail").listen(
      async (_, { tenant, progress, signal }) => {
        if (tenant === "stalled") await progress("");
        else {
          outage.resolve();
          await kv.get("b");
          clock.dispose();
        }
        if (!signal.aborted) events.push(`${tenant} goes on`);
        await aborted(signal);
        events.push(`${tenant} times out`);
      },
      { prefetch: 1, onError() {} },
    );
    await eventually(
      "the time limit",
      () => events.includes("stalled times out"),
    );
    assertEquals(events, [
      "slow goes on",
      "slow times out",
      "stalled goes on",
      "stalled times out",
    ]);
  },
  OPTIONS,
);

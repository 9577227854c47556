/** The results that a queue keeps without the setting `keep`, through the commands of a store. */

import { assertEquals } from "@std/assert";
import { LIMITS, MIB } from "../../../base/limits.ts";
import { EVERY_TENANT } from "../../../proto/formats/tenant.ts";
import type * as api from "../../../proto/generated/kvstore.ts";
import { Store } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { EMPTY_STATE } from "../../../store/rows.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { FakeRows, TEST_LIMITS } from "../fake_rows.ts";
import {
  applyEntry,
  enqueue,
  outcome,
  restoreSteps,
  transact,
} from "../requests.ts";

const HOUR_MS = 3_600_000;
const DECLARED = `${EVERY_TENANT}queue:jobs/`;
const [A, B, C] = ["a/queue:jobs/", "b/queue:jobs/", "c/queue:jobs/"];
const KEEP = { ageMs: 2 * HOUR_MS, bytes: MIB };

class Jobs {
  readonly rows = new FakeRows();
  store: Store = this.restart(EMPTY_STATE);
  #nowMs = 1_000_000;

  restart(state = this.store.state): Store {
    return this.store = new Store(this.rows, { state, limits: TEST_LIMITS });
  }

  apply(...requests: Request[]): void {
    const { results } = applyEntry(this.store, requests, this.#nowMs, TRUSTED);
    for (const { result } of results) assertEquals(outcome(result), "ok");
  }

  wait(ms: number): void {
    this.#nowMs += ms;
    while (this.store.timers.dueWallMs <= this.#nowMs) this.apply();
  }

  configure(
    queue: string,
    change: Partial<api.ConfigureQueueRequest> = {},
  ): void {
    const unchanged = { rateLimit: null, defaults: null, keep: null };
    this.apply(
      transact({ type: "configureQueue", queue, ...unchanged, ...change }),
    );
  }

  /** Runs a job for each letter of `ids`, with a result of `bytes`. */
  run(queue: string, ids: string, { bytes = 0, keepIdMs = 0 } = {}): void {
    const listener = { queue, lease: 1n };
    const request = {
      ...listener,
      ttlMs: 9 * HOUR_MS,
      concurrency: 1,
      holder: "",
    };
    const result = new Uint8Array(bytes);
    this.apply({ type: "listen", request, stream: 1 });
    for (const id of ids) {
      this.apply(enqueue(queue, { id, keepIdMs }));
      const { delivery } = this.store.queues.message(queue, id)!;
      this.apply(
        transact({
          type: "finish",
          ...listener,
          id,
          delivery,
          errors: [],
          result,
        }),
      );
    }
    this.apply(
      transact({
        type: "stopListening",
        ...listener,
        leave: true,
        startedDeliveries: [],
      }),
    );
  }

  /** The ids of the completed messages, from pages of two. */
  kept(queue: string, { newestFirst = false } = {}): string {
    const request = {
      queue,
      state: "completed",
      limit: 2,
      newestFirst,
    } as const;
    let ids = "", start = "";
    do {
      const page = this.store.queues.messages({ ...request, start });
      ids += page.messages.map(({ id }) => id).join("");
      start = page.next;
    } while (start !== "");
    return ids;
  }
}

Deno.test("kept results: they stay for an hour, within 10 MB", () => {
  const jobs = new Jobs();
  jobs.run(A, "abcdefghijk", { bytes: LIMITS.messageResultBytesMax });
  jobs.wait(HOUR_MS - 1);
  assertEquals([jobs.kept(A), jobs.store.usage.quotaKeys], ["cdefghijk", 0]);
  jobs.wait(1);
  assertEquals([...jobs.store.queues.names()], []);
});

Deno.test("kept results: quotas count only those beyond the allowance of the shard", () => {
  using _ = smallerLimits({ exemptResultsMax: 4, exemptResultBytesMax: MIB });
  const jobs = new Jobs();
  const counted = () => [
    jobs.store.usage.quotaKeys,
    jobs.store.usage.exemptBytes,
  ];
  for (const queue of [A, B, C]) jobs.run(queue, "ab", { bytes: MIB });
  assertEquals(counted(), [2, MIB]);
  jobs.restart();
  assertEquals(counted(), [2, MIB]);
  jobs.wait(HOUR_MS);
  assertEquals(counted(), [0, 0]);
});

Deno.test("kept results: they neither prolong nor shorten the use of an id", () => {
  using _ = smallerLimits({ keptResultsMax: 1 });
  const jobs = new Jobs();
  jobs.run(A, "a", { keepIdMs: HOUR_MS });
  jobs.run(A, "b");
  assertEquals(jobs.kept(A), "b");
  jobs.apply(enqueue(A, { id: "a" }), enqueue(A, { id: "b" }));
  assertEquals(jobs.store.queues.message(A, "a"), null);
  assertEquals(jobs.store.queues.message(A, "b")?.state, "ready");
});

Deno.test("kept results: `keep` concerns only the jobs that were completed with it", () => {
  const jobs = new Jobs();
  jobs.run(A, "abc");
  jobs.configure(A, { keep: KEEP });
  jobs.run(A, "def");
  assertEquals(jobs.kept(A), "abcdef");
  assertEquals(jobs.kept(A, { newestFirst: true }), "fedcba");
  jobs.configure(A, { keep: { ageMs: 0, bytes: 0 } });
  assertEquals(jobs.kept(A), "abc");
  jobs.configure(A, { keep: KEEP });
  jobs.wait(HOUR_MS);
  assertEquals(jobs.kept(A), "");
});

Deno.test("kept results: tenants share the limit while their queue is declared", () => {
  using _ = smallerLimits({ keptResultsMax: 2 });
  const jobs = new Jobs();
  const kept = () => [A, B, C].map((queue) => jobs.kept(queue));
  for (const queue of [A, B, C]) jobs.run(queue, "abc");
  assertEquals(kept(), ["bc", "bc", "bc"]);
  jobs.configure(DECLARED);
  assertEquals(kept(), ["", "bc", "bc"], "One log entry discards only a part");
  jobs.restart();
  jobs.wait(0);
  assertEquals(new Set(jobs.store.queues.names()), new Set([C, DECLARED]));
  jobs.configure(A, { keep: KEEP });
  jobs.run(A, "def");
  jobs.run(B, "d");
  assertEquals(kept(), ["def", "d", "c"]);
  jobs.configure(DECLARED, { undeclare: true });
  jobs.run(B, "e");
  assertEquals(kept(), ["def", "de", "c"]);
});

Deno.test("kept results: tenants share the bytes, also after a restore", () => {
  const [old, jobs] = [new Jobs(), new Jobs()];
  old.configure(DECLARED);
  old.run(A, "abcde", { bytes: MIB });
  for (const step of restoreSteps(old, { id: "r", revision: 100 })) {
    jobs.apply({ type: "restore", step });
  }
  jobs.run(B, "abcde", { bytes: MIB });
  assertEquals([jobs.kept(A), jobs.kept(B)], ["bcde", "abcde"]);
});

/** The cancels that the random runs of `queue_random_test.ts` don't reach. */

import { assertEquals } from "@std/assert";
import type { Operation } from "../../../proto/generated/kvstore.ts";
import type { Request } from "../../../store/command.ts";
import { ANONYMOUS } from "../../../store/users/caller.ts";
import { applyAtOnce } from "../../harness/store.ts";
import { emptyStore } from "../fake_rows.ts";
import { bytes, enqueue, outcome, transact } from "../requests.ts";
import { messagesIn, QUEUE as queue } from "./queue_model.ts";

const CANCEL = {
  type: "changeMessages",
  action: "cancel",
  queue,
  id: "",
  allThrough: 0,
} as const;
const ERRORS = [{ name: "Error", message: "", stack: "" }];

/** A store of cluster version 17 whose queue has one listener. */
function withListener(concurrency: number) {
  const { store } = emptyStore();
  const apply = (request: Request) => {
    const commands = [{
      origin: 1,
      id: 1,
      caller: ANONYMOUS,
      writeId: null,
      request,
    }];
    const batch = {
      timeMs: 0,
      wallTimeMs: 1000,
      cancelsEveryState: true,
      commands,
    };
    return applyAtOnce(store, { index: store.appliedIndex + 1, term: 1, batch })
      .results[0]!.result;
  };
  const request = { queue, lease: 1n, ttlMs: 1000, concurrency, holder: "" };
  apply({ type: "listen", request, stream: 1 });
  return {
    store,
    apply,
    run(operation: Operation) {
      const result = apply(transact(operation));
      assertEquals(outcome(result), "ok");
      return Object(result).results[0];
    },
    /** The finish of the first running message. */
    finish() {
      const [{ id, delivery } = { id: "", delivery: 0 }] = messagesIn(
        store,
        "running",
      );
      return {
        type: "finish",
        queue,
        lease: 1n,
        id,
        delivery,
        errors: [],
      } as const;
    },
  };
}

Deno.test("cancel: a job that fails between two pages isn't missed", () => {
  const { store, run, finish } = withListener(300);
  for (let count = 0; count < 900; count++) run(enqueue(queue));
  const all = { ...CANCEL, allThrough: store.queues.sequence };
  let page = run(all), { count } = page;
  while (page.next !== undefined) {
    // The job goes back to the delayed messages, which this pass has already searched.
    const failure = finish();
    if (page.count > 0) run({ ...failure, errors: ERRORS, retryAfterMs: 1000 });
    page = run({ ...all, start: page.next });
    count += page.count;
  }
  const { ready, delayed } = store.queues.status(queue, 0);
  assertEquals([count, ready, delayed], [900, 0, 0]);
  assertEquals(
    messagesIn(store, "running").filter((job) => !job.isCancelled),
    [],
  );
});

Deno.test("cancel: a job that has succeeded while its handler runs stays completed, with a free id", () => {
  const { store, run, finish } = withListener(1);
  const job = enqueue(queue, { id: "a", orderingKey: "k" });
  for (const isEnqueuedEarly of [false, true]) {
    assertEquals(run(job).isNew, true);
    run({ ...finish(), goesOn: true, result: bytes("done") });
    assertEquals(run({ ...CANCEL, id: "a" }).count, 0);
    assertEquals(store.queues.message(queue, "a")?.isCancelled, undefined);
    if (isEnqueuedEarly) assertEquals(run(job).isNew, true);
    run(finish());
    const { state, result } = store.queues.message(queue, "a")!;
    assertEquals<unknown>(
      [state, result],
      isEnqueuedEarly ? ["running", undefined] : ["completed", bytes("done")],
    );
  }
});

Deno.test("cancel: a cancelled job takes only a finish that ends it, also in nested transactions", () => {
  const { store, apply, run, finish } = withListener(1);
  run(enqueue(queue, { id: "a" }));
  run({ ...CANCEL, id: "a" });
  const nested = {
    type: "transact",
    compares: [],
    then: [finish()],
    else: [],
  } as const;
  for (const operations of [
    [{ ...finish(), goesOn: true }],
    [nested, enqueue(queue)],
    [enqueue(queue), finish()],
  ]) {
    assertEquals(outcome(apply(transact(...operations))), "MESSAGE_NOT_HELD");
  }
  run(finish());
  assertEquals(store.queues.message(queue, "a"), null);
});

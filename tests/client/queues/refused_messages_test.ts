import { assert, assertEquals, assertLess } from "@std/assert";
import {
  DkvError,
  type ErrorCode,
  OutcomeUnknownError,
} from "../../../base/errors.ts";
import { MirrorTooLargeError } from "../../../client/recipes/mirror.ts";
import {
  failureKindOf,
  RefusedMessages,
} from "../../../client/queues/refused_messages.ts";
import { FakeTime } from "../fake_time.ts";

const errorOf = (code: ErrorCode) => new DkvError(code, "");
const wrapped = (cause: unknown) => new Error("The job has failed", { cause });

Deno.test("refused messages: a refusal is recognized inside other errors, and nothing else is", () => {
  const full = errorOf("DISK_FULL");
  const cycle = new Error();
  cycle.cause = cycle;
  const kinds = {
    refusal: [
      full,
      errorOf("QUOTA_EXCEEDED"),
      errorOf("OVERLOADED"),
      errorOf("SESSION_EXPIRED"),
      wrapped(wrapped(errorOf("NO_LEADER"))),
      new OutcomeUnknownError(errorOf("UNREACHABLE")),
      new AggregateError([full, wrapped(full)]),
    ],
    timeout: [
      wrapped(errorOf("DEADLINE_EXCEEDED")),
      new OutcomeUnknownError(errorOf("DEADLINE_EXCEEDED")),
      new AggregateError([errorOf("OUTCOME_UNKNOWN"), full]),
    ],
    fault: [
      undefined,
      "DISK_FULL",
      Object.assign(new Error("of another library"), { code: "OVERLOADED" }),
      wrapped(errorOf("VALUE_TOO_LARGE")),
      errorOf("PERMISSION_DENIED"),
      new MirrorTooLargeError("QUOTA_EXCEEDED", ""),
      new AggregateError([full, new TypeError()]),
      new AggregateError([]),
      cycle,
      {
        get cause() {
          throw full;
        },
      },
    ],
  };
  for (const [kind, errors] of Object.entries(kinds)) {
    assertEquals(errors.map(failureKindOf), errors.map(() => kind));
  }
});

Deno.test("refused messages: a thousand cause few runs, and all run soon after the refusals end", async () => {
  using time = new FakeTime();
  let isFull = true;
  let runs = 0;
  const ended: number[] = [];
  const refused = new RefusedMessages<number>((message) =>
    queueMicrotask(() => {
      runs++;
      if (isFull) return void refused.add(message, "refusal");
      ended.push(message);
      refused.end(message);
    })
  );
  for (let message = 0; message < 1000; message++) {
    refused.add(message, "refusal");
  }
  await time.advance(600_000);
  assert(runs >= 60, `${runs} runs`);
  assertLess(runs, 300);
  isFull = false;
  await time.advance(10_000);
  assertEquals([ended.length, new Set(ended).size], [1000, 1000]);
  assertEquals(time.timers, 0);
});

Deno.test("refused messages: closing returns those that wait, and keeps no more", () => {
  using time = new FakeTime();
  const refused = new RefusedMessages<string>(() => {});
  assert(refused.add("a", "refusal"));
  assertEquals(refused.close(), ["a"]);
  assertEquals([refused.add("b", "refusal"), time.timers], [false, 0]);
});

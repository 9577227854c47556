import { assertEquals, assertMatch, assertRejects } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { CommitChecks } from "../../../client/transactions/query_checks.ts";
import { Deadline } from "../../../client/transport/deadline.ts";

Deno.test("a commit that keeps meeting unchecked records ends with the index, the cause and the way out", async () => {
  const deadline = new Deadline({ timeoutMs: 60_000 });
  let attempts = 0;
  const commit = () => {
    const error = ++attempts <= 5
      ? new DkvError(
        "INDEX_UNCHECKED",
        'The index "state" has unchecked records',
      )
      : new DkvError("DEADLINE_EXCEEDED", "The call did not end");
    return Promise.reject(error);
  };
  const { code, noEffect, message, advice } = await assertRejects(
    () => new CommitChecks([]).send(commit, { collections: [], deadline }),
    DkvError,
  );
  assertEquals([code, noEffect], ["DEADLINE_EXCEEDED", true]);
  assertMatch(
    message,
    /5 attempts .* lack an indexed field.*"state".*null/,
  );
  assertMatch(advice, /Zod or Valibot.*ready\(\)/);
  // Conflicts end the call's patience, and keep the last attempt away from its deadline.
  assertEquals(deadline.conflicts, 4);
});

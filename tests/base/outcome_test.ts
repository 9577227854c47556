import { assertEquals, assertRejects } from "@std/assert";
import { OutcomeUnknownError } from "../../base/errors.ts";
import { afterChange, allWrites } from "../../base/outcome.ts";
import { withCaller } from "../../client/transport/caller.ts";
import { finalError } from "../../client/transport/retry.ts";
import { refusalError } from "../../cluster/group/forwarded_proposals.ts";

Deno.test("outcome: an error with an unknown outcome doesn't say that nothing was changed", async () => {
  for (const code of ["diskFull", "overloaded", "malformed"] as const) {
    const refusal = refusalError(code);
    const refused = () => Promise.reject(refusal);
    const [reason = ""] = refusal.message.split(". Nothing was changed");
    const errors = [
      finalError(refusal, { maybeApplied: true }),
      await assertRejects(
        () => afterChange(refused(), "A was added"),
        OutcomeUnknownError,
      ),
      await assertRejects(
        () => allWrites([Promise.resolve(), refused()]),
        OutcomeUnknownError,
      ),
    ];
    for (const error of errors) {
      const { message } = error;
      assertEquals(
        [message.includes(reason), /nothing was/i.test(message)],
        [true, false],
        message,
      );
      assertEquals((withCaller(error) as Error).message, message);
    }
  }
});

import { assertStringIncludes, assertThrows } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { checkTransaction } from "../../store/operations/validate.ts";
import type { Operation, TransactRequest } from "../../store/command.ts";

const OPTIONS = { operationsMax: 128 };

/** A transaction with `count` nested ones, each with `count` nested ones and so on. */
function nested(count: number, depth: number): TransactRequest {
  const then = Array.from(
    { length: count },
    (_, i): Operation =>
      depth === 0 ? { type: "get", key: `${i}` } : nested(count, depth - 1),
  );
  return { type: "transact", compares: [], then, else: [] };
}

function refusal(request: TransactRequest): string {
  const error = assertThrows(
    () => checkTransaction(request, OPTIONS),
    DkvError,
  );
  return `${error.code}: ${error.message}`;
}

Deno.test("validate: nested transactions have a limit in total", () => {
  checkTransaction(nested(15, 2), OPTIONS);
  const text = refusal(nested(30, 2));
  assertStringIncludes(text, "TOO_MANY_OPERATIONS");
  assertStringIncludes(text, `27930, at most ${LIMITS.nestedOperationsMax}`);
});

Deno.test("validate: compared numbers must be exact", () => {
  const target = { type: "createRevision", number: 2 ** 63 } as const;
  const compares = [{ key: "a", relation: "equal", target } as const];
  const text = refusal({ ...nested(1, 0), compares });
  assertStringIncludes(text, "MALFORMED");
});

Deno.test("validate: empty nested transactions count, too", () => {
  const empty = { type: "transact", compares: [], then: [], else: [] } as const;
  const thirty = (one: TransactRequest) => ({
    ...empty,
    then: Array<TransactRequest>(30).fill(one),
  });
  const text = refusal(thirty(thirty(thirty(empty))));
  assertStringIncludes(text, `27930, at most ${LIMITS.nestedOperationsMax}`);
});

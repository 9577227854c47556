import { assertStringIncludes, assertThrows } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { checkRequest } from "../../store/operations/table.ts";
import {
  decodeCommandBatch,
  encodeCommand,
  encodeCommandBatch,
  type Request,
  type TransactRequest,
} from "../../store/command.ts";
import type { Operation } from "../../proto/generated/kvstore.ts";
import { ANONYMOUS } from "../../store/users/caller.ts";
import { atomic, get, put, transact } from "./requests.ts";

const OPTIONS = { transactionOperationsMax: 128 };

/** A transaction with `count` nested ones, each with `count` nested ones and so on. */
function nested(count: number, depth: number): TransactRequest {
  const then = Array.from(
    { length: count },
    (_, i): Operation => depth === 0 ? get(`${i}`) : nested(count, depth - 1),
  );
  return transact(...then);
}

function refusal(request: Request): string {
  const error = assertThrows(
    () => checkRequest(request, OPTIONS),
    DkvError,
  );
  return `${error.code}: ${error.message}`;
}

Deno.test("validate: nested transactions have a limit in total", () => {
  checkRequest(nested(15, 2), OPTIONS);
  const wide = (one: TransactRequest) =>
    transact(...Array<TransactRequest>(31).fill(one));
  // Empty transactions count, too.
  for (const request of [nested(31, 2), wide(wide(wide(transact())))]) {
    const text = refusal(request);
    assertStringIncludes(text, "TOO_MANY_OPERATIONS");
    assertStringIncludes(text, `30783, at most ${LIMITS.nestedOperationsMax}`);
  }
});

Deno.test("validate: the deepest valid transaction fits into a log entry", () => {
  const request = nested(1, 63);
  checkRequest(request, OPTIONS);
  const command = {
    origin: 1,
    id: 1,
    writeId: null,
    caller: ANONYMOUS,
    request,
  };
  decodeCommandBatch(encodeCommandBatch(0, [encodeCommand(command)]));
  assertStringIncludes(refusal(nested(1, 64)), "65, at most 64");
});

Deno.test("validate: options that a transaction would ignore are refused", () => {
  const writeId = { client: "c", sequence: 1, doneBelow: 0 };
  const invalid: Operation[] = [
    { ...get("a"), revision: 1 },
    { ...get("a"), allowStale: true },
    { ...put("a"), writeId },
    { type: "delete", returnPrevious: false },
    { ...nested(1, 0), writeId },
    { ...nested(1, 0), compares: [{ key: "a", relation: "equal" }] },
    atomic("a", "operand", { function: "keep" }),
  ];
  for (const one of invalid) {
    assertStringIncludes(
      refusal({ ...nested(1, 0), else: [one] }),
      "MALFORMED",
    );
  }
});

Deno.test("validate: a check of Deno KV needs a key", () => {
  const checks = [{ key: "", versionstamp: "" }];
  const write = { database: "db", checks, mutations: [] };
  assertStringIncludes(refusal({ type: "atomicWrite", ...write }), "KEY_EMPTY");
});

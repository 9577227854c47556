import { assert, assertEquals, assertMatch } from "@std/assert";
import { ERROR_TABLE } from "../../base/error_table.ts";
import { DkvError, type ErrorCode, isErrorCode } from "../../base/errors.ts";
import { needs, ROOT } from "../harness/needs.ts";

Deno.test("errors: gRPC and HTTP statuses are valid, and agree on whether the caller is at fault", () => {
  // INVALID_ARGUMENT, NOT_FOUND, ALREADY_EXISTS, OUT_OF_RANGE.
  const callers = [3, 5, 6, 11];
  // INTERNAL, UNAVAILABLE, DATA_LOSS.
  const servers = [13, 14, 15];
  for (const [code, { grpc, http }] of Object.entries(ERROR_TABLE)) {
    assertMatch(code, /^[A-Z]+(_[A-Z]+)*$/);
    assert(grpc >= 1 && grpc <= 16 && http >= 400 && http <= 599, code);
    if (callers.includes(grpc)) assertEquals(http < 500, true, code);
    if (servers.includes(grpc)) assertEquals(http >= 500, true, code);
  }
});

Deno.test("errors: the outcome is unknown for few codes only", () => {
  const unknown = Object.keys(ERROR_TABLE).filter((code) =>
    !new DkvError(code as ErrorCode, "x").noEffect
  );
  assertEquals(unknown, ["SEQUENCE_STALE", "OUTCOME_UNKNOWN", "INTERNAL"]);
});

needs(["read"], "errors: docs/errors.md explains every code", () => {
  const rows = Deno.readTextFileSync(`${ROOT}docs/errors.md`)
    .matchAll(/^\| `([A-Z_]+)` +\| (\S.*?) +\| (.*?) +\|$/gm).toArray();
  const codes = rows.map(([, code]) => code);
  assertEquals(codes.sort(), Object.keys(ERROR_TABLE).sort());
  for (const [, code, meaning = "", advice = ""] of rows) {
    assertEquals(advice, new DkvError(code as ErrorCode, "x").advice);
    // Phrases that also fit after a colon: no capital letter, no period.
    for (const phrase of [meaning, advice]) {
      assertMatch(phrase, /^[^A-Z|].*[^.|]$/, code);
    }
  }
});

Deno.test("errors: isErrorCode accepts only known codes", () => {
  assertEquals(isErrorCode("KEY_EMPTY"), true);
  for (
    const text of ["", "key_empty", "__proto__", "toString", "hasOwnProperty"]
  ) {
    assertEquals(isErrorCode(text), false, text);
  }
});

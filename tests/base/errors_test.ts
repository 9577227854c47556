import { assert, assertEquals, assertMatch } from "@std/assert";
import { ERROR_TABLE } from "../../base/error_table.ts";
import { DkvError, type ErrorCode, isErrorCode } from "../../base/errors.ts";
import { isRewriting } from "../harness/golden.ts";
import { needs, ROOT } from "../harness/needs.ts";
import { outcomeOf } from "../harness/outcome.ts";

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

/** The names in `base/error_table.ts` that match `pattern`, each with the comment above it. */
function commented(pattern: string): { name: string; comment: string }[] {
  const regexp = new RegExp(
    String.raw`/\*\*((?:(?!\*/)[^])*)\*/\s+${pattern}`,
    "g",
  );
  return Deno.readTextFileSync(`${ROOT}base/error_table.ts`).matchAll(regexp)
    .map(([, comment = "", name = ""]) => ({
      name,
      comment: comment.replace(/\n +\*/g, "").trim(),
    })).toArray();
}

needs(
  ["read"],
  "errors: docs/reference/errors.md has every class and code",
  () => {
    const codes = commented("([A-Z_]+):");
    assertEquals(
      codes.map(({ name }) => name),
      Object.keys(ERROR_TABLE),
      "each code needs a comment",
    );
    const page = [
      "# Error codes\n",
      "Generated from `base/error_table.ts`. [Errors](../errors.md) explains retries",
      "and unknown outcomes.\n",
      "<!-- deno-fmt-ignore-start -->\n",
      "| Code | Meaning | What to do | Class | gRPC | HTTP |",
      "| --- | --- | --- | --- | --: | --: |",
      ...codes.map(({ name, comment }) => {
        const row = ERROR_TABLE[name as ErrorCode];
        return `| \`${name}\` | ${comment} | ${row.advice} | ${row.class} | ${row.grpc} | ${row.http} |`;
      }),
      "\n## Classes\n",
      "| Class | Meaning |",
      "| --- | --- |",
      ...commented(String.raw`\| "(\w+)"`).map(({ name, comment }) =>
        `| ${name} | ${comment} |`
      ),
      "\n<!-- deno-fmt-ignore-end -->\n",
    ].join("\n");
    const path = `${ROOT}docs/reference/errors.md`;
    if (isRewriting()) Deno.writeTextFileSync(path, page);
    assertEquals(
      Deno.readTextFileSync(path),
      page,
      "Run this test with REWRITE=1",
    );
  },
);

Deno.test("errors: isErrorCode accepts only known codes", () => {
  assertEquals(isErrorCode("KEY_EMPTY"), true);
  for (
    const text of ["", "key_empty", "__proto__", "toString", "hasOwnProperty"]
  ) {
    assertEquals(isErrorCode(text), false, text);
  }
});

needs(
  ["read", "run"],
  "errors: Deno prints an uncaught error with its advice and its place",
  async () => {
    const input = `import { DkvError } from "${
      import.meta.resolve("../../base/errors.ts")
    }";
function failHere() { throw new DkvError("KEY_EMPTY", "", { advice: "ADVICE".toLowerCase() }); }
failHere();`;
    const { stderr } = await outcomeOf(["run", "-"], { input });
    assertMatch(stderr, /KEY_EMPTY: advice\s+at .*failHere/);
  },
);

/** Parsing of the command line. `main_e2e_test.ts` has the messages for mistakes. */

import { assertEquals, assertThrows } from "@std/assert";
import { parseArguments } from "../../cli/arguments.ts";
import { COMMANDS } from "../../cli/commands/all.ts";
import { UsageError } from "../../cli/exit.ts";
import { number, parseDurationMs, parseLeaseId } from "../../cli/flags.ts";

function parse(line: string) {
  const words = line.split(" ").filter((word) => word !== "");
  return parseArguments(words, COMMANDS);
}

Deno.test("arguments: positionals, options, and everything after --", () => {
  assertEquals(parse("--json lock a/b --ttl 30s -- make -j4 --json"), {
    name: "lock",
    positionals: ["a/b"],
    afterDashes: ["make", "-j4", "--json"],
    given: new Map([["ttl", ["30s"]], ["json", ["true"]]]),
  });
  // `deno task` passes on the first `--`.
  assertEquals(parse("-- put a 007").positionals, ["a", "007"]);
  const { given } = parse("txn --if=version(a)=0 --then a --then b");
  assertEquals([...given], [["if", ["version(a)=0"]], ["then", ["a", "b"]]]);
  for (const value of ["", "-"]) {
    const { given, positionals } = parseArguments(
      ["list", "--prefix", value],
      COMMANDS,
    );
    assertEquals([given.get("prefix"), positionals], [[value], []]);
  }
});

Deno.test("arguments: the advice for a value with a dash works", () => {
  for (
    const [flag, value] of [["gt", "-2"], ["fields", "-score,at"]] as const
  ) {
    const advice = `--${flag}=${value}`;
    assertThrows(() => parse(`index --${flag} ${value}`), UsageError, advice);
    assertEquals(parse(`index ${advice}`).given.get(flag), [value]);
  }
});

Deno.test("arguments: times, numbers and lease ids", () => {
  const times = { "0s": 0, "800ms": 800, "5s": 5000, "2m": 120_000 };
  for (const [text, ms] of Object.entries({ ...times, "1h": 3_600_000 })) {
    assertEquals(parseDurationMs(text, "it"), ms);
  }
  for (const text of ["", "5", "5y", "-5s", "1.5s", "s", "9999999999"]) {
    assertThrows(() => parseDurationMs(text, "it"), UsageError);
  }
  assertEquals(parseLeaseId("9223372036854775807", "it"), 2n ** 63n - 1n);
  for (const text of ["", "0", "-0", "x", "9223372036854775808"]) {
    assertThrows(() => parseLeaseId(text, "it"), UsageError);
  }
  const limit = (text: string) => number("").parse(["1", text], "--limit");
  assertEquals(limit("3"), 3);
  for (const text of ["-3", "3.5", "x", "1e3", "12345678901234567"]) {
    assertThrows(() => limit(text), UsageError);
  }
});

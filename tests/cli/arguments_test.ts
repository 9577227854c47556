/** Parsing of the command line, and the messages for mistakes. */

import {
  assert,
  assertEquals,
  assertMatch,
  assertStrictEquals,
  assertThrows,
} from "@std/assert";
import {
  type Arguments,
  closestMatch,
  parseArguments,
  parseDurationMs,
  parseLeaseId,
  UsageError,
} from "../../cli/arguments.ts";
import { COMMANDS, SYNONYMS } from "../../cli/help.ts";

function parse(line: string): Arguments {
  const args = line.split(" ").filter((word) => word !== "");
  return parseArguments(args, { commands: COMMANDS, synonyms: SYNONYMS });
}

Deno.test("arguments: positionals, options, and everything after --", () => {
  const args = parse("lock a/b --ttl 30s --json -- make -j4 --json");
  assertEquals([args.command, args.positionals], ["lock", ["a/b"]]);
  assertEquals(args.afterDashes, ["make", "-j4", "--json"]);
  assertEquals(args.duration("ttl"), 30_000);
  assert(args.flag("json"));
  assertStrictEquals(args.text("wait"), undefined);
  // `deno task` passes on the first `--`.
  const task = parse("-- put a 007");
  assertEquals(task.expect("KEY", "VALUE"), ["a", "007"]);
  assertEquals(parse("put t -- -5").expect("KEY", "VALUE"), ["t", "-5"]);
  const txn = parse("txn --if=version(a)=0 --then a --then b");
  assertEquals(txn.list("if"), ["version(a)=0"]);
  assertEquals(txn.list("then"), ["a", "b"]);
  assertEquals(parse("list --prefix=").textOrEmpty("prefix"), "");
});

Deno.test("arguments: an error suggests the right command or option", () => {
  const wrong: [string, RegExp][] = [
    ["gte a", /Unknown command gte; did you mean get\?/],
    ["satus", /did you mean status\?/],
    ["transfer", /did you mean transfer-leader\?/],
    ["ls", /did you mean list\?/],
    ["frobnicate", /Unknown command frobnicate$/],
    ["constructor", /Unknown command constructor$/],
    ["list --limt 3", /no option --limt; did you mean --limit\?/],
    ["list --key", /did you mean --keys-only\?/],
    ["put a -5", /Unknown option -5; write -- before a value/],
    ["get a --without", /get has no option --without$/],
    ["get a --limit 5", /get has no option --limit$/],
  ];
  for (const [line, message] of wrong) {
    const error = assertThrows(() => parse(line), UsageError);
    assertMatch(error.message, message, line);
  }
  assertEquals(closestMatch("x", ["put", "get"]), undefined);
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
  assertEquals(parse("list --limit 3").number("limit"), 3);
  for (const text of ["-3", "3.5", "x", "1e3", "12345678901234567"]) {
    const args = parse(`list --limit=${text}`);
    assertThrows(() => args.number("limit"), UsageError);
  }
});

Deno.test("arguments: an option's value may be empty or a dash", () => {
  for (const value of ["", "-"]) {
    const args = parseArguments(["list", "--prefix", value], {
      commands: COMMANDS,
      synonyms: SYNONYMS,
    });
    assertEquals([args.textOrEmpty("prefix"), args.positionals], [value, []]);
  }
});

/** Parsing of the conditions and operations of `dkv txn`. */

import { assertEquals, assertMatch, assertThrows } from "@std/assert";
import { parseCondition, parseOperation } from "../../../cli/commands/txn.ts";
import { UsageError } from "../../../cli/exit.ts";

Deno.test("txn: conditions", () => {
  const cases: [string, object][] = [
    ["version(a/b) = 0", { key: "a/b", relation: "equal", version: 0 }],
    [
      'createRevision( "a)b" )!=7',
      { key: "a)b", relation: "notEqual", createRevision: 7 },
    ],
    ["modRevision(a b) < 9", { key: "a b", relation: "less", modRevision: 9 }],
    [
      'value(a) = " two words "',
      { key: "a", relation: "equal", value: " two words " },
    ],
    ["value(a) = x = y", { key: "a", relation: "equal", value: "x = y" }],
    ["value(a) > ", { key: "a", relation: "greater", value: "" }],
    ["lease(a) == 12", { key: "a", relation: "equal", lease: 12n }],
    ["exists(a)", { key: "a", relation: "greater", version: 0 }],
    ["missing(a)", { key: "a", relation: "equal", version: 0 }],
  ];
  for (const [text, compare] of cases) {
    assertEquals(parseCondition(text), compare, text);
  }
});

Deno.test("txn: operations", () => {
  const cases: [string, object][] = [
    ["put a b", { type: "put", key: "a", value: "b" }],
    [
      'put  "a b"   "c\\n\\"d" --lease 7',
      { type: "put", key: "a b", value: 'c\n"d', lease: 7n },
    ],
    ["put a b --ttl 5s", { type: "put", key: "a", value: "b", ttlMs: 5000 }],
    ['put a ""', { type: "put", key: "a", value: "" }],
    ['put a "--b"', { type: "put", key: "a", value: "--b" }],
    ["put a -5", { type: "put", key: "a", value: "-5" }],
    ["get a", { type: "get", key: "a" }],
    ["del a", { type: "delete", key: "a" }],
    ["rename a b", { type: "rename", from: "a", to: "b" }],
    ["del --prefix a/", { type: "delete", prefix: "a/" }],
    ["list a/", { type: "list", prefix: "a/", keysOnly: false }],
    [
      "list a/ --limit 3 --keys-only",
      { type: "list", prefix: "a/", keysOnly: true, limit: 3 },
    ],
    ["add n -1", { type: "modify", function: "add", key: "n", operand: -1n }],
    ["min n 5", { type: "modify", function: "min", key: "n", operand: 5n }],
    ["expire t 2s", {
      type: "modify",
      function: "keep",
      key: "t",
      lease: 0n,
      ttlMs: 2000,
    }],
    ["expire t never", {
      type: "modify",
      function: "keep",
      key: "t",
      lease: 0n,
    }],
    [
      "append t more",
      { type: "modify", function: "append", key: "t", operand: "more" },
    ],
  ];
  for (const [text, operation] of cases) {
    assertEquals(parseOperation(text).operation, operation, text);
  }
});

Deno.test("txn: an error explains what is invalid", () => {
  const wrong: ["if" | "then" | "else", string, RegExp][] = [
    ["if", "", /expected a form like version\(KEY\) = 0/],
    ["if", "version a = 0", /expected a form like/],
    ["if", "version() = 0", /the key is missing/],
    ["if", "version(a)", /a comparison is missing: = != < >/],
    ["if", "version(a) >= 1", /unknown comparison >=; use = != < or >/],
    ["if", "version(a) = x", /x is not a whole number/],
    ["if", "size(a) = 1", /unknown attribute size; use version/],
    ["if", "exists(a) = 1", /exists\(KEY\) takes no comparison/],
    ["if", 'value(a) = "b', /not a JSON string/],
    ["then", "", /the operation is missing; use put/],
    ["then", "put a", /put takes KEY and VALUE$/],
    ["then", "put a b c", /quote text with spaces/],
    ["then", 'put a "b', /has an unclosed quote/],
    ["then", "put a 'b'", /wrong quote/],
    ["then", "put a “two words”", /wrong quote/],
    ["if", "value(a) = ‘b’", /wrong quote/],
    ["if", "missing('a')", /wrong quote/],
    ["then", 'put "a"b c', /has an unclosed quote/],
    ["then", "put a b --ttl 5", /--ttl takes a time with a unit/],
    ["then", "put a b --wait 5s", /put has no option --wait/],
    ["then", "put a b --lease", /--lease takes a value/],
    ["then", "get", /get takes KEY/],
    ["then", "constructor a", /unknown operation constructor/],
    ["else", "add n 1.5", /1\.5 is not a 64-bit integer/],
    ["else", "max n 9223372036854775808", /not a 64-bit integer/],
  ];
  for (const [name, text, message] of wrong) {
    const error = assertThrows(
      () => (name === "if" ? parseCondition : parseOperation)(text),
      UsageError,
    );
    assertMatch(error.message, message, text);
  }
});

/** The edges of modifications, and their messages. `model_test.ts` covers the rest. */

import { assert, assertEquals } from "@std/assert";
import {
  checkOperand,
  modifiedValue,
} from "../../../store/operations/modify.ts";
import { atomic, type ModifyOperation } from "../requests.ts";

const INT64_MAX = "9223372036854775807";
const INT64_MIN = "-9223372036854775808";
const VALUE_BYTES_MAX = 30;

function bytes(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

function uint64(number: bigint): Uint8Array {
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setBigUint64(0, number, true);
  return bytes;
}

function operation(
  name: ModifyOperation["function"],
  operand: Uint8Array,
  encoding: ModifyOperation["encoding"] = "decimal",
): ModifyOperation {
  return atomic("k", "", { function: name, encoding, operand });
}

/** The new value as text, or the error code. */
function decimal(
  current: string | null,
  name: ModifyOperation["function"],
  operand: string,
): string {
  const outcome = modifiedValue(operation(name, bytes(operand)), {
    current: current === null ? null : bytes(current),
    valueBytesMax: VALUE_BYTES_MAX,
  });
  return "code" in outcome ? outcome.code : new TextDecoder().decode(outcome);
}

Deno.test("modify: add sums decimal numbers and rejects overflow", () => {
  const cases: [string, string, string][] = [
    ["9007199254740993", "2", "9007199254740995"],
    [`${2n ** 63n - 2n}`, "1", INT64_MAX],
    [INT64_MAX, "1", "VALUE_INVALID"],
    [INT64_MAX, INT64_MAX, "VALUE_INVALID"],
    [INT64_MAX, INT64_MIN, "-1"],
    [INT64_MIN, "-1", "VALUE_INVALID"],
    [INT64_MIN, "1", "-9223372036854775807"],
  ];
  for (const [current, operand, expected] of cases) {
    assertEquals(
      decimal(current, "add", operand),
      expected,
      `${current} + ${operand}`,
    );
  }
});

Deno.test("modify: decimal numbers must be in canonical form", () => {
  const invalid = [
    "",
    "-",
    "+1",
    "-0",
    "00",
    "01",
    "-01",
    " 1",
    "1 ",
    "1\n",
    "\n1",
    "1.0",
    "1e3",
    "0x1",
    "1_000",
    "１",
    "abc",
    "9223372036854775808",
    "-9223372036854775809",
    "1".repeat(20),
    "1".repeat(100_000),
  ];
  for (const text of invalid) {
    const shown = JSON.stringify(text.slice(0, 30));
    for (const name of ["add", "min", "max"] as const) {
      assertEquals(decimal(text, name, "1"), "VALUE_INVALID", shown);
      assertEquals(decimal("1", name, text), "MALFORMED", shown);
      assertEquals(decimal(null, name, text), "MALFORMED", shown);
    }
    const error = checkOperand(operation("add", bytes(text)));
    assertEquals(error?.code, "MALFORMED", shown);
  }
  for (const text of ["0", "-1", INT64_MAX, INT64_MIN]) {
    assertEquals(checkOperand(operation("add", bytes(text))), null);
  }
});

Deno.test("modify: a uint64le value may be a view into a larger buffer", () => {
  const current = Uint8Array.of(9, 9, 9, ...uint64(41n), 9).subarray(3, 11);
  const add = operation("add", uint64(1n), "uint64le");
  assertEquals(modifiedValue(add, { current, valueBytesMax: 8 }), uint64(42n));
});

Deno.test("modify: error messages are short, Latin-1, and name the key and the limit", () => {
  const key = "\xff".repeat(4096);
  const cases: [Partial<ModifyOperation>, Uint8Array, string[]][] = [
    [{ key: "sold" }, bytes("abc"), ['"sold"', "64-bit"]],
    [{ key }, new Uint8Array(5000).fill(255), ["..."]],
    [{ operand: bytes("2") }, bytes(INT64_MAX), ["overflow"]],
    [{ encoding: "uint64le", operand: uint64(1n) }, bytes("abc"), ["8-byte"]],
    [{ function: "append" }, new Uint8Array(30), ["31 bytes", "most 30"]],
    [{ operand: bytes("x\x01") }, bytes("1"), ["operand of add"]],
  ];
  for (const [part, current, says] of cases) {
    const outcome = modifiedValue({
      ...operation("add", bytes("1")),
      ...part,
    }, {
      current,
      valueBytesMax: VALUE_BYTES_MAX,
    });
    assert("code" in outcome, JSON.stringify(part));
    const { message } = outcome;
    for (const text of says) assert(message.includes(text), message);
    assert(!/abc|922/.test(message), `It quotes the value: ${message}`);
    assert(message.length < 300, message);
    assert(/^[\x20-\xff]*$/.test(message), message);
  }
});

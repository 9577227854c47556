/**
 * The JSON mapping, with messages of its own. `tests/service/etcd/` compares the gateway with
 * etcd's gateway.
 */

import { assert, assertEquals, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import protobuf from "protobufjs";
import { DkvError } from "../../../base/errors.ts";
import { JsonSplitter } from "../../../service/server/json_splitter.ts";
import { encodeJson, JsonPrinter } from "../../../service/server/proto_json.ts";

const TREE = protobuf.parse(
  `syntax = "proto3";
  message Tree {
    enum Color { RED = 0; GREEN = 1; }
    int64 lease_id = 1; uint64 big = 2; uint32 small = 3; bool flag = 4; string text = 5;
    bytes data = 6; Color color = 7; repeated int32 numbers = 8; repeated Tree children = 9;
    oneof choice { int64 left = 10; bytes right = 300; }
  }`,
  { keepCase: true },
).root.resolveAll().lookupType("Tree");

/** Encodes a JSON text, and prints it again from pieces of this size. */
function roundTrip(text: string, pieceBytes = 1000): unknown {
  const bytes = encodeJson(text, TREE);
  const printer = new JsonPrinter(TREE, bytes.length);
  let printed = "";
  for (let at = 0; at === 0 || at < bytes.length; at += pieceBytes) {
    printed += printer.print(bytes.subarray(at, at + pieceBytes));
  }
  return JSON.parse(printed);
}

/** Trees in the form in which they are printed. */
const { tree } = fc.letrec((tie) => ({
  tree: fc.record(
    {
      lease_id: fc.bigInt(-(2n ** 63n), -1n).map(String),
      big: fc.bigInt(1n, 2n ** 64n - 1n).map(String),
      small: fc.integer({ min: 1, max: 2 ** 32 - 1 }),
      flag: fc.constant(true),
      text: fc.oneof(
        fc.constantFrom("0", "false", '\\"}', "\\"),
        fc.string({ unit: "grapheme", minLength: 1 }),
      ),
      data: fc.string({ minLength: 1, size: "medium" }).map(btoa),
      color: fc.constantFrom("GREEN", 7),
      numbers: fc.array(fc.integer(), { minLength: 1 }),
      children: fc.oneof(
        { maxDepth: 3 },
        fc.constant([{}]),
        fc.array(tie("tree"), { minLength: 1, maxLength: 3, size: "max" }),
      ),
      left: fc.constantFrom("0", "1"),
    },
    { requiredKeys: [], noNullPrototype: true },
  ),
}));
const pieceSizes = fc.integer({ min: 1, max: 60 });

Deno.test("proto json: a message survives a round trip, however its bytes are divided", async () => {
  await fc.assert(fc.property(tree, pieceSizes, (value, size) => {
    assertEquals(roundTrip(JSON.stringify(value), size), value);
  }));
});

Deno.test("proto json: accepts the spellings of both versions of grpc-gateway", () => {
  const spellings = {
    "null": {},
    '{"leaseId":9007199254740993}': { lease_id: "9007199254740993" },
    '{"big":1.0,"small":"2","color":1}': { big: "1", small: 2, color: "GREEN" },
    '{"data":"-_8"}': { data: "+/8=" },
    '{"data":"YW\\nJj\\n"}': { data: "YWJj" },
    '{"small":1,"small":2,"text":null,"unknown":[1]}': { small: 2 },
    '{"big":0,"flag":false,"text":"","data":"","color":"RED"}': {},
  };
  for (const [text, value] of Object.entries(spellings)) {
    assertEquals(roundTrip(text), value, text);
  }
});

Deno.test("proto json: refuses values that don't fit their fields", async () => {
  const texts =
    `{ [] 1 {"color":"green"} {"color":"toString"} {"flag":"true"} {"text":1}
    {"big":-1} {"big":1.5} {"big":""} {"lease_id":9223372036854775808} {"small":4294967296}
    {"data":"a"} {"data":"a?cd"} {"numbers":1} {"children":[null]} {"left":1,"right":""}`;
  for (const text of texts.split(/\s+/)) {
    const error = assertThrows(
      () => encodeJson(text, TREE),
      DkvError,
      "",
      text,
    );
    assertEquals(error.code, "MALFORMED");
  }
  const names = fc.constantFrom(...Object.keys(TREE.fields));
  await fc.assert(
    fc.property(
      fc.dictionary(names, fc.jsonValue({ depthSize: "large" })),
      (value) => {
        try {
          roundTrip(JSON.stringify(value));
        } catch (error) {
          assert(error instanceof DkvError, String(error));
        }
      },
    ),
  );
});

Deno.test("json splitter: finds the texts in a body, however its bytes are divided", async () => {
  const trees = fc.array(tree, { maxLength: 3 });
  await fc.assert(fc.property(trees, pieceSizes, (values, size) => {
    const texts = values.map((value) => JSON.stringify(value, null, size % 2));
    const body = new TextEncoder().encode(
      `${texts.join(" ".repeat(size % 3))}\n`,
    );
    const splitter = new JsonSplitter();
    const found: Uint8Array[] = [];
    for (let at = 0; at < body.length; at += size) {
      found.push(...splitter.read(body.subarray(at, at + size)));
    }
    assertEquals(found.map((bytes) => new TextDecoder().decode(bytes)), texts);
    assertEquals(splitter.takeRest().length, 0);
  }));
});

Deno.test("json splitter: bounds the depth of a text and the number of its values", () => {
  for (const text of ["[".repeat(101), `[${"0,".repeat(1_000_000)}`]) {
    const bytes = new TextEncoder().encode(text);
    assertThrows(
      () => [...new JsonSplitter().read(bytes)],
      DkvError,
      "too many",
    );
  }
});

/** Compares the hand-written encoder with the decoder of protobufjs. */

import {
  assert,
  assertEquals,
  assertLessOrEqual,
  assertThrows,
} from "@std/assert";
import protobuf from "protobufjs";
import { MESSAGES } from "../../client/messages.ts";
import { DkvError } from "../../base/errors.ts";
import {
  encodeCompact,
  encodeDelete,
  encodeGet,
  encodeGrant,
  encodeHead,
  encodeLease,
  encodeList,
  encodePut,
  encodeTransaction,
  encodeWatch,
  OPERATION_BYTES_MAX,
  prefixEnd,
  setTimeoutMs,
  toRange,
} from "../../client/encode.ts";
import type { ModifyOperation } from "../../client/operation.ts";
import { needs } from "../harness/needs.ts";

const PROTO = new URL("../../proto/kvstore.proto", import.meta.url);

/** Decodes a message with protobufjs. */
function decodeAs(name: string, bytes: Uint8Array): Record<string, unknown> {
  const { root } = protobuf.parse(Deno.readTextFileSync(PROTO));
  const type = root.lookupType(`kvstore.v1.${name}`);
  return type.toObject(type.decode(bytes), {
    longs: String,
    enums: String,
    bytes: Array,
  });
}

/** Decodes an operation, as part of a request, with protobufjs. */
function decode(bytes: Uint8Array): Record<string, unknown> {
  const head = encodeHead(new Uint8Array([1, 2, 3]), 5);
  const whole = new Uint8Array([...head, ...bytes]);
  const request = decodeAs("PipelineRequest", whole);
  assertEquals(request["client"], [1, 2, 3]);
  assertEquals(request["doneBelow"], "5");
  const [operation] = request["operations"] as Record<string, unknown>[];
  assert(operation !== undefined);
  return operation;
}

const FRAME = { id: 7, sequence: 300 };
const codes = (text: string) => [...new TextEncoder().encode(text)];

needs(["read"], "encode: a put", () => {
  const put = encodePut(FRAME, {
    key: "key/ä",
    value: "v".repeat(200),
    lease: 2n ** 63n - 1n,
    returnPrevious: true,
  });
  setTimeoutMs(put, 1234.5);
  assertEquals(decode(put), {
    id: "7",
    sequence: "300",
    timeoutMs: "1235",
    put: {
      key: codes("key/ä"),
      value: codes("v".repeat(200)),
      lease: "9223372036854775807",
      returnPrevious: true,
    },
  });
});

needs(["read"], "encode: numbers of every width", () => {
  for (let bits = 0; bits <= 52; bits++) {
    const revision = 2 ** bits + 1;
    const get = encodeGet({ id: revision, sequence: 0 }, {
      key: new Uint8Array([0, 255]),
      revision,
      serializable: bits % 2 === 0,
    });
    setTimeoutMs(get, bits + 1);
    assertEquals(decode(get), {
      id: String(revision),
      timeoutMs: String(bits + 1),
      get: {
        key: [0, 255],
        revision: String(revision),
        ...(bits % 2 === 0 ? { serializable: true } : {}),
      },
    });
  }
});

needs(["read"], "encode: a delete of a key, a prefix and a range", () => {
  const all = [
    [{ key: "a" }, { key: codes("a") }],
    [{ prefix: "a" }, { range: { start: codes("a"), end: codes("b") } }],
    [{ range: { start: "b" } }, { range: { start: codes("b") } }],
    [{ range: {} }, { range: {} }],
  ] as const;
  for (const [target, expected] of all) {
    const remove = encodeDelete(FRAME, target);
    setTimeoutMs(remove, 1);
    assertEquals(decode(remove)["delete"], expected);
  }
});

needs(
  ["read"],
  "encode: a transaction with every kind of comparison and operation",
  () => {
    const transaction = encodeTransaction(FRAME, {
      compares: [
        { key: "a", version: 0 },
        { key: "b", relation: "notEqual", createRevision: 1 },
        { key: "c", relation: "less", modRevision: 2 ** 40 },
        { key: "d", relation: "greater", value: "" },
        { key: "e", lease: 0n },
      ],
      then: [
        { type: "put", key: "a", value: "x" },
        { type: "get", key: "b" },
      ],
      else: [
        { type: "delete", prefix: "c", returnPrevious: true },
        { type: "list", range: { end: "z" }, limit: 9, keysOnly: true },
        { type: "list", prefix: "", reverse: true },
      ],
    });
    setTimeoutMs(transaction, 1);
    assertEquals(decode(transaction)["transact"], {
      compares: [
        { key: codes("a"), relation: "EQUAL", version: "0" },
        { key: codes("b"), relation: "NOT_EQUAL", createRevision: "1" },
        { key: codes("c"), relation: "LESS", modRevision: String(2 ** 40) },
        { key: codes("d"), relation: "GREATER", value: [] },
        { key: codes("e"), relation: "EQUAL", lease: "0" },
      ].map(({ relation, ...rest }) =>
        relation === "EQUAL" ? rest : { relation, ...rest }
      ),
      then: [
        { put: { key: codes("a"), value: codes("x") } },
        { get: { key: codes("b") } },
      ],
      else: [
        {
          delete: {
            range: { start: codes("c"), end: codes("d") },
            returnPrevious: true,
          },
        },
        { list: { range: { end: codes("z") }, limit: "9", keysOnly: true } },
        { list: { range: {}, reverse: true } },
      ],
    });
  },
);

needs(["read"], "encode: requests of lists and watches", () => {
  const range = { start: "a", end: new Uint8Array([98]) };
  const wanted = { start: codes("a"), end: codes("b") };
  const list = { range, revision: 2 ** 40, limit: 9 };
  const flags = { keysOnly: true, reverse: true, serializable: true };
  assertEquals(
    decodeAs("ListRequest", encodeList({ ...list, ...flags })),
    { range: wanted, revision: String(2 ** 40), limit: "9", ...flags },
  );
  const create = (...args: Parameters<typeof encodeWatch>) =>
    decodeAs("WatchRequest", encodeWatch(...args))["create"];
  assertEquals(create({ range }, { from: 0 }), {
    watchId: "1",
    range: wanted,
    fromRevision: "0",
  });
  const options = { withPrevious: true, noPuts: true, noDeletes: true };
  assertEquals(create({ key: "" }, { from: 7, ...options }), {
    watchId: "1",
    key: [],
    fromRevision: "7",
    ...options,
  });
});

needs(["read"], "encode: requests about leases, history and the leader", () => {
  const grant = (lease: bigint, ttlMs: number) =>
    decodeAs("GrantRequest", encodeGrant(lease, ttlMs));
  assertEquals(grant(5n, 1000.5), { lease: "5", ttlMs: "1000" });
  assertEquals(grant(5n, NaN), { lease: "5", ttlMs: "0" });
  assertEquals(grant(5n, -1), { lease: "5", ttlMs: "-1" });
  const max = String(2n ** 63n - 1n);
  assertEquals(grant(2n ** 63n - 1n, Infinity), { lease: max, ttlMs: max });
  assertEquals(
    decodeAs("TimeToLiveRequest", encodeLease(-1n, true)),
    { lease: "-1", withKeys: true },
  );
  assertEquals(decodeAs("RevokeRequest", encodeLease(3n)), { lease: "3" });
  assertEquals(decodeAs("CompactRequest", encodeCompact(6)), { revision: "6" });
  assertEquals(
    decodeAs(
      "TransferLeadershipRequest",
      MESSAGES.encode("TransferLeadershipRequest", { nodeId: "node2" }),
    ),
    { nodeId: "node2" },
  );
});

needs(["read"], "encode: modify operations", () => {
  const le = (number: bigint) => {
    const bytes = new Uint8Array(8);
    new DataView(bytes.buffer).setBigUint64(0, number, true);
    return [...bytes];
  };
  const uint64le = { encoding: "uint64le" } as const;
  const cases: [object, object][] = [
    [{ function: "add", operand: 1 }, { operand: codes("1") }],
    [{ function: "add", operand: 0, lease: 0n }, {
      operand: codes("0"),
      lease: "0",
    }],
    [{ function: "add", operand: -(2n ** 63n) }, {
      operand: codes("-9223372036854775808"),
    }],
    [
      { function: "min", operand: 2n ** 63n - 1n, returnPrevious: true },
      {
        function: "MIN",
        operand: codes("9223372036854775807"),
        returnPrevious: true,
      },
    ],
    [{ function: "max", operand: 2n ** 64n - 1n, ...uint64le }, {
      function: "MAX",
      encoding: "UINT64_LE",
      operand: le(2n ** 64n - 1n),
    }],
    [{ function: "add", operand: 258, ...uint64le, lease: 2n ** 63n - 1n }, {
      encoding: "UINT64_LE",
      operand: le(258n),
      lease: "9223372036854775807",
    }],
    [{ function: "append", operand: "ä" }, {
      function: "APPEND",
      operand: codes("ä"),
    }],
    [{ function: "append", operand: new Uint8Array([0, 255]) }, {
      function: "APPEND",
      operand: [0, 255],
    }],
    [{ function: "append", operand: "x", ttlMs: 1.2 }, {
      function: "APPEND",
      operand: codes("x"),
      ttlMs: "2",
    }],
    [{ function: "keep", lease: 0n, ttlMs: 0 }, {
      function: "KEEP",
      lease: "0",
      ttlMs: "0",
    }],
  ];
  const then = cases.map(([modification]) =>
    ({ type: "modify", key: "n", ...modification }) as ModifyOperation
  );
  const transaction = encodeTransaction(FRAME, { then });
  setTimeoutMs(transaction, 1);
  assertEquals(decode(transaction)["transact"], {
    then: cases.map(([, expected]) => ({
      modify: { key: codes("n"), ...expected },
    })),
  });
});

Deno.test("encode: operands that aren't whole numbers of 64 bits are refused", () => {
  const bad: [number | bigint, "decimal" | "uint64le"][] = [
    [0.5, "decimal"],
    [NaN, "decimal"],
    [Infinity, "decimal"],
    [2 ** 53, "decimal"],
    [2n ** 63n, "decimal"],
    [-(2n ** 63n) - 1n, "decimal"],
    [2n ** 64n, "uint64le"],
    [-1, "uint64le"],
  ];
  for (const [operand, encoding] of bad) {
    const type = "modify";
    const then = [
      { type, key: "n", function: "add", operand, encoding },
    ] as const;
    assertThrows(() => encodeTransaction(FRAME, { then }), RangeError);
  }
});

Deno.test("encode: the caller may change its buffer afterwards", () => {
  const value = new Uint8Array([1, 2, 3]);
  const put = encodePut(FRAME, { key: "a", value });
  const before = [...put];
  value.fill(9);
  encodePut(FRAME, { key: "b", value });
  assertEquals([...put], before);
});

Deno.test("encode: later operations don't overwrite earlier ones", () => {
  const made = [];
  for (let round = 0; round < 400; round++) {
    // Some operations fill the rest of a slab exactly, some are larger than a slab.
    const length = round % 40 === 0 ? 100_000 : (round * 97) % 1000;
    const value = new Uint8Array(length).fill(round);
    const bytes = encodePut(FRAME, { key: "a", value });
    made.push({ bytes, copy: bytes.slice() });
    const bad = { key: "b", value, lease: 2n ** 63n };
    assertThrows(() => encodePut(FRAME, bad), RangeError);
    const compares = [{ key: "c", value }, { key: "d", value }];
    const transaction = encodeTransaction(FRAME, { compares });
    made.push({ bytes: transaction, copy: transaction.slice() });
    setTimeoutMs(transaction, 0);
    const alone = encodeTransaction(FRAME, { compares });
    setTimeoutMs(alone, 0);
    assertEquals(transaction, alone);
    made[made.length - 1]!.copy = alone.slice();
  }
  for (const { bytes, copy } of made) assertEquals(bytes, copy);
});

Deno.test("encode: text and its UTF-8 bytes are encoded alike, also at the end of a slab", () => {
  for (let round = 0; round < 20_000; round++) {
    const value = new Uint8Array(round % 7);
    const text = "k".repeat(44 + round % 17) + (round % 2 ? "ä" : "a");
    const key = new TextEncoder().encode(text);
    assertEquals(
      encodePut(FRAME, { key: text, value }),
      encodePut(FRAME, { key, value }),
    );
  }
});

Deno.test("encode: an operation that is too large is refused", () => {
  const value = new Uint8Array(OPERATION_BYTES_MAX);
  const error = assertThrows(
    () => encodePut(FRAME, { key: "a", value }),
    DkvError,
    `at most ${OPERATION_BYTES_MAX}`,
  );
  assertEquals(error.code, "REQUEST_TOO_LARGE");
  const bytes = encodePut(FRAME, { key: "a", value: "b" });
  assertLessOrEqual(bytes.length, 64);
});

Deno.test("encode: the end of a prefix's range", () => {
  const end = (...bytes: number[]) => [...prefixEnd(new Uint8Array(bytes))];
  assertEquals(end(97), [98]);
  assertEquals(end(97, 255), [98]);
  assertEquals(end(97, 255, 255), [98]);
  assertEquals(end(97, 254), [97, 255]);
  assertEquals(end(255, 255), []);
  assertEquals(end(), []);
  const { start, end: last } = toRange({ prefix: "ab" });
  assertEquals([[...start], [...last]], [[97, 98], [97, 99]]);
});

Deno.test("encode: unsafe revisions and lease ids are refused", () => {
  const get = { key: "a", serializable: false };
  assertThrows(() => encodeGet(FRAME, { ...get, revision: 1.5 }), RangeError);
  assertThrows(
    () => encodeGet(FRAME, { ...get, revision: 2 ** 53 }),
    RangeError,
  );
  assertThrows(
    () => encodePut(FRAME, { key: "a", value: "b", lease: 2n ** 63n }),
    RangeError,
  );
});

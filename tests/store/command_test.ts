import { ANONYMOUS } from "../../store/caller.ts";
import { assert, assertEquals, assertThrows } from "@std/assert";
import fc from "fast-check";
import {
  type AtomicWriteRequest,
  type Command,
  type Compare,
  decodeCommand,
  decodeCommandBatch,
  encodeCommand,
  encodeCommandBatch,
  type KeyRange,
  type Operation,
} from "../../store/command.ts";
import { AssertionError, DkvError, unreachable } from "../../base/errors.ts";
import { encodingNumber } from "../../proto/formats/denokv_value.ts";
import { anyCommand, runs } from "./arbitrary.ts";
import { needs } from "../harness/needs.ts";
import { plain } from "../harness/bytes.ts";

const PUT: Command = {
  origin: 2 ** 48 - 1,
  id: 7,
  caller: ANONYMOUS,
  writeId: { client: "\x00\xff", sequence: 3, doneBelow: 1 },
  request: {
    type: "put",
    key: "k\xff",
    value: new Uint8Array([1, 2, 3]),
    lease: 2n ** 63n - 1n,
    returnPrevious: true,
  },
};

Deno.test("command: encoding and decoding a command returns the same command", () => {
  fc.assert(
    fc.property(anyCommand, (command) => {
      assertEquals(
        plain(decodeCommand(encodeCommand(command))),
        plain(command),
      );
    }),
    runs(2000),
  );
});

Deno.test("command: encoding and decoding a batch returns the same commands in order", () => {
  fc.assert(
    fc.property(
      fc.nat(),
      fc.array(anyCommand, { maxLength: 20 }),
      (timeMs, commands) => {
        const data = encodeCommandBatch(timeMs, commands.map(encodeCommand));
        assertEquals(
          plain(decodeCommandBatch(data)),
          plain({ timeMs, commands }),
        );
      },
    ),
    runs(200),
  );
});

Deno.test("command: encoded bytes don't change when more commands are encoded", () => {
  const first = encodeCommand(PUT);
  const copy = first.slice();
  const second = Array.from(
    { length: 5000 },
    (_, id) => encodeCommand({ ...PUT, id }),
  );
  assertEquals(first, copy);
  for (const [id, data] of second.entries()) {
    assertEquals(decodeCommand(data).id, id);
  }
});

Deno.test("command: encodes values that are larger than the writer's buffer", () => {
  const value = new Uint8Array(3 << 20).map((_, i) => i);
  const request = { ...PUT.request, value } as Command["request"];
  const big = encodeCommand({ ...PUT, request });
  const small = encodeCommand(PUT);
  assertEquals(plain(decodeCommand(big)), plain({ ...PUT, request }));
  assertEquals(plain(decodeCommand(small)), plain(PUT));
});

Deno.test("command: lease ids keep 64 bits and revisions 53", () => {
  for (const lease of [1n, 2n ** 53n + 1n, 2n ** 63n - 1n, -1n, -(2n ** 63n)]) {
    const command = { ...PUT, request: { type: "revoke", lease } as const };
    assertEquals(decodeCommand(encodeCommand(command)), command);
  }
  for (
    const revision of [
      0,
      1,
      127,
      128,
      2 ** 31,
      2 ** 32 + 1,
      2 ** 53 - 1,
      -1,
      -(2 ** 53) + 1,
    ]
  ) {
    const command = {
      ...PUT,
      request: { type: "compact", revision } as const,
    };
    assertEquals(decodeCommand(encodeCommand(command)), command);
  }
});

Deno.test("command: encoding an invalid command throws and doesn't affect the next one", () => {
  const bad: Partial<Command>[] = [
    { id: 2 ** 53 },
    { id: 0.5 },
    { origin: NaN },
    { request: { type: "revoke", lease: 2n ** 63n } },
    { request: { type: "identify", clusterId: "\u0100" } },
  ];
  for (const part of bad) {
    assertThrows(() => encodeCommand({ ...PUT, ...part }), AssertionError);
    assertEquals(plain(decodeCommand(encodeCommand(PUT))), plain(PUT));
  }
});

Deno.test("command: rejects malformed bytes", () => {
  const whole = encodeCommand(PUT);
  for (let length = 0; length < whole.length; length++) {
    assertThrows(
      () => decodeCommand(whole.slice(0, length)),
      DkvError,
      "malformed",
    );
  }
  const bad: [string, number[]][] = [
    ["an unknown field", [...whole, 0x88, 0x01, 0]],
    ["a field with number 0", [0, 0]],
    ["an endless number", [8, ...new Array(11).fill(255)]],
    ["a number above 2^53", [8, 255, 255, 255, 255, 255, 255, 255, 127]],
    ["a comparison without a target", [0x42, 2, 0x0a, 0]],
    ["an unknown relation", [0x42, 6, 0x0a, 4, 0x10, 9, 0x18, 1]],
    ["an empty operation", [0x42, 2, 0x12, 0]],
    ["an unknown function", [0x42, 6, 0x12, 4, 0x2a, 2, 0x10, 7]],
    ["an unknown encoding", [0x42, 6, 0x12, 4, 0x2a, 2, 0x18, 2]],
    ["an unknown field of an atomic operation", [
      0x42,
      6,
      0x12,
      4,
      0x2a,
      2,
      64,
      2,
    ]],
  ];
  for (const [what, bytes] of bad) {
    const error = assertThrows(
      () => decodeCommand(new Uint8Array(bytes)),
      DkvError,
      "",
      what,
    );
    assertEquals((error as DkvError).code, "MALFORMED", what);
  }
});

Deno.test("command: decoding random bytes throws no other error than MALFORMED", () => {
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 60 }), (bytes) => {
      try {
        decodeCommandBatch(bytes);
      } catch (error) {
        assert(
          error instanceof DkvError && error.code === "MALFORMED",
          `${error}`,
        );
      }
    }),
    runs(3000),
  );
});

needs(
  ["read"],
  "command: protobufjs encodes the same bytes with proto/entry.proto",
  async () => {
    const { default: protobuf } = await import("protobufjs");
    const root = new protobuf.Root();
    for (const name of ["kvstore", "entry"]) {
      const url = new URL(`../../proto/${name}.proto`, import.meta.url);
      protobuf.parse(await Deno.readTextFile(url), root);
    }
    const Batch = root.lookupType("dkv.entry.v1.CommandBatch");
    fc.assert(
      fc.property(
        fc.nat(),
        fc.array(
          anyCommand.filter(({ request }) =>
            !("change" in request || "step" in request)
          ),
          { maxLength: 3 },
        ),
        (timeMs, commands) => {
          const message = Batch.fromObject(
            nonzero({
              timeMs,
              commands: commands.map(commandMessage),
            }) as Record<string, unknown>,
          );
          const expected = Batch.encode(message).finish();
          assertEquals(
            [...encodeCommandBatch(timeMs, commands.map(encodeCommand))],
            [...expected],
          );
        },
      ),
      runs(1000),
    );
  },
);

/** Removes members with default values, which the encoder omits. */
function nonzero(
  object: Record<string, unknown>,
): Record<string, unknown> {
  return Object.fromEntries(
    Object.entries(object).filter(([, value]) =>
      value !== 0 && value !== "0" && value !== false && value !== null &&
      value !== "" && !(value instanceof Uint8Array && value.length === 0)
    ),
  );
}

function bytes(text: string): Uint8Array {
  return Uint8Array.from(text, (character) => character.charCodeAt(0));
}

function commandMessage(command: Command): Record<string, unknown> {
  const { origin, id, writeId, caller, request } = command;
  return {
    ...nonzero({ origin, id }),
    ...(writeId === null ? {} : {
      client: bytes(writeId.client),
      sequence: writeId.sequence,
      ...nonzero({ doneBelow: writeId.doneBelow }),
    }),
    ...requestMessage(request),
    ...(caller.type === "user"
      ? {
        user: bytes(caller.name),
        ...nonzero({ credential: caller.credential }),
      }
      : nonzero({ trusted: caller.type === "trusted" })),
  };
}

function requestMessage(request: Command["request"]): Record<string, unknown> {
  switch (request.type) {
    case "put":
    case "delete":
      return operationMessage(request);
    case "transact":
      return operationMessage(request);
    case "grant":
      return {
        grant: nonzero({
          lease: `${request.lease}`,
          ttlMs: request.ttlMs,
        }),
      };
    case "revoke":
    case "keepAlive":
      return { [request.type]: nonzero({ lease: `${request.lease}` }) };
    case "compact": {
      const { revision, raise } = request;
      return { compact: { ...nonzero({ revision }), ...(raise && { raise }) } };
    }
    case "identify":
      return {
        identify: nonzero({ clusterId: bytes(request.clusterId) }),
      };
    case "atomicWrite":
      return { atomicWrite: atomicWriteMessage(request) };
    case "restore":
    case "changeUsers":
    case "changeCatalogue":
      throw new Error("Generated code encodes this command");
    case "endSessions":
      return {
        endSessions: request.clients.length === 0
          ? {}
          : { clients: request.clients.map(bytes) },
      };
    default:
      return unreachable(request);
  }
}

function atomicWriteMessage(
  request: AtomicWriteRequest,
): Record<string, unknown> {
  return {
    ...nonzero({
      database: bytes(request.database),
    }),
    checks: request.checks.map(({ key, versionstamp }) =>
      nonzero({ key: bytes(key), versionstamp: bytes(versionstamp) })
    ),
    mutations: request.mutations.map((mutation) => {
      const { type, key } = mutation;
      const value = "value" in mutation ? mutation.value : null;
      const bounds = mutation.type === "sum"
        ? nonzero({
          min: mutation.min,
          max: mutation.max,
          clamp: mutation.clamp,
        })
        : {};
      return {
        ...nonzero({
          type: type === "set"
            ? 0
            : type === "setSuffixed"
            ? "SET_SUFFIXED"
            : type.toUpperCase(),
          key: bytes(key),
        }),
        ...(value === null ? {} : nonzero({
          encoding: encodingNumber(value.encoding),
          data: value.data,
        })),
        ...("expireAtMs" in mutation
          ? nonzero({ expireAtMs: mutation.expireAtMs })
          : {}),
        ...bounds,
      };
    }),
  };
}

function rangeMessage(range: KeyRange): Record<string, unknown> {
  return {
    ...nonzero({ start: bytes(range.start) }),
    ...(range.end === null ? {} : { end: bytes(range.end) }),
  };
}

function operationMessage(operation: Operation): Record<string, unknown> {
  switch (operation.type) {
    case "put": {
      const { key, value, lease, returnPrevious } = operation;
      const fields = { key: bytes(key), value, lease: `${lease}` };
      const ttl = ttlMessage(operation);
      return { put: { ...nonzero({ ...fields, returnPrevious }), ...ttl } };
    }
    case "delete": {
      const { range, returnPrevious } = operation;
      return {
        delete: {
          range: rangeMessage(range),
          ...nonzero({ returnPrevious }),
        },
      };
    }
    case "get":
      return { get: nonzero({ key: bytes(operation.key) }) };
    case "list": {
      const { range, limit, keysOnly, reverse } = operation;
      return {
        list: {
          range: rangeMessage(range),
          ...nonzero({ limit, keysOnly, reverse }),
        },
      };
    }
    case "atomic": {
      const { key, encoding, operand, lease, returnPrevious } = operation;
      return {
        atomic: {
          ...nonzero({
            key: bytes(key),
            function: FUNCTIONS[operation.function],
            encoding: ENCODINGS[encoding],
            operand,
            returnPrevious,
          }),
          // 0 detaches the key, so it must be encoded.
          ...(lease === null ? {} : { lease: `${lease}` }),
          ...ttlMessage(operation),
        },
      };
    }
    case "range": {
      const { type: _, range, sortOrder, sortTarget, ...rest } = operation;
      const order = ORDERS[sortOrder];
      const target = TARGETS[sortTarget];
      return {
        range: {
          range: rangeMessage(range),
          ...nonzero({ ...rest, order, target }),
        },
      };
    }
    case "transact":
      return {
        transact: {
          compares: operation.compares.map(compareMessage),
          then: operation.then.map(operationMessage),
          else: operation.else.map(operationMessage),
        },
      };
    default:
      return unreachable(operation);
  }
}

function ttlMessage({ ttlMs }: { ttlMs?: number }): { ttlMs?: number } {
  return ttlMs === undefined ? {} : { ttlMs };
}

const FUNCTIONS = {
  add: 0,
  min: 1,
  max: 2,
  append: 3,
  keep: 4,
  set: 5,
  touch: 6,
};
const ORDERS = { none: 0, ascend: 1, descend: 2 };
const TARGETS = {
  key: 0,
  version: 1,
  createRevision: 2,
  modRevision: 3,
  value: 4,
};
const ENCODINGS = { decimal: 0, uint64le: 1 };
const RELATIONS = { equal: 0, notEqual: 1, less: 2, greater: 3 };

function compareMessage(compare: Compare): Record<string, unknown> {
  const { key, relation, target } = compare;
  const common = {
    ...nonzero({ key: bytes(key), relation: RELATIONS[relation] }),
    ...(typeof compare.end === "string" ? { end: bytes(compare.end) } : {}),
    ...(compare.end === null ? { endless: true } : {}),
  };
  switch (target.type) {
    case "value":
      return { ...common, value: target.value };
    case "lease":
      return { ...common, lease: `${target.lease}` };
    case "version":
    case "createRevision":
    case "modRevision":
      return { ...common, [target.type]: target.number };
    default:
      return unreachable(target);
  }
}

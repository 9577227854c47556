/** Compares the hand-written decoder with the encoder of protobufjs. */

import { assert, assertEquals, assertThrows } from "@std/assert";
import protobuf from "protobufjs";
import { decodeResponse } from "../../client/messages.ts";
import { DkvError } from "../../base/errors.ts";
import {
  decodeKeepAlive,
  decodeListResponse,
  decodePipelineResponse,
  decodeStatus,
  decodeTimeToLive,
  decodeWatchResponse,
  type PipelineResult,
  wireError,
} from "../../client/decode.ts";
import type {
  DeleteResult,
  Entry,
  PutResult,
  TransactResult,
} from "../../client/result.ts";
import { needs } from "../harness/needs.ts";

const PROTO = new URL("../../proto/kvstore.proto", import.meta.url);

function encode(type: string, message: object): Uint8Array {
  const { root } = protobuf.parse(Deno.readTextFileSync(PROTO));
  const found = root.lookupType(`kvstore.v1.${type}`);
  return found.encode(found.fromObject(message)).finish();
}

const bytes = (text: string) => new TextEncoder().encode(text);

const WIRE = {
  key: bytes("user/1"),
  value: bytes('{"name":"ann"}'),
  createRevision: 5,
  modRevision: 2 ** 40,
  version: 300,
  lease: "9223372036854775807",
};
const HEADER = { revision: 2 ** 45, nodeId: "node1" };

function checkEntry(entry: Entry | null): void {
  assert(entry !== null);
  assertEquals(entry.key, "user/1");
  assertEquals([...entry.keyBytes], [...WIRE.key]);
  assertEquals(entry.json(), { name: "ann" });
  assertEquals(entry.createRevision, 5);
  assertEquals(entry.modRevision, 2 ** 40);
  assertEquals(entry.version, 300);
  assertEquals(entry.lease, 2n ** 63n - 1n);
}

needs(["read"], "decode: results of a pipeline", () => {
  const results = [
    { id: 1, put: { revision: 9, version: 2, previous: WIRE } },
    { id: 2, get: { entry: WIRE } },
    { id: 3, get: {} },
    { id: 4, delete: { revision: 10, deleted: 2, previous: [WIRE, WIRE] } },
    { id: 2 ** 40, error: { code: "KEY_EMPTY", message: "The key is empty" } },
    {
      id: 6,
      transact: {
        revision: 11,
        succeeded: true,
        results: [
          { put: { version: 1 } },
          { get: { entry: WIRE } },
          { delete: { deleted: 3 } },
          { list: { entries: [WIRE], more: true } },
          {
            modify: {
              revision: 11,
              version: 300,
              value: bytes("42"),
              previous: WIRE,
            },
          },
          { modify: { revision: 11, version: 1 } },
        ],
      },
    },
  ];
  const message = encode("PipelineResponse", { header: HEADER, results });
  const decoded = new Map<number, PipelineResult | DkvError>();
  decodePipelineResponse(message, (id, result) => decoded.set(id, result));
  assertEquals([...decoded.keys()], [1, 2, 3, 4, 2 ** 40, 6]);

  const put = decoded.get(1) as PutResult;
  assertEquals(put.revision, 9);
  checkEntry(put.previous);
  checkEntry((decoded.get(2) as { entry: Entry }).entry);
  assertEquals(decoded.get(3), { entry: null });
  const removed = decoded.get(4) as DeleteResult;
  assertEquals([removed.deleted, removed.previous.length], [2, 2]);
  const error = decoded.get(2 ** 40);
  assert(error instanceof DkvError);
  assertEquals([error.code, error.message], ["KEY_EMPTY", "The key is empty"]);
  const transaction = decoded.get(6) as TransactResult;
  const types = transaction.results.map(({ type }) => type);
  assertEquals(types, ["put", "get", "delete", "list", "modify", "modify"]);
  const [modified, emptied] = transaction.results.slice(4);
  assert(modified?.type === "modify" && emptied?.type === "modify");
  assertEquals([modified.revision, modified.version], [11, 300]);
  message.fill(0);
  assertEquals([...modified.value], [...bytes("42")]);
  checkEntry(modified.previous);
  assertEquals([emptied.value.length, emptied.previous], [0, null]);
});

needs(["read"], "decode: pages of a list", () => {
  const page = decodeListResponse(
    encode("ListResponse", {
      header: HEADER,
      revision: 77,
      entries: [WIRE, { key: bytes("b") }],
      more: true,
    }),
  );
  assertEquals([page.revision, page.more, page.count], [77, true, 2]);
  const [first, second] = page.entries();
  checkEntry(first ?? null);
  assertEquals(second?.text(), "");
});

needs(["read"], "decode: responses of a watch", () => {
  const read = (message: object) =>
    decodeWatchResponse(
      encode("WatchResponse", { header: HEADER, ...message }),
    );
  assertEquals(
    read({ watchId: 1, created: { fromRevision: 8, clusterId: "c" } }),
    {
      type: "created",
      fromRevision: 8,
      clusterId: "c",
      revision: HEADER.revision,
    },
  );
  const events = [
    { kind: "PUT", entry: WIRE, previous: WIRE },
    { kind: "DELETE", entry: { key: bytes("b"), modRevision: 4 } },
  ];
  const response = read({
    watchId: 1,
    events: { events, throughRevision: 90 },
  });
  assert(response?.type === "events");
  assertEquals(response.throughRevision, 90);
  const [put, removed] = response.changes;
  assert(put !== undefined && removed !== undefined);
  checkEntry(put.entry);
  checkEntry(put.previous);
  assertEquals(removed.type, "delete");
  assertEquals([removed.key, removed.revision], ["b", 4]);
  assertEquals([removed.entry, removed.previous], [null, null]);
  const error = { code: "REVISION_COMPACTED", message: "gone" };
  const cancelled = read({ cancelled: { error, compactRevision: 3 } });
  assert(cancelled?.type === "cancelled");
  assertEquals(cancelled.error?.code, "REVISION_COMPACTED");
  assertEquals(cancelled.compactRevision, 3);
});

needs(["read"], "decode: the status of a node", () => {
  const texts = {
    cluster: "dkv",
    role: "leader",
    leader: "node1",
    stateHash: "ä0f",
    version: "0.1.0",
    writeRefusal: "the disk is full",
    notReady: "no leader",
    warning: "different data",
    certificateWarning: "it expires",
    shards: 0,
    weakestShard: "orders#2",
    isReplicated: false,
    diskWarning: "",
    proxies: true,
    database: "events",
  };
  const numbers = {
    spareReplicas: -1,
    clusterVersion: 1,
    clusterVersionMax: 2,
    term: 3,
    compactRevision: 4,
    commitIndex: 2 ** 40,
    appliedIndex: 5,
    firstIndex: 6,
    lastIndex: 7,
    keys: 8,
    diskBytes: 2 ** 33,
    uptimeMs: 9,
  };
  const members = [1, 2].map((id) => ({
    memberId: `node${id}/7`,
    nodeId: `node${id}`,
    address: `127.0.0.1:${id}`,
    suffrage: "voter",
    matchIndex: id,
    progress: "replicate",
    connected: id === 1,
  }));
  const status = { ...texts, ...numbers, members };
  assertEquals(
    decodeStatus(encode("StatusResponse", { header: HEADER, ...status })),
    { ...HEADER, ...status },
  );
  assertEquals(decodeStatus(new Uint8Array(0)).members, []);
});

needs(["read"], "decode: responses about leases and the leader", () => {
  const alive = { header: HEADER, lease: "7", ttlMs: 9_000_000_000_000 };
  assertEquals(decodeKeepAlive(encode("KeepAliveResponse", alive)), {
    ttlMs: alive.ttlMs,
  });
  const error = { code: "LEASE_NOT_FOUND", message: "gone" };
  const gone = encode("KeepAliveResponse", { lease: "7", error });
  assertEquals(
    assertThrows(() => decodeKeepAlive(gone), DkvError, "gone").code,
    "LEASE_NOT_FOUND",
  );
  const keys = [bytes("a"), bytes("b")];
  const left = { lease: "7", grantedTtlMs: 9, remainingMs: 8, keys };
  assertEquals(decodeTimeToLive(encode("TimeToLiveResponse", left)), {
    ttlMs: 9,
    remainingMs: 8,
    keys,
  });
  const moved = { header: HEADER, leader: "node2" };
  assertEquals(
    decodeResponse<typeof moved>(
      "TransferLeadershipResponse",
      encode("TransferLeadershipResponse", moved),
    ).leader,
    "node2",
  );
});

needs(
  ["read"],
  "decode: an entry doesn't share memory with its message",
  () => {
    const message = encode("ListResponse", { entries: [WIRE] });
    const [entry] = decodeListResponse(message).entries();
    message.fill(0);
    checkEntry(entry ?? null);
  },
);

needs(["read"], "decode: unknown fields are skipped", () => {
  const message = encode("ListResponse", { revision: 5, entries: [WIRE] });
  const unknown = [
    15 << 3,
    0x80,
    0x01, // a number
    14 << 3 | 1,
    ...[1, 2, 3, 4, 5, 6, 7, 8],
    13 << 3 | 2,
    2,
    ...[9, 9],
    12 << 3 | 5,
    ...[1, 2, 3, 4],
  ];
  const page = decodeListResponse(
    new Uint8Array([...unknown, ...message, ...unknown]),
  );
  assertEquals([page.revision, page.count], [5, 1]);
  assertEquals([...page.entries()].length, 1);
});

needs(
  ["read"],
  "decode: a truncated message is refused",
  () => {
    const message = encode("PipelineResponse", {
      results: [{ id: 1, get: { entry: WIRE } }],
    });
    let whole = 0;
    for (let length = 1; length < message.length; length++) {
      assertThrows(
        () =>
          decodePipelineResponse(message.subarray(0, length), () => whole++),
        DkvError,
      );
    }
    assertEquals(whole, 0);
  },
);

Deno.test("decode: an unknown error code becomes INTERNAL, with the code in its message", () => {
  const error = wireError("SOMETHING_NEW", "What happened");
  assertEquals(error.code, "INTERNAL");
  assert(error.message.includes("SOMETHING_NEW"));
});

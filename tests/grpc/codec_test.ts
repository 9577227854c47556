/** The hand-written codecs agree with the codecs that protobufjs makes from `proto/kvstore.proto`. */

import { assert, assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import {
  encodeListResponse,
  encodeWatchEvents,
  getCodec,
  putCodec,
  type WireGetResponse,
  type WirePutResponse,
} from "../../service/grpc/codec.ts";
import {
  fromEntry,
  toKey,
  type WireGet,
  type WirePut,
} from "../../service/grpc/convert.ts";
import type { StoredEntry } from "../../store/command.ts";
import type { WatchEvent } from "../../store.ts";
import { needs } from "../harness/needs.ts";
import { Random } from "../sim/random.ts";
import {
  keyValueMethods,
  randomBytes,
  randomInteger,
} from "./reference_codec.ts";

const ROUNDS = 400;

interface Method<Request, Response> {
  requestSerialize(value: unknown): Buffer;
  requestDeserialize(bytes: Buffer): Request;
  responseSerialize(value: Response): Buffer;
  responseDeserialize(bytes: Buffer): unknown;
}

interface Methods {
  List: Method<unknown, unknown>;
  Watch: Method<unknown, unknown>;
  Put: Method<WirePut, WirePutResponse>;
  Get: Method<WireGet, WireGetResponse>;
}

/** protobufjs as the fallback, with a count of its calls. */
function counted<Request, Response>(method: Method<Request, Response>) {
  const counts = { decoded: 0, encoded: 0 };
  const fallback = {
    decode: (bytes: Buffer) => {
      counts.decoded++;
      return method.requestDeserialize(bytes);
    },
    encode: (response: Response) => {
      counts.encoded++;
      return method.responseSerialize(response);
    },
  };
  return { counts, fallback };
}

/** A message that is truncated or has one changed byte. */
function damaged(bytes: Buffer, random: Random): Buffer {
  const copy = Buffer.from(bytes);
  if (random.chance(300)) {
    return copy.subarray(0, random.below(copy.length + 1));
  }
  if (copy.length > 0) copy[random.below(copy.length)] = random.below(256);
  return copy;
}

/** The decoded request; null if the codec throws. */
function outcome<Request>(decode: () => Request): Request | null {
  try {
    return decode();
  } catch {
    return null;
  }
}

function plainPut(wire: WirePut | null): unknown {
  if (wire === null) return null;
  const lease = String(wire.lease);
  return { ...wire, key: toKey(wire.key), value: [...wire.value], lease };
}

function plainGet(wire: WireGet | null): unknown {
  if (wire === null) return null;
  return { ...wire, key: toKey(wire.key), revision: String(wire.revision) };
}

function randomPut(random: Random): object {
  const put: Record<string, unknown> = {
    key: randomBytes(random, 300),
    value: randomBytes(random, 3000),
  };
  if (random.chance(200)) put["lease"] = "-1";
  if (random.chance(200)) put["ttlMs"] = randomInteger(random);
  if (random.chance(200)) put["returnPrevious"] = true;
  if (random.chance(100)) put["writeId"] = { client: put["key"], sequence: 3 };
  return put;
}

function randomGet(random: Random): object {
  const get: Record<string, unknown> = { key: randomBytes(random, 300) };
  if (random.chance(200)) get["revision"] = randomInteger(random);
  if (random.chance(200)) get["serializable"] = true;
  return get;
}

function randomHeader(random: Random) {
  const nodeId = `node${random.below(10)}é`;
  return { revision: randomInteger(random), nodeId, leader: "" };
}

function randomEntry(random: Random) {
  return {
    key: randomBytes(random, 300),
    value: randomBytes(random, 3000),
    createRevision: randomInteger(random),
    modRevision: randomInteger(random),
    version: randomInteger(random),
    lease: random.chance(300) ? "9223372036854775807" : 0,
  };
}

needs(
  ["read", "env"],
  "grpc/codec: decodes Put and Get requests like protobufjs",
  async () => {
    const { Put, Get } = await keyValueMethods<Methods>();
    const puts = counted(Put);
    const gets = counted(Get);
    const put = putCodec(puts.fallback);
    const get = getCodec(gets.fallback);
    const random = new Random(20261129);
    for (let round = 0; round < ROUNDS; round++) {
      const putBytes = Put.requestSerialize(randomPut(random));
      const getBytes = Get.requestSerialize(randomGet(random));
      assertEquals(
        plainPut(put.decode(putBytes)),
        plainPut(Put.requestDeserialize(putBytes)),
      );
      assertEquals(
        plainGet(get.decode(getBytes)),
        plainGet(Get.requestDeserialize(getBytes)),
      );
    }
    for (const { counts } of [puts, gets]) {
      assert(counts.decoded > 0 && counts.decoded < ROUNDS * 0.6);
    }
  },
);

needs(
  ["read", "env"],
  "grpc/codec: refuses and decodes damaged requests like protobufjs",
  async () => {
    const { Put, Get } = await keyValueMethods<Methods>();
    const put = putCodec(counted(Put).fallback);
    const get = getCodec(counted(Get).fallback);
    const random = new Random(7);
    let refused = 0;
    for (let round = 0; round < 5 * ROUNDS; round++) {
      const putBytes = damaged(Put.requestSerialize(randomPut(random)), random);
      const getBytes = damaged(Get.requestSerialize(randomGet(random)), random);
      const expected = outcome(() => Put.requestDeserialize(putBytes));
      if (expected === null) refused++;
      assertEquals(
        plainPut(outcome(() => put.decode(putBytes))),
        plainPut(expected),
      );
      assertEquals(
        plainGet(outcome(() => get.decode(getBytes))),
        plainGet(outcome(() => Get.requestDeserialize(getBytes))),
      );
    }
    assert(refused > 0);
  },
);

needs(
  ["read", "env"],
  "grpc/codec: encodes Put and Get responses like protobufjs",
  async () => {
    const { Put, Get } = await keyValueMethods<Methods>();
    const puts = counted(Put);
    const gets = counted(Get);
    const put = putCodec(puts.fallback);
    const get = getCodec(gets.fallback);
    const random = new Random(3);
    for (let round = 0; round < ROUNDS; round++) {
      const header = randomHeader(random);
      const putResponse = {
        header,
        revision: randomInteger(random),
        version: randomInteger(random),
        previous: random.chance(300) ? randomEntry(random) : null,
      };
      const entry = random.chance(800) ? randomEntry(random) : null;
      assertEquals(
        Put.responseDeserialize(Buffer.from(put.encode(putResponse))),
        Put.responseDeserialize(Put.responseSerialize(putResponse)),
      );
      assertEquals(
        Get.responseDeserialize(Buffer.from(get.encode({ header, entry }))),
        Get.responseDeserialize(Get.responseSerialize({ header, entry })),
      );
    }
    for (const { counts } of [puts, gets]) {
      assert(counts.encoded > 0 && counts.encoded < ROUNDS * 0.5);
    }
  },
);

function randomStoredEntry(random: Random): StoredEntry {
  const isSmall = random.chance(500);
  return {
    key: randomBytes(random, isSmall ? 10 : 300).toString("latin1"),
    value: randomBytes(random, isSmall ? 10 : 40_000),
    createRevision: random.below(2 ** 30),
    modRevision: Number.MAX_SAFE_INTEGER - random.below(1000),
    version: random.below(300),
    lease: random.chance(300) ? 2n ** 63n - 1n - BigInt(random.below(9)) : 0n,
  };
}

function randomEvent(random: Random): WatchEvent {
  return {
    ...randomStoredEntry(random),
    type: random.chance(300) ? "delete" : "put",
    previousPosition: 0,
    previous: random.chance(300) ? randomStoredEntry(random) : null,
  };
}

needs(
  ["read", "env"],
  "grpc/codec: encodes pages of List like protobufjs",
  async () => {
    const { List } = await keyValueMethods<Methods>();
    const random = new Random(3);
    for (let round = 0; round < 60; round++) {
      const page = {
        header: randomHeader(random),
        revision: random.below(2 ** 30),
        entries: Array.from(
          { length: random.below(20) },
          () => randomStoredEntry(random),
        ),
        more: random.chance(500),
      };
      const wire = { ...page, entries: page.entries.map(fromEntry) };
      assertEquals(
        List.responseDeserialize(encodeListResponse(page)),
        List.responseDeserialize(List.responseSerialize(wire)),
      );
    }
  },
);

needs(
  ["read", "env"],
  "grpc/codec: encodes events of Watch like protobufjs",
  async () => {
    const { Watch } = await keyValueMethods<Methods>();
    const random = new Random(4);
    const ids = ["0", "1", "9007199254740993", "9223372036854775807", "-1"];
    for (let round = 0; round < 60; round++) {
      const header = randomHeader(random);
      const watchId = ids[round % ids.length] ?? "";
      const events = Array.from(
        { length: random.below(20) },
        () => randomEvent(random),
      );
      const throughRevision = random.below(2 ** 30);
      const wire = events.map((event) => ({
        kind: event.type === "put" ? "PUT" : "DELETE",
        entry: fromEntry(event),
        previous: event.previous && fromEntry(event.previous),
      }));
      assertEquals(
        Watch.responseDeserialize(
          encodeWatchEvents({ header, watchId, events, throughRevision }),
        ),
        Watch.responseDeserialize(Watch.responseSerialize({
          header,
          watchId,
          events: { events: wire, throughRevision },
        })),
      );
    }
  },
);

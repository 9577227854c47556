import { assertEquals, assertThrows } from "@std/assert";
import { encode } from "../../../base/encoding/protobuf.ts";
import { writeAtomicWrite } from "../../../proto/generated/kvconnect.ts";
import {
  RequestError,
  toAtomicWrite,
} from "../../../service/denokv/convert.ts";

const NOW_MS = Date.UTC(2026, 0);
const NONE = new Uint8Array(0);

function setUntil(expireAtMs: number) {
  const mutation = {
    key: "a",
    mutationType: "set",
    value: { encoding: "bytes", data: NONE },
    expireAtMs,
    sumMin: NONE,
    sumMax: NONE,
    sumClamp: false,
  } as const;
  const write = { checks: [], mutations: [mutation], enqueues: [] };
  const limits = {
    checksMax: 1,
    rangesMax: 1,
    entriesMax: 1,
    watchedKeysMax: 1,
    mutationsMax: 1,
    payloadBytesMax: 99,
    valueBytesMax: 99,
  };
  return toAtomicWrite(encode(writeAtomicWrite, write), {
    database: "a",
    limits,
    nowMs: NOW_MS,
  });
}

Deno.test("denokv/convert: accepts a late write, but no write from a clock that is hours behind", () => {
  for (const expireAtMs of [0, NOW_MS - 60_000]) {
    assertEquals(setUntil(expireAtMs).mutations.length, 1);
  }
  assertThrows(() => setUntil(NOW_MS - 3_600_000), RequestError, "clock");
});

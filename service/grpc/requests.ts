/**
 * Checks and converts the requests of dkv's own API before `KeyValueService` gets them. Most
 * requests go into the log as they are. This module converts the others, and has the checks that
 * apply only to dkv's API, because etcd accepts what they refuse.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { createHmac } from "node:crypto";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import { parseWriteId, WRITE_ID_HEADER } from "../../proto/formats/write_id.ts";
import type { Mutation } from "../../proto/generated/entry.ts";
import type * as api from "../../proto/generated/kvstore.ts";
import type { Caller } from "../../store/users/caller.ts";
import type { AtomicWriteRequest, Request } from "../../store/command.ts";
import type { Range, WriteId } from "../../proto/generated/kvstore.ts";
import { accessesOf, rangeOfAccess } from "../../store/users/footprint.ts";
import { commandOf } from "../../store/operations/table.ts";
import { printableKey } from "../../store/validate.ts";
import { SEQUENCE_MAX } from "../../store/sessions/sessions.ts";
import type { ServerCall } from "../server/server_call.ts";

// ------------------------------------------------------------------ ranges

/**
 * Refuses a range whose end isn't after its start. etcd treats such a range as empty, but dkv's own
 * API reports it as a mistake.
 *
 * @throws {DkvError} RANGE_INVERTED
 */
export function checkRange(range: Range): Range {
  const { start, end } = range;
  if (end === null || end > start) return range;
  throw new DkvError(
    "RANGE_INVERTED",
    `The range is empty: its end ${printableKey(end)} is not after its start ${
      printableKey(start)
    }`,
  );
}

/** Applies {@linkcode checkRange} to all ranges of a write. */
export function checkRanges<Some extends Request>(request: Some): Some {
  if (request.type === "put" || request.type === "enqueue") return request;
  for (const access of accessesOf(commandOf(request).footprint(request))) {
    const range = rangeOfAccess(access);
    if (range !== null) checkRange(range);
  }
  return request;
}

// ------------------------------------------------------------------ write ids

/**
 * The name of the session in which the store keeps the results of a client's writes, for retries.
 * The name depends on the user. Otherwise, a user could send the write id of another user, and get
 * the stored result, which may contain a value.
 */
export function sessionOf(client: string, caller: Caller): string {
  if (caller.type !== "user") return client;
  return createHmac("sha256", Buffer.from(caller.name, "latin1"))
    .update(client, "latin1").digest("latin1");
}

/** @throws {DkvError} MALFORMED */
export function checkClient(client: string): string {
  if (client.length > 0 && client.length <= LIMITS.clientIdBytesMax) {
    return client;
  }
  throw new DkvError(
    "MALFORMED",
    `The client id has ${client.length} bytes, expected 1 to ${LIMITS.clientIdBytesMax}`,
  );
}

/**
 * Checks the write id that a client has sent, and returns the write id for the log. There,
 * `session` (from {@linkcode sessionOf}) replaces the id of the client.
 *
 * @throws {DkvError} MALFORMED
 */
export function checkWriteId(writeId: WriteId, session: string): WriteId {
  const { client, sequence, doneBelow, after = 0 } = writeId;
  checkClient(client);
  const isValid = sequence >= 1 && sequence <= SEQUENCE_MAX &&
    doneBelow >= 0 && doneBelow <= sequence;
  if (!isValid) {
    throw new DkvError(
      "MALFORMED",
      `Invalid write_id: sequence ${sequence} must be from 1 to 2^52 - 1, and done_below ${doneBelow} ` +
        "from 0 to the sequence",
    );
  }
  const { givenUp = 0 } = writeId;
  if (givenUp < 0 || givenUp > SEQUENCE_MAX) {
    throw new DkvError(
      "MALFORMED",
      `Invalid write_id: given_up ${givenUp} must be from 0 to 2^52 - 1`,
    );
  }
  const { since } = writeId;
  if (since !== undefined && (since < 0 || since > SEQUENCE_MAX)) {
    throw new DkvError(
      "MALFORMED",
      `Invalid write_id: since ${since} must be from 0 to 2^52 - 1`,
    );
  }
  // `after` is the sequence number of a write that must take effect first. It is left out unless it
  // names an earlier write. `proto/kvstore.proto` explains the other fields.
  const isEarlier = after > 0 && after < sequence;
  return {
    client: session,
    sequence,
    doneBelow,
    after: isEarlier ? after : undefined,
    alsoAfter: writeId.alsoAfter,
    givenUp: writeId.givenUp,
    since,
  };
}

/**
 * The write id in the metadata of a call, for the log; null if there is none.
 *
 * @throws {DkvError} MALFORMED
 */
export function writeIdOf(
  call: Pick<ServerCall, "header">,
  caller: Caller,
): WriteId | null {
  const text = call.header(WRITE_ID_HEADER);
  if (text === undefined) return null;
  const writeId = parseWriteId(text);
  return checkWriteId(writeId, sessionOf(writeId.client, caller));
}

// ------------------------------------------------------------------ Deno KV

/**
 * Converts an atomic write of Deno KV to its form in the log. Each TTL becomes an expiry time,
 * counted from the Unix time `nowMs`.
 */
export function toAtomicWrite(
  request: api.AtomicWriteRequest,
  nowMs: number,
): AtomicWriteRequest {
  const { database, checks, enqueues } = request;
  const mutations = request.mutations.map((mutation) =>
    toMutation(mutation, nowMs)
  );
  return { type: "atomicWrite", database, checks, mutations, enqueues };
}

function toMutation(mutation: api.AtomicMutation, nowMs: number): Mutation {
  const { kind: type, key, encoding, ttlMs } = mutation;
  if (type === "delete") return { type, key };
  if (encoding !== "v8" && encoding !== "u64" && encoding !== "bytes") {
    const text = `A mutation has an unknown encoding: ${
      printableKey(encoding)
    }`;
    throw new DkvError("MALFORMED", text);
  }
  const value = { encoding, data: mutation.value } as const;
  switch (type) {
    case "set":
    case "setSuffixed": {
      // The time 0 means never, so even a negative TTL must give at least 1.
      const expireAtMs = ttlMs === undefined
        ? 0
        : Math.max(1, Math.min(nowMs + ttlMs, Number.MAX_SAFE_INTEGER));
      return { type, key, value, expireAtMs };
    }
    case "sum":
      return { type, key, value, min: NO_BYTES, max: NO_BYTES, clamp: false };
    case "min":
    case "max":
      return { type, key, value };
    default: {
      const text = `A mutation has an unknown kind: ${printableKey(type)}`;
      throw new DkvError("MALFORMED", text);
    }
  }
}

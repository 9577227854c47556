/**
 * Encodes the responses of etcd's API that can have any size, in pieces. Protobuf merges messages
 * that follow each other, so each piece is a message with only some of the fields, from the
 * generated codec. Only the heads of nested messages, which announce their size, are written here.
 *
 * @module
 */

import { sendOnlyOnce } from "../../base/resources/buffer_pool.ts";
import {
  joinBytes,
  type LazyBytes,
  lengthOf,
  type Parts,
  type Pieces,
  piecesOf,
} from "../../base/encoding/bytes.ts";
import { encode, varintBytes, Writer } from "../../base/encoding/protobuf.ts";
import { AssertionError } from "../../base/errors.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { KEYS_PER_STEP } from "../../base/resources/work.ts";
import * as etcd from "../../proto/generated/etcd.ts";
import type { WatchEvent } from "../../store.ts";
import type { KeyVersion, RangeQuery } from "../../store/range.ts";
import type { Entry } from "../../proto/generated/kvstore.ts";
import { PAGE_BYTES, type RangeReader } from "../../store/reads/range_read.ts";
import {
  type OperationResult,
  type ResultOf,
  sumBytes,
} from "../../store/result.ts";

/** The numbers of the fields that hold nested responses, in `proto/etcd/rpc.proto`. */
const RANGE_STREAM_RESPONSE = 1;
const TXN_RESPONSES = 3;
/** A `modify` computes a key's new value from its current value, and gets the response of a put. */
const RESPONSE_OP = { range: 1, put: 2, modify: 2, delete: 3, transact: 4 };

/** Approximate size of an event on the wire, besides its keys and values. */
const EVENT_OVERHEAD_BYTES = 40;

/**
 * The writer for large responses. If they shared the writer of `encode`, a small response could
 * keep a large buffer in memory.
 */
const writer = new Writer();

type Entries = readonly Entry[];

// ------------------------------------------------------------------ Range, DeleteRange and Txn

/** Encodes the `RangeResponse` for one key. */
export function encodeKeyResponse(
  header: etcd.ResponseHeader,
  entry: Entry | null,
): Pieces {
  const kvs = entry === null ? [] : [entry];
  const response = { header, kvs, more: false, count: kvs.length };
  writer.reset();
  etcd.writeRangeResponse(writer, response);
  return [writer.finish()];
}

/**
 * Measures a `RangeResponse`, and returns its parts. The entries are encoded later, page by page,
 * while the response is sent. For `RangeStream`, the piece with the last entry also has the header,
 * `more` and `count`, as in etcd: Kubernetes stops reading once it has `limit` entries.
 */
export function* rangeLayout(
  query: RangeQuery,
  { ranges, header, isStream }: {
    ranges: RangeReader;
    header: etcd.ResponseHeader;
    isStream: boolean;
  },
): Steps<Parts> {
  const { bytes, pages, more, count } = yield* ranges.select(
    query,
    keyValueBytes,
  );
  const entries = { length: bytes, pieces: () => pages().map(rangePage) };
  return isStream
    ? [withLastPiece(entries, rangeFields({ header, more, count }))]
    : [rangeFields({ header }), entries, rangeFields({ more, count })];
}

/** Appends `end` to the piece with the last byte of `part`. */
function withLastPiece(part: LazyBytes, end: Uint8Array): Parts[number] {
  if (part.length === 0) return end;
  return {
    length: part.length + end.length,
    pieces() {
      let leftBytes = part.length;
      return piecesOf([part]).map((piece) => {
        leftBytes -= piece.length;
        const isLast = leftBytes === 0 && piece.length > 0;
        return isLast ? joinBytes([piece, end]) : piece;
      });
    },
  };
}

/** Makes a `RangeStreamResponse` of pieces of {@linkcode rangeLayout}. */
export function encodeRangeChunk(pieces: Pieces): Pieces {
  return nested(RANGE_STREAM_RESPONSE, pieces);
}

interface ResultContext {
  readonly ranges: RangeReader;
  /**
   * The revision for the header of the next operation. As in etcd, it is the revision before the
   * transaction until an operation changes something, and `lastRevision` from then on.
   */
  revision: number;
  readonly lastRevision: number;
}

/** Like {@linkcode rangeLayout}, for a `TxnResponse` or a `DeleteRangeResponse`. */
export function resultLayout(
  result: ResultOf<"delete" | "transact">,
  { ranges, header }: { ranges: RangeReader; header: etcd.ResponseHeader },
): Steps<Parts> {
  const { revision: lastRevision } = result;
  const revision = hasChanged(result) ? lastRevision - 1 : lastRevision;
  return responseOf(result, header, { ranges, revision, lastRevision });
}

function* responseOf(
  result: OperationResult,
  header: etcd.ResponseHeader,
  context: ResultContext,
): Steps<Parts> {
  // A command may defer its reads: its result then has a query instead of the entries, and this
  // node runs that query.
  const selection = result.deferred &&
    (yield* context.ranges.select(result.deferred, keyValueBytes));
  const entries = (known: Entries, encodePage: typeof rangePage) =>
    selection
      ? {
        length: selection.bytes,
        pieces: () => selection.pages().map(encodePage),
      }
      : encodePage(known);
  switch (result.type) {
    case "put":
    case "modify": {
      const { previous: prevKv } = result;
      const first = encode(etcd.writePutResponse, { header, prevKv });
      return selection ? [first, entries([], replacedPage)] : [first];
    }
    case "delete": {
      const first = { header, deleted: result.deleted, prevKvs: [] };
      return [
        encode(etcd.writeDeleteRangeResponse, first),
        entries(result.previous, deletedPage),
      ];
    }
    case "range":
      return [
        rangeFields({ header }),
        entries(result.entries, rangePage),
        rangeFields(selection ?? result),
      ];
    case "transact": {
      const first = { header, succeeded: result.succeeded, responses: [] };
      const parts: Parts[] = [[encode(etcd.writeTxnResponse, first)]];
      for (const child of result.results) {
        const own = headerOf(child, context);
        const response = yield* responseOf(child, own, context);
        const field = RESPONSE_OP[child.type as keyof typeof RESPONSE_OP];
        parts.push(nested(TXN_RESPONSES, nested(field, response)));
      }
      return parts.flat();
    }
    default:
      throw new AssertionError(`etcd's API has no operation ${result.type}`);
  }
}

/**
 * As in etcd, the header of an operation has only the revision, and a nested transaction has an
 * empty header.
 */
function headerOf(
  result: OperationResult,
  context: ResultContext,
): etcd.ResponseHeader {
  const isNested = result.type === "transact";
  if (!isNested && hasChanged(result)) context.revision = context.lastRevision;
  const revision = isNested ? 0 : context.revision;
  return { clusterId: 0n, memberId: 0n, revision, raftTerm: 0 };
}

function hasChanged(result: OperationResult): boolean {
  if (result.type === "transact") return result.results.some(hasChanged);
  if (result.type === "delete") return result.deleted > 0;
  return result.type === "put" || result.type === "modify";
}

/** A piece of a `RangeResponse` without entries. */
function rangeFields(
  { header, more = false, count = 0 }: Partial<etcd.RangeResponse>,
): Uint8Array {
  return encode(etcd.writeRangeResponse, { header, kvs: [], more, count });
}

function rangePage(kvs: Entries): Uint8Array {
  writer.reset(sumBytes(kvs));
  etcd.writeRangeResponse(writer, { kvs, more: false, count: 0 });
  // The page's buffer is recycled once it has been sent, so nothing may read the page afterwards.
  return sendOnlyOnce(writer.finish());
}

function replacedPage([prevKv]: Entries): Uint8Array {
  return encode(etcd.writePutResponse, { prevKv: prevKv ?? null });
}

function deletedPage(prevKvs: Entries): Uint8Array {
  writer.reset(sumBytes(prevKvs));
  etcd.writeDeleteRangeResponse(writer, { deleted: 0, prevKvs });
  return sendOnlyOnce(writer.finish());
}

/** Makes an encoded message a field of another message, by putting a tag and its size before it. */
function nested<Part extends Parts[number]>(
  field: number,
  parts: readonly Part[],
): (Part | Uint8Array)[] {
  const head = encode((to, bytes) => to.head(field, bytes), lengthOf(parts));
  return [head, ...parts];
}

/** The exact size of an existing key as an element of a list of `KeyValue` messages. */
function keyValueBytes(meta: KeyVersion, valueBytes: number): number {
  const { key, createRevision, modRevision, version, lease } = meta;
  const leaseBits = lease === 0n
    ? 0
    : BigInt.asUintN(64, lease).toString(2).length;
  return fieldBytes(
    fieldBytes(key.length) + 1 + varintBytes(createRevision) +
      1 + varintBytes(modRevision) + 1 + varintBytes(version) +
      (valueBytes === 0 ? 0 : fieldBytes(valueBytes)) +
      (leaseBits === 0 ? 0 : 1 + Math.ceil(leaseBits / 7)),
  );
}

/** The size of a field with its tag and its length. */
function fieldBytes(length: number): number {
  return 1 + varintBytes(length) + length;
}

// ------------------------------------------------------------------ Watch

/** A `WatchResponse` whose fields all have their defaults. */
export const EMPTY_WATCH_RESPONSE: etcd.WatchResponse = {
  header: undefined,
  watchId: 0,
  created: false,
  canceled: false,
  compactRevision: 0,
  cancelReason: "",
  fragment: false,
  events: [],
};

/**
 * Encodes a `WatchResponse` in pieces of about a page each. The events of one revision can have any
 * size, and a single buffer for them would be copied each time it grows.
 */
export function encodeEvents(
  events: readonly WatchEvent[],
  fields: Pick<etcd.WatchResponse, "header" | "watchId" | "fragment">,
): Pieces {
  return splitEvents(events, PAGE_BYTES).map((page, at) => {
    const { header, watchId, fragment } = at === 0
      ? fields
      : EMPTY_WATCH_RESPONSE;
    const events = page.map((kv) => ({
      type: kv.type,
      kv,
      prevKv: kv.previous,
    }));
    writer.reset();
    etcd.writeWatchResponse(writer, {
      ...EMPTY_WATCH_RESPONSE,
      header,
      watchId,
      fragment,
      events,
    });
    return writer.finish();
  });
}

/** Splits events into lists of at most `bytesMax` bytes, or with a single larger event. */
export function splitEvents(
  events: readonly WatchEvent[],
  bytesMax: number,
): WatchEvent[][] {
  const lists: WatchEvent[][] = [[]];
  let bytes = 0;
  for (const event of events) {
    const { key, value, previous } = event;
    const more = EVENT_OVERHEAD_BYTES + key.length + value.length +
      (previous === null ? 0 : key.length + previous.value.length);
    if (bytes > 0 && bytes + more > bytesMax) {
      lists.push([]);
      bytes = 0;
    }
    lists.at(-1)!.push(event);
    bytes += more;
  }
  return lists;
}

// ------------------------------------------------------------------ Lease

/**
 * Encodes a list that can have a million elements. Each step writes a message with one slice of the
 * list.
 */
export function* encodeList<T, Message>(
  steps: Steps<readonly T[]>,
  write: (writer: Writer, message: Message) => void,
  messageOf: (slice: T[]) => Message,
): Steps<Pieces> {
  const list = yield* steps;
  const pieces: Uint8Array[] = [];
  for (let at = 0; at < list.length; at += KEYS_PER_STEP) {
    if (at > 0) yield;
    writer.reset();
    write(writer, messageOf(list.slice(at, at + KEYS_PER_STEP)));
    pieces.push(writer.finish());
  }
  return pieces;
}

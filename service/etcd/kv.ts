/**
 * etcd's `KV` service. Requests are validated in the same order as in etcd, so that a request with
 * several mistakes gets the same error.
 *
 * @module
 */

import {
  fromOptionalEntry,
  type Int64,
  isPlainGet,
  SORT_ORDERS,
  SORT_TARGETS,
  toClamped,
  toPutOperation,
  toRange,
  toRangeOperation,
  toTransact,
  type WireDelete,
  type WireOperation,
  type WirePut,
  type WireRange,
  type WireTxn,
} from "./convert.ts";
import { EtcdError } from "./errors.ts";
import {
  type EncodedResponse,
  encodeKeyResponse,
  encodeRangeChunk,
  rangeLayout,
  resultLayout,
} from "./codec.ts";
import { toKey } from "../grpc/convert.ts";
import type { EtcdContext } from "./handler.ts";
import {
  type Handlers,
  type Responses,
  streamHandler,
  unaryHandlers,
} from "../server/handler.ts";
import type * as grpc from "@grpc/grpc-js";
import { type Encoded, mapErrors } from "../../base/bytes.ts";
import type { CallOptions } from "../admission.ts";
import type { DeleteOperation, TransactRequest } from "../../store/command.ts";

/** The handlers of `etcdserverpb.KV`. */
export function kvHandlers(
  context: EtcdContext,
): grpc.UntypedServiceImplementation {
  return {
    ...unaryHandlers(context, UNARY),
    RangeStream: streamHandler(context, rangeStream),
  };
}

const UNARY: Handlers<EtcdContext> = {
  Range(wire: WireRange, context, options) {
    checkRange(wire);
    if (isPlainGet(wire)) return readKey(wire, { context, options });
    return readRange(wire, { context, options, isStream: false })
      .then((encoded) => responseOf(encoded, context));
  },

  async Put(wire: WirePut, { service, header }, options) {
    checkPut(wire);
    const operation = toPutOperation(wire);
    // A spread would take several times as long.
    const { caller, timeoutMs, reader } = options;
    const write = { caller, timeoutMs, reader, writeId: null };
    if (operation.type === "put") {
      const { revision, previous } = await service.put(operation, write);
      return { header: header(revision), prev_kv: fromOptionalEntry(previous) };
    }
    // Only transactions have an operation for puts that keep the current value or lease.
    const { revision, results: [result] } = await service.transact({
      type: "transact",
      compares: [],
      then: [operation],
      else: [],
    }, write).catch(async (error) => {
      // As in etcd, an unknown lease is reported before an unknown key, except inside a transaction.
      if (error.code === "KEY_NOT_FOUND" && operation.lease) {
        await service.timeToLive(operation.lease, options);
      }
      throw error;
    });
    const previous = result?.type === "atomic" ? result.previous : null;
    return { header: header(revision), prev_kv: fromOptionalEntry(previous) };
  },

  DeleteRange(wire: WireDelete, context, options) {
    checkDelete(wire);
    return execute(
      { type: "delete", range: toRange(wire), returnPrevious: wire.prev_kv },
      { context, options, serializable: false },
    );
  },

  Txn(wire: WireTxn, context, options) {
    checkTxn(wire, context.config.settings.transactionOperationsMax);
    const serializable = [...wire.success, ...wire.failure].every((one) =>
      one.request_range?.serializable === true
    );
    return execute(toTransact(wire), { context, options, serializable });
  },

  async Compact(
    wire: { revision: Int64; physical: boolean },
    { service, admin },
    options,
  ) {
    const revision = toClamped(wire.revision);
    if (revision <= 0) await admin.administer("compact the history", options);
    // etcd accepts revision 0 as long as nothing has been compacted.
    if (revision < 0 || revision === 0 && service.replica.compactRevision > 0) {
      throw new EtcdError("compacted");
    }
    if (revision === 0) {
      await service.ready({ ...options, serializable: false });
    } else await service.compact({ revision }, options);
    if (wire.physical) await service.waitForCompaction(options);
    return {};
  },
};

// ------------------------------------------------------------------ responses of any size

interface Call {
  readonly context: EtcdContext;
  readonly options: CallOptions;
}

/** The most frequent read needs none of the steps of a range, which would double its cost. */
function readKey(
  wire: WireRange,
  { context, options }: Call,
): Promise<EncodedResponse> {
  const { caller, timeoutMs, reader } = options;
  const { serializable } = wire;
  return context.service.getAs(
    toKey(wire.key),
    { caller, timeoutMs, reader, serializable, revision: 0 },
    (entry) => ({ encoded: encodeKeyResponse(context.header(), entry) }),
  );
}

function readRange(
  wire: WireRange,
  { context, options, isStream }: Call & { isStream: boolean },
): Promise<Encoded> {
  // As in etcd, a negative revision means the current one, except inside a transaction.
  const asked = toRangeOperation(wire);
  const operation = asked.revision < 0 ? { ...asked, revision: 0 } : asked;
  return context.service.read([operation], {
    ...options,
    serializable: wire.serializable,
    layout: (at, ranges) =>
      rangeLayout({ operation, at }, {
        ranges,
        header: context.header(),
        isStream,
      }),
  });
}

/** `RangeStream` of etcd 3.7. Unlike there, all options of `Range` work. */
async function* rangeStream(
  wire: WireRange,
  context: EtcdContext,
  options: CallOptions,
): Responses {
  checkRange(wire);
  const response = await readRange(wire, { context, options, isStream: true });
  if (!("next" in response)) {
    return yield { encoded: encodeRangeChunk(response) };
  }
  try {
    for (let piece; (piece = await response.next()) !== null;) {
      yield { encoded: encodeRangeChunk([piece]) };
    }
  } finally {
    response.stop();
  }
}

async function execute(
  request: TransactRequest | DeleteOperation,
  { context, options, serializable }: Call & { serializable: boolean },
): Promise<EncodedResponse> {
  const encoded = await context.service.execute(request, {
    ...options,
    serializable,
    layout: (result, ranges) =>
      resultLayout(result, { ranges, header: context.header(result.revision) }),
  });
  return responseOf(encoded, context);
}

/** A large response can still fail after its handler has returned. */
function responseOf(encoded: Encoded, context: EtcdContext): EncodedResponse {
  return {
    encoded: mapErrors(encoded, (error) => {
      throw context.toStatus(error);
    }),
  };
}

// ------------------------------------------------------------------ validation, in etcd's order

function checkRange(wire: WireRange): void {
  if (wire.key.length === 0) throw new EtcdError("emptyKey");
  if (
    !SORT_ORDERS.has(wire.sort_order) || !SORT_TARGETS.has(wire.sort_target)
  ) {
    throw new EtcdError("invalidSortOption");
  }
}

function checkPut(wire: WirePut): void {
  if (wire.key.length === 0) throw new EtcdError("emptyKey");
  if (wire.ignore_value && wire.value.length > 0) {
    throw new EtcdError("valueProvided");
  }
  if (wire.ignore_lease && wire.lease !== "0") {
    throw new EtcdError("leaseProvided");
  }
}

function checkDelete(wire: WireDelete): void {
  if (wire.key.length === 0) throw new EtcdError("emptyKey");
}

function checkTxn(wire: WireTxn, operationsMax: number): void {
  const { compare, success, failure } = wire;
  const operations = Math.max(compare.length, success.length, failure.length);
  if (operations > operationsMax) throw new EtcdError("tooManyOps");
  for (const { key } of compare) {
    if (key.length === 0) throw new EtcdError("emptyKey");
  }
  for (const operation of [...success, ...failure]) {
    checkOperation(operation, operationsMax - operations);
  }
}

function checkOperation(wire: WireOperation, operationsMax: number): void {
  if (wire.request_range) checkRange(wire.request_range);
  else if (wire.request_put) checkPut(wire.request_put);
  else if (wire.request_delete_range) checkDelete(wire.request_delete_range);
  else if (wire.request_txn) checkTxn(wire.request_txn, operationsMax);
  else throw new EtcdError("keyNotFound");
}

/**
 * etcd's `KV` service: ranges, puts, deletes, transactions and compactions. `convert.ts` turns the
 * requests into operations of the store. A response that may be large is first measured (its
 * _layout_), and then encoded in pieces while it is sent (`large_responses.ts`).
 *
 * @module
 */

import { type Encoded, isByteStream } from "../../base/encoding/bytes.ts";
import type { KV_METHODS, RangeRequest } from "../../proto/generated/etcd.ts";
import type { DeleteOperation, TransactRequest } from "../../store/command.ts";
import type { CallOptions } from "../admission.ts";
import type { ReadOptions } from "../read_service.ts";
import { checkLease } from "../../store/validate.ts";
import type { EncodedResponse } from "../server/call.ts";
import { responseOf } from "../server/handler.ts";
import {
  isPlainGet,
  toDeleteOperation,
  toPutOperation,
  toRangeOperation,
  toTransact,
} from "./convert.ts";
import { EtcdError } from "./errors.ts";
import type { EtcdContext, EtcdHandlers } from "./handler.ts";
import {
  encodeKeyResponse,
  encodeRangeChunk,
  rangeLayout,
  resultLayout,
} from "./large_responses.ts";

export const KV: EtcdHandlers<typeof KV_METHODS> = {
  Range(request, context, options) {
    if (isPlainGet(request)) return readKey(request, context, options);
    return readRange(request, context, options)
      .then((encoded) => responseOf(encoded, context));
  },

  /** A method of etcd 3.7. Unlike in etcd, it supports all options of `Range`. */
  async *RangeStream(request, context, options) {
    const call = { ...options, isStream: true };
    const response = await readRange(request, context, call);
    if (!isByteStream(response)) {
      return yield { encoded: encodeRangeChunk(response) };
    }
    try {
      for (let piece; (piece = await response.next()) !== null;) {
        yield { encoded: encodeRangeChunk([piece]) };
      }
    } finally {
      response.stop();
    }
  },

  async Put(request, { service, header }, options) {
    const operation = toPutOperation(request);
    if (operation.type === "put") {
      const { revision, previous } = await service.write(operation, options);
      return { header: header(revision), prevKv: previous };
    }
    // This put keeps the current value or lease, so it is a `modify` operation. The store accepts
    // that operation only inside a transaction.
    const { revision, results: [result] } = await service.write({
      type: "transact",
      compares: [],
      then: [operation],
      else: [],
    }, options).catch(async (error) => {
      // As in etcd, an unknown lease is reported before an unknown key, except inside a
      // transaction. `leases.get` throws LEASE_NOT_FOUND for such a lease.
      if (error.code === "KEY_NOT_FOUND" && operation.lease) {
        const { lease } = operation;
        checkLease(lease);
        await service.reads.readNow(
          { type: "inspectData" },
          options,
          ({ leases }) => leases.get(lease),
        );
      }
      throw error;
    });
    const prevKv = result?.type === "modify" ? result.previous : null;
    return { header: header(revision), prevKv };
  },

  DeleteRange: (request, context, options) =>
    execute(toDeleteOperation(request), context, options),

  Txn(request, context, options) {
    const { etcdOperationsMax } = context.config.settings;
    const transact = toTransact(request, etcdOperationsMax);
    const allowStale = [...request.success, ...request.failure].every(
      ({ request }) => request?.type === "requestRange" && request.serializable,
    );
    return execute(transact, context, { ...options, allowStale });
  },

  async Compact({ revision, physical }, { service, admin }, options) {
    // Such a revision never reaches `maintenance.compact`, so the permission is checked here.
    if (revision <= 0) await admin.administer("compact the history", options);
    // etcd accepts revision 0 as long as nothing has been compacted.
    const { compactRevision } = service.status;
    if (revision < 0 || (revision === 0 && compactRevision > 0)) {
      throw new EtcdError("REVISION_COMPACTED");
    }
    // Revision 0 compacts nothing, so the call only waits until this replica is up to date.
    // Every user has the access "look".
    if (revision === 0) await service.admit({ type: "look" }, options);
    else await service.maintenance.compact({ revision }, options);
    if (physical) await service.maintenance.waitForCompaction(options);
  },
};

/**
 * Reads a single key. This most frequent read skips the steps of a range, which double its cost.
 */
function readKey(
  { key, serializable: allowStale }: RangeRequest,
  context: EtcdContext,
  { caller, timeoutMs, reader }: CallOptions,
): Promise<EncodedResponse> {
  return context.service.reads.getAs(
    key,
    { caller, timeoutMs, reader, allowStale },
    (entry) => ({ encoded: encodeKeyResponse(context.header(), entry) }),
  );
}

function readRange(
  request: RangeRequest,
  context: EtcdContext,
  { isStream = false, ...options }: CallOptions & { isStream?: boolean },
): Promise<Encoded> {
  // As in etcd, a negative revision means the current revision, except inside a transaction.
  const asked = toRangeOperation(request);
  const operation = asked.revision < 0 ? { ...asked, revision: 0 } : asked;
  return context.service.reads.respond([operation], {
    ...options,
    allowStale: request.serializable,
    layout: (at, ranges) =>
      rangeLayout(
        { operation, at },
        { ranges, header: context.header(), isStream },
      ),
  });
}

async function execute(
  request: TransactRequest | DeleteOperation,
  context: EtcdContext,
  options: ReadOptions,
): Promise<EncodedResponse> {
  const encoded = await context.service.execute(request, {
    ...options,
    layout: (result, ranges) =>
      resultLayout(result, { ranges, header: context.header(result.revision) }),
  });
  return responseOf(encoded, context);
}

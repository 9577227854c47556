/**
 * `rename` moves a value to another key, with its lease or TTL, and replaces any entry of that key.
 * It follows RENAME of Redis: a missing key is an error, and a key can be renamed to itself.
 *
 * @module
 */

import type { RenameRequest } from "../../proto/generated/kvstore.ts";
import { rangeOf } from "../range.ts";
import { errorResult, isErrorResult } from "../result.ts";
import type { OperationDefinition } from "./definition.ts";
import { checkKey, printableKey } from "../validate.ts";

export const RENAME: OperationDefinition<RenameRequest> = {
  check({ from, to }) {
    checkKey(from);
    checkKey(to);
  },

  // The request has neither a value nor a lease: both come from the key `from`.
  footprint: ({ from, to }) => ({
    type: "store",
    key: to,
    valueBytes: 0,
    lease: 0n,
    from,
  }),

  // This only checks the writes, and _announces_ them, so that the transaction can check their
  // costs and indexes. The returned function makes them, if no operation has failed.
  apply({ from, to }, execution) {
    const { mvcc, revision } = execution;
    const record = mvcc.find(from);
    if (record === undefined) {
      return errorResult(
        "KEY_NOT_FOUND",
        `Key not found: ${printableKey(from)}`,
      );
    }
    const value = execution.readValue(record);
    if (isErrorResult(value)) return value;
    const write = { key: to, value, lease: record.lease };
    // `chargeBytes` counts the copied value against the transaction's limit of bytes. Without it,
    // one small transaction could make every replica copy hundreds of large values.
    const error = execution.announcePut(write, { from }) ??
      execution.chargeBytes(value.length);
    if (error !== null) return error;
    execution.announceDelete(rangeOf(from));
    return () => {
      if (from !== to) execution.delete(from);
      return { type: "rename", revision, version: execution.put(write) };
    };
  },
};

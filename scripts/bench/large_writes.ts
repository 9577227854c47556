/**
 * The largest writes that a cluster accepts, for `stall.ts`. As a program, this module makes one
 * kind of them in the database `large`; its arguments are the name of the kind, and the addresses.
 * The writes need a process of their own, because encoding them would delay the small requests.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import { closedLoop } from "../../cli/load.ts";
import { type Client, connect } from "../../client/client.ts";

export const LARGE_WRITES: Record<string, (kv: Client) => Promise<unknown>> = {
  "5 puts of 8 MiB, 1 at once": (kv) => putLargest(kv, 1),
  "5 puts of 8 MiB, 5 at once": (kv) => putLargest(kv, 5),
  "4 transactions of 10,000 writes": async (kv) => {
    for (let pairs = 0; pairs < 2; pairs++) await putAndDelete(kv, 0);
  },
  "2 such transactions, 20 unique indexes": (kv) => putAndDelete(kv, 20),
};

function putLargest(kv: Client, inFlight: number): Promise<unknown> {
  const value = new Uint8Array(LIMITS.valueBytesMax).fill(1);
  return closedLoop((n) => kv.put(`value/${n}`, value), {
    count: 5,
    inFlight,
  });
}

/** Puts records with this many unique indexes in one transaction, and deletes them in another. */
async function putAndDelete(kv: Client, indexCount: number): Promise<void> {
  const fields = Array.from({ length: indexCount }, (_, at) => `field${at}`);
  const inEachField = <Value>(value: Value) =>
    Object.fromEntries(fields.map((field) => [field, value]));
  const records = kv.collection(`records${indexCount}/`, undefined, {
    indexes: inEachField({ unique: true }),
  });
  const length = LIMITS.transactionOperationsMax;
  const keys = Array.from({ length }, (_, at) => `${at}`);
  await kv.transaction(async (tx) => {
    for (const key of keys) await records.in(tx).put(key, inEachField(key));
  });
  await records.deleteMany(keys);
}

if (import.meta.main) {
  const [name, ...addresses] = Deno.args;
  await using kv = await connect(addresses, {
    database: "large",
    timeoutMs: 120_000,
  });
  await LARGE_WRITES[name!]!(kv);
}

/**
 * What the lists of the most expensive requests share.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { assertEquals } from "@std/assert";
import { LIMITS } from "../../base/limits.ts";
import type { Operation } from "../../proto/generated/kvstore.ts";
import { prefixRange } from "../../store/indexes/layout.ts";
import { put } from "../store/requests.ts";
import type { User } from "./user.ts";

/** One of the most expensive requests. */
export interface WorstRequest {
  readonly name: string;
  /** The operations, commands and methods for which it stands, with spaces between them. */
  readonly covers: string;
  readonly send: () => Promise<unknown>;
  /** The limit that refuses the request. Default: the request succeeds. */
  readonly refusedBy?: keyof typeof LIMITS;
  /** Why the request may do more work than one transaction: it only reads, or has many commands. */
  readonly exemption?: "read" | "series";
}

/** Builds an expensive state, and yields requests. Each is sent before the scenario goes on. */
export type Scenario = (user: User) => AsyncGenerator<WorstRequest, void>;

export const OPERATIONS_MAX = LIMITS.transactionOperationsMax;
/** The default of `--max-txn-ops` in etcd 3.5. */
export const ETCD_OPERATIONS_MAX = 128;
/** All keys of the user's tenant: in the store, for proto-loader, and in etcd's API. */
export const APP = prefixRange("app/");
export const APP_RANGE = {
  start: Buffer.from("app/"),
  end: Buffer.from("app0"),
};
export const APP_IN_ETCD = { key: APP_RANGE.start, range_end: APP_RANGE.end };
/** Sends a transaction through the log. */
export const A_WRITE = put("app/~");

/** Sends a request, and throws unless it ends as its entry says. */
export async function sendChecked(
  { name, send, refusedBy }: WorstRequest,
): Promise<void> {
  const limit = await send().then(() => undefined, (error) => {
    if (refusedBy && error.message.includes(refusedBy)) return refusedBy;
    throw new Error(`${name}: ${error.message}`, { cause: error });
  });
  assertEquals(limit, refusedBy, `${name}: it wasn't refused`);
}

export function times<T>(count: number, make: (at: number) => T): T[] {
  return Array.from({ length: count }, (_, at) => make(at));
}

/** The same operation or comparison, as often as a transaction allows beside one write. */
export function repeated<T>(item: T): T[] {
  return times(OPERATIONS_MAX - 1, () => item);
}

export function putJson(key: string, record: unknown): Operation {
  return { ...put(key), value: Buffer.from(JSON.stringify(record)) };
}

/**
 * What several tests of the client share.
 *
 * @module
 */

import { assertEquals, assertRejects } from "@std/assert";
import { DkvError, type ErrorCode } from "../../base/errors.ts";
import { type Client, connect, type Keyspace } from "../../client/client.ts";
import type { TestCluster } from "../harness/cluster.ts";

/** Connects to a cluster, or to some of its addresses. */
export async function open(
  cluster: TestCluster,
  addresses: readonly string[] = cluster.addresses,
): Promise<Client> {
  return await connect(addresses, { timeoutMs: 10_000 });
}

/** The keys with a prefix. */
export async function keysOf(kv: Keyspace, prefix: string): Promise<string[]> {
  return (await Array.fromAsync(kv.list({ prefix }))).map(({ key }) => key);
}

/** Resolves with the reason when a signal is aborted. */
export function aborted(signal: AbortSignal): Promise<unknown> {
  return new Promise((resolve) => {
    if (signal.aborted) resolve(signal.reason);
    signal.addEventListener("abort", () => resolve(signal.reason));
  });
}

/** Asserts that a promise rejects with a `DkvError` of this code. */
export async function rejectsWith(
  code: ErrorCode,
  promise: Promise<unknown>,
): Promise<DkvError> {
  const error = await assertRejects(() => promise, DkvError);
  assertEquals(error.code, code, error.message);
  return error;
}

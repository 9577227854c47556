/**
 * Makes an ordinary read in each tenant, several at a time. So a read of all tenants needs nothing
 * new for routing, splits, permissions or the checks of indexes. The price is a request for each
 * tenant, and that each tenant is read at a revision of its own.
 *
 * @module
 */

import { formatCount } from "../../base/encoding/text.ts";
import { DkvError, hasCode } from "../../base/errors.ts";
import type { CallOptions } from "../calls/arguments.ts";
import { forwardAbort } from "../calls/signals.ts";
import { withinQuota } from "../indexes/quota_wait.ts";
import { addCaller } from "../transport/caller.ts";
import { Deadline } from "../transport/deadline.ts";

/** How many tenants are read at once. Each of their lists holds one page. */
const TENANTS_AT_ONCE = 16;

/** @internal */
export interface TenantWalk extends CallOptions {
  /** Lists the names of the tenants. */
  readonly tenants: (limits: CallOptions) => AsyncIterable<string>;
  /** Starts the timeout of the walk. Default: only each request has a timeout. */
  readonly deadline?: (limits: CallOptions) => Deadline;
  /** Called when the walk has ended, however it has. */
  readonly onEnd?: () => void;
}

/** A read in one tenant. It is repeated if the quota refuses it. */
type TenantRead<Result> = (tenant: string, limits: CallOptions) => Result;

/** Yields the result of each tenant, in order, within one timeout. @internal */
export function readTenants<Result>(
  walk: TenantWalk,
  read: TenantRead<Promise<Result>>,
): AsyncGenerator<Result, void, undefined> {
  return results(walk, { read, isList: false });
}

/**
 * Yields the items of each tenant's list, up to the `limit`. The timeout starts again with each
 * tenant that has an item.
 *
 * @internal
 */
export async function* listTenants<Item>(
  { limit = Infinity, ...walk }: TenantWalk & { limit?: number | undefined },
  list: TenantRead<AsyncIterable<Item>>,
): AsyncGenerator<{ tenant: string; item: Item }, void, undefined> {
  if (limit <= 0) return;
  const open = new Set<AsyncIterator<Item>>();
  const read = async (tenant: string, limits: CallOptions) => {
    const rest = list(tenant, limits)[Symbol.asyncIterator]();
    open.add(rest);
    const first = await rest.next();
    if (!first.done) return { tenant, first, rest };
    open.delete(rest);
  };
  try {
    for await (const found of results(walk, { read, isList: true })) {
      const { tenant, first, rest } = found!;
      for (
        let next: IteratorResult<Item> = first;
        !next.done;
        next = await rest.next()
      ) {
        yield { tenant, item: next.value };
        if (--limit <= 0) return;
      }
      open.delete(rest);
    }
  } finally {
    // A list that was read ahead holds the history until it is closed.
    for (const rest of open) rest.return?.().catch(() => {});
  }
}

/** Yields the results that aren't undefined. When it ends, it aborts the remaining reads. */
async function* results<Result>(
  { tenants, timeoutMs, signal: given, deadline: start, onEnd }: TenantWalk,
  { read, isList }: { read: TenantRead<Promise<Result>>; isList: boolean },
): AsyncGenerator<Result, void, undefined> {
  const ending = new AbortController(), { signal } = ending;
  const unforward = forwardAbort(given, ending), limits = { timeoutMs, signal };
  const restart = () => start?.(limits) ?? new Deadline({ signal });
  let deadline = restart(), passed = 0, hasAnswer = false;
  const names = tenants(limits)[Symbol.asyncIterator]();
  const ahead: Promise<Result>[] = [];
  try {
    while (true) {
      while (ahead.length < TENANTS_AT_ONCE) {
        const { done, value } = await deadline.wait(names.next());
        if (done) break;
        hasAnswer = true;
        const attempt = () =>
          read(value, start && !isList ? deadline.left() : limits);
        ahead.push(withinQuota(attempt, { signal }));
        ahead.at(-1)!.catch(() => {}); // The error is thrown when its tenant's turn comes.
      }
      if (ahead.length === 0) return;
      const result = await deadline.wait(ahead.shift()!);
      passed++;
      if (result === undefined) continue;
      yield result;
      if (isList) deadline = restart();
    }
  } catch (cause) {
    // The last requests get so little time that a healthy node seems not to respond.
    const isLate = hasCode(cause, "DEADLINE_EXCEEDED") ||
      (hasAnswer && cause instanceof DkvError && deadline.leftMs <= 0);
    if (!start || !isLate) throw addCaller(cause);
    throw new DkvError(
      "DEADLINE_EXCEEDED",
      `The read of all tenants ran out of its ${
        Math.ceil(deadline.ms)
      } ms, after ${formatCount(passed)} tenants`,
      { cause, advice: "raise timeoutMs, or narrow the read with an index" },
    );
  } finally {
    unforward();
    ending.abort();
    onEnd?.();
  }
}

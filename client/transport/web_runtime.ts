/**
 * Replaces `runtime.ts` in the bundle for browsers and edge runtimes, which have only `fetch`.
 * `runtime.ts` describes what most of the functions are for.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { isError } from "../../base/realms.ts";
import { queueMicrotask, setTimeout } from "../../base/time/timer.ts";
import type { AsyncContext } from "./runtime.ts";

export { FetchChannel as DefaultChannel } from "./fetch_channel.ts";

/**
 * Runs a function in a microtask. A timer would be too slow: browsers delay timers, by up to a
 * minute in hidden tabs.
 */
export function setImmediate(run: () => void): void {
  queueMicrotask(run);
}

/** Runs a function after the present turn of the event loop, which a microtask would prolong. */
export function nextTurn(run: () => void): void {
  setTimeout(run);
}

export function inspect(value: unknown): string {
  return isError(value) ? value.stack ?? value.message : String(value);
}

export function emitWarning(text: string): void {
  console.warn(text);
}

export function mayReadVariable(): boolean {
  return false;
}

export function variable(): undefined {}

type AsyncHooks = Partial<typeof import("node:async_hooks")>;

/**
 * What the runtime has of `node:async_hooks`, which this build can't import. Next.js's edge runtime
 * has a global `AsyncLocalStorage`, Cloudflare Workers have the module, and browsers have neither.
 */
function asyncHooks(): AsyncHooks {
  const globals: AsyncHooks & {
    process?: { getBuiltinModule?(name: string): AsyncHooks | undefined };
  } = globalThis as object;
  if (globals.AsyncLocalStorage !== undefined) return globals;
  return globals.process?.getBuiltinModule?.("node:async_hooks") ?? {};
}

export function createAsyncContext<Value>(): AsyncContext<Value> | undefined {
  const { AsyncLocalStorage } = asyncHooks();
  return AsyncLocalStorage && new AsyncLocalStorage<Value>();
}

export function inPresentContext<Args extends unknown[], Result>(
  callback: (...args: Args) => Result,
): (...args: Args) => Result {
  const { AsyncLocalStorage, AsyncResource } = asyncHooks();
  if (AsyncResource === undefined) {
    return AsyncLocalStorage?.bind(callback) ?? callback;
  }
  // In Cloudflare Workers, the result of `bind` throws in another request, and requests may share
  // a client with its password function.
  const present = new AsyncResource("dkv", { requireManualDestroy: true });
  return (...args) => present.runInAsyncScope(callback, null, ...args);
}

/** A page or an edge function uses only the addresses that it names: others may be blocked. */
export function mayConnect(): boolean {
  return false;
}

/** Runs nothing, because edge runtimes allow no work outside of a request. */
export function inBackground(): () => void {
  return () => {};
}

export function holderName(): string {
  return globalThis.location?.host ?? globalThis.navigator?.userAgent ?? "";
}

export function readFileSync(): never {
  throw new DkvError("CONFIG_INVALID", "This runtime has no files");
}

/**
 * Returns no certificates, because `fetch` can't use any. `connections.ts` refuses such options.
 */
export function latestOf(): () => Record<string, string> {
  return () => ({});
}

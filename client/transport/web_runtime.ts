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

/** What Next.js's edge runtime has as globals, and Cloudflare Workers as `node:async_hooks`. */
interface AsyncHooks {
  readonly AsyncLocalStorage?: {
    new <Value>(): AsyncContext<Value>;
    snapshot(): <Result>(body: () => Result) => Result;
  };
  readonly process?: {
    getBuiltinModule?(name: string): AsyncHooks | undefined;
  };
}

/** Undefined in a browser. This build can't import the class, since bundlers would look for it. */
function asyncLocalStorage(): AsyncHooks["AsyncLocalStorage"] {
  const globals: AsyncHooks = globalThis as object;
  return globals.AsyncLocalStorage ??
    globals.process?.getBuiltinModule?.("node:async_hooks")?.AsyncLocalStorage;
}

export function createAsyncContext<Value>(): AsyncContext<Value> | undefined {
  const Storage = asyncLocalStorage();
  return Storage && new Storage<Value>();
}

/**
 * workerd 2027-01-01 refuses to enter the context of another request. The requests of a Worker may
 * share a client with its password function, which then runs in the context of its caller.
 */
export function inPresentContext<Args extends unknown[], Result>(
  callback: (...args: Args) => Result,
): (...args: Args) => Result {
  const enter = asyncLocalStorage()?.snapshot();
  if (enter === undefined) return callback;
  return (...args) => {
    let hasEntered = false;
    try {
      return enter(() => (hasEntered = true, callback(...args)));
    } catch (error) {
      if (hasEntered) throw error;
      return callback(...args);
    }
  };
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

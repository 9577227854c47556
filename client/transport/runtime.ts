/**
 * All that the client needs from Node, Deno or Bun. The bundle for the web has `web_runtime.ts` in
 * place of this module, so no other module that `client.ts` imports may import from `node:`.
 *
 * @module
 */

import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import { hostname } from "node:os";
import process from "node:process";
import { createSecureContext } from "node:tls";
import {
  certificatesIn,
  certificateWithKey,
  privateKeyIn,
} from "../../base/tls/pem.ts";
import { checkedVariable } from "../../base/variables.ts";
import { clearTimeout, setTimeout } from "../../base/time/timer.ts";
import { decodeLeniently } from "../../base/encoding/utf8.ts";

export { readFileSync } from "node:fs";
// `nextTurn` runs a function after the present turn of the event loop, unlike a microtask.
export { setImmediate, setImmediate as nextTurn } from "./node_timers.ts";
export { inspect } from "node:util";
export { SocketChannel as DefaultChannel } from "./socket_channel.ts";

/** Certificates, as text or bytes. */
type Pems = Partial<Record<"ca" | "cert" | "key", string | Uint8Array>>;

/** A value that follows the calls of a function, also across `await`. */
export interface AsyncContext<Value> {
  run<Result>(value: Value, body: () => Result): Result;
  getStore(): Value | undefined;
}

/** Undefined in a runtime that has no async context. */
export function createAsyncContext<Value>(): AsyncContext<Value> | undefined {
  return new AsyncLocalStorage<Value>();
}

/**
 * Makes a program's callback run in the async context of this call. A socket or a timer that the
 * client's calls share has the context of whichever call has created it. A callback that it calls
 * would otherwise see, say, the user of an unrelated request in its `AsyncLocalStorage`.
 */
export function inPresentContext<Args extends unknown[], Result>(
  callback: (...args: Args) => Result,
): (...args: Args) => Result {
  const present = new AsyncResource("dkv", { requireManualDestroy: true });
  return (...args) => present.runInAsyncScope(callback, null, ...args);
}

export function emitWarning(text: string): void {
  process.emitWarning(text);
}

/** Checks a permission before its use, at which Deno would prompt the user. */
function isGranted(permission: Deno.PermissionDescriptor): boolean {
  // Node and Bun have no `Deno`.
  const { Deno: deno }: { Deno?: Pick<typeof Deno, "permissions"> } =
    globalThis;
  return deno === undefined ||
    deno.permissions.querySync(permission).state === "granted";
}

/** True if the program may read this environment variable. */
export function mayReadVariable(name: string): boolean {
  return isGranted({ name: "env", variable: name });
}

/** Reads an environment variable. Undefined if it is empty, or if the program may not read it. */
export function variable(name: string): string | undefined {
  if (!mayReadVariable(name)) return undefined;
  return checkedVariable(name, process.env[name]) || undefined;
}

/** True if the program may connect to `host:port`, although it hasn't named that address. */
export function mayConnect(address: string): boolean {
  try {
    return isGranted({ name: "net", host: address });
  } catch {
    return false; // Deno can't parse the address.
  }
}

/** Runs a function after a delay, unless the program has nothing else to do and exits before. */
export function inBackground(delayMs: number, run: () => void): () => void {
  const timer = setTimeout(run, delayMs).unref();
  return () => clearTimeout(timer);
}

/**
 * How people recognize the program that holds a lock or a message: `build7, process 4711`. Deno
 * needs `--allow-sys=hostname` for the host. Without that permission, the name is `process 4711`,
 * and the user isn't asked.
 */
export function holderName(): string {
  const name = `process ${process.pid}`;
  const mayRead = isGranted({ name: "sys", kind: "hostname" });
  return mayRead ? `${hostname()}, ${name}` : name;
}

/**
 * Returns a function that calls `read` for the current certificates. If they are unusable, as they
 * are while new files are being copied, the function returns the last usable certificates. Throws
 * if the very first certificates are unusable.
 */
export function latestOf(read: () => Pems): () => Record<string, string> {
  const checked = () => {
    const options = checkedPems(read());
    createSecureContext(options); // Node throws if the key is too weak.
    return options;
  };
  let latest = checked();
  return () => {
    try {
      return latest = checked();
    } catch {
      return latest;
    }
  };
}

/**
 * The certificates and the key as plain PEM. Deno's `node:tls` takes them only as text, and skips
 * what it can't read, so that a connection would fail with an error that blames the node.
 *
 * @throws {DkvError} CONFIG_INVALID
 */
function checkedPems(pems: Pems): Record<string, string> {
  const fileOf = (name: keyof Pems) => {
    const pem = pems[name] ?? "";
    return {
      path: `tls.${name}`,
      text: typeof pem === "string" ? pem : decodeLeniently(pem),
      remedy:
        "Pass the text of a PEM file in UTF-8, with real line breaks, and not its path",
    };
  };
  const [ca, cert, key] = [fileOf("ca"), fileOf("cert"), fileOf("key")];
  // An empty `ca` must not stand for the default CAs of the runtime.
  const hasCa = pems.ca !== undefined;
  // An empty `cert` beside a key must fail, too. Otherwise, the client would connect without a
  // login.
  if (cert.text || (key.text && pems.cert !== undefined)) {
    certificateWithKey(cert, key);
  }
  return {
    ...hasCa && { ca: certificatesIn(ca).join("\n") },
    ...cert.text &&
      { cert: certificatesIn(cert).join("\n"), key: privateKeyIn(key) },
  };
}

/**
 * Opens a database with the client under test. The programs in this folder are JavaScript because
 * Node runs them too. `process.ts` sets these variables:
 *
 *     KV_CLIENT    `builtin` for Deno's own client, `dkv` for ours, otherwise `@deno/kv`
 *     KV_PACKAGE   the URL of the package
 *
 * @module
 */

import process from "node:process";

/** The arguments of the program. */
export const args = process.argv.slice(2);

export const isBuiltin = process.env.KV_CLIENT === "builtin";
/** Whether this is dkv's own client, which takes the addresses of nodes. */
export const isOurs = process.env.KV_CLIENT === "dkv";

/** Opens a database. `KvU64` is the client's class for unsigned 64-bit integers. */
export async function open(url) {
  if (isBuiltin) return { kv: await Deno.openKv(url), KvU64: Deno.KvU64 };
  const { openKv, KvU64 } = await import(process.env.KV_PACKAGE);
  const options = isOurs ? { timeoutMs: 60_000 } : { implementation: "remote" };
  return { kv: await openKv(url, options), KvU64 };
}

/** Resolves when the input is closed, which tells the program to exit. */
export function inputEnd() {
  return new Promise((resolve) => {
    process.stdin.resume();
    process.stdin.once("end", resolve);
  });
}

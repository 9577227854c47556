/**
 * The name by which people recognize a program that holds a lock or a message.
 *
 * @module
 */

import { hostname } from "node:os";
import process from "node:process";

/**
 * The host and the process of this program: `build7, process 4711`. Deno needs `--allow-sys=hostname` for the
 * host. Without that permission, the name is `process 4711`, and the user isn't asked.
 */
export function holderName(): string {
  const { Deno: deno }: { Deno?: Pick<typeof Deno, "permissions"> } =
    globalThis;
  const permission = deno?.permissions.querySync({
    name: "sys",
    kind: "hostname",
  });
  const name = `process ${process.pid}`;
  const mayRead = permission === undefined || permission.state === "granted";
  return mayRead ? `${hostname()}, ${name}` : name;
}

/**
 * Says where nodes can run. They need the signals, the shell and the file systems of Unix, and
 * would otherwise fail later, with an error that doesn't name the cause.
 *
 * @module
 */

import { DkvError } from "./errors.ts";

export const NEEDS_WSL =
  "On Windows, a node needs WSL. Run wsl --install, and start the node there";

/** @throws {DkvError} RUNTIME_UNSUPPORTED on Windows */
export function checkPlatform(os: string = Deno.build.os): void {
  if (os !== "windows") return;
  throw new DkvError("RUNTIME_UNSUPPORTED", NEEDS_WSL, {
    advice: "keep the data directory inside WSL, too, and not under /mnt",
  });
}

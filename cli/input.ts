/**
 * Reads the files that commands name, and standard input.
 *
 * @module
 */

import { statSync } from "node:fs";
import { joinBytes } from "../base/encoding/bytes.ts";
import { DkvError } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import { CommandError } from "./exit.ts";
import { text } from "./flags.ts";
import { onFile } from "../base/files/file_errors.ts";

/** The flag of commands that read a file. */
export const FILE_FLAGS = {
  file: text("FILE", "file to read; - is standard input"),
};

/** @throws {CommandError} if the file doesn't exist or is a directory. */
export function openFile(path: string): Deno.FsFile {
  try {
    // Opening a directory succeeds; only reading it would fail.
    if (!Deno.statSync(path).isDirectory) return Deno.openSync(path);
  } catch (error) {
    if (!(error instanceof Deno.errors.NotFound)) throw error;
    throw new CommandError(`File not found: ${path}`);
  }
  throw new CommandError(`${path} is a directory`);
}

/** True for input that can be read only once: `-`, a named pipe, or `<(COMMAND)` of a shell. */
export function isPipe(path: string): boolean {
  if (path === "-") return true;
  const stats = statSync(path, { throwIfNoEntry: false });
  return stats !== undefined && !stats.isFile() && !stats.isDirectory();
}

/** The bytes of a file, or of standard input for `-`. */
export function streamOf(path: string) {
  return (path === "-" ? Deno.stdin : openFile(path)).readable;
}

/** Reads the value of a key from a file, or from standard input for `-`. */
export async function readValue(path: string): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  let length = 0;
  const name = path === "-" ? "standard input" : path;
  await onFile(name, async () => {
    for await (const chunk of streamOf(path)) {
      chunks.push(chunk);
      length += chunk.length;
      if (length <= LIMITS.valueBytesMax) continue;
      const text = `more than ${LIMITS.valueBytesMax} bytes in ${name}`;
      throw new DkvError("VALUE_TOO_LARGE", `Value is too large: ${text}`);
    }
  });
  return joinBytes(chunks);
}

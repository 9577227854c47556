/**
 * Keeps the files that dkv writes out of the user's Git repository. Otherwise, `git add .` would
 * commit the stored values and the private keys.
 *
 * @module
 */

import { existsSync } from "node:fs";
import { writeText } from "./files.ts";

/**
 * Writes a `.gitignore` into a directory, unless the directory has one. Git then ignores all its
 * files. In a directory that may also have the user's files, pass the name of dkv's file as `only`.
 */
export function hideFromGit(
  directory: string,
  { only }: { only?: string } = {},
): void {
  const path = `${directory}/.gitignore`;
  const patterns = only === undefined ? "*" : `/.gitignore\n/${only}`;
  try {
    if (!existsSync(path)) writeText(path, `# Written by dkv.\n${patterns}\n`);
  } catch {
    // A node must also start on a full disk. Other faults show at the next write that matters.
  }
}

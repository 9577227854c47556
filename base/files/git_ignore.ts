/**
 * Keeps the files that dkv writes out of the user's Git repository. Otherwise, `git add .` would
 * commit the stored values and the private keys.
 *
 * @module
 */

import { existsSync, readdirSync } from "node:fs";
import { writeText } from "./files.ts";

/**
 * Hides a directory from Git before dkv writes its first file there. Does nothing unless the
 * directory is empty: with `--data .`, Git would otherwise ignore the user's whole project.
 */
export function hideDirectoryFromGit(directory: string): void {
  if (readdirSync(directory).length === 0) writeGitIgnore(directory, ["*"]);
}

/** Hides one file from Git, unless its directory has a `.gitignore` already. */
export function hideFileFromGit(directory: string, name: string): void {
  if (existsSync(`${directory}/.gitignore`)) return;
  writeGitIgnore(directory, ["/.gitignore", `/${name}`]);
}

function writeGitIgnore(directory: string, patterns: readonly string[]): void {
  const text = `# Written by dkv.\n${patterns.join("\n")}\n`;
  try {
    writeText(`${directory}/.gitignore`, text);
  } catch {
    // dkv doesn't need the file. If the disk is full or read-only, the next write reports that.
  }
}

/**
 * Keeps the data of local nodes out of the user's Git repository.
 *
 * @module
 */

import type { Config } from "../../base/config.ts";
import { makeDirectory, writeText } from "../../base/files.ts";

/** What dkv keeps next to the directories of the nodes, and the draft that a crash may leave. */
const OTHER_ENTRIES: readonly string[] = [
  "certs",
  "nodes.json",
  ".gitignore.new",
];

/**
 * Writes a `.gitignore` that covers the whole directory `data`, and creates the directory if
 * necessary. Without that file, `git add .` would commit the stored values and the private keys.
 *
 * Does nothing if the directory has any entry that isn't dkv's: Git would then ignore the user's
 * own files, too. An existing `.gitignore` is such an entry.
 */
export function hideFromGit(
  data: string,
  { nodes }: Pick<Config, "nodes">,
): void {
  const own = new Set([...OTHER_ENTRIES, ...nodes.map(({ id }) => id)]);
  try {
    makeDirectory(data);
    if ([...Deno.readDirSync(data)].some(({ name }) => !own.has(name))) return;
    writeText(`${data}/.gitignore`, "# The data of dkv's nodes.\n*\n");
  } catch {
    // Nodes don't need the file. If they can't write their own directories either, they say so.
  }
}

/**
 * The paths in a permission flag of Deno.
 *
 * @module
 */

import { relative } from "node:path";
import { DkvError } from "../../base/errors.ts";

/**
 * Joins paths for `--allow-read` or `--allow-write`. Deno 2.9.11 ends a path at every comma, also
 * at a doubled one. So a path with a comma is written relative to the working directory, which a
 * child process shares.
 *
 * @throws {DkvError} CONFIG_INVALID if the relative path has a comma, too
 */
export function permittedPaths(paths: readonly string[]): string {
  return paths.map((path) => {
    if (!path.includes(",")) return path;
    const short = relative(".", path) || ".";
    if (!short.includes(",")) return short;
    throw new DkvError(
      "CONFIG_INVALID",
      `Deno can't give a permission for ${path}, because of its comma. ` +
        "Run the command inside the folder that has the comma, or choose another name",
    );
  }).join(",");
}

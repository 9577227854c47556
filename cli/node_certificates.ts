/**
 * Finds the certificate of a node: in `certs/ID` beside its data directory.
 *
 * ```text
 *   data/node1/         the data of node1
 *   data/certs/node1/   its certificate
 * ```
 *
 * @module
 */

import { parentDirectory } from "../base/files.ts";

/** Null if the node has none, and so no TLS. */
export function certificatesBeside(dataDir: string, id: string): string | null {
  const folder = `${parentDirectory(dataDir)}/certs/${id}`;
  try {
    return Deno.statSync(folder).isDirectory ? folder : null;
  } catch (error) {
    // The launcher only grants access to certificates that exist.
    const isMissing = error instanceof Deno.errors.NotFound ||
      error instanceof Deno.errors.NotCapable;
    if (isMissing) return null;
    throw error;
  }
}

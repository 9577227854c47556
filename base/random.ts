/**
 * Random ids that must not collide, for clusters, data directories and temporary files.
 *
 * @module
 */

import { Buffer } from "node:buffer";

/**
 * Returns random bytes as hexadecimal digits, two for each byte. It uses `Buffer` instead of
 * `toHex`, because the command in the npm package must run on Node 20.
 */
export function randomHex(bytes: number): string {
  return crypto.getRandomValues(Buffer.alloc(bytes)).toString("hex");
}

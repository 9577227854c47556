/**
 * Random ids that must not collide, for clusters, data directories and temporary files.
 *
 * @module
 */

/** Returns random bytes as hexadecimal digits, two for each byte. */
export function randomHex(bytes: number): string {
  return crypto.getRandomValues(new Uint8Array(bytes)).toHex();
}

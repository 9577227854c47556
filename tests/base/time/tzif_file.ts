/**
 * Writes TZif files for tests, so that they don't depend on the tzdata of the machine.
 *
 * @module
 */

import { Buffer } from "node:buffer";

/**
 * A file whose zone begins at UTC. Each change is a Unix time in milliseconds, and the hours that
 * the zone is ahead of UTC from then on. `footer` is the rule for the time after the last change.
 */
export function tzifFile(
  footer: string,
  changes: readonly (readonly [atMs: number, hours: number])[],
): Uint8Array {
  const times = Buffer.alloc(8 * changes.length);
  const types = Buffer.alloc(6 * (changes.length + 1));
  for (const [index, [atMs, hours]] of changes.entries()) {
    times.writeBigInt64BE(BigInt(atMs / 1000), 8 * index);
    types.writeInt32BE(3600 * hours, 6 * (index + 1));
  }
  return Buffer.concat([
    header(0),
    Buffer.alloc(6 + 1),
    header(changes.length),
    times,
    Buffer.from(changes.map((_, index) => index + 1)),
    types,
    Buffer.from(`\0\n${footer}\n`),
  ]);
}

/** The header for `count` changes, one more type than that, and one empty abbreviation. */
function header(count: number): Buffer {
  const bytes = Buffer.alloc(44);
  bytes.write("TZif2");
  bytes.writeUInt32BE(count, 32);
  bytes.writeUInt32BE(count + 1, 36);
  bytes.writeUInt32BE(1, 40);
  return bytes;
}

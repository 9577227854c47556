/**
 * The order of keys and values: lexicographic, byte by byte. Unlike `bytes.ts`, this module also
 * runs in a browser.
 *
 * @module
 */

/** Returns a negative number if `a` comes first, 0 if both are equal, or else a positive number. */
export function compareBytes(a: Uint8Array, b: Uint8Array): number {
  const length = Math.min(a.length, b.length);
  let i = 0;
  // Long values often have a long common prefix. Skipping it four bytes at a time saves more than
  // the two views cost.
  if (length > 256) {
    const x = new DataView(a.buffer, a.byteOffset);
    const y = new DataView(b.buffer, b.byteOffset);
    while (i + 4 <= length && x.getInt32(i) === y.getInt32(i)) i += 4;
  }
  for (; i < length; i++) {
    if (a[i] !== b[i]) return a[i]! - b[i]!;
  }
  return a.length - b.length;
}

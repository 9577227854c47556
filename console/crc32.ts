/**
 * The checksum in the last line of an export, for the records that `scan_view.ts` downloads.
 * Browsers lack `node:zlib`, from which `dkv export` takes this function.
 *
 * @module
 */

/** The polynomial of CRC-32, with its bits reversed, as in RFC 1952. */
const POLYNOMIAL = 0xedb88320;

const encoder = new TextEncoder();

/** Continues a CRC-32 with the UTF-8 of a text. A checksum begins with 0. */
export function crc32(text: string, crc: number): number {
  let bits = ~crc;
  for (const byte of encoder.encode(text)) {
    bits ^= byte;
    for (let bit = 0; bit < 8; bit++) {
      bits = (bits >>> 1) ^ (POLYNOMIAL & -(bits & 1));
    }
  }
  return ~bits >>> 0;
}

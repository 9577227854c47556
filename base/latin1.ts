/**
 * Bytes as a string with one code unit per byte, so that the order of strings is that of the bytes. Unlike
 * `bytes.ts`, this module also runs in a browser.
 *
 * @module
 */

/** `String.fromCharCode` takes its arguments on the stack. */
const CHUNK_BYTES = 8192;

export function toLatin1(bytes: Uint8Array): string {
  let text = "";
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES) {
    text += String.fromCharCode(...bytes.subarray(at, at + CHUNK_BYTES));
  }
  return text;
}

export function fromLatin1(text: string): Uint8Array<ArrayBuffer> {
  const bytes = new Uint8Array(text.length);
  for (let at = 0; at < text.length; at++) bytes[at] = text.charCodeAt(at);
  return bytes;
}

/** The first key after all keys with a prefix; empty if there is none. */
export function prefixEnd(prefix: string): string {
  let last = prefix.length - 1;
  while (prefix[last] === "\xff") last--;
  if (last < 0) return "";
  return prefix.slice(0, last) +
    String.fromCharCode(prefix.charCodeAt(last) + 1);
}

/**
 * Reads the extensions of a certificate in DER (RFC 5280, 4.2) for which `node:crypto` is not
 * enough. It has no key identifiers, Deno 2.9.3 omits the extended key usage, and in its text of
 * the alternative names, a URI with a comma looks like several names.
 *
 * ```text
 *   certificate ─ body ─ extensions [3] ─ extension ─ subjectAltName: names ─ URI [6]
 * ```
 *
 * @module
 */

/** An element of the binary format, DER. */
interface Element {
  readonly tag: number;
  readonly value: Uint8Array;
}

const EXTENSIONS_TAG = 0xa3;
const INTEGER_TAG = 0x02;
const URI_TAG = 0x86;
const KEY_ID_TAG = 0x80;
/** Object identifiers, as hexadecimal DER. */
const OID = {
  subjectKeyId: "551d0e",
  subjectAltName: "551d11",
  basicConstraints: "551d13",
  authorityKeyId: "551d23",
  extendedKeyUsage: "551d25",
  serverAuth: "2b06010505070301",
  clientAuth: "2b06010505070302",
} as const;

/** The URIs among the alternative names. */
export function urisOf(certificate: Uint8Array): string[] {
  return inside(extensionOf(certificate, OID.subjectAltName))
    .filter(({ tag }) => tag === URI_TAG)
    .map(({ value }) => new TextDecoder().decode(value));
}

/** The identifier of the certificate's own key, in hexadecimal, if it has one. */
export function subjectKeyIdOf(certificate: Uint8Array): string | undefined {
  return extensionOf(certificate, OID.subjectKeyId)?.value.toHex();
}

/** The identifier of the key that signed the certificate, in hexadecimal, if it has one. */
export function authorityKeyIdOf(certificate: Uint8Array): string | undefined {
  return inside(extensionOf(certificate, OID.authorityKeyId))
    .find(({ tag }) => tag === KEY_ID_TAG)?.value.toHex();
}

/** A certificate without an extended key usage allows every usage. */
export function allowsUsage(
  certificate: Uint8Array,
  usage: "serverAuth" | "clientAuth",
): boolean {
  const usages = extensionOf(certificate, OID.extendedKeyUsage);
  return usages === undefined ||
    inside(usages).some(({ value }) => value.toHex() === OID[usage]);
}

/** False for a CA whose path length is 0: no other CA can be under it. */
export function allowsSubordinates(certificate: Uint8Array): boolean {
  return !inside(extensionOf(certificate, OID.basicConstraints))
    .some(({ tag, value }) => tag === INTEGER_TAG && value.toHex() === "00");
}

function extensionOf(
  certificate: Uint8Array,
  oid: string,
): Element | undefined {
  const body = inside(inside(elementsOf(certificate)[0])[0]);
  const extensions = body.find(({ tag }) => tag === EXTENSIONS_TAG);
  const fields = inside(inside(extensions)[0]).map(inside)
    .find(([id]) => id?.value.toHex() === oid);
  return inside(fields?.at(-1))[0];
}

function inside(element: Element | undefined): Element[] {
  return element === undefined ? [] : elementsOf(element.value);
}

function elementsOf(bytes: Uint8Array): Element[] {
  const elements: Element[] = [];
  let at = 0;
  while (at + 1 < bytes.length) {
    const tag = bytes[at]!;
    let length = bytes[at + 1]!;
    at += 2;
    if (length >= 0x80) {
      // In the long form, the low seven bits say how many of the following bytes hold the length.
      const end = at + length - 0x80;
      length = 0;
      for (const byte of bytes.subarray(at, end)) length = length * 256 + byte;
      at = end;
    }
    elements.push({ tag, value: bytes.subarray(at, at + length) });
    at += length;
  }
  return elements;
}

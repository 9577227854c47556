/**
 * Whom a certificate belongs to: a node, a user, or neither.
 *
 * @module
 */

/** The part of `PeerCertificate` of `node:tls` that names the owner. */
export interface CertificateNames {
  readonly subject?: { readonly CN?: string | string[] };
  /** The whole certificate, in DER. */
  readonly raw: Uint8Array;
}

export interface Subject {
  /** Null unless the certificate belongs to a node. */
  readonly nodeId: string | null;
  /** Null unless the certificate belongs to a user. */
  readonly user: string | null;
  /** Why the certificate doesn't count; null if it does, or if there is none. */
  readonly problem: string | null;
}

export const NOBODY: Subject = { nodeId: null, user: null, problem: null };

const NODE_URI = "dkv:node:";

export function nodeUri(nodeId: string): string {
  return `${NODE_URI}${nodeId}`;
}

/** The certificate must be verified. */
export function subjectOf(certificate: CertificateNames): Subject {
  const uri = urisOf(certificate.raw).find((one) => one.startsWith(NODE_URI));
  if (uri !== undefined) {
    return { ...NOBODY, nodeId: uri.slice(NODE_URI.length) };
  }
  const name = certificate.subject?.CN;
  return { ...NOBODY, user: typeof name === "string" ? name : null };
}

// ------------------------------------------------------------------ alternative names
// Reads the URIs among the alternative names of a certificate. The text that `node:tls` makes of these
// names is not enough: a URI with a comma looks like several names in it.
//
// ```text
//   certificate ─ body ─ extensions [3] ─ extension ─ subjectAltName: names ─ URI [6]
// ```

/** An element of the binary format, DER. */
interface Element {
  readonly tag: number;
  readonly value: Uint8Array;
}

const EXTENSIONS_TAG = 0xa3;
const URI_TAG = 0x86;
/** The object identifier 2.5.29.17. */
const SUBJECT_ALT_NAME = "551d11";

/** `certificate` in DER. */
function urisOf(certificate: Uint8Array): string[] {
  const body = inside(inside(elementsOf(certificate)[0])[0]);
  const extensions = body.find(({ tag }) => tag === EXTENSIONS_TAG);
  for (const extension of inside(inside(extensions)[0])) {
    const fields = inside(extension);
    if (fields[0]?.value.toHex() !== SUBJECT_ALT_NAME) continue;
    return inside(inside(fields.at(-1))[0])
      .filter(({ tag }) => tag === URI_TAG)
      .map(({ value }) => new TextDecoder().decode(value));
  }
  return [];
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
      // The length of the length.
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

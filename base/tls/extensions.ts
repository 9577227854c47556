/**
 * Reads the extensions of a certificate in DER (RFC 5280, 4.2) for which `node:crypto` is not
 * enough. It has no key identifiers, Deno 2.9.3 omits the extended key usage, and in its text of
 * the alternative names, a URI with a comma looks like several names.
 *
 * All functions throw `DkvError` CONFIG_INVALID if the certificate can't be parsed.
 *
 * @module
 */

// `@peculiar/x509` needs it.
import "reflect-metadata";
import * as x509 from "@peculiar/x509";
import { DkvError } from "../errors.ts";

/** The URIs among the alternative names. */
export function urisOf(certificate: Uint8Array): string[] {
  const found = extensionOf(certificate, x509.SubjectAlternativeNameExtension);
  return (found?.names.items ?? []).filter(({ type }) => type === "url")
    .map(({ value }) => value);
}

/** The identifier of the certificate's own key, in hexadecimal, if it has one. */
export function subjectKeyIdOf(certificate: Uint8Array): string | undefined {
  return extensionOf(certificate, x509.SubjectKeyIdentifierExtension)?.keyId;
}

/** The identifier of the key that signed the certificate, in hexadecimal, if it has one. */
export function authorityKeyIdOf(certificate: Uint8Array): string | undefined {
  return extensionOf(certificate, x509.AuthorityKeyIdentifierExtension)?.keyId;
}

/** A certificate without an extended key usage allows every usage. */
export function allowsUsage(
  certificate: Uint8Array,
  usage: "serverAuth" | "clientAuth",
): boolean {
  const found = extensionOf(certificate, x509.ExtendedKeyUsageExtension);
  return found?.usages.includes(x509.ExtendedKeyUsage[usage]) ?? true;
}

/** False for a CA whose path length is 0: no other CA can be under it. */
export function allowsSubordinates(certificate: Uint8Array): boolean {
  const found = extensionOf(certificate, x509.BasicConstraintsExtension);
  return found?.pathLength !== 0;
}

function extensionOf<Found extends x509.Extension>(
  certificate: Uint8Array,
  type: new (raw: BufferSource) => Found,
): Found | null {
  try {
    return new x509.X509Certificate(new Uint8Array(certificate)).getExtension(
      type,
    );
  } catch (cause) {
    const text = `The extensions of a certificate can't be read: ${cause}`;
    throw new DkvError("CONFIG_INVALID", text, { cause });
  }
}

/**
 * Reads the extensions of a certificate in DER (RFC 5280, 4.2) for which `node:crypto` is not
 * enough. It has no key identifiers, Deno 2.9.3 omits the extended key usage, and in its text of
 * the alternative names, a URI with a comma looks like several names.
 *
 * All functions throw `DkvError` CONFIG_INVALID if the certificate can't be parsed.
 *
 * @module
 */

// Deferred, because they take a tenth of a second to load, and only TLS needs them.
import defer * as polyfill from "reflect-metadata";
import defer * as x509 from "@peculiar/x509";
import { lruMap } from "../collections/lru.ts";
import { DkvError } from "../errors.ts";

/** Parsing takes 2 ms, which a thousand connections with one certificate would each repeat. */
const parsed = lruMap<string, x509.Extension[]>(256);

/** The URIs among the alternative names. */
export function urisOf(certificate: Uint8Array): string[] {
  const found = extensionOf(certificate, "SubjectAlternativeNameExtension");
  return (found?.names.items ?? []).filter(({ type }) => type === "url")
    .map(({ value }) => value);
}

/** The identifier of the certificate's own key, in hexadecimal, if it has one. */
export function subjectKeyIdOf(certificate: Uint8Array): string | undefined {
  return extensionOf(certificate, "SubjectKeyIdentifierExtension")?.keyId;
}

/** The identifier of the key that signed the certificate, in hexadecimal, if it has one. */
export function authorityKeyIdOf(certificate: Uint8Array): string | undefined {
  return extensionOf(certificate, "AuthorityKeyIdentifierExtension")?.keyId;
}

/** A certificate without an extended key usage allows every usage. */
export function allowsUsage(
  certificate: Uint8Array,
  usage: "serverAuth" | "clientAuth",
): boolean {
  const found = extensionOf(certificate, "ExtendedKeyUsageExtension");
  return found?.usages.includes(x509.ExtendedKeyUsage[usage]) ?? true;
}

/** False for a CA whose path length is 0: no other CA can be under it. */
export function allowsSubordinates(certificate: Uint8Array): boolean {
  const found = extensionOf(certificate, "BasicConstraintsExtension");
  return found?.pathLength !== 0;
}

function extensionOf<Name extends keyof typeof x509 & `${string}Extension`>(
  certificate: Uint8Array,
  name: Name,
): InstanceType<typeof x509[Name]> | undefined {
  const key = certificate.toBase64();
  const extensions = parsed.get(key) ?? parse(certificate);
  parsed.set(key, extensions);
  const found = extensions.find((extension) => extension instanceof x509[name]);
  return found as InstanceType<typeof x509[Name]> | undefined;
}

function parse(certificate: Uint8Array): x509.Extension[] {
  // Any use evaluates a deferred module, and `x509` refuses to load without the polyfill.
  Object.keys(polyfill);
  try {
    return new x509.X509Certificate(new Uint8Array(certificate)).extensions;
  } catch (cause) {
    const text = `The extensions of a certificate can't be read: ${cause}`;
    throw new DkvError("CONFIG_INVALID", text, { cause });
  }
}

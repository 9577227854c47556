/**
 * Follows a node's own certificate through its intermediate CAs to a trusted CA, to find mistakes
 * in the files before clients do.
 *
 * Issuers are matched by name and key identifier. The signatures are left to the TLS handshake:
 * Deno 2.9.11's `X509Certificate.verify` rejects valid ones with RSA-PSS
 * (`scripts/workarounds/deno-x509-verify.sh`). So this module must never decide whether to trust a
 * certificate.
 *
 * @module
 */

import type { X509Certificate } from "node:crypto";
import { certificatesIn, type PemFile, unusable } from "./pem.ts";
import { authorityKeyIdOf, subjectKeyIdOf } from "./extensions.ts";

export interface CertificateChain {
  /**
   * What the node sends in a TLS handshake: its certificate and all known intermediate CAs, in
   * order. A client that trusts only the root needs all of them.
   */
  readonly presented: readonly X509Certificate[];
  /** The certificate that expires first, among all up to the highest trusted CA. */
  readonly firstToExpire: X509Certificate;
}

/**
 * The chain of the first certificate in `cert`. Intermediate CAs may be in either file, in any
 * order.
 *
 * @throws {DkvError} CONFIG_INVALID if it reaches no CA in `ca`, or if a part of it is not valid
 *   now.
 */
export function chainOf(cert: PemFile, ca: PemFile): CertificateChain {
  const [own, ...others] = certificatesIn(cert);
  const trusted = certificatesIn(ca);
  const path = pathFrom(own!, [...trusted, ...others]);
  const end = path.findLastIndex((link) => trusted.includes(link));
  if (end < 0) {
    throw unusable(
      cert,
      `its chain is incomplete: the issuer ${
        nameOf(path.at(-1)!.issuer)
      } is not in ${ca.path}. ` +
        "Append all intermediate CAs to the certificate, and check that the CA file is the right one",
    );
  }
  const needed = path.slice(0, end + 1);
  const invalid = needed.find((link) => !isValidNow(link));
  if (invalid !== undefined) {
    const { subject, validFrom, validTo } = invalid;
    const period = `from ${validFrom} to ${validTo}`;
    const clock = `the clock of this machine shows ${
      new Date(Date.now()).toUTCString()
    }`;
    throw unusable(
      cert,
      `${nameOf(subject)} is valid only ${period}, and ${clock}`,
    );
  }
  // The file may also have CAs that aren't on the path, such as cross-signed CAs. They are sent
  // too, for clients that trust another root.
  const intermediates = [...path.slice(1), ...others]
    .filter((issuer) => isValidNow(issuer) && !isIssuedBy(issuer, issuer));
  const byText = new Map(
    intermediates.map((issuer) => [String(issuer), issuer]),
  );
  return {
    presented: [own!, ...byText.values()],
    firstToExpire: needed.sort(byExpiry)[0]!,
  };
}

/** A subject or an issuer in one line: `"O=Example, CN=Root"`. */
export function nameOf(name = ""): string {
  return `"${name.replaceAll("\n", ", ")}"`;
}

/** The certificate and its issuers, as far as they are known. Earlier candidates are preferred. */
function pathFrom(
  certificate: X509Certificate,
  candidates: readonly X509Certificate[],
): X509Certificate[] {
  const issuers = candidates.filter((candidate) =>
    isIssuedBy(certificate, candidate)
  );
  // A renewed CA can have the same name and key as an expired CA, so prefer an issuer that is
  // valid.
  const issuer = issuers.find(isValidNow) ?? issuers[0];
  if (issuer === undefined) return [certificate];
  const rest = candidates.filter((candidate) => !issuers.includes(candidate));
  return [certificate, ...pathFrom(issuer, rest)];
}

function isIssuedBy(
  certificate: X509Certificate,
  issuer: X509Certificate,
): boolean {
  const wanted = authorityKeyIdOf(certificate.raw);
  const actual = subjectKeyIdOf(issuer.raw);
  return certificate.issuer === issuer.subject &&
    (wanted === undefined || actual === undefined || wanted === actual);
}

function isValidNow({ validFrom, validTo }: X509Certificate): boolean {
  const nowMs = Date.now();
  return Date.parse(validFrom) <= nowMs && nowMs <= Date.parse(validTo);
}

function byExpiry(a: X509Certificate, b: X509Certificate): number {
  return Date.parse(a.validTo) - Date.parse(b.validTo);
}

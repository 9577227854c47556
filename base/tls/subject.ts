/**
 * Whom a certificate belongs to: a node, a user, or neither. A node's certificate has the URI
 * `dkv:node:ID` among its alternative names. In any other certificate, the common name is the name
 * of a user.
 *
 * @module
 */

import { urisOf } from "./extensions.ts";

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

/** A call that dkv's server has accepted. */
export interface CertifiedCall {
  /** The node whose certificate the caller has shown; null without such a certificate. */
  readonly certifiedId: string | null;
}

export const NOBODY: Subject = { nodeId: null, user: null, problem: null };

const NODE_URI = "dkv:node:";

export function nodeUri(nodeId: string): string {
  return `${NODE_URI}${nodeId}`;
}

/**
 * Reads the owner from a certificate. This function trusts the certificate, so the caller must have
 * verified it.
 */
export function subjectOf(certificate: CertificateNames): Subject {
  let uri: string | undefined;
  try {
    uri = urisOf(certificate.raw).find((uri) => uri.startsWith(NODE_URI));
  } catch {
    return { ...NOBODY, problem: "has extensions that can't be read" };
  }
  if (uri !== undefined) {
    return { ...NOBODY, nodeId: uri.slice(NODE_URI.length) };
  }
  const name = certificate.subject?.CN;
  return { ...NOBODY, user: typeof name === "string" ? name : null };
}

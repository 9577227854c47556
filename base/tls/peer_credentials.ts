/**
 * How a node connects to other nodes. It shows its own certificate, and checks that the other
 * side's certificate has the id of the intended node. The address isn't checked, so nodes can move
 * without new certificates.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import * as grpc from "@grpc/grpc-js";
import type { NodeCertificate, TlsFiles } from "./node_certificate.ts";
import { type CertificateNames, subjectOf } from "./subject.ts";

/** A part of the options of `node:tls`. */
export interface PeerTlsOptions extends TlsFiles {
  readonly checkServerIdentity: (
    host: string,
    certificate: CertificateNames,
  ) => Error | undefined;
}

/**
 * An option for connections with these credentials. Without it, grpc-js passes the host as the
 * server name, and Deno refuses an IP address.
 */
export const SERVER_NAME = { "grpc.ssl_target_name_override": "dkv" };

export class PeerCredentials {
  readonly #certificate: NodeCertificate | null;

  /** With null, connections are not encrypted. */
  constructor(certificate: NodeCertificate | null) {
    this.#certificate = certificate;
  }

  /** True if connections are encrypted. */
  get isSecure(): boolean {
    return this.#certificate !== null;
  }

  /** For one connection to a node, or to any node of the cluster if `nodeId` is null. */
  to(nodeId: string | null): grpc.ChannelCredentials {
    const options = this.tlsOptions(nodeId);
    if (options === null) return grpc.credentials.createInsecure();
    const { ca, cert, key, checkServerIdentity } = options;
    const [caBytes, keyBytes, certBytes] = [ca, key, cert].map((text) =>
      Buffer.from(text)
    );
    return grpc.credentials.createSsl(caBytes, keyBytes, certBytes, {
      checkServerIdentity,
    });
  }

  /** Null without encryption. */
  tlsOptions(nodeId: string | null): PeerTlsOptions | null {
    if (this.#certificate === null) return null;
    const checkServerIdentity = (_host: string, names: CertificateNames) => {
      const actual = subjectOf(names).nodeId;
      if (actual !== null && (nodeId === null || actual === nodeId)) return;
      return new Error(
        actual === null
          ? "its certificate is not a node's certificate"
          : `its certificate belongs to ${actual}, not to ${nodeId}`,
      );
    };
    return { ...this.#certificate.files, checkServerIdentity };
  }
}

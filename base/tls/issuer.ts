/**
 * Creates certificates: a certificate authority (CA), and certificates that it signs for nodes and
 * for users.
 *
 * A certificate belongs to either a node or a user. The name of a node is in a URI of its own, so
 * that no user can act as a node, whatever its name:
 *
 * ```text
 *   node    subject CN=node1   URI dkv:node:node1, and the hosts at which clients reach it
 *   user    subject CN=ann     as in etcd
 * ```
 *
 * @module
 */

// `@peculiar/x509` needs it.
import "reflect-metadata";
import * as x509 from "@peculiar/x509";
import { createPrivateKey } from "node:crypto";
import { isIpAddress } from "../network/address.ts";
import { subjectKeyIdOf } from "./extensions.ts";
import { nodeUri } from "./subject.ts";

const DAY_MS = 24 * 3_600_000;
const CA_DAYS = 3650;
const CERTIFICATE_DAYS = 365;
/**
 * A certificate is valid from this long before its creation, because the clocks of other machines
 * may be behind.
 */
const BACKDATED_MS = 3_600_000;
const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };

const { KeyUsageFlags: Usage } = x509;

/** A certificate and its private key, as PEM texts. */
export interface KeyPair {
  readonly certificate: string;
  readonly key: string;
}

/** Whom a certificate belongs to. */
export type CertificateOwner =
  | {
    readonly type: "node";
    readonly id: string;
    /** The names and IP addresses at which clients reach it. */
    readonly hosts: readonly string[];
  }
  | { readonly type: "user"; readonly name: string };

export async function createAuthority(cluster: string): Promise<KeyPair> {
  const keys = await generateKeys();
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    name: [{ CN: [`dkv ${cluster}`] }],
    ...validFor(CA_DAYS),
    signingAlgorithm: ALGORITHM,
    keys,
    extensions: [
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(Usage.keyCertSign | Usage.cRLSign, true),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  return await toPem(certificate, keys);
}

export async function createCertificate(
  owner: CertificateOwner,
  authority: KeyPair,
  days: number = CERTIFICATE_DAYS,
): Promise<KeyPair> {
  const keys = await generateKeys();
  const issuer = new x509.X509Certificate(authority.certificate);
  const signingAlgorithm = signingAlgorithmOf(issuer);
  // Copy the identifier of the CA's key from its certificate. Computing it could give another
  // value, because CAs derive it from their key in different ways.
  const keyId = subjectKeyIdOf(new Uint8Array(issuer.rawData));
  const name = owner.type === "node" ? owner.id : owner.name;
  const certificate = await x509.X509CertificateGenerator.create({
    // Without `utf8String`, @peculiar/x509 3.2.0 would decode quotes and escapes in the name.
    subject: new x509.Name([{ CN: [{ utf8String: name }] }]),
    issuer: issuer.subjectName,
    ...validFor(days),
    signingAlgorithm,
    signingKey: await readKey(authority.key, signingAlgorithm),
    publicKey: keys.publicKey,
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(Usage.digitalSignature, true),
      ...extensionsOf(owner),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
      ...keyId ? [new x509.AuthorityKeyIdentifierExtension(keyId)] : [],
    ],
  });
  return await toPem(certificate, keys);
}

function extensionsOf(owner: CertificateOwner): x509.Extension[] {
  const { clientAuth, serverAuth } = x509.ExtendedKeyUsage;
  if (owner.type === "user") {
    return [new x509.ExtendedKeyUsageExtension([clientAuth])];
  }
  return [
    new x509.ExtendedKeyUsageExtension([serverAuth, clientAuth]),
    new x509.SubjectAlternativeNameExtension([
      { type: "url", value: nodeUri(owner.id) },
      ...owner.hosts.map((
        value,
      ) => ({ type: isIpAddress(value) ? "ip" : "dns", value } as const)),
    ]),
  ];
}

function generateKeys(): Promise<CryptoKeyPair> {
  return crypto.subtle.generateKey(ALGORITHM, true, ["sign", "verify"]);
}

function validFor(days: number): { notBefore: Date; notAfter: Date } {
  const nowMs = Date.now();
  return {
    notBefore: new Date(nowMs - BACKDATED_MS),
    notAfter: new Date(nowMs + days * DAY_MS),
  };
}

async function toPem(
  certificate: x509.X509Certificate,
  { privateKey }: CryptoKeyPair,
): Promise<KeyPair> {
  const key = await crypto.subtle.exportKey("pkcs8", privateKey);
  return {
    certificate: `${certificate.toString("pem")}\n`,
    key: `${x509.PemConverter.encode(key, "PRIVATE KEY")}\n`,
  };
}

/**
 * The algorithm with which a CA signs, which depends on its key. The CA may come from kubeadm,
 * which uses an RSA key by default, or a key on the curve P-256 or P-384.
 */
function signingAlgorithmOf({ publicKey }: x509.X509Certificate) {
  const { name, namedCurve } = publicKey.algorithm as EcKeyAlgorithm;
  const hash = namedCurve === "P-384" ? "SHA-384" : "SHA-256";
  return { name, namedCurve, hash };
}

function readKey(pem: string, algorithm: Algorithm): Promise<CryptoKey> {
  const der = createPrivateKey(pem).export({ type: "pkcs8", format: "der" });
  const key = new Uint8Array(der);
  return crypto.subtle.importKey("pkcs8", key, algorithm, false, ["sign"]);
}

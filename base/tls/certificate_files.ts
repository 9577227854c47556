/**
 * Reads certificates and private keys from PEM files, and names the file that can't be used.
 * `node:tls` accepts damaged files. Connections then fail with errors that don't point to the file.
 *
 * @module
 */

import { dirname } from "node:path";
import { createPrivateKey, X509Certificate } from "node:crypto";
import { DkvError } from "../errors.ts";

/** A file that has been read. */
export interface PemFile {
  readonly path: string;
  readonly text: string;
}

const CERTIFICATE_START = "-----BEGIN CERTIFICATE-----";
const KEY_REGEXP = /-----BEGIN ([A-Z ]*PRIVATE KEY)-----.*?-----END \1-----/s;

/** The paths of three PEM files. Two of them may be the same file. */
export interface CertificatePaths {
  /** The trusted CAs. */
  readonly ca: string;
  /** The certificate, followed by its intermediate CAs. */
  readonly cert: string;
  readonly key: string;
}

/**
 * The name of an optional file in the folder of the trusted CAs. It lists common names, one per
 * line. A client whose certificate has one of these names is the user root.
 */
export const ROOT_NAMES_FILE = "root-names";

/** The path of {@linkcode ROOT_NAMES_FILE}, given the path of the file with the trusted CAs. */
export function rootNamesPath(ca: string): string {
  return `${dirname(ca)}/${ROOT_NAMES_FILE}`;
}

/** The files in a folder of `dkv certs`, or in a mounted TLS Secret of Kubernetes. */
export function pathsIn(
  folder: string,
  kind: "node" | "client",
): CertificatePaths {
  const has = (name: string) => readIfExists(`${folder}/${name}.crt`) !== null;
  const stem = `${folder}/${!has(kind) && has("tls") ? "tls" : kind}`;
  return { ca: `${folder}/ca.crt`, cert: `${stem}.crt`, key: `${stem}.key` };
}

/** Null if the file doesn't exist, or if the program has no permission from Deno to read it. */
export function readIfExists(path: string): PemFile | null {
  try {
    return { path, text: Deno.readTextFileSync(path) };
  } catch (error) {
    const isMissing = error instanceof Deno.errors.NotFound ||
      error instanceof Deno.errors.NotCapable;
    if (isMissing) return null;
    throw error;
  }
}

/**
 * Extracts the private key from a PEM file. The file may also have certificates, and Deno 2.9.3
 * fails to find a key that comes after them.
 */
export function privateKeyIn({ text }: PemFile): string {
  return `${text.match(KEY_REGEXP)?.[0] ?? ""}\n`;
}

/**
 * Returns all certificates in a file, at least one.
 *
 * @throws {DkvError} CONFIG_INVALID
 */
export function certificatesIn(file: PemFile): X509Certificate[] {
  return parsed(file, () => {
    const [, ...bodies] = file.text.split(CERTIFICATE_START);
    if (bodies.length === 0) throw new Error("No certificate");
    return bodies.map((body) => new X509Certificate(CERTIFICATE_START + body));
  });
}

/**
 * Returns the first certificate in `file`, after checking that the private key in `key` belongs to
 * it.
 *
 * @throws {DkvError} CONFIG_INVALID
 */
export function certificateWithKey(
  file: PemFile,
  key: PemFile,
): X509Certificate {
  const certificate = certificatesIn(file)[0]!;
  if (/^-----BEGIN ENCRYPTED|^Proc-Type: 4,ENCRYPTED/m.test(key.text)) {
    throw unusable(key, "it has a password. Remove it with: openssl pkey");
  }
  const privateKey = parsed(key, () => createPrivateKey(privateKeyIn(key)));
  if (!certificate.checkPrivateKey(privateKey)) {
    throw unusable(key, `it doesn't belong to ${file.path}`);
  }
  return certificate;
}

function parsed<T>(file: PemFile, parse: () => T): T {
  try {
    return parse();
  } catch (error) {
    throw unusable(file, "it is empty or damaged. Copy it again", error);
  }
}

/** The error for a file. `reason` starts in lower case. */
export function unusable(
  file: PemFile,
  reason: string,
  cause?: unknown,
): DkvError {
  const text = `Cannot use ${file.path}: ${reason}`;
  return new DkvError("CONFIG_INVALID", text, { cause });
}

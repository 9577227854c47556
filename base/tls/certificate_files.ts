/**
 * Finds and reads the files with certificates and private keys.
 *
 * @module
 */

import { dirname } from "node:path";
import type { PemFile } from "./pem.ts";
import { readText } from "../files/files.ts";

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
    return { path, text: readText(path) };
  } catch (error) {
    const isMissing = error instanceof Deno.errors.NotFound ||
      error instanceof Deno.errors.NotCapable;
    if (isMissing) return null;
    throw error;
  }
}

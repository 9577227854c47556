/**
 * A company's PKI, made with OpenSSL: the CA `Root`, the intermediate CA `Issuer`, and their
 * certificates.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import type { KeyPair } from "../../../base/tls/issuer.ts";
import { run } from "../../harness/programs.ts";

/** The extensions of a CA, a node and a user. */
export const EXTENSIONS = {
  ca: "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign",
  node: (id: string) =>
    "extendedKeyUsage=serverAuth,clientAuth\n" +
    `subjectAltName=URI:dkv:node:${id},DNS:localhost,IP:127.0.0.1`,
  user: "extendedKeyUsage=clientAuth",
};

export interface SignOptions {
  /** The name of a CA. Default: Issuer. */
  readonly by?: string;
  readonly extensions: string;
  readonly days?: number;
  /**
   * Default: a key on the curve P-384, whose signatures with SHA-256 Deno can verify only in TLS.
   */
  readonly rsaBits?: number;
}

/** `root` and `issuer` are the certificates of the CAs. */
export async function createCompanyPki(cwd: string) {
  Deno.mkdirSync(cwd);
  const openssl = async (line: string) => {
    const { code, stderr } = await run("openssl", line.split(" "), { cwd });
    assertEquals(code, 0, stderr);
  };
  const sign = async (name: string, options: SignOptions): Promise<KeyPair> => {
    const { by = "Issuer", extensions, days = 90, rsaBits } = options;
    const key = rsaBits
      ? `rsa:${rsaBits}`
      : "ec -pkeyopt ec_paramgen_curve:P-384";
    await openssl(
      `req -newkey ${key} -nodes -keyout ${name}.key -out request -subj /O=Example/CN=${name}`,
    );
    Deno.writeTextFileSync(`${cwd}/extensions`, extensions);
    const signer = by === name
      ? "-signkey"
      : `-CA ${by}.crt -CAcreateserial -CAkey`;
    await openssl(
      `x509 -req -in request -out ${name}.crt -days ${days} -extfile extensions ${signer} ${by}.key`,
    );
    const read = (type: string) =>
      Deno.readTextFileSync(`${cwd}/${name}.${type}`);
    return { certificate: read("crt"), key: read("key") };
  };
  const ca = { by: "Root", extensions: EXTENSIONS.ca, days: 3650 };
  const root = (await sign("Root", ca)).certificate;
  return { root, issuer: (await sign("Issuer", ca)).certificate, sign };
}

/**
 * The certificate with which a node serves clients and connects to other nodes.
 * New files are used within seconds, without a restart.
 *
 * @module
 */

import type { X509Certificate } from "node:crypto";
import {
  checkServerIdentity,
  createSecureContext,
  type PeerCertificate,
} from "node:tls";
import { counted, withoutSecrets } from "../encoding/text.ts";
import { DkvError } from "../errors.ts";
import {
  type CertificatePaths,
  pathsIn,
  readIfExists,
  rootNamesPath,
} from "./certificate_files.ts";
import {
  certificatesIn,
  certificateWithKey,
  type PemFile,
  privateKeyIn,
  unusable,
} from "./pem.ts";
import { type CertificateChain, chainOf, nameOf } from "./chain.ts";
import { allowsSubordinates, allowsUsage } from "./extensions.ts";
import { type CertificateNames, type Subject, subjectOf } from "./subject.ts";
import { readText } from "../files/files.ts";

/** The options of `node:tls`, as PEM texts. */
export interface TlsFiles {
  /** The trusted CAs: usually one, but several while an old CA is being replaced. */
  readonly ca: string;
  readonly cert: string;
  readonly key: string;
}

/** The files as they are on the disk. */
interface Contents extends Record<keyof TlsFiles, PemFile> {
  /**
   * The common names of the client certificates that count as the user root. An optional file
   * `root-names` beside the trusted CAs lists them, one per line.
   */
  readonly rootNames: readonly string[];
}

/** Files that have passed all checks. */
interface Checked {
  readonly contents: Contents;
  readonly certificate: X509Certificate;
  readonly chain: CertificateChain;
  readonly trusted: readonly X509Certificate[];
  readonly files: TlsFiles;
}

const DAY_SECONDS = 24 * 3600;
const WARNING_DAYS = 30;
const RENEW = "Renew it with: dkv certs renew";
/**
 * The permission bits that a private key must not have: any access for others, and writing for the
 * group. The group may read, because Kubernetes and systemd deliver keys with the mode 0440.
 */
const FORBIDDEN_KEY_MODE = 0o027;

export class NodeCertificate {
  readonly #source: string | CertificatePaths;
  readonly #nodeId: string;
  #current: Checked;
  /** Why the newest files can't be used; empty if they are in use. */
  #refusal = "";

  /**
   * @param source The files, or a folder for {@linkcode pathsIn}.
   * @throws {DkvError} CONFIG_INVALID
   */
  constructor(source: string | CertificatePaths, nodeId: string) {
    this.#source = source;
    this.#nodeId = nodeId;
    this.#current = check(read(source), nodeId);
  }

  get files(): TlsFiles {
    return this.#current.files;
  }

  /** True if the node keeps its old certificate, because it can't use the newest files. */
  get hasUnusableFiles(): boolean {
    return this.#refusal !== "";
  }

  /** Seconds until the certificate or one of its CAs expires; negative afterwards. */
  get remainingSeconds(): number {
    const { validTo } = this.#current.chain.firstToExpire;
    return (Date.parse(validTo) - Date.now()) / 1000;
  }

  /**
   * A warning if the node trusts a CA other than its own issuer that may have further CAs under it,
   * such as a company's root. Any of these CAs could issue a certificate for the user root. Empty
   * if there is no such CA.
   */
  get trustWarning(): string {
    const { certificate, trusted, contents } = this.#current;
    const other = trusted.find(({ subject, raw }) =>
      subject !== certificate.issuer && allowsSubordinates(raw)
    );
    if (other === undefined) return "";
    return `Every CA under ${
      nameOf(other.subject)
    } can issue a certificate for the user root. ` +
      `To prevent that, put only a CA that is reserved for this cluster into ${contents.ca.path}`;
  }

  /** The owner of a client's certificate. The TLS handshake must have verified the certificate. */
  ownerOf(certificate: CertificateNames): Subject {
    const subject = subjectOf(certificate);
    const isRoot = subject.user !== null &&
      this.#current.contents.rootNames.includes(subject.user);
    return isRoot ? { ...subject, user: "root" } : subject;
  }

  /**
   * A warning for the operator if the certificate expires soon, or if the files have been replaced
   * by invalid files, with which the node couldn't start again. Otherwise empty.
   */
  get warning(): string {
    if (this.#refusal !== "") return this.#refusal;
    const days = Math.floor(this.remainingSeconds / DAY_SECONDS);
    if (days >= WARNING_DAYS) return "";
    const when = days < 0
      ? "has expired, or its clock is wrong"
      : days === 0
      ? "expires within a day"
      : `expires in ${counted(days, "day")}`;
    const { certificate, chain: { firstToExpire } } = this.#current;
    return firstToExpire.raw.equals(certificate.raw)
      ? `The certificate of ${this.#nodeId} ${when}. ${RENEW}`
      : `${nameOf(firstToExpire.subject)}, a CA of ${this.#nodeId}, ${when}`;
  }

  /**
   * Reads the files again. Returns true if they have changed. If the new ones are invalid, perhaps
   * because they are still being copied, the old ones stay in use, and `warning` says why.
   *
   * @param hosts Clients connect to these hosts, so a new certificate must not lose any of them.
   */
  refresh(hosts: Iterable<string> = []): boolean {
    try {
      const old = this.#current;
      const contents = read(this.#source);
      this.#refusal = "";
      if (JSON.stringify(contents) === JSON.stringify(old.contents)) {
        return false;
      }
      const next = check(contents, this.#nodeId);
      for (const host of hosts) {
        if (!isValidFor(old, host) || isValidFor(next, host)) continue;
        throw unusable(
          contents.cert,
          `it is no longer valid for ${host}. If you intend that, restart the node`,
        );
      }
      this.#current = next;
      return true;
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      this.#refusal = error.message;
      return false;
    }
  }
}

function isValidFor({ certificate }: Checked, host: string): boolean {
  const names = { subject: {}, subjectaltname: certificate.subjectAltName };
  return checkServerIdentity(host, names as PeerCertificate) === undefined;
}

function read(source: string | CertificatePaths): Contents {
  try {
    const { ca, cert, key } = typeof source === "string"
      ? pathsIn(source, "node")
      : source;
    if (((Deno.statSync(key).mode ?? 0) & FORBIDDEN_KEY_MODE) !== 0) {
      throw new DkvError(
        "CONFIG_INVALID",
        `Other users can read or change the private key ${key}: run chmod 600 ${key}, ` +
          "or in Kubernetes, give its volume the defaultMode 0440",
      );
    }
    const file = (path: string) => ({
      path,
      text: readText(path),
    });
    const names = readIfExists(rootNamesPath(ca));
    const rootNames = names?.text.match(/\S(.*\S)?/g) ?? [];
    return { ca: file(ca), cert: file(cert), key: file(key), rootNames };
  } catch (error) {
    if (error instanceof DkvError) throw error;
    const text = `Cannot read the certificate of the node: ${error}`;
    throw new DkvError("CONFIG_INVALID", withoutSecrets(text));
  }
}

/** Refuses files with which the node would look healthy while every new connection fails. */
function check(contents: Contents, nodeId: string): Checked {
  const { ca, cert, key } = contents;
  const trusted = certificatesIn(ca);
  const certificate = certificateWithKey(cert, key);
  const problem = problemOf(certificate, nodeId);
  if (problem !== null) throw unusable(cert, problem);
  const chain = chainOf(cert, ca);
  const files = {
    ca: trusted.join(""),
    cert: chain.presented.join(""),
    key: privateKeyIn(key),
  };
  // TLS has rules of its own, such as a minimum size of keys. Without this check, the node would
  // take the files, and then fail when it opens its next connection.
  try {
    createSecureContext(files);
  } catch (error) {
    throw unusable(cert, `TLS refuses it: ${(error as Error).message}`, error);
  }
  return { contents, certificate, chain, trusted, files };
}

function problemOf(
  { raw, issuer, validTo }: X509Certificate,
  nodeId: string,
): string | null {
  const owner = subjectOf({ raw }).nodeId;
  if (owner === null) {
    const advice = issuer === "CN=etcd-ca"
      ? ". Create one from kubeadm's CA with: dkv certs init --kubeadm /etc/kubernetes/pki"
      : "";
    return `it is not a node's certificate: it has no URI dkv:node:${nodeId}${advice}`;
  }
  if (owner !== nodeId) return `it belongs to ${owner}, and this is ${nodeId}`;
  if (Date.parse(validTo) < Date.now()) {
    return `it expired on ${validTo}, or the clock is wrong. ${RENEW}`;
  }
  if (allowsUsage(raw, "serverAuth") && allowsUsage(raw, "clientAuth")) {
    return null;
  }
  return "its extended key usage must include serverAuth and clientAuth, because nodes connect to each other";
}

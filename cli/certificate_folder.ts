/**
 * The folder in which `dkv certs` keeps the certificates of nodes and users.
 *
 * ```text
 *   data/certs/ca/      ca.crt  ca.key       keep the key somewhere safe: it can sign anyone
 *   data/certs/node1/   ca.crt  node.crt    node.key
 *   data/certs/admin/   ca.crt  client.crt  client.key
 * ```
 *
 * A change of the certificate authority (CA) has three steps, so that nodes can stay connected:
 * `renew --ca` adds a new CA, `renew` signs all certificates with it, and `drop-old-ca` removes the
 * old CA. After each step, the operator copies the folders to the nodes and clients.
 *
 * @module
 */

import { dirname } from "node:path";
import { createPrivateKey, X509Certificate } from "node:crypto";
import { existsSync, rmSync, statSync } from "node:fs";
import type { Config } from "../base/config.ts";
import { makeDirectory, writeTexts } from "../base/files/files.ts";
import { hideDirectoryFromGit } from "../base/files/git_ignore.ts";
import { isIpAddress } from "../base/network/address.ts";
import {
  readIfExists,
  ROOT_NAMES_FILE,
} from "../base/tls/certificate_files.ts";
import { certificatesIn, certificateWithKey } from "../base/tls/pem.ts";
import {
  type CertificateOwner,
  createAuthority,
  createCertificate,
  type KeyPair,
} from "../base/tls/issuer.ts";
import { subjectOf } from "../base/tls/subject.ts";
import { CommandError, UsageError } from "./exit.ts";
import {
  DEFAULT_CERTIFICATES,
  IDENTITY_FLAGS,
  identityOf,
} from "./identity.ts";
import type { Invocation } from "./invocation.ts";
import { note } from "./terminal.ts";

const CA = "ca";
const CA_KEY = `${CA}/ca.key`;
const LOST_KEY_ADVICE =
  "Copy it back, or create a new CA with: dkv certs renew --ca";
/**
 * Every node's certificate includes these hosts, so that clients on the node's own machine can
 * connect.
 */
const LOCAL_HOSTS = ["localhost", "127.0.0.1", "::1"];
/** The folder of the certificate for the user root. */
const ADMIN = "admin";
/**
 * The file that marks the folder of a removed node. The folder itself must stay: the node may still
 * run with that certificate, and needs it to learn of its removal.
 */
const REMOVED = "removed";
/** The certificates with which programs connect to the etcd of kubeadm, below its `--cert-dir`. */
const KUBEADM_CLIENTS = [
  "apiserver-etcd-client.crt",
  "etcd/healthcheck-client.crt",
  "etcd/peer.crt",
  "etcd/server.crt",
];

/** The common name in the API server's certificate, which kubeadm may not have created yet. */
const KUBEADM_API_SERVER = "kube-apiserver-etcd-client";

/**
 * Creates the certificate of a new or moved node, if possible. That needs the key of the cluster's
 * CA, in the folder `ca` beside the folder of this client's certificate.
 *
 * @returns the operator's next step; null if the cluster doesn't use TLS.
 */
export async function provideCertificate(
  cli: Invocation,
  { id, hosts }: { id: string; hosts: readonly string[] },
): Promise<string | null> {
  const { tls } = await identityOf(cli);
  if (typeof tls !== "function") return null;
  const path = folderBeside(cli);
  if (!existsSync(`${path}/${CA_KEY}`) || !hasAuthority(path, tls().ca)) {
    return `It needs a certificate from your CA. If dkv has created the CA, run there: dkv certs node ${id} --hosts ${hosts}`;
  }
  const file = readIfExists(`${path}/${id}/node.crt`);
  const old = file && new X509Certificate(file.text);
  const fits = old !== null && !existsSync(`${path}/${id}/${REMOVED}`) &&
    Date.parse(old.validTo) > Date.now() &&
    hosts.every((host) =>
      isIpAddress(host) ? old.checkIP(host) : old.checkHost(host)
    );
  if (!fits) await new CertificateFolder(path).addNode(id, hosts);
  return `Its certificate is in ${path}/${id}. On another machine, pass a copy as --certs.`;
}

/**
 * Marks the folder of a removed node, if the cluster's CA is beside this client's certificate.
 * Without the mark, `dkv certs renew` would keep the removed machine's access alive for ever.
 */
export async function retireCertificate(
  cli: Invocation,
  id: string,
): Promise<void> {
  const { tls } = await identityOf(cli);
  const path = folderBeside(cli);
  if (typeof tls !== "function" || !hasAuthority(path, tls().ca)) return;
  if (!existsSync(`${path}/${id}/node.crt`)) return;
  const text = `${id} was removed, so dkv certs leaves this folder out.\n`;
  writeTexts(`${path}/${id}`, { [REMOVED]: text });
}

/** The folder that contains the folder of this client's certificate. */
function folderBeside(cli: Invocation): string {
  const own = cli.connecting(IDENTITY_FLAGS).certs;
  return own === undefined
    ? DEFAULT_CERTIFICATES
    : dirname(own.replace(/\/+$/, ""));
}

/** True if a folder has the CA whose certificates in PEM format are `trusted`. */
function hasAuthority(
  path: string,
  trusted: string | Uint8Array | undefined,
): boolean {
  const file = readIfExists(`${path}/${CA}/ca.crt`);
  return file !== null && file.text === trusted;
}

function folderOf(owner: CertificateOwner): string {
  if (owner.type === "node") return owner.id;
  return owner.name === "root" ? ADMIN : owner.name;
}

/** A CA, and a subfolder for each certificate that it has signed. */
export class CertificateFolder {
  readonly path: string;

  constructor(path: string) {
    this.path = path;
  }

  /**
   * Creates a CA, a certificate for each node of the configuration, and one for the administrator.
   * Until that last certificate exists, another call adds the missing certificates.
   *
   * @param pki The folder of kubeadm, whose CA for etcd takes the place of a new CA.
   */
  async init(config: Config, pki: string | undefined): Promise<void> {
    const { certificate, key, rootNames } = pki === undefined
      ? { ...await createAuthority(config.cluster), rootNames: [] }
      : kubeadmAuthority(pki);
    const existing = readIfExists(`${this.path}/${CA}/ca.crt`);
    if (existing === null) {
      this.#write(CA, {
        "ca.crt": certificate,
        "ca.key": key,
        ...pki && { [ROOT_NAMES_FILE]: `${rootNames.join("\n")}\n` },
      });
    } else if (
      this.#has(`${ADMIN}/client.crt`) || (pki && existing.text !== certificate)
    ) {
      throw new CommandError(
        `${this.path} already has certificates. Renew them with: dkv certs renew`,
      );
    }
    if (pki) {
      note(
        `certificates with these names count as root: ${rootNames.join(", ")}`,
      );
    }
    for (const { id, host, http } of config.nodes) {
      if (existing !== null && this.#has(`${id}/node.crt`)) continue;
      const hosts = [host, ...http === null ? [] : [http.host]];
      await this.addNode(id, [...hosts, ...config.httpHosts]);
    }
    await this.add({ type: "user", name: "root" });
  }

  /** Creates or replaces the certificate of a node. */
  async addNode(id: string, hosts: readonly string[]): Promise<void> {
    const all = [...new Set([...hosts, ...LOCAL_HOSTS])];
    await this.add({ type: "node", id, hosts: all });
    rmSync(`${this.path}/${id}/${REMOVED}`, { force: true });
  }

  /** Creates or replaces the certificate of a node or a user. */
  async add(owner: CertificateOwner, name = folderOf(owner)): Promise<void> {
    if (!/^[\w.@-]+$/.test(name) || name === CA || name.startsWith(".")) {
      throw new UsageError(`${name} cannot be the name of a folder`);
    }
    for (const host of owner.type === "node" ? owner.hosts : []) {
      if (/^\p{ASCII}*$/u.test(host)) continue;
      throw new UsageError(
        `The host ${host} of ${name} isn't ASCII, which a certificate requires. Write it in Punycode (xn--…)`,
      );
    }
    const authority = {
      certificate: this.#authorities()[0] ?? "",
      key: this.#read(CA_KEY),
    };
    if (!this.#hasAuthorityKey()) {
      throw new CommandError(
        `${this.path}/${CA_KEY} is not the key of the CA. ${LOST_KEY_ADVICE}`,
      );
    }
    const { certificate, key } = await createCertificate(owner, authority);
    const kind = owner.type === "node" ? "node" : "client";
    const rootNames = kind === "node" &&
      readIfExists(`${this.path}/${CA}/${ROOT_NAMES_FILE}`);
    this.#write(name, {
      ...rootNames && { [ROOT_NAMES_FILE]: rootNames.text },
      "ca.crt": this.#read(`${CA}/ca.crt`),
      [`${kind}.crt`]: certificate,
      [`${kind}.key`]: key,
    });
  }

  /** Replaces all certificates except the CA's certificate. */
  async renew(): Promise<void> {
    // Read all certificates before replacing any, so that a damaged certificate doesn't leave the
    // folder half renewed.
    const owners = this.#names().map((name) =>
      [name, this.#ownerOf(name)] as const
    );
    for (const [name, owner] of owners) await this.add(owner, name);
  }

  /**
   * Creates a new CA. All old CAs stay valid beside it, and so do the certificates that they have
   * signed: nodes and clients can be updated one after the other. A repeated call keeps a new CA
   * that has signed nothing yet, because the operator may already have copied that CA to the nodes.
   */
  async renewAuthority(): Promise<void> {
    if (this.#hasUnusedAuthority()) {
      note(
        `The new CA already exists. To replace it too, first delete ${this.path}/${CA_KEY}`,
      );
    } else {
      const { subject } = this.#certificateOf(CA);
      const { certificate, key } = await createAuthority(
        subject.replace(/^CN=(dkv )?/, ""),
      );
      const all = certificate + this.#authorities().join("");
      this.#write(CA, { "ca.crt": all, "ca.key": key });
    }
    const trusted = { "ca.crt": this.#read(`${CA}/ca.crt`) };
    for (const name of this.#names()) this.#write(name, trusted);
    note(
      "Now copy each folder to its node or client. Then run dkv certs renew, and copy them again. " +
        "The old CA stays valid until you do the same with dkv certs drop-old-ca",
    );
  }

  /** Completes the change of the CA: certificates of the old CA are refused from now on. */
  dropOldAuthority(): void {
    const names = this.#names();
    const old = names.find((name) => !this.#isFromCurrentAuthority(name));
    if (old !== undefined) {
      throw new CommandError(
        `${this.path}/${old} still needs the old CA. First run: dkv certs renew`,
      );
    }
    const [current = ""] = this.#authorities();
    for (const name of [CA, ...names]) this.#write(name, { "ca.crt": current });
  }

  list(): { name: string; owner: string; expires: Date }[] {
    const hasOld = this.#authorities().length > 1;
    return [CA, ...this.#names()].map((name) => {
      const certificate = this.#certificateOf(name);
      const { nodeId, user } = namesOf(certificate);
      const owner = name === CA
        ? `certificate authority${hasOld ? ", and the old one" : ""}`
        : nodeId === null
        ? `user ${user}`
        : `node ${nodeId}`;
      return { name, owner, expires: new Date(certificate.validTo) };
    });
  }

  /** True between the first two steps of a change of the CA. */
  #hasUnusedAuthority(): boolean {
    return this.#authorities().length > 1 && this.#hasAuthorityKey() &&
      !this.#names().some((name) => this.#isFromCurrentAuthority(name));
  }

  /**
   * False if the key is lost or damaged, or if an interrupted renewal has replaced only the key.
   */
  #hasAuthorityKey(): boolean {
    const certificate = this.#certificateOf(CA);
    const file = readIfExists(`${this.path}/${CA_KEY}`);
    try {
      return file !== null &&
        certificate.checkPrivateKey(createPrivateKey(file.text));
    } catch {
      return false;
    }
  }

  #isFromCurrentAuthority(name: string): boolean {
    return this.#certificateOf(name).verify(this.#certificateOf(CA).publicKey);
  }

  #ownerOf(name: string): CertificateOwner {
    const certificate = this.#certificateOf(name);
    const { nodeId, user } = namesOf(certificate);
    if (nodeId === null) return { type: "user", name: user ?? name };
    const names = certificate.subjectAltName?.split(", ") ?? [];
    const hosts = names.flatMap((name) =>
      /^(?:DNS|IP Address):(.+)$/.exec(name)?.[1] ?? []
    );
    return { type: "node", id: nodeId, hosts };
  }

  #certificateOf(name: string): X509Certificate {
    const files = name === CA ? ["ca.crt"] : ["node.crt", "client.crt"];
    const file = files.find((file) => this.#has(`${name}/${file}`)) ?? files[0];
    const text = this.#read(`${name}/${file}`);
    try {
      return new X509Certificate(text);
    } catch {
      const action = name === CA
        ? "Copy it from another folder"
        : file === "node.crt"
        ? `Replace it with: dkv certs node ${name}`
        : `Replace it with: dkv certs client ${name === ADMIN ? "root" : name}`;
      throw new CommandError(
        `${this.path}/${name}/${file} is damaged. ${action}`,
      );
    }
  }

  /** The folders of all users, and of the nodes that were not removed. */
  #names(): string[] {
    return [...Deno.readDirSync(this.path)].filter(({ name, isDirectory }) =>
      isDirectory && name !== CA && !this.#has(`${name}/${REMOVED}`) &&
      (this.#has(`${name}/node.crt`) || this.#has(`${name}/client.crt`))
    ).map(({ name }) => name).sort();
  }

  #has(path: string): boolean {
    return statSync(`${this.path}/${path}`, { throwIfNoEntry: false })
      ?.isFile() ?? false;
  }

  /** The certificates of the CAs in PEM format, the current CA first. */
  #authorities(): string[] {
    const pem = /-----BEGIN[^-]+-----[^-]+-----END[^-]+-----\n?/g;
    return this.#read(`${CA}/ca.crt`).match(pem) ?? [];
  }

  #read(path: string): string {
    const file = readIfExists(`${this.path}/${path}`);
    if (file !== null) return file.text;
    const advice = path === CA_KEY && this.#has(`${CA}/ca.crt`)
      ? LOST_KEY_ADVICE
      : "Create certificates with: dkv certs init";
    throw new CommandError(`${this.path}/${path} does not exist. ${advice}`);
  }

  #write(name: string, files: Readonly<Record<string, string>>): void {
    const directory = `${this.path}/${name}`;
    makeDirectory(directory);
    hideDirectoryFromGit(directory);
    // Certificates come last, because a repeated command takes a folder with its certificate for
    // complete.
    const first = Object.entries(files).filter(([file]) =>
      !file.endsWith(".crt")
    );
    writeTexts(directory, { ...Object.fromEntries(first), ...files });
    note(`wrote ${directory}/${Object.keys(files).join(", ")}`);
  }
}

/**
 * Reads the CA that kubeadm has created for etcd, and the names in the certificates of its clients.
 * The nodes treat a certificate with one of these _root names_ as the user root, so that the
 * clients keep the full access that they have in etcd.
 */
function kubeadmAuthority(pki: string): KeyPair & { rootNames: string[] } {
  const [ca, key] = ["crt", "key"].map((type) =>
    readIfExists(`${pki}/etcd/ca.${type}`)
  );
  if (!ca || !key) {
    throw new CommandError(
      `${pki} lacks etcd/ca.crt or etcd/ca.key. Pass kubeadm's folder, usually /etc/kubernetes/pki, ` +
        "or create them with: kubeadm init phase certs etcd-ca",
    );
  }
  certificateWithKey(ca, key);
  const found = KUBEADM_CLIENTS.flatMap((path) =>
    readIfExists(`${pki}/${path}`) ?? []
  )
    .flatMap((file) => namesOf(certificatesIn(file)[0]!).user ?? []);
  const rootNames = [...new Set([KUBEADM_API_SERVER, ...found])];
  return { certificate: ca.text, key: key.text, rootNames };
}

function namesOf(certificate: X509Certificate) {
  const [, name = ""] = certificate.subject.match(/^CN=(.*)$/m) ?? [];
  return subjectOf({ subject: { CN: name }, raw: certificate.raw });
}

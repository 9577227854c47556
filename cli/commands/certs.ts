/**
 * The command `certs`: creates certificates for nodes and users.
 *
 * ```text
 *   data/certs/ca/      ca.crt  ca.key       keep the key somewhere safe: it can sign anyone
 *   data/certs/node1/   ca.crt  node.crt    node.key
 *   data/certs/admin/   ca.crt  client.crt  client.key
 * ```
 *
 * @module
 */

import { X509Certificate } from "node:crypto";
import {
  createAuthority,
  createCertificate,
  type KeyPair,
  type Owner,
} from "../../base/tls/issuer.ts";
import { isIpAddress } from "../../base/address.ts";
import { parentDirectory } from "../../base/files.ts";
import { existsSync } from "node:fs";
import {
  certificatesIn,
  certificateWithKey,
  readIfExists,
  ROOT_NAMES_FILE,
} from "../../base/tls/certificate_files.ts";
import { subjectOf } from "../../base/tls/subject.ts";
import {
  type Arguments,
  CommandError,
  EXIT,
  UsageError,
} from "../arguments.ts";
import { DEFAULT_CERTIFICATES, identityOf } from "../identity.ts";
import { configOf } from "../launch/node_config.ts";
import { type Invocation, printResult } from "../invocation.ts";
import { note, table } from "../terminal.ts";

const CA = "ca";
const CA_KEY = `${CA}/ca.key`;
const DAY_MS = 24 * 3_600_000;
/** Nodes are always reachable at these from their own machine. */
const LOCAL_HOSTS = ["localhost", "127.0.0.1", "::1"];
/** The folder of the certificate for the user root. */
const ADMIN = "admin";
/** The certificates with which programs connect to the etcd of kubeadm, below its `--cert-dir`. */
const KUBEADM_CLIENTS = [
  "apiserver-etcd-client.crt",
  "etcd/healthcheck-client.crt",
  "etcd/peer.crt",
  "etcd/server.crt",
];
/** The common name of the first one, which kubeadm may not have created yet. */
const KUBEADM_API_SERVER = "kube-apiserver-etcd-client";

/** `dkv certs init`, `node`, `client`, `renew`, `drop-old-ca` and `show`. */
export async function certs(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const [action, ...names] = args.positionals;
  const folder = new CertificateFolder(
    args.text("certs") ?? DEFAULT_CERTIFICATES,
  );
  switch (action) {
    case "init":
      expectNames(names, []);
      await init(folder, args);
      break;
    case "node": {
      expectNames(names, ["ID"]);
      const hosts = args.text("hosts")?.split(",") ?? [];
      await folder.add(nodeOwner(names[0]!, hosts));
      break;
    }
    case "client":
      expectNames(names, ["NAME"]);
      await folder.add({ type: "user", name: names[0]! });
      break;
    case "renew":
      expectNames(names, []);
      if (args.flag("ca")) await folder.renewAuthority();
      else await folder.renew();
      break;
    case "drop-old-ca":
      expectNames(names, []);
      folder.dropOldAuthority();
      break;
    case "show":
    case undefined:
      expectNames(names, []);
      await show(invocation, folder);
      return EXIT.done;
    default:
      throw new UsageError(
        `certs takes init, node, client, renew, drop-old-ca or show, not ${action}`,
      );
  }
  return EXIT.done;
}

function expectNames(given: readonly string[], names: readonly string[]): void {
  if (given.length === names.length && !given.includes("")) return;
  throw new UsageError(`this action takes ${names.join() || "no arguments"}`);
}

/** A CA, a certificate for each node in the configuration file, and one for the administrator. */
async function init(folder: CertificateFolder, args: Arguments): Promise<void> {
  const config = configOf(args);
  const pki = args.text("kubeadm");
  if (pki !== undefined) adoptKubeadm(folder, pki);
  else folder.createAuthority(await createAuthority(config.cluster));
  for (const { id, host, http } of config.nodes) {
    const hosts = [host, ...http === null ? [] : [http.host]];
    await folder.add(nodeOwner(id, [...hosts, ...config.httpHosts]));
  }
  await folder.add({ type: "user", name: "root" });
}

/**
 * Creates the certificate of a new or moved node, if the key of the cluster's CA is beside the certificate
 * of this client.
 *
 * @returns the operator's next step; null if the cluster doesn't use TLS.
 */
export async function provideCertificate(
  args: Arguments,
  { id, hosts }: { id: string; hosts: readonly string[] },
): Promise<string | null> {
  const { tls } = await identityOf(args);
  if (typeof tls !== "object") return null;
  const own = args.text("certs");
  const path = own === undefined
    ? DEFAULT_CERTIFICATES
    : parentDirectory(own.replace(/\/+$/, ""));
  const read = (name: string) =>
    existsSync(`${path}/${name}`)
      ? Deno.readTextFileSync(`${path}/${name}`)
      : null;
  if (!existsSync(`${path}/${CA_KEY}`) || read(`${CA}/ca.crt`) !== tls.ca) {
    return `It needs a certificate from your CA. If dkv has created the CA, run there: dkv certs node ${id} --hosts ${hosts}`;
  }
  const pem = read(`${id}/node.crt`);
  const old = pem === null ? null : new X509Certificate(pem);
  const fits = old !== null && Date.parse(old.validTo) > Date.now() &&
    hosts.every((host) =>
      isIpAddress(host) ? old.checkIP(host) : old.checkHost(host)
    );
  if (!fits) await new CertificateFolder(path).add(nodeOwner(id, hosts));
  return `Its certificate is in ${path}/${id}. On another machine, pass a copy as --certs.`;
}

/** Uses kubeadm's CA for etcd, and gives its clients the full access that they have in etcd. */
function adoptKubeadm(folder: CertificateFolder, pki: string): void {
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
  const names = [...new Set([KUBEADM_API_SERVER, ...found])];
  folder.createAuthority({ certificate: ca.text, key: key.text }, {
    [ROOT_NAMES_FILE]: `${names.join("\n")}\n`,
  });
  note(`certificates with these names count as root: ${names.join(", ")}`);
}

function nodeOwner(id: string, hosts: readonly string[]): Owner {
  return { type: "node", id, hosts: [...new Set([...hosts, ...LOCAL_HOSTS])] };
}

async function show(
  invocation: Invocation,
  folder: CertificateFolder,
): Promise<void> {
  const certificates = folder.list();
  const rows = certificates.map(({ name, owner, expires }) => {
    const days = Math.floor((expires.getTime() - Date.now()) / DAY_MS);
    const when = days < 0 ? "has expired" : `in ${days} days`;
    const date = expires.toISOString().slice(0, 10);
    return [`${folder.path}/${name}`, owner, `${date}, ${when}`];
  });
  await printResult(invocation, {
    json: certificates,
    text: table(["FOLDER", "OWNER", "EXPIRES"], rows).join("\n"),
  });
}

function folderOf(owner: Owner): string {
  if (owner.type === "node") return owner.id;
  return owner.name === "root" ? ADMIN : owner.name;
}

interface ListedCertificate {
  readonly name: string;
  readonly owner: string;
  readonly expires: Date;
}

class CertificateFolder {
  readonly path: string;

  constructor(path: string) {
    this.path = path;
  }

  createAuthority(
    authority: KeyPair,
    otherFiles: Readonly<Record<string, string>> = {},
  ): void {
    try {
      Deno.statSync(`${this.path}/${CA}/ca.crt`);
    } catch (error) {
      if (!(error instanceof Deno.errors.NotFound)) throw error;
      this.#write(CA, {
        "ca.crt": authority.certificate,
        "ca.key": authority.key,
        ...otherFiles,
      });
      return;
    }
    throw new CommandError(
      `${this.path} already has certificates. Renew them with: dkv certs renew`,
    );
  }

  /** Creates or replaces the certificate of a node or a user. */
  async add(
    owner: Owner,
    name = folderOf(owner),
  ): Promise<void> {
    if (!/^[\w.@-]+$/.test(name) || name === CA || name.startsWith(".")) {
      throw new UsageError(`${name} cannot be the name of a folder`);
    }
    const authority = this.#authority();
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

  /** Replaces all certificates except that of the CA. */
  async renew(): Promise<void> {
    // All are read first, so that a damaged one doesn't leave the others half renewed.
    const owners = this.#names().map((name) =>
      [name, this.#ownerOf(name)] as const
    );
    for (const [name, owner] of owners) await this.add(owner, name);
  }

  /**
   * Creates a new CA. The old one stays valid beside it, and so do the certificates that it has signed:
   * nodes and clients can be updated one after the other.
   */
  async renewAuthority(): Promise<void> {
    const [current = ""] = pemsIn(this.#read(`${CA}/ca.crt`));
    const cluster = new X509Certificate(current).subject.replace(
      /^CN=(dkv )?/,
      "",
    );
    const authority = await createAuthority(cluster);
    const both = { "ca.crt": authority.certificate + current };
    this.#write(CA, { ...both, "ca.key": authority.key });
    for (const name of this.#names()) this.#write(name, both);
    note(
      "Now copy each folder to its node or client. Then run dkv certs renew, and copy them again. " +
        "The old CA stays valid until you do the same with dkv certs drop-old-ca",
    );
  }

  /** Completes the change of the CA: certificates of the old one are refused from now on. */
  dropOldAuthority(): void {
    const { publicKey } = this.#certificateOf(CA);
    const names = this.#names();
    const old = names.find((name) =>
      !this.#certificateOf(name).verify(publicKey)
    );
    if (old !== undefined) {
      throw new CommandError(
        `${this.path}/${old} still needs the old CA. First run: dkv certs renew`,
      );
    }
    const [current = ""] = pemsIn(this.#read(`${CA}/ca.crt`));
    for (const name of [CA, ...names]) this.#write(name, { "ca.crt": current });
  }

  list(): ListedCertificate[] {
    const hasOld = pemsIn(this.#read(`${CA}/ca.crt`)).length > 1;
    const authority = this.#certificateOf(CA);
    return [CA, ...this.#names()].map((name) => {
      const certificate = name === CA ? authority : this.#certificateOf(name);
      const { nodeId, user } = namesOf(certificate);
      const owner = name === CA
        ? `certificate authority${hasOld ? ", and the old one" : ""}`
        : nodeId === null
        ? `user ${user}`
        : `node ${nodeId}`;
      return { name, owner, expires: new Date(certificate.validTo) };
    });
  }

  #ownerOf(name: string): Owner {
    const certificate = this.#certificateOf(name);
    const { nodeId, user } = namesOf(certificate);
    if (nodeId === null) return { type: "user", name: user ?? name };
    const hosts = (certificate.subjectAltName ?? "").split(", ").flatMap((
      text,
    ) => /^(?:DNS|IP Address):(.+)$/.exec(text)?.[1] ?? []);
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

  #names(): string[] {
    return [...Deno.readDirSync(this.path)].filter(({ name, isDirectory }) =>
      isDirectory && name !== CA &&
      (this.#has(`${name}/node.crt`) || this.#has(`${name}/client.crt`))
    ).map(({ name }) => name).sort();
  }

  #has(path: string): boolean {
    try {
      return Deno.statSync(`${this.path}/${path}`).isFile;
    } catch (error) {
      if (error instanceof Deno.errors.NotFound) return false;
      throw error;
    }
  }

  #authority(): KeyPair {
    return {
      certificate: pemsIn(this.#read(`${CA}/ca.crt`))[0] ?? "",
      key: this.#read(CA_KEY),
    };
  }

  #read(path: string): string {
    try {
      return Deno.readTextFileSync(`${this.path}/${path}`);
    } catch (error) {
      if (!(error instanceof Deno.errors.NotFound)) throw error;
      const advice = path === CA_KEY && this.#has(`${CA}/ca.crt`)
        ? "Copy it back, or create a new CA with: dkv certs renew --ca"
        : "Create certificates with: dkv certs init";
      throw new CommandError(`${this.path}/${path} does not exist. ${advice}`);
    }
  }

  #write(name: string, files: Readonly<Record<string, string>>): void {
    const directory = `${this.path}/${name}`;
    Deno.mkdirSync(directory, { recursive: true, mode: 0o700 });
    for (const [file, text] of Object.entries(files)) {
      // Renamed, so that a running node never reads half a file.
      const path = `${directory}/${file}`;
      Deno.writeTextFileSync(`${path}.new`, text, { mode: 0o600 });
      Deno.renameSync(`${path}.new`, path);
    }
    note(`wrote ${directory}/${Object.keys(files).join(", ")}`);
  }
}

function namesOf(certificate: X509Certificate) {
  const [, name = ""] = certificate.subject.match(/^CN=(.*)$/m) ?? [];
  return subjectOf({ subject: { CN: name }, raw: certificate.raw });
}

/** The certificates in a PEM text. */
function pemsIn(text: string): string[] {
  return (text.match(/-----BEGIN[^-]+-----[^-]+-----END[^-]+-----\n?/g) ?? []);
}

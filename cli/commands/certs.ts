/**
 * The command `certs`: creates certificates for nodes and users.
 *
 * @module
 */

import type { CertificateFolder } from "../certificate_folder.ts";
import { command } from "../command.ts";
import { text, toggle } from "../flags.ts";
import { DEFAULT_CERTIFICATES } from "../identity.ts";
import {
  type Actions,
  formsOf,
  type Invocation,
  JSON_FLAGS,
} from "../invocation.ts";
import { CLUSTER_FLAGS } from "../launch/node_options.ts";
import { table } from "../terminal.ts";

const DAY_MS = 24 * 3_600_000;

const FLAGS = {
  ...CLUSTER_FLAGS,
  certs: text("DIR", "folder with all certificates; default data/certs"),
  kubeadm: text("DIR", "init: use etcd's CA and clients in kubeadm's folder"),
  hosts: text(
    "HOST,…",
    "node: names and IP addresses at which clients reach it",
  ),
  ca: toggle("renew: create a new certificate authority"),
  ...JSON_FLAGS,
};

type Action = (
  folder: CertificateFolder,
  cli: Invocation<typeof FLAGS>,
  word: string,
) => unknown;

const ACTIONS: Actions<Action> = {
  "init [--kubeadm DIR]": async (folder, cli) => {
    const { configOf } = await import("../launch/node_config.ts");
    await folder.init(configOf(cli), cli.flags.kubeadm);
  },
  "node ID --hosts HOST,…": (folder, { flags }, id) =>
    folder.addNode(id, flags.hosts?.split(",") ?? []),
  "client NAME": (folder, _, name) => folder.add({ type: "user", name }),
  "renew [--ca]": (folder, { flags }) =>
    flags.ca ? folder.renewAuthority() : folder.renew(),
  "drop-old-ca": (folder) => folder.dropOldAuthority(),
  "[show]": show,
};

export const certs = command({
  ...formsOf(ACTIONS),
  about: "create certificates for encrypted connections",
  details: [
    "init creates a certificate authority (CA), a certificate for each node in the configuration file, and one for the administrator root. A node uses its certificate if it finds certs/ID beside its data directory. Keep the folder ca, whose key can sign new certificates, in a safe place.",
    "renew replaces the certificates, which are valid for a year. With --ca, it creates a new CA first; the old one stays valid until drop-old-ca.",
  ],
  permissions: ["write"],
  examples: [
    "dkv certs init --certs .tmp/certs",
    "dkv certs client ann --certs .tmp/certs",
    "dkv certs show --certs .tmp/certs",
  ],
  flags: FLAGS,
  variables: CLUSTER_FLAGS,
  async run(cli) {
    const [action, [word]] = cli.action(ACTIONS);
    const { CertificateFolder } = await import("../certificate_folder.ts");
    const path = cli.flags.certs ?? DEFAULT_CERTIFICATES;
    await action(new CertificateFolder(path), cli, word);
  },
});

async function show(folder: CertificateFolder, cli: Invocation): Promise<void> {
  const certificates = folder.list();
  const rows = certificates.map(({ name, owner, expires }) => {
    const days = Math.floor((expires.getTime() - Date.now()) / DAY_MS);
    const when = days < 0 ? "has expired" : `in ${days} days`;
    const date = expires.toISOString().slice(0, 10);
    return [`${folder.path}/${name}`, owner, `${date}, ${when}`];
  });
  await cli.print(certificates, table(["FOLDER", "OWNER", "EXPIRES"], rows));
}

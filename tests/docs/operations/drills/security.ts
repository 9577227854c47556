/**
 * The drills for certificates, users and roles.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import type { DrillSite } from "../../../harness/drill_site.ts";
import type { Action, Drill } from "../../../harness/drills.ts";

const certs = (action: string) => `dkv certs ${action} --certs ./data/certs`;
const INIT = "init --nodes node1=10.0.0.1:50051";
const ADMIN_CONNECTS: Action = ["dkv user", /^root /m];
const NEW_FILES_WORK: Action[] = [
  ({ cluster }) => cluster.stop("node1"),
  (site) => site.deploy("node1"),
  ADMIN_CONNECTS,
];

function trusts(count: number) {
  return (site: DrillSite) => {
    for (const name of ["ca", "admin", "node1"]) {
      const text = Deno.readTextFileSync(
        site.path(`data/certs/${name}/ca.crt`),
      );
      assertEquals(text.match(/BEGIN/g)?.length, count, name);
    }
  };
}

const CERTIFICATES: Drill[] = [{
  line: certs(INIT),
  before: ["rm -r ./data/certs"],
  again: /already has certificates/,
  fills: "operator",
  after: NEW_FILES_WORK,
}, {
  line: certs(`${INIT} --kubeadm ./pki`),
  before: [
    "mkdir ./pki && mv ./data/certs/ca ./pki/etcd && rm -r ./data/certs",
  ],
  again: /already has certificates/,
  fills: "operator",
  after: [
    "grep kube-apiserver ./data/certs/node1/root-names",
    ...NEW_FILES_WORK,
  ],
}, {
  line: certs("client root"),
  before: ["rm -r ./data/certs/admin"],
  fills: "operator",
  after: [ADMIN_CONNECTS],
}, {
  line: certs("renew"),
  fills: "operator",
  after: [ADMIN_CONNECTS, ...NEW_FILES_WORK],
}, {
  line: certs("renew --ca"),
  fills: "operator",
  meanwhile: [ADMIN_CONNECTS],
  after: [trusts(2), certs("renew"), certs("drop-old-ca"), ...NEW_FILES_WORK],
}, {
  line: certs("drop-old-ca"),
  before: [certs("renew --ca"), certs("renew")],
  fills: "operator",
  after: [trusts(1), ...NEW_FILES_WORK],
}, {
  line: certs("show"),
  prints: /user root/,
}];

const SHOP = ["dkv database create shop", "dkv role add shop"];

const USERS: Drill[] = [{
  line: "dkv auth enable",
  before: [["dkv auth", /enabled/], "dkv auth disable"],
  fills: "node1",
  after: [["dkv auth", /enabled/]],
}, {
  line: "dkv role add shop",
  again: /ROLE_EXISTS/,
  fills: "node1",
  after: [["dkv role", /^shop /m]],
}, {
  line: "dkv role grant shop read-write --prefix '' --database shop",
  before: SHOP,
  fills: "node1",
  after: [["dkv role", /DATABASE\nshop +read-write +all +shop\n$/]],
}, {
  line: "echo secret | dkv user add bob --role shop --database shop",
  before: SHOP,
  again: /USER_EXISTS/,
  fills: "node1",
  after: [["dkv user", /^bob +password +shop +shop$/m]],
}, {
  line: "dkv user add backup --no-password",
  again: /USER_EXISTS/,
  fills: "node1",
  after: [["dkv user", /^backup +certificate/m]],
}, {
  line: "dkv user grant backup shop",
  before: ["dkv role add shop", "dkv user add backup --no-password"],
  fills: "node1",
  after: [["dkv user", /^backup .* shop$/m]],
}, {
  line: "dkv user list",
  prints: /^root /m,
}, {
  line: "dkv user del backup",
  before: ["dkv user add backup --no-password"],
  again: /USER_NOT_FOUND/,
  fills: "node1",
  after: [["dkv user", /^(?![^]*^backup )USER/m]],
}, {
  line: "echo secret | dkv user password root",
  fills: "node1",
  after: [["dkv user", /^root +password/m]],
}];

export const SECURITY_DRILLS = [...CERTIFICATES, ...USERS];

/**
 * A program for etcd that uses the npm package etcd3 over TLS. An administrator with a certificate
 * adds a user, who logs in with a password. `tests/service/etcd/etcd3_interop_test.ts` runs it.
 *
 *     deno run -A --config tests/projects/etcd3/deno.json tests/projects/etcd3/login.ts HOST:PORT,…
 *     FOLDER
 *
 * The folder contains `ca.crt`, and `client.crt` and `client.key` of the administrator.
 *
 * @module
 */

import { readFileSync } from "node:fs";
import { Etcd3, Range } from "etcd3";

const [addresses = "", folder = ""] = Deno.args;
// Deno and Node refuse a TLS connection of grpc-js to an IP address.
const hosts = addresses.replaceAll("127.0.0.1", "localhost").split(",")
  .map((address) => `https://${address}`);
const rootCertificate = readFileSync(`${folder}/ca.crt`);
const password = "correct horse battery staple";

const admin = new Etcd3({
  hosts,
  credentials: {
    rootCertificate,
    certChain: readFileSync(`${folder}/client.crt`),
    privateKey: readFileSync(`${folder}/client.key`),
  },
});
const role = await admin.role("orders").create();
const range = Range.prefix("orders/");
await role.grant({ permission: "Readwrite", range });
const user = await admin.user("ann").create(password);
await user.addRole(role);

const ann = new Etcd3({
  hosts,
  credentials: { rootCertificate },
  auth: { username: "ann", password },
});
await ann.put("orders/1").value("pizza");
console.log(await ann.get("orders/1").string());
const error = await ann.get("secret").exec().catch((error) => error);
console.log(error.constructor.name);

const watcher = await ann.watch().prefix("orders/").create();
const watched = new Promise((resolve) =>
  watcher.on("put", ({ key }) => resolve(key.toString()))
);
await admin.put("orders/2").value("pasta");
console.log(await watched);
await watcher.cancel();

// Ends the login. The client logs in again, with the same password.
await admin.user("ann").setPassword(password);
console.log(await ann.get("orders/2").string());

ann.close();
admin.close();
Deno.exit(0);

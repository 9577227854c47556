/**
 * `dkv certs` with lost and damaged files: the message names the file and the command that helps.
 */

import { assertEquals, assertStringIncludes } from "@std/assert";
import { run, runHere } from "../../harness/dkv.ts";
import { needs, tempDir } from "../../harness/needs.ts";

needs(
  ["read", "write", "env", "run"],
  "certs: messages name lost and damaged files, and how to replace them",
  async () => {
    await using dir = await tempDir();
    const folder = `${dir.path}/certs`;
    const certs = (...args: string[]) =>
      runHere(["certs", ...args, "--certs", folder]);
    const refused = async (args: readonly string[], ...texts: string[]) => {
      const { code, err } = await certs(...args);
      assertEquals(code, 4, err);
      for (const text of texts) assertStringIncludes(err, text);
    };
    const succeeds = async (...args: string[]) => {
      const { code, err } = await certs(...args);
      assertEquals(code, 0, err);
    };
    const read = (name: string) => Deno.readTextFile(`${folder}/${name}`);

    await refused(["show"], folder, "dkv certs init");
    // As a process, which must keep its permission to write.
    assertEquals((await run(["certs", "init", "--certs", folder])).code, 0);
    for (const key of ["ca/ca.key", "node1/node.key", "admin/client.key"]) {
      const { mode } = await Deno.stat(`${folder}/${key}`);
      assertEquals((mode ?? 0) & 0o777, 0o600, key);
    }
    for (const name of ["../x", "/etc/x", "..", ".", "ca", "a/b", "a\\b"]) {
      for (const type of ["node", "client"]) {
        const { code, err } = await certs(type, name);
        assertEquals(code, 2, `${name}: ${err}`);
      }
    }

    const node1 = await read("node1/node.crt");
    const node2 = await read("node2/node.crt");
    await Deno.writeTextFile(`${folder}/node2/node.crt`, node2.slice(0, 300));
    const advice = ["node2/node.crt is damaged", "dkv certs node node2"];
    await refused(["show"], ...advice);
    await refused(["renew"], ...advice);
    assertEquals(await read("node1/node.crt"), node1, "nothing was renewed");
    await succeeds("node", "node2");
    await Deno.writeTextFile(`${folder}/admin/client.crt`, "");
    await refused(["show"], "admin/client.crt", "dkv certs client root");
    await succeeds("client", "root");
    await succeeds("renew");

    // A repetition keeps the new CA, and no renewal drops a CA.
    await succeeds("renew", "--ca");
    const trusted = await read("admin/ca.crt");
    await succeeds("renew", "--ca");
    assertEquals(await read("admin/ca.crt"), trusted);
    await succeeds("renew");
    await succeeds("renew", "--ca");
    await Deno.copyFile(`${folder}/node1/node.key`, `${folder}/ca/ca.key`);
    await refused(["renew"], "not the key of the CA", "dkv certs renew --ca");
    await succeeds("renew", "--ca");
    assertStringIncludes(await read("admin/ca.crt"), trusted);
    assertEquals((await read("admin/ca.crt")).match(/BEGIN/g)?.length, 4);

    await Deno.remove(`${folder}/ca/ca.key`);
    await refused(["renew"], "ca/ca.key", "dkv certs renew --ca");
    await succeeds("renew", "--ca");
    await refused(["drop-old-ca"], "still needs the old CA");
    await succeeds("renew");
    assertStringIncludes((await certs("show")).out, "and the old one");

    const key = `${folder}/admin/client.key`;
    await Deno.copyFile(`${folder}/node1/node.key`, key);
    const admin = ["--certs", `${folder}/admin`];
    const { err } = await runHere(["status", ...admin]);
    assertStringIncludes(err, `${key}: it doesn't belong to`);
  },
);

needs(
  ["read", "write", "env"],
  "certs: a host that isn't ASCII is refused, and the certificate stays",
  async () => {
    await using dir = await tempDir();
    const certs = (...args: string[]) =>
      runHere(["certs", ...args, "--certs", dir.path]);
    const read = () => Deno.readTextFile(`${dir.path}/node1/node.crt`);
    assertEquals((await certs("init")).code, 0);
    const before = await read();
    const { code, err } = await certs("node", "node1", "--hosts", "zoë.test");
    assertEquals(code, 2, err);
    assertStringIncludes(err, "zoë.test of node1 isn't ASCII");
    assertEquals(await read(), before);
  },
);

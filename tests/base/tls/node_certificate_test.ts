import { assertEquals, assertStringIncludes, assertThrows } from "@std/assert";
import {
  createAuthority,
  createCertificate,
} from "../../../base/tls/issuer.ts";
import { NodeCertificate } from "../../../base/tls/node_certificate.ts";
import { needs, tempDir } from "../../harness/needs.ts";

needs(
  ["read", "write"],
  "node certificate: a private key that other users can read is refused",
  async () => {
    await using dir = await tempDir();
    const authority = await createAuthority("test");
    const owner = { type: "node", id: "n1", hosts: [] } as const;
    const { certificate, key } = await createCertificate(owner, authority);
    await Deno.writeTextFile(`${dir.path}/ca.crt`, authority.certificate);
    await Deno.writeTextFile(`${dir.path}/node.crt`, certificate);
    const path = `${dir.path}/node.key`;
    await Deno.writeTextFile(path, key);
    for (const mode of [0o660, 0o604, 0o602]) {
      await Deno.chmod(path, mode);
      assertThrows(
        () => new NodeCertificate(dir.path, "n1"),
        Error,
        `chmod 600 ${path}`,
      );
    }
    await Deno.chmod(path, 0o440);
    assertEquals(new NodeCertificate(dir.path, "n1").warning, "");
  },
);

needs(
  ["read", "write"],
  "node certificate: empty, truncated, swapped and expired files are named",
  async () => {
    await using dir = await tempDir();
    const owner = { type: "node", id: "node1", hosts: ["127.0.0.1"] } as const;
    const authority = await createAuthority("test");
    const own = await createCertificate(owner, authority);
    const expired = await createCertificate(owner, authority, -1);
    const other = { ...owner, id: "node2" };
    const neighbor = await createCertificate(other, authority);
    const user = { type: "user", name: "root" } as const;
    const admin = await createCertificate(user, authority);

    /** The files of node1, with a CA, a certificate and a key in place of its own. */
    const errorWith = (
      [ca, cert, key]: readonly [string?, string?, string?],
    ): string => {
      const files = {
        "ca.crt": ca ?? authority.certificate,
        "node.crt": cert ?? own.certificate,
        "node.key": key ?? own.key,
      };
      for (const [name, text] of Object.entries(files)) {
        Deno.writeTextFileSync(`${dir.path}/${name}`, text, { mode: 0o600 });
      }
      try {
        new NodeCertificate(dir.path, "node1");
        return "";
      } catch (error) {
        return (error as Error).message;
      }
    };
    const half = (text: string) => text.slice(0, text.length / 2);
    const { certificate: ca } = authority;
    const both = `Some text before it\n${ca}${ca}`;

    assertEquals(errorWith([]), "");
    assertEquals(errorWith([both]), "");
    const cases: [Parameters<typeof errorWith>[0], string][] = [
      [[""], "ca.crt: it is empty or damaged"],
      [[half(ca)], "ca.crt: it is empty or damaged"],
      [[ca + half(ca)], "ca.crt: it is empty or damaged"],
      [[ca, ""], "node.crt: it is empty or damaged"],
      [[ca, half(own.certificate)], "node.crt: it is empty or damaged"],
      [[ca, own.key, own.certificate], "node.crt: it is empty or damaged"],
      [[ca, own.certificate, ""], "node.key: it is empty or damaged"],
      [
        [ca, own.certificate, half(own.key)],
        "node.key: it is empty or damaged",
      ],
      [[ca, own.certificate, neighbor.key], "node.key: it doesn't belong to"],
      [
        [
          ca,
          own.certificate,
          own.key.replaceAll("PRIVATE", "ENCRYPTED PRIVATE"),
        ],
        "node.key: it has a password",
      ],
      [[ca, neighbor.certificate, neighbor.key], "it belongs to node2"],
      [[ca, admin.certificate, admin.key], "it is not a node's certificate"],
      [[ca, expired.certificate, expired.key], "dkv certs renew"],
    ];
    for (const [files, expected] of cases) {
      assertStringIncludes(errorWith(files), expected);
    }
  },
);

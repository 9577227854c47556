import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import type { KeyPair } from "../../../base/tls/issuer.ts";
import { NodeCertificate } from "../../../base/tls/node_certificate.ts";
import { tempDir } from "../../harness/needs.ts";
import { programTest } from "../../harness/programs.ts";
import { createCompanyPki, EXTENSIONS } from "./company_pki.ts";

/** Writes the files of a node, under the names that a Secret of Kubernetes gives them. */
function writeFiles(
  directory: string,
  { certificate, key, chain, ca }: KeyPair & { chain: string; ca: string },
): void {
  Deno.writeTextFileSync(`${directory}/ca.crt`, ca);
  Deno.writeTextFileSync(`${directory}/tls.crt`, certificate + chain);
  Deno.writeTextFileSync(`${directory}/tls.key`, key, { mode: 0o640 });
}

programTest(
  ["openssl"],
  "chain: a node keeps its certificate if new connections would fail with the next one",
  async () => {
    await using dir = await tempDir();
    const { root, issuer, sign } = await createCompanyPki(`${dir.path}/pki`);
    const extensions = EXTENSIONS.node("n1");
    const write = (pair: KeyPair, { chain = issuer, ca = root } = {}) =>
      writeFiles(dir.path, { ...pair, chain, ca });
    const own = await sign("n1", { extensions });
    write(own);
    const node = new NodeCertificate(dir.path, "n1");
    assertStringIncludes(node.trustWarning, "CN=Root");
    const refused = (reason: string) => {
      assertEquals(node.refresh(["127.0.0.1", "other.test"]), false, reason);
      assertStringIncludes(node.warning, reason);
      assertEquals(node.files.cert, own.certificate + issuer);
    };

    for (
      const layout of [
        { chain: root + issuer },
        { chain: "", ca: root + issuer },
        { ca: issuer },
      ]
    ) {
      write(own, layout);
      assert(node.refresh(["127.0.0.1", "other.test"]), node.warning);
      assertEquals(node.files.cert, own.certificate + issuer);
    }
    assertEquals(node.trustWarning, "");
    write(own, { ca: issuer + root });
    node.refresh();
    assertStringIncludes(node.trustWarning, "CN=Root");

    write(await sign("n1", { extensions, rsaBits: 1024 }));
    refused("key too small");
    write(own, { chain: "" });
    refused('incomplete: the issuer "O=Example, CN=Issuer"');
    for (
      const [part, reason] of [
        [",clientAuth", "key usage"],
        [",IP:127.0.0.1", "valid for 127.0.0.1"],
      ] as const
    ) {
      write(await sign("n1", { extensions: extensions.replace(part, "") }));
      refused(reason);
    }

    /** Replaces the intermediate CA with one of the same name. */
    const reissue = async (days: number) => {
      const ca = await sign("Issuer", {
        by: "Root",
        extensions: EXTENSIONS.ca,
        days,
      });
      write(await sign("n1", { extensions }), { chain: ca.certificate });
    };
    await reissue(0);
    refused('CN=Issuer" is valid only');
    write(await sign("n1", { extensions }));
    refused("incomplete");
    await reissue(10);
    assert(node.refresh());
    assertStringIncludes(
      node.warning,
      'CN=Issuer", a CA of n1, expires in 9 days',
    );
  },
);

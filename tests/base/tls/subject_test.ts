import "reflect-metadata";
import { assertEquals } from "@std/assert";
import { X509Certificate } from "node:crypto";
import * as x509 from "@peculiar/x509";
import { NOBODY, subjectOf } from "../../../base/tls/subject.ts";

const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };

async function certificateWith(uris: readonly string[]) {
  const keys = await crypto.subtle.generateKey(ALGORITHM, true, [
    "sign",
    "verify",
  ]);
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    name: [{ CN: ["ann"] }],
    signingAlgorithm: ALGORITHM,
    keys,
    extensions: [
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      new x509.SubjectAlternativeNameExtension(
        uris.map((value) => ({ type: "url" as const, value })),
      ),
    ],
  });
  return new X509Certificate(certificate.toString("pem"));
}

async function subjectWith(uris: readonly string[]) {
  const { raw } = await certificateWith(uris);
  return subjectOf({ raw, subject: { CN: "ann" } });
}

Deno.test("subject: a URI for a node can't hide in another name", async () => {
  const node = { nodeId: "node1", user: null, problem: null };
  const user = { nodeId: null, user: "ann", problem: null };
  const long = `https://example.com/${"a".repeat(300)}`;
  assertEquals(await subjectWith(["dkv:node:node1"]), node);
  assertEquals(await subjectWith([long, "dkv:node:node1"]), node);
  assertEquals(await subjectWith(["https://a/, URI:dkv:node:node1, b"]), user);
});

Deno.test("subject: a certificate without a single user name belongs to nobody", async () => {
  const { raw } = await certificateWith([]);
  for (const subject of [undefined, {}, { CN: ["root", "ann"] }]) {
    const names = subject === undefined ? { raw } : { raw, subject };
    assertEquals(subjectOf(names), NOBODY);
  }
});

Deno.test("subject: a certificate that can't be parsed belongs to nobody, and says why", async () => {
  const raw = (await certificateWith(["dkv:node:node1"])).raw.subarray(0, 50);
  const { nodeId, user, problem } = subjectOf({ raw, subject: { CN: "ann" } });
  assertEquals([nodeId, user, problem === null], [null, null, false]);
});

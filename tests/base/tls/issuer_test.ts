import { assertEquals } from "@std/assert";
import * as issuer from "../../../base/tls/issuer.ts";
import * as x509 from "@peculiar/x509";

Deno.test("issuer: quotes and escapes in a user's name stay unchanged in the certificate", async () => {
  const authority = await issuer.createAuthority("shop");
  for (const name of ["ann", "\\61nn", '"ann"', "#0c03616e6e", "zoë"]) {
    const { certificate } = await issuer.createCertificate(
      { type: "user", name },
      authority,
    );
    const { subjectName } = new x509.X509Certificate(certificate);
    assertEquals(subjectName.getField("CN"), [name]);
  }
});

import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import { Buffer } from "node:buffer";
import "../../harness/seed.ts";
import {
  fromBase64Url,
  toBase64,
  toBase64Url,
} from "../../../base/encoding/base64.ts";

Deno.test("base64: encoding matches Buffer, and decoding returns the original bytes", async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 20_000, size: "max" }), (bytes) => {
      const buffer = Buffer.from(bytes);
      const url = buffer.toString("base64url");
      const standard = buffer.toString("base64");
      assertEquals(toBase64(bytes), standard);
      assertEquals(toBase64Url(bytes), url);
      assertEquals(
        toBase64Url(bytes, { isPadded: true }),
        url.padEnd(standard.length, "="),
      );
      assertEquals(fromBase64Url(url), bytes);
    }),
    { numRuns: 30 },
  );
});

Deno.test("base64: the decoder refuses text that the encoder never produces", () => {
  for (const text of ["A", "AB", "AA==", "A+A/", "AA A"]) {
    assertEquals(fromBase64Url(text), null, text);
  }
});

import { assertEquals, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { Buffer } from "node:buffer";
import { DkvError } from "../../../base/errors.ts";
import { WebTextDecoder } from "../../../service/server/web_text.ts";

Deno.test("web text: a body of padded parts is decoded, wherever the network cuts it", async () => {
  const parts = fc.array(fc.uint8Array());
  await fc.assert(
    fc.property(parts, fc.integer({ min: 1, max: 9 }), (parts, step) => {
      const texts = parts.map((part) => Buffer.from(part).toString("base64"));
      const body = Buffer.from(texts.join(""));
      const decoder = new WebTextDecoder();
      const decoded: number[] = [];
      for (let at = 0; at < body.length; at += step) {
        const isEnd = at + step >= body.length;
        decoded.push(...decoder.read(body.subarray(at, at + step), isEnd));
      }
      assertEquals(decoded, parts.flatMap((part) => [...part]));
    }),
  );
});

Deno.test("web text: a body that isn't base64 is refused", () => {
  for (const body of ["AAA", "AAAAA", "AA A", "A===", "AA=A", "AA-_"]) {
    const read = () => new WebTextDecoder().read(Buffer.from(body), true);
    assertThrows(read, DkvError, "isn't base64", body);
  }
});

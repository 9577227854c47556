/** The browser's checksum must be the one that `dkv import` computes. */

import { crc32 as reference } from "node:zlib";
import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../harness/seed.ts";
import { crc32 } from "../../console/crc32.ts";

Deno.test("crc32: it continues a checksum like zlib", async () => {
  await fc.assert(
    fc.property(
      fc.string({ unit: "binary" }),
      fc.integer({ min: 0, max: 2 ** 32 - 1 }),
      (text, crc) => assertEquals(crc32(text, crc), reference(text, crc)),
    ),
  );
});

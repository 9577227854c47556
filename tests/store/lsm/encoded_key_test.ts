import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { ByteWriter, NATIVE_BYTES_MIN } from "../../../store/lsm/buffers.ts";
import { encoded } from "../../../store/lsm/encoded_key.ts";
import { separator } from "../../../store/lsm/sorted_page.ts";

const anyLength = fc.nat({ max: 5 * NATIVE_BYTES_MIN });
const anyText = fc.tuple(fc.uint8Array({ minLength: 1 }), anyLength)
  .map(([bytes, length]) => "".padEnd(length, String.fromCharCode(...bytes)));

Deno.test("encoded key: finds the first difference of short and long keys, anywhere in a page", async () => {
  await fc.assert(
    fc.property(anyText, anyText, anyLength, (prefix, rest, start) => {
      const stored = `${prefix}\x80${rest}`;
      const page = new ByteWriter();
      page.skip(start);
      page.copy(encoded(stored).view, 0, stored.length);
      const orderOf = (key: string) =>
        Math.sign(encoded(key).compare(page.view, start, stored.length));
      const earlier = `${prefix}\x7f${rest}`;
      const later = `${prefix}\xff${rest}`;
      assertEquals(
        [prefix, earlier, stored, `${stored}\0`, later].map(orderOf),
        [
          -1,
          -1,
          0,
          1,
          1,
        ],
      );
      assertEquals(separator(earlier, stored), `${prefix}\x80`);
      assertEquals(separator(prefix, stored), `${prefix}\x80`);
    }),
  );
});

import { assertEquals } from "@std/assert";
import { joinBytes } from "../../../base/encoding/bytes.ts";
import {
  DATA,
  END_STREAM,
  type Frame,
  FrameReader,
} from "../../../base/http2/frame.ts";

Deno.test("frame reader: the parts of a DATA frame add up, and only the last part ends the stream", () => {
  const payload = new Uint8Array(1024).map((_, at) => at % 251);
  const bytes = Uint8Array.of(
    0,
    4,
    0,
    DATA,
    END_STREAM,
    0,
    0,
    0,
    7,
    ...payload,
  );
  for (let step = 1; step <= bytes.length; step++) {
    const reader = new FrameReader({
      expectsPreface: false,
      blockBytesMax: 0,
      onNuisance() {},
    });
    const parts: Frame[] = [];
    for (let at = 0; at < bytes.length; at += step) {
      reader.read(bytes.subarray(at, at + step), (part) => parts.push(part));
    }
    assertEquals(joinBytes(parts.map((part) => part.payload)), payload);
    assertEquals(parts.findIndex(({ flags }) => flags !== 0), parts.length - 1);
    assertEquals(new Set(parts.map(({ streamId }) => streamId)), new Set([7]));
    assertEquals(reader.partialBytes, 0);
  }
});

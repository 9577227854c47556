import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { CLUSTER_VERSION_MAX } from "../../../base/version.ts";
import { randomSalt } from "../../../cluster/disk/journal_salt.ts";
import {
  decodeFrame,
  encodeFrame,
  sealFrame,
} from "../../../cluster/disk/journal_frame.ts";

Deno.test("journal frame: a newer format is refused, and doesn't count as damage", () => {
  const records = [{ group: "g1", type: "truncate", index: 3 }] as const;
  const read = (format: number) => {
    const place = { salt: randomSalt(), at: 0 };
    const frame = encodeFrame(1, records, format);
    sealFrame(frame, place);
    return decodeFrame(frame, place)?.records;
  };
  assertEquals(read(CLUSTER_VERSION_MAX), records);
  const { code } = assertThrows(() => read(CLUSTER_VERSION_MAX + 1), DkvError);
  assertEquals(code, "FORMAT_UNSUPPORTED");
});

Deno.test("journal frame: doesn't depend on what the buffer contained before", () => {
  const frameOf = (bytes: number) => {
    const data = new Uint8Array(bytes).fill(250);
    const entry = { index: 1, term: 1, type: "batch", data } as const;
    return Uint8Array.from(
      encodeFrame(
        1,
        [{ group: "g1", type: "entry", entry }],
        CLUSTER_VERSION_MAX,
      ),
    );
  };
  const sizes = [3, 4, 5, 6, 7, 8, 9, 10];
  const fresh = sizes.map(frameOf);
  frameOf(500);
  assertEquals(sizes.map(frameOf), fresh);
});

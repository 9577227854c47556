import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { CLUSTER_VERSION_MAX } from "../../base/version.ts";
import { decodeFrame, encodeFrame } from "../../cluster/disk/journal_frame.ts";

Deno.test("journal frame: a newer format is refused, and doesn't count as damage", () => {
  const records = [{ group: "g1", type: "truncate", index: 3 }] as const;
  const read = (format: number) =>
    decodeFrame(encodeFrame(1, records, format), 0)?.records;
  assertEquals(read(CLUSTER_VERSION_MAX), records);
  const { code } = assertThrows(() => read(CLUSTER_VERSION_MAX + 1), DkvError);
  assertEquals(code, "FORMAT_UNSUPPORTED");
});

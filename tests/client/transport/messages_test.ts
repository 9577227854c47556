import { assertEquals, assertStringIncludes, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { errorOf } from "../../../client/transport/messages.ts";
import { wrapBounds } from "../../../proto/formats/index_bounds.ts";
import { encodeQueryValue } from "../../../proto/formats/index_entry.ts";

/** The error that a program gets if a node takes this text for a plain value, as 0.3.0 does. */
function refusalOf(text: string): DkvError {
  const { code, message } = assertThrows(
    () => encodeQueryValue(text),
    DkvError,
  );
  return errorOf({ code, message, isStored: false });
}

Deno.test("messages: a node that doesn't know gt and lte gets the advice to upgrade", () => {
  for (const value of ["1", JSON.stringify("long".repeat(100))]) {
    const { start, end } = wrapBounds({
      start: value,
      end: value,
      excludesStart: true,
      includesEnd: true,
    });
    for (const error of [refusalOf(start!), refusalOf(end!)]) {
      assertEquals(error.code, "UPGRADE_REQUIRED");
      assertStringIncludes(error.message, "dkv upgrade finalize");
    }
  }
  assertEquals(refusalOf('{"a":{"$gt":1}}').code, "INDEX_INVALID");
});

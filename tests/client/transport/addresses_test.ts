import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { parseAddresses } from "../../../client/transport/addresses.ts";

Deno.test("addresses: duplicates are removed, the port defaults to 50051", () => {
  for (
    const [given, parsed] of [
      ["localhost", ["localhost:50051"]],
      [" a:1, b:65535,,a:1 ", ["a:1", "b:65535"]],
      ["[::1]:7,[::1]", ["[::1]:7", "[::1]:50051"]],
      [["10.0.0.1", "10.0.0.1:50051"], ["10.0.0.1:50051"]],
    ] as const
  ) assertEquals(parseAddresses(given), [...parsed]);
});

Deno.test("addresses: the error names an invalid address", () => {
  for (
    const given of ["", " , ", "a:0", "a:65536", "::1", "a b:1"]
  ) {
    const isEmpty = given.replaceAll(",", "").trim() === "";
    const wrong = isEmpty ? "an empty text" : given;
    const error = assertThrows(() => parseAddresses(given), DkvError, wrong);
    assertEquals(error.code, "CONFIG_INVALID", given);
  }
});

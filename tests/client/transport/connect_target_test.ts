import { assert, assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { parseTarget } from "../../../client/transport/connect_target.ts";

Deno.test("connect_target: a URL has the login, the addresses, the database and TLS", () => {
  assertEquals(parseTarget("dkv://a:1"), { addresses: ["a:1"] });
  assertEquals(parseTarget("dkvs://ann:p@ss/:%25?@a:1,[::1]:2/shop"), {
    addresses: ["a:1", "[::1]:2"],
    tls: true,
    user: "ann",
    password: "p@ss/:%?",
    database: "shop",
  });
});

Deno.test("connect_target: no error repeats a password", () => {
  for (
    const given of [
      "redis://ann:secret@a:1",
      "dkv://ann:secret",
      "dkv://ann:secret%@a:1",
      "dkv://ann:secret@a:0",
      "dkv://a:1?password=secret",
      "dkv://a:1?key=secret",
      "ann:secret@a:1",
      ["dkv://ann:secret@a:1"],
    ]
  ) {
    const error = assertThrows(() => parseTarget(given), DkvError);
    assertEquals(error.code, "CONFIG_INVALID");
    assert(!Deno.inspect(error).includes("secret"), error.message);
  }
});

import { assertEquals, assertStringIncludes, assertThrows } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { checkPlatform } from "../../base/platform.ts";
import { openDatabase, pragmaOf } from "../../cluster/disk/schema.ts";
import { needs, ROOT } from "../harness/needs.ts";

Deno.test("platform: Windows is sent to WSL", () => {
  for (const os of ["linux", "darwin"]) checkPlatform(os);
  assertThrows(() => checkPlatform("windows"), DkvError, "needs WSL");
});

Deno.test("platform: SQLite's syncs reach the disk on macOS", () => {
  using db = openDatabase(":memory:", {});
  assertEquals(pragmaOf(db, "fullfsync"), 1);
});

needs(["read"], "platform: Git checks out no CRLF", () => {
  const attributes = Deno.readTextFileSync(`${ROOT}.gitattributes`);
  assertStringIncludes(attributes, "\n* text=auto eol=lf\n");
});

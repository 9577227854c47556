import { assertEquals } from "@std/assert";
import { Privileges } from "../../store/privileges.ts";

Deno.test("privileges: a refusal names the keys in the words of the user", () => {
  const privileges = new Privileges("ann", { roles: [], permissions: [] });
  const refused = (start: string, end: string | null) => {
    const refusal = privileges.refusal("read", { start, end });
    return refusal?.message.replace("User ann has no permission to read ", "");
  };
  assertEquals(refused("a", "a\0"), '"a"');
  assertEquals(refused("", null), "all keys");
  assertEquals(refused("\0", null), "all keys");
  assertEquals(refused("a/", "a0"), 'the keys that start with "a/"');
  assertEquals(refused("a", "c"), 'the keys from "a" to "c"');
  assertEquals(refused("a", null), 'the keys from "a" on');
});

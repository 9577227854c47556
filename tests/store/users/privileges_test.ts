import { assertEquals } from "@std/assert";
import { Privileges } from "../../../store/users/privileges.ts";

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

Deno.test("privileges: etcd's grant from the first key on covers a range without a start", () => {
  const mayRead = (key: string, rangeEnd: string, end: string | null) => {
    const permissions = [{ access: "read", key, rangeEnd }] as const;
    const privileges = new Privileges("ann", { roles: [], permissions });
    return privileges.refusal("read", { start: "", end }) === null;
  };
  assertEquals(mayRead("\0", "\0", null), true);
  assertEquals(mayRead("\0", "m", "m"), true);
  assertEquals(mayRead("\0", "m", null), false);
  assertEquals(mayRead("\0", "", null), false);
  assertEquals(mayRead("\0\0", "\0", null), false);
});

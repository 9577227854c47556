/** No tenant can own a collection of the program, whatever name its customer chooses. */

import { assertThrows } from "@std/assert";
import {
  type Client,
  connect,
  DEFAULT_RESERVED_PREFIXES,
} from "../../../client/client.ts";

/** A client that never connects. */
function open(...reserved: readonly string[]): Promise<Client> {
  const reservedPrefixes = [...DEFAULT_RESERVED_PREFIXES, ...reserved];
  return connect("127.0.0.1:1", { lazy: true, reservedPrefixes });
}

/** Ways to declare a collection outside of the tenants, with its whole prefix. */
const OUTSIDE: readonly [string, (kv: Client) => unknown][] = [
  ["account/", (kv) => kv.collection("account/")],
  ["account:", (kv) => kv.collection("account:")],
  ["shop/account/", (kv) => kv.collection("shop/account/")],
  ["shop/account/", (kv) => kv.prefix("shop/").collection("account/")],
  ["account/", (kv) => kv.prefix("account/").collection("")],
];

const forAll = (kv: Client) => kv.tenants.collection("member/");

Deno.test("tenant names: a collection beside one for all tenants needs a reserved prefix, in either order", async () => {
  for (const [prefix, declare] of OUTSIDE) {
    for (const [first, second] of [[declare, forAll], [forAll, declare]]) {
      await using exposed = await open();
      first!(exposed);
      const wayOut = `[...DEFAULT_RESERVED_PREFIXES, "${prefix}"]`;
      assertThrows(() => second!(exposed), TypeError, wayOut);
      // The refused collection doesn't count.
      first!(exposed);

      await using reserved = await open(prefix);
      first!(reserved);
      second!(reserved);
      const tenant = prefix.split("/")[0]!;
      assertThrows(() => reserved.tenants.of(tenant), TypeError, "reserved");
    }
  }
});

Deno.test("tenant names: logins, a tenant's own collections and all keys need no reserved prefix", async () => {
  await using kv = await open();
  forAll(kv);
  kv.collection("_login/");
  kv.collection("");
  kv.tenants.of("acme").prefix("team/").collection("note/");
  assertThrows(
    () => kv.prefix("acme/").collection("note/"),
    TypeError,
    "tenants.of",
  );
});

import { assertEquals, assertNotEquals, assertThrows } from "@std/assert";
import { checkConfig, type Config } from "../../../base/config.ts";
import { DkvError } from "../../../base/errors.ts";
import { developmentAccess } from "../../../service/denokv/databases.ts";

function config(node: object = {}, more: object = {}): Config {
  const nodes = [{ id: "node1", address: "127.0.0.1:50051", ...node }];
  return checkConfig({ cluster: "dkv", nodes, ...more }, "n.json");
}

Deno.test("databases: the id of a database never changes, and differs between clusters", () => {
  const idIn = (cluster: string) =>
    developmentAccess(config({}, { cluster }))?.id;
  // A different id would break running clients.
  assertEquals(idIn("dkv"), "7c622c6d-8187-84da-b031-735a0bf5b244");
  assertNotEquals(idIn("other"), idIn("dkv"));
});

Deno.test("databases: the built-in token is valid on loopback addresses only", () => {
  for (const http of ["127.0.0.1:8051", "localhost:8051", "[::1]:8051"]) {
    assertEquals(
      developmentAccess(config({ http }))?.name,
      "default",
      http,
    );
  }
  for (
    const exposed of [
      { http: "10.0.0.1:8051" },
      { http: "example.org:8051" },
      // Nodes pass requests on to each other through this address.
      { address: "10.0.0.1:50051" },
    ]
  ) assertEquals(developmentAccess(config(exposed)), null);
  // A reverse proxy with this name passes on the requests of other machines.
  const httpHosts = ["kv.example.org"];
  assertEquals(developmentAccess(config({}, { httpHosts })), null);
});

Deno.test("databases: a configuration file that lists databases is refused, without its tokens", () => {
  const databases = [{ name: "shop", tokens: ["a-secret"] }];
  const { message } = assertThrows(
    () => config({}, { kvConnect: { databases } }),
    DkvError,
    "kvConnect.databases",
  );
  assertEquals(message.includes("a-secret"), false);
});

Deno.test("databases: the limits of Deno KV can only be raised", () => {
  const limited = (limits: object) => config({}, { kvConnect: { limits } });
  assertThrows(
    () => limited({ valueBytesMax: 1000 }),
    DkvError,
    "limits.valueBytesMax: 1000 is out of range, expected 65536 to 1024000",
  );
  assertEquals(limited({ checksMax: 500 }).denoKvLimits.checksMax, 500);
});

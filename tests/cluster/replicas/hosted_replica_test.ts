import { assertEquals } from "@std/assert";
import { KIB } from "../../../base/limits.ts";
import { frugal } from "../../../cluster/replicas/hosted_replica.ts";

Deno.test("hosted replica: the more groups a node has, the smaller is SQLite's cache for each", () => {
  const kibAmong = (groups: number) => frugal(groups).storage.cacheBytes! / KIB;
  assertEquals([0, 16, 200, 1000].map(kibAmong), [2048, 2048, 163, 128]);
});

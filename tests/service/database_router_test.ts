/** How a node finds the data of a database. */

import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { Databases } from "../../service/database_router.ts";
import type { Readiness } from "../../node/readiness.ts";
import type { Service } from "../../service/key_value_service.ts";
import type {
  CatalogueReader,
  Database,
  GroupPlacement,
} from "../../store/catalogue.ts";

Deno.test("databases: a node that may lack the newest ones doesn't say that one doesn't exist", () => {
  const main = {} as Service;
  let readiness: Readiness = { isReady: false, reason: "node3 is behind" };
  const known = { groups: ["default"], isSharded: false } as Partial<Database>;
  const catalogue: Partial<CatalogueReader> = {
    database: (name) => name === "default" ? known as Database : null,
  };
  const databases = new Databases({
    nodeId: "node3",
    main,
    proxyMainTo: () => null,
    catalogue: () => catalogue as CatalogueReader,
    isConnected: () => true,
    addressOf: () => undefined,
    readiness: () => readiness,
  });
  const codeOf = (name: string) =>
    assertThrows(() => databases.serviceOf(name), DkvError).code;
  assertEquals(codeOf("orders"), "NO_LEADER");
  assertEquals(databases.serviceOf("default"), main);
  readiness = { isReady: true, reason: "" };
  assertEquals(codeOf("orders"), "DATABASE_NOT_FOUND");
});

/** What a node does while `orders` moves from a to d, in epoch 9. */
function duringMove(
  nodeId: string,
  { isVoter, down = "" }: { isVoter?: boolean; down?: string } = {},
): Databases {
  const replica = (id: string) => ({ id, host: id[0]! });
  const placement: Partial<GroupPlacement> = {
    replicas: ["d/9", "b/4", "c/2"].map(replica),
    former: [replica("a/2")],
    epoch: 9,
  };
  const orders: Partial<Database> = { groups: ["g1"], isSharded: false };
  const catalogue: Partial<CatalogueReader> = {
    epoch: 9,
    database: () => orders as Database,
    group: () => placement as GroupPlacement,
  };
  const databases = new Databases({
    nodeId,
    main: {} as Service,
    proxyMainTo: () => null,
    catalogue: () => catalogue as CatalogueReader,
    isConnected: (node) => !down.includes(node),
    addressOf: (node) => node,
    readiness: () => ({ isReady: true, reason: "" }),
  });
  if (isVoter !== undefined) databases.add("g1", { isVoter } as Service);
  return databases;
}

Deno.test("databases: during a move, the replicas that stay serve new calls", () => {
  const target = (...args: Parameters<typeof duringMove>) =>
    duringMove(...args).proxyTo("orders")?.address ?? "itself";
  assertEquals(target("e"), "b");
  assertEquals(target("e", { down: "b" }), "c");
  assertEquals(target("e", { down: "bc" }), "a");
  assertEquals(target("c", { isVoter: true }), "itself");
  assertEquals(target("d", { isVoter: false }), "b");
  assertEquals(target("d", { isVoter: true }), "itself");
  assertEquals(target("a", { isVoter: true }), "b");
  assertEquals(target("a", { isVoter: true, down: "bc" }), "itself");
});

Deno.test("databases: a node refuses requests that need a newer catalogue", () => {
  assertEquals(duringMove("e").proxyTo("orders"), { address: "b", epoch: 4 });
  duringMove("b").checkEpoch(9);
  const error = assertThrows(() => duringMove("b").checkEpoch(10), DkvError);
  assertEquals(error.code, "NO_LEADER");
});

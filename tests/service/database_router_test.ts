/** How a node finds the data of a database. */

import { assertEquals, assertStrictEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import {
  DatabaseRouter,
  type ProxyTarget,
} from "../../service/database_router.ts";
import type { Readiness } from "../../base/readiness.ts";
import type { KeyValueService } from "../../service/key_value_service.ts";
import type {
  CatalogueReader,
  Database,
  GroupPlacement,
} from "../../store/catalogue.ts";

Deno.test("router: a node that may lack the newest databases doesn't say that a database doesn't exist", () => {
  const main = {} as KeyValueService;
  let readiness: Readiness = { isReady: false, reason: "node3 is behind" };
  const known = { groups: ["default"], isSharded: false } as Partial<Database>;
  const catalogue: Partial<CatalogueReader> = {
    database: (name) => name === "default" ? known as Database : null,
  };
  const databases = new DatabaseRouter({
    nodeId: "node3",
    requestTimeoutMs: 60_000,
    catalogue: () => catalogue as CatalogueReader,
    isConnected: () => true,
    addressOf: () => undefined,
    readiness: () => readiness,
  });
  databases.add("default", main);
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
): DatabaseRouter {
  const replica = (id: string) => ({ id, host: id[0]! });
  const placement: Partial<GroupPlacement> = {
    replicas: ["d/9", "b/4", "c/2"].map(replica),
    former: [replica("a/2")],
    incoming: "",
    epoch: 9,
  };
  const orders: Partial<Database> = { groups: ["g1"], isSharded: false };
  const catalogue: Partial<CatalogueReader> = {
    epoch: 9,
    database: () => orders as Database,
    group: () => placement as GroupPlacement,
  };
  const databases = new DatabaseRouter({
    nodeId,
    requestTimeoutMs: 60_000,
    catalogue: () => catalogue as CatalogueReader,
    isConnected: (node) => !down.includes(node),
    addressOf: (node) => node,
    readiness: () => ({ isReady: true, reason: "" }),
  });
  if (isVoter !== undefined) {
    databases.add("g1", {
      isVoter,
      isDiskExhausted: () => false,
    } as KeyValueService);
  }
  return databases;
}

Deno.test("router: during a move, the replicas that stay serve new calls", () => {
  const target = (...args: Parameters<typeof duringMove>) =>
    duringMove(...args).proxyTo("orders", null)?.address ?? "itself";
  assertEquals(target("e"), "b");
  assertEquals(target("e", { down: "b" }), "c");
  assertEquals(target("e", { down: "bc" }), "a");
  assertEquals(target("c", { isVoter: true }), "itself");
  assertEquals(target("d", { isVoter: false }), "b");
  assertEquals(target("d", { isVoter: true }), "itself");
  assertEquals(target("a", { isVoter: true }), "b");
  assertEquals(target("a", { isVoter: true, down: "bc" }), "itself");
});

Deno.test("router: a node refuses requests that need a newer catalogue", () => {
  assertEquals(duringMove("e").proxyTo("orders", null), {
    nodeId: "b",
    address: "b",
    epoch: 4,
    via: ["e"],
  });
  duringMove("b").proxyTo("orders", { epoch: 9, via: [] });
  const error = assertThrows(
    () => duringMove("b").proxyTo("orders", { epoch: 10, via: [] }),
    DkvError,
  );
  assertEquals(error.code, "NO_LEADER");
});

Deno.test("router: a request passes nodes whose replica is absent, each at most once", () => {
  const pathTo = (open: string) => {
    let path = "";
    let target: ProxyTarget | null = null;
    do {
      const node: string = target?.address ?? "e";
      path += node;
      target = duringMove(node, node === open ? { isVoter: true } : {}).proxyTo(
        "orders",
        target,
      );
    } while (target !== null && path.length < 10);
    return path;
  };
  assertEquals(["b", "c", "none"].map(pathTo), ["eb", "ebc", "ebcad"]);
});

Deno.test("router: a request waits for a replica that is opening", async () => {
  const router = duringMove("b");
  const found = router.opened("orders", { timeoutMs: null }).then(() =>
    router.serviceOf("orders")
  );
  const service = {} as KeyValueService;
  setTimeout(() => router.add("g1", service));
  assertStrictEquals(await found, service);
});

Deno.test("router: a replica with a full disk or wrong data passes on requests of other nodes, too", () => {
  for (const isDiverged of [false, true]) {
    const router = duringMove("b");
    router.add(
      "g1",
      {
        isVoter: true,
        leader: "c",
        isDiverged,
        isDiskExhausted: () => !isDiverged,
      } as KeyValueService,
    );
    const after = (node: string) =>
      router.proxyTo("orders", { epoch: 0, via: [node] })?.nodeId;
    assertEquals(["e", "c"].map(after), ["c", undefined]);
  }
});

/** How a node finds the data of a database. */

import {
  assertEquals,
  assertRejects,
  assertStrictEquals,
  assertThrows,
} from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import {
  DatabaseRouter,
  type ProxyTarget,
  type RoutedService,
} from "../../service/database_router.ts";
import type { Readiness } from "../../base/monitoring/readiness.ts";
import {
  type Database,
  type GroupPlacement,
  UNLIMITED,
} from "../../store/catalogue/catalogue.ts";

function serviceWith(facts: Partial<RoutedService> = {}): RoutedService {
  return {
    databaseId: "",
    database: "orders",
    leader: "",
    isLeader: false,
    isVoter: false,
    detours: [],
    isDiverged: false,
    isDiskExhausted: () => false,
    catchUp: () => Promise.resolve(),
    quota: { reads: 0 },
    ...facts,
  };
}

function databaseOf(name: string, group: string): Database {
  return {
    name,
    groups: [group],
    isSharded: false,
    quota: UNLIMITED,
    replicas: 3,
  };
}

Deno.test("router: a node that may lack the newest databases doesn't say that a database doesn't exist", () => {
  const main = serviceWith();
  let readiness: Readiness = { isReady: false, reason: "node3 is behind" };
  const catalogue = {
    epoch: 0,
    database: (name: string) =>
      name === "default" ? databaseOf(name, name) : null,
    group: () => null,
  };
  const databases = new DatabaseRouter<RoutedService>({
    nodeId: "node3",
    requestTimeoutMs: 60_000,
    catalogue: () => catalogue,
    isConnected: () => true,
    addressOf: () => undefined,
    readiness: () => readiness,
  });
  databases.add("default", main);
  const codeOf = (name: string) =>
    assertThrows(() => databases.serviceOf(name), DkvError).code;
  assertEquals(codeOf("orders"), "NO_LEADER");
  assertEquals(databases.expectsReplica("orders"), true);
  assertEquals(databases.serviceOf("default"), main);
  readiness = { isReady: true, reason: "" };
  assertEquals(codeOf("orders"), "DATABASE_NOT_FOUND");
  assertEquals(databases.expectsReplica("orders"), false);
});

/** A node that knows `orders` as the group g1, and learns that it is g2 when it catches up. */
function behind(
  { leader, isRestoring = false }: { leader: string; isRestoring?: boolean },
): DatabaseRouter<RoutedService> {
  let orders: Database = { ...databaseOf("orders", "g1"), isRestoring };
  const databases = new DatabaseRouter<RoutedService>({
    nodeId: "node3",
    requestTimeoutMs: 60_000,
    catalogue: () => ({
      epoch: 0,
      database: (name) => name === "orders" ? orders : null,
      group: () => null,
    }),
    isConnected: () => true,
    addressOf: () => undefined,
    readiness: () => ({ isReady: true, reason: "" }),
  });
  const catchUp = () => {
    if (leader === "") {
      return Promise.reject(new DkvError("NO_LEADER", "default has no leader"));
    }
    orders = databaseOf("orders", "g2");
    return Promise.resolve();
  };
  databases.add("default", serviceWith({ leader, catchUp }));
  return databases;
}

Deno.test("router: a client that connects doesn't get the id of a replaced database", async () => {
  const idFor = async (
    databases: DatabaseRouter<RoutedService>,
    isConnecting: boolean,
  ) => {
    await databases.learnOf("orders#0", { isConnecting });
    return databases.idOf("orders#0");
  };
  assertEquals(await idFor(behind({ leader: "node1" }), true), "orders/2");
  assertEquals(await idFor(behind({ leader: "node1" }), false), "orders/1");
  // Other databases stay available without a leader of `default`, but a restore must wait.
  assertEquals(await idFor(behind({ leader: "" }), true), "orders/1");
  const restoring = behind({ leader: "", isRestoring: true });
  await assertRejects(() => idFor(restoring, true), DkvError, "no leader");
});

/** What a node does while `orders` moves from a to d, in epoch 9. */
function duringMove(
  nodeId: string,
  { isVoter, down = "" }: { isVoter?: boolean; down?: string } = {},
): DatabaseRouter<RoutedService> {
  const replica = (id: string) => ({ id, host: id[0]! });
  const placement: GroupPlacement = {
    id: "g1",
    database: "orders",
    founders: [],
    replicas: ["d/9", "b/4", "c/2"].map(replica),
    former: [replica("a/2")],
    incoming: "",
    epoch: 9,
  };
  const catalogue = {
    epoch: 9,
    database: () => databaseOf("orders", "g1"),
    group: () => placement,
  };
  const databases = new DatabaseRouter<RoutedService>({
    nodeId,
    requestTimeoutMs: 60_000,
    catalogue: () => catalogue,
    isConnected: (node) => !down.includes(node),
    addressOf: (node) => node,
    readiness: () => ({ isReady: true, reason: "" }),
  });
  if (isVoter !== undefined) {
    databases.add("g1", serviceWith({ isVoter }));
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
  const found = router.waitForReplica("orders", {
    timeoutMs: null,
    hasTarget: () => false,
  }).then(() => router.serviceOf("orders"));
  const service = serviceWith();
  setTimeout(() => router.add("g1", service));
  assertStrictEquals(await found, service);
});

Deno.test("router: a request without any replica to go to waits no longer than its timeout", async () => {
  const router = duringMove("e", { down: "abcd" });
  assertEquals(router.expectsReplica("orders"), true);
  await router.waitForReplica("orders", {
    timeoutMs: 50,
    hasTarget: () => false,
  });
  const error = assertThrows(() => router.serviceOf("orders"), DkvError);
  assertEquals(error.code, "UNREACHABLE");
  assertEquals(
    duringMove("e", { down: "abc" }).expectsReplica("orders"),
    false,
  );
});

Deno.test("router: a replica with a full disk or wrong data passes on requests of other nodes, too", () => {
  for (const isDiverged of [false, true]) {
    const router = duringMove("b");
    router.add(
      "g1",
      serviceWith({
        isVoter: true,
        leader: "c",
        isDiverged,
        isDiskExhausted: () => !isDiverged,
      }),
    );
    const after = (node: string) =>
      router.proxyTo("orders", { epoch: 0, via: [node] })?.nodeId;
    assertEquals(["e", "c"].map(after), ["c", undefined]);
  }
});

Deno.test("router: a replica that is cut off passes requests to a detour that they haven't passed", () => {
  const router = duringMove("b");
  const detours = ["c/2", "a/2"];
  router.add("g1", serviceWith({ isVoter: true, leader: "d", detours }));
  assertEquals(router.proxyTo("orders", null)?.nodeId, "c");
  const after = (nodes: string) =>
    router.proxyTo("orders", { epoch: 0, via: [...nodes] })?.nodeId;
  assertEquals(["e", "c", "ac"].map(after), ["c", "a", undefined]);
  assertEquals(router.leadership("orders"), {
    role: "follower",
    leader: "c",
    proxies: true,
  });
});

Deno.test("router: the name of a shard is checked against the splits of its database", () => {
  const split = { cut: 9, child: 3, group: "g9", founders: [] };
  const known: Database[] = [
    { ...databaseOf("plain", "g1"), groups: ["g1", "g2"], isSharded: true },
    {
      ...databaseOf("events", "g3"),
      groups: ["g3", "g4", "g7"],
      isSharded: true,
      cuts: [5],
      splitting: { split, parent: "g7", ready: [], isDecided: true },
    },
  ];
  const router = new DatabaseRouter<RoutedService>({
    nodeId: "node3",
    requestTimeoutMs: 60_000,
    catalogue: () => ({
      epoch: 0,
      database: (name) =>
        known.find((database) => database.name === name) ?? null,
      group: () => null,
    }),
    isConnected: () => true,
    addressOf: () => undefined,
    readiness: () => ({ isReady: true, reason: "" }),
  });
  const expected = {
    "events#2": "g7",
    "events#2/3/2": "g7",
    // From before the split: the shard itself decides.
    "events#0/2": "g3",
    // From after a split that this node hasn't heard of.
    "events#3": "NO_LEADER",
    "events#3/4/2": "NO_LEADER",
    "events#2/4/2": "NO_LEADER",
    "plain#0/3/2": "NO_LEADER",
    // The client takes the number of shards for the number at creation.
    "events#0/3": "WRONG_SHARD",
    "plain#0/3": "DATABASE_INVALID",
    "events": "DATABASE_INVALID",
    "events#4": "DATABASE_INVALID",
    "events#2/2/2": "DATABASE_INVALID",
    "events#0/1/2": "DATABASE_INVALID",
    "events#4/4/2": "DATABASE_INVALID",
  };
  const outcomeOf = (name: string) => {
    try {
      return router.groupOf(name);
    } catch (error) {
      return (error as DkvError).code;
    }
  };
  const names = Object.keys(expected);
  assertEquals(
    Object.fromEntries(names.map((name) => [name, outcomeOf(name)])),
    expected,
  );
});

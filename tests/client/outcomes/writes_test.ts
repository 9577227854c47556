/** A new public method must get a scenario in `writes.ts`, or be named here with the reason. */

import { assertEquals } from "@std/assert";
import { CLIENT_ENTRIES } from "../../../scripts/client_entries.ts";
import { needs } from "../../harness/needs.ts";
import { exportedBy } from "../surface.ts";
import { WRITES } from "./writes.ts";

/** The public methods without a scenario, by reason and class. */
const EXEMPT: Record<string, Record<string, string>> = {
  "only reads, or sends nothing": {
    Admin: "browse locks",
    ClusterAdmin: "activity startVerification top backup",
    Diff: "list count",
    History: "versions diff revisionAt",
    Cache: "get close",
    Client: "status",
    Databases: "list",
    DkvRateLimitStore: "init get",
    DkvSaver: "getNextVersion getTuple list",
    DkvSessionStore: "get all length",
    Driver: "hasItem getItem getMeta getKeys watch dispose",
    Election: "leader observe",
    Entry: "text json toJSON toString",
    Indexes: "list",
    IndexQueries: "query page count",
    CollectionReader: "get getMany list page count totals by",
    Collection: "in watch mirror",
    KeyReader: "get getMany ttl list page count watch",
    Keyspace:
      "prefix collection live cache mirror queue queues election seemsDown",
    KeyValue: "atomic outsideTransaction",
    LiveView: "next return",
    LowLevel: "timeToLive",
    KeyvDkv: "get getMany has hasMany iterator",
    Kv: "get getMany list atomic watch commitVersionstamp",
    KvListIterator: "next",
    Mirror: "get list close",
    Queue: "result settings listeners schedules status get messages",
    QueueMessage: "text json",
    TenantQueues: "of settings listeners status backlogs messages",
    Tenants: "of list queue queues collection",
    TenantCollections: "in all of",
    Tx: "get getMany list count expiryOf",
    Users: "list",
    Watch: "started synced next return",
  },
  "only adds to a commit, which has a scenario": {
    Atomic:
      "check guard put delete deleteRange increment min max append rename enqueue cancel",
    AtomicOperation: "check mutate sum min max set delete enqueue",
    CollectionTx: "put putIfAbsent update patch delete deleteMany deleteRange",
    Tx:
      "put putIfAbsent increment delete deleteMany deleteRange enqueue cancel guard",
  },
  "makes one write that has a scenario, and passes on its outcome": {
    Collection: "patch",
    DkvSaver: "put putWrites deleteThread",
  },
  "only waits for the writes of other calls, which report the outcomes": {
    Client: "close",
  },
};

/** The interfaces whose objects programs get without a class. */
const INTERFACES = ["Driver", "MessageContext"];

/** The methods of the classes that an entry point exports or extends, as `Class.method`. */
function publicMethods(): string[] {
  return Object.values(CLIENT_ENTRIES).concat("client/users.ts" as never)
    .flatMap(exportedBy)
    .filter(({ kind, name }) => kind === "class" || INTERFACES.includes(name))
    .flatMap(({ members }) => members)
    .filter(({ name, isMethod }) => isMethod && name !== "constructor")
    .map(({ owner, name }) => `${owner}.${name}`);
}

needs(
  ["read"],
  "outcomes: each public method that writes has a scenario",
  () => {
    const exempt = Object.values(EXEMPT).flatMap((classes) =>
      Object.entries(classes)
    )
      .flatMap(([name, methods]) =>
        methods.split(" ").map((method) => `${name}.${method}`)
      );
    const known = new Set([
      ...exempt,
      ...WRITES.map(([name]) => name.split(" ")[0]),
    ]);
    const actual = new Set(publicMethods());
    assertEquals(
      {
        missing: [...actual.difference(known)],
        stale: exempt.filter((name) => !actual.has(name)),
      },
      { missing: [], stale: [] },
    );
  },
);

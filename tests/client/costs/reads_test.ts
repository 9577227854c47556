/**
 * A new public method must get a call in `reads.ts`, or be named here with the reason. If its cost
 * grows with the database, its docstring must say so, and why.
 */

import { assertEquals } from "@std/assert";
import { CLIENT_ENTRIES } from "../../../scripts/client_entries.ts";
import { needs } from "../../harness/needs.ts";
import { exportedBy } from "../surface.ts";
import {
  listedNameOf,
  PASS_RECENT_DELETES,
  READ_NO_PAGE,
} from "./key_index_use.ts";
import { type Read, READS } from "./reads.ts";

/** The public methods without a call, by reason and class. Functions have the class "". */
const EXEMPT: Record<string, Record<string, string>> = {
  "sends nothing": {
    "": "and buckets ifDefined is or json unchecked dkvDriver",
    Collection: "in",
    CollectionMirror: "get list",
    CollectionReader: "by",
    DkvRateLimitStore: "init",
    DkvSaver: "getNextVersion",
    Entry: "text json toJSON toString",
    KeyValue: "atomic outsideTransaction",
    Keyspace: "prefix collection cache queue election seemsDown",
    Kv: "atomic commitVersionstamp",
    KvSerializer: "serialize deserialize",
    MessageContext: "atomic",
    Mirror: "get list",
    QueueMessage: "text json",
    TenantCollections: "of in all",
    TenantQueues: "of",
    Tenants: "of collection queue",
  },
  "only adds to a commit": {
    Atomic:
      "check guard put delete deleteRange increment min max append rename enqueue cancel",
    AtomicOperation: "check mutate sum min max set delete enqueue",
    CollectionTx: "put delete deleteMany deleteRange",
    HandlerAtomic: "complete",
    HandlerTx: "complete",
    Tx: "put delete deleteMany increment enqueue cancel guard",
  },
  "reads only what it changes or checks, and tests/costs/ limits that work": {
    Admin: "clear compact compactAll",
    Atomic: "commit",
    AtomicOperation: "commit",
    Collection:
      "put putIfAbsent putMany delete deleteMany deleteRange expire ready",
    DkvRateLimitStore: "decrement resetKey resetAll",
    DkvSessionStore: "set touch destroy clear",
    Driver: "setItem removeItem clear",
    Indexes: "create drop",
    KeyValue:
      "put putIfAbsent putMany delete deleteMany deleteRange increment min max append rename expire lease",
    KeyvDkv: "set delete deleteMany clear",
    Kv: "set delete enqueue listenQueue",
    Leadership: "proclaim",
    Lease: "revoke",
    LowLevel: "grant revoke keepAlive",
    MessageContext: "progress complete",
    Queue:
      "enqueue listen pause resume configure schedule unschedule runSchedule clear " +
      "cancel promote drop retry",
    QueueListener: "stop",
    TenantCollections: "ready",
    TenantQueues: "listen configure pause resume undeclare",
  },
  "changes the cluster or its users": {
    ClusterAdmin:
      "transferLeadership addMember replaceMember removeMember finalizeUpgrade",
    Databases:
      "create split setShardsMax setReplicas delete setQuota placeLeaders drain",
    Users:
      "add addTokenUser setPassword delete grantRole revokeRole addRole deleteRole " +
      "grantPermission revokePermission enableAuth disableAuth",
  },
  "is measured as a part of other calls": {
    Cache: "close",
    Client: "close",
    Driver: "dispose",
    KeyValue: "transaction",
    Kv: "close",
    KvListIterator: "next",
    ListIterator: "toArray",
    Leadership: "resign",
    LiveView: "next return",
    Lock: "release",
    Mirror: "close",
    Watch: "started next return",
  },
  "reads through a Tx, whose methods have calls": {
    Keyspace: "live",
    MessageContext: "transaction",
  },
  "exists to read all data": {
    ClusterAdmin: "backup startVerification",
  },
  "reports recent requests, so no two answers are the same": {
    ClusterAdmin: "activity top",
  },
  "needs its library, so tests/projects/frameworks/ has its calls": {
    "": "dkvAdapter dkvSecondaryStorage",
    DkvSaver: "getTuple list put putWrites deleteThread",
  },
};

const ADMISSION = /\bcost grows with [^.]+, because /;

/**
 * The docstrings of all public methods, by `Class.method`. Functions are included, without text.
 */
function publicMethods(): Map<string, string> {
  const methods = new Map<string, string>();
  for (
    const { kind, name, members } of Object.values(CLIENT_ENTRIES).flatMap(
      exportedBy,
    )
  ) {
    if (kind === "function") methods.set(name, "");
    // The methods of options are the program's own callbacks.
    if (name.endsWith("Options")) continue;
    for (const { owner, name, isMethod, docstring } of members) {
      if (isMethod && name !== "constructor") {
        // Of several overloads, only the first has a docstring.
        const method = `${owner}.${name}`;
        methods.set(method, methods.get(method) || docstring);
      }
    }
  }
  return methods;
}

function methodsOf(reads: readonly Read[]): Set<string> {
  return new Set(reads.map(({ name }) => name.split(/[ ,]/)[0]!));
}

needs(["read"], "costs: each public method that reads has a call", () => {
  const exempt = Object.values(EXEMPT).flatMap((classes) =>
    Object.entries(classes)
  )
    .flatMap(([owner, names]) =>
      names.split(" ").map((name) => owner ? `${owner}.${name}` : name)
    );
  const unmeasured = new Set(publicMethods().keys()).difference(
    methodsOf(READS),
  );
  assertEquals(
    {
      missing: [...unmeasured.difference(new Set(exempt))],
      stale: exempt.filter((name) => !unmeasured.has(name)),
    },
    { missing: [], stale: [] },
  );
});

Deno.test("costs: the lists about the key index name only existing calls", () => {
  const names = new Set(
    READS.flatMap((read) => [read.name, listedNameOf(read)]),
  );
  const listed = [
    ...PASS_RECENT_DELETES,
    ...READ_NO_PAGE,
  ];
  assertEquals(listed.filter((name) => !names.has(name)), []);
});

needs(["read"], "costs: a docstring says why a cost grows", () => {
  const docstrings = publicMethods();
  const silent = [...methodsOf(READS.filter(({ grows }) => grows))]
    .filter((method) => !ADMISSION.test(docstrings.get(method) ?? ""));
  assertEquals(
    silent,
    [],
    `These need "cost grows with …, because …": ${silent}`,
  );
});

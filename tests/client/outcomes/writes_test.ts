/** A new public method must get a scenario in `writes.ts`, or be named here with the reason. */

import { assertEquals } from "@std/assert";
import config from "../../../deno.json" with { type: "json" };
import { needs, ROOT } from "../../harness/needs.ts";
import { WRITES } from "./writes.ts";

/** The public methods without a scenario, by reason and class. */
const EXEMPT: Record<string, Record<string, string>> = {
  "only reads, or sends nothing": {
    Cache: "get close",
    Client: "status",
    Databases: "list",
    DkvRateLimitStore: "init get",
    DkvSaver: "getNextVersion getTuple list",
    DkvSessionStore: "get all length",
    Driver: "hasItem getItem getMeta getKeys watch dispose",
    Election: "leader observe",
    Entry: "text json toJSON",
    Indexes: "list query page count",
    CollectionReader: "get getMany list page count by",
    Collection: "in watch mirror",
    KeyReader: "get getMany ttl list page count watch",
    Keyspace: "prefix json cache mirror queue queues election seemsDown",
    KeyValue: "atomic timeToLive",
    KeyvStore: "get getMany has hasMany iterator",
    Kv: "get getMany list atomic watch commitVersionstamp",
    KvListIterator: "next",
    Mirror: "get list close",
    Queue:
      "encode result settings listeners schedules status get messages deadLetters",
    QueueMessage: "text json",
    TenantQueues: "of settings listeners status backlogs",
    Tenants: "of queue queues json",
    TenantCollections: "of",
    Tx: "get getMany list count expiryOf",
    Users: "list",
    Watch: "started synced next return",
  },
  "only adds to a commit, which has a scenario": {
    Atomic:
      "check guard put delete increment min max append rename enqueue add",
    AtomicOperation: "check mutate sum min max set delete enqueue",
    CollectionTx: "put putIfAbsent update delete",
    Tx: "put putIfAbsent increment delete enqueue guard",
  },
  "makes one write that has a scenario, and passes on its outcome": {
    DkvSaver: "put putWrites deleteThread",
  },
  "only waits for the writes of other calls, which report the outcomes": {
    Client: "close",
  },
};

/** Classes, and the two interfaces whose objects programs get without a class. */
const CLASS =
  /^export (?:(?:abstract )?class|interface(?= Driver | MessageContext<)) (\w+)(?:.*\{\}$|[^]*?^\})/gm;
/** A method or a property that is a function, with its docstring. */
const METHOD =
  /^(?: {2}\/\*\*((?:(?!\*\/)[^])*)\*\/\n)? {2}(?:override |async |readonly |\*)*(\w+)(?:: )?[(<]/gm;

function* filesIn(folder: string): Generator<string> {
  for (const { name, isDirectory } of Deno.readDirSync(ROOT + folder)) {
    if (isDirectory) yield* filesIn(`${folder}/${name}`);
    else yield `${folder}/${name}`;
  }
}

/** The methods of the classes that an entry point exports or extends, as `Class.method`. */
function* publicMethods(): Generator<string> {
  const read = (path: string) => Deno.readTextFileSync(ROOT + path);
  const exported = ["client/client.ts", ...Object.values(config.exports)]
    .flatMap((path) =>
      read(path).match(
        /^export (type )?\{[^}]*|^export (class|interface) .*/gm,
      ) ?? []
    )
    .flatMap((text) => text.split(/\W+/));
  for (const path of filesIn("client")) {
    for (const [body, name = ""] of read(path).matchAll(CLASS)) {
      if (!exported.includes(name)) continue;
      for (const [, docstring, method] of body.matchAll(METHOD)) {
        if (method !== "constructor" && !docstring?.includes("@internal")) {
          yield `${name}.${method}`;
        }
      }
    }
  }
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
    assertEquals({
      missing: [...actual.difference(known)],
      stale: exempt.filter((name) => !actual.has(name)),
    }, { missing: [], stale: [] });
  },
);

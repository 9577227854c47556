/**
 * Compares the client with a plain model that makes one call at a time. The client batches calls,
 * asks two nodes for a single get, holds calls back for their
 * turn, and queues them after conflicts. No caller and no watcher may be able to tell.
 */

import { AsyncLocalStorage } from "node:async_hooks";
import { setImmediate } from "node:timers/promises";
import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import { DkvError } from "../../base/errors.ts";
import {
  type CallOptions,
  type Client,
  connect,
  type Entry,
  type Keyspace,
  type StandardSchema,
  unchecked,
} from "../../client/client.ts";
import "../harness/seed.ts";
import { clientSteps } from "./helpers.ts";
import { SMALL_REQUESTS } from "../harness/limits.ts";

/** With this text, a value is beyond the lowest `requestBytesMax`. */
const PADDING = "x".repeat(1536 * 1024);
const KEYS = ["a", "b"] as const;
type Key = typeof KEYS[number];

/** Every value is such a record as JSON, so that collections and plain calls can share a key. */
interface Note {
  /** The ids of the calls that have made this value. */
  readonly ids: readonly number[];
  /** The field of a unique index. Another record has the only value that calls try to store. */
  readonly seat?: "taken";
  readonly padding?: string;
}

/** The id of the call that is running, as a web server would keep the user of a request. */
const caller = new AsyncLocalStorage<number>();
const decoder = new TextDecoder();

type Generated<Generator> = Generator extends fc.Arbitrary<infer Value> ? Value
  : never;

/** What a caller can see of a call: its result, or the code or message of its error. */
type Outcome = { result: unknown } | { error: string };

function outcomeOf(call: Promise<unknown>): Promise<Outcome> {
  return call.then(
    (result) => ({ result }),
    (error) => ({ error: error instanceof DkvError ? error.code : `${error}` }),
  );
}

/** The store, for one call at a time. */
class Model {
  readonly #entries = new Map<Key, { note: Note; version: number }>();
  /** For each key, what a watcher sees: each new value, and null for a delete. */
  readonly changes: Record<Key, (Note | null)[]> = { a: [], b: [] };

  get(key: Key): { note: Note; version: number } | null {
    return this.#entries.get(key) ?? null;
  }

  put(key: Key, note: Note): Outcome {
    if (note.padding) return { error: "VALUE_TOO_LARGE" };
    if (note.seat) return { error: "UNIQUE_VIOLATION" };
    const version = (this.get(key)?.version ?? 0) + 1;
    this.#entries.set(key, { note, version });
    this.changes[key].push(note);
    return { result: version };
  }

  delete(key: Key): number {
    if (!this.#entries.delete(key)) return 0;
    this.changes[key].push(null);
    return 1;
  }
}

/** The ways to reach the same keys. */
function viewsOf(keys: Keyspace) {
  const slowSchema: StandardSchema<Note, Note> = {
    "~standard": {
      validate: (value) => setImmediate({ value: value as Note }),
    },
  };
  return {
    plain: keys.prefix("note/"),
    collection: keys.collection<Note>("note/"),
    slowCollection: keys.collection("note/", slowSchema),
    indexed: keys.collection("note/", unchecked<Note>(), {
      indexes: { seat: { unique: true } },
    }),
    keys,
  };
}

type Collections = ReturnType<typeof viewsOf>;
type Route = "plain" | "collection" | "slowCollection" | "indexed";

const ROUTES: readonly Route[] = [
  "plain",
  "collection",
  "slowCollection",
  "indexed",
];
/** Why the store refuses a value. */
type Flaw = "none" | "tooLarge" | "duplicate";

const flaw = fc.oneof(
  { arbitrary: fc.constant<Flaw>("none"), weight: 7 },
  fc.constant<Flaw>("tooLarge"),
  { arbitrary: fc.constant<Flaw>("duplicate"), weight: 2 },
);

/** A value for a call to write. The store refuses a value with a flaw. */
function noteOf(
  ids: readonly number[],
  { flaw, route }: { flaw: Flaw; route: string },
): Note {
  if (flaw === "tooLarge") {
    return { ids, padding: PADDING };
  }
  const isDuplicate = flaw === "duplicate" && route === "indexed";
  return isDuplicate ? { ids, seat: "taken" } : { ids };
}

/** Reads an entry, and then overwrites its bytes, which no other caller may notice. */
function consume(entry: Entry | null) {
  const read = entry && { note: entry.json(), version: entry.version };
  entry?.value.fill(0);
  return read;
}

let lastRun = 0;

/**
 * Runs `check` on new keys. Then another client must see the changes and the values of the model.
 * That client is idle, so each of its gets may go to two nodes.
 */
async function withModel(
  { kv, observer }: { kv: Client; observer: Client },
  check: (collections: Collections, model: Model) => Promise<void>,
): Promise<void> {
  const prefix = `${++lastRun}/`;
  const collections = viewsOf(kv.prefix(prefix));
  const model = new Model();
  const first = await collections.indexed.put("owner", {
    ids: [],
    seat: "taken",
  });
  await check(collections, model);
  const observed = viewsOf(observer.prefix(prefix));
  for (const key of KEYS) {
    assertEquals(consume(await observed.plain.get(key)), model.get(key));
  }
  await collections.collection.put("end", { ids: [] });
  const changes: Record<string, unknown[]> = { a: [], b: [] };
  for await (
    const change of observed.collection.watch({ from: first.revision + 1 })
  ) {
    if (change.key === "end") break;
    changes[change.key]!.push(change.value);
  }
  assertEquals(changes, model.changes);
}

// ---------------------------------------------------------------- calls that have an order

const orderedCall = fc.record({
  type: fc.constantFrom(
    "put",
    "put",
    "get",
    "get",
    "getMany",
    "delete",
    "rename",
  ),
  key: fc.constantFrom(...KEYS),
  route: fc.constantFrom("plain", ...ROUTES),
  flaw,
  /** The caller aborts the call right after making it, before the client can send anything. */
  isAborted: fc.constantFrom(false, false, false, false, false, true),
});

type OrderedCall = Generated<typeof orderedCall> & { id: number };

const otherThan = (key: Key): Key => key === "a" ? "b" : "a";

async function send(
  collections: Collections,
  call: OrderedCall,
  options: CallOptions,
): Promise<unknown> {
  const { key, route } = call;
  const { plain } = collections;
  switch (call.type) {
    case "put": {
      const note = noteOf([call.id], call);
      const { version } = route === "plain"
        ? await plain.put(key, JSON.stringify(note), options)
        : await collections[route].put(key, note, options);
      return version;
    }
    case "get":
      return consume(await plain.get(key, options));
    case "getMany":
      return (await plain.getMany(KEYS, options)).map(consume);
    case "delete":
      return (await collections[route].delete(key, options)).deleted;
    case "rename":
      return (await plain.rename(key, otherThan(key), options)).version;
  }
}

function apply(model: Model, call: OrderedCall): Outcome {
  if (call.isAborted) return { error: `aborted ${call.id}` };
  switch (call.type) {
    case "put":
      return model.put(call.key, noteOf([call.id], call));
    case "get":
      return { result: model.get(call.key) };
    case "getMany":
      return { result: KEYS.map((key) => model.get(key)) };
    case "delete":
      return { result: model.delete(call.key) };
    case "rename": {
      const entry = model.get(call.key);
      if (entry === null) return { error: "KEY_NOT_FOUND" };
      model.delete(call.key);
      return model.put(otherThan(call.key), entry.note);
    }
  }
}

function start(collections: Collections, call: OrderedCall): Promise<Outcome> {
  if (!call.isAborted) return outcomeOf(send(collections, call, {}));
  const abort = new AbortController();
  const outcome = outcomeOf(send(collections, call, { signal: abort.signal }));
  abort.abort(`aborted ${call.id}`);
  return outcome;
}

// ---------------------------------------------------------------- calls that run a function

const functionCall = fc.record({
  route: fc.constantFrom(...ROUTES, "transaction"),
  flaw,
  behaviour: fc.constantFrom(
    "returns",
    "returns",
    "waits",
    "waits",
    "throws",
    "aborts",
  ),
});

type FunctionCall = Generated<typeof functionCall>;

/** A call that adds its id to the key `a`, and notes what its function sees. */
class Appender {
  /** The ids in the value that the function got, for each time that it ran. */
  readonly seen: (readonly number[])[] = [];
  /** The async contexts in which the function ran. */
  readonly contexts = new Set<number | undefined>();
  readonly id: number;
  readonly #call: FunctionCall;
  readonly #abort = new AbortController();

  constructor(id: number, call: FunctionCall) {
    this.id = id;
    this.#call = call;
  }

  /** Resolves with the stored value. */
  async send(collections: Collections): Promise<Note> {
    const { route } = this.#call;
    const options = { signal: this.#abort.signal };
    if (route === "transaction") {
      return await collections.keys.transaction(async (tx) => {
        // The transaction answers the next get of the key from memory.
        consume(await tx.get("note/a"));
        const note = await this.#change(
          await collections.collection.in(tx).get("a"),
        );
        await collections.collection.in(tx).put("a", note);
        return note;
      }, options);
    }
    if (route !== "plain") {
      return await collections[route].update(
        "a",
        (old) => this.#change(old),
        options,
      );
    }
    const bytes = await collections.plain.update("a", (bytes) => {
      const note = this.#change(bytes && JSON.parse(decoder.decode(bytes)));
      bytes?.fill(0);
      return note instanceof Promise
        ? note.then(JSON.stringify)
        : JSON.stringify(note);
    }, options);
    const note = JSON.parse(decoder.decode(bytes));
    bytes.fill(0);
    return note;
  }

  apply(model: Model): Outcome {
    const { behaviour } = this.#call;
    if (behaviour === "throws" || behaviour === "aborts") {
      return { error: `Error: ${behaviour} ${this.id}` };
    }
    const note = this.#next(model.get("a")?.note ?? null);
    const outcome = model.put("a", note);
    return "error" in outcome ? outcome : { result: note };
  }

  #change(old: Note | null): Note | Promise<Note> {
    this.seen.push(old?.ids ?? []);
    this.contexts.add(caller.getStore());
    const { behaviour } = this.#call;
    const error = new Error(`${behaviour} ${this.id}`);
    if (behaviour === "throws") throw error;
    if (behaviour === "aborts") this.#abort.abort(error);
    return behaviour === "waits"
      ? setImmediate(this.#next(old))
      : this.#next(old);
  }

  /** Drops the flaw of `old`, so that a refused value would show if a later call built on it. */
  #next(old: Note | null): Note {
    return noteOf([...old?.ids ?? [], this.id], this.#call);
  }
}

async function checkAppenders(
  appenders: readonly Appender[],
  { collections, model }: { collections: Collections; model: Model },
): Promise<void> {
  const outcomes = await Promise.all(
    appenders.map((appender) =>
      caller.run(appender.id, () => outcomeOf(appender.send(collections)))
    ),
  );
  // These calls may take effect in any order, so the model follows the order in the store. The
  // outcome of a call that fails doesn't depend on its place.
  const stored = (await collections.collection.get("a"))?.ids ?? [];
  const place = ({ id }: Appender) => stored.indexOf(id);
  for (const appender of appenders.toSorted((a, b) => place(a) - place(b))) {
    assertEquals(outcomes[appender.id], appender.apply(model));
    assertEquals([...appender.contexts], [appender.id]);
    for (const ids of appender.seen) {
      assertEquals(
        ids,
        stored.slice(0, ids.length),
        "A value was never stored",
      );
    }
  }
}

clientSteps("model", {
  async "calls that are made together act like one call after the other"(
    kv,
    cluster,
  ) {
    await using observer = await connect(cluster.addresses, {
      timeoutMs: 60_000,
    });
    const calls = fc.array(orderedCall, { maxLength: 30, size: "max" });
    await fc.assert(
      fc.property(
        calls,
        (generated) =>
          withModel({ kv, observer }, async (collections, model) => {
            const calls = generated.map((call, id) => ({ ...call, id }));
            assertEquals(
              await Promise.all(calls.map((call) => start(collections, call))),
              calls.map((call) => apply(model, call)),
            );
          }),
      ),
      { numRuns: 40 },
    );
  },

  async "so do updates and transactions, in some order"(kv, cluster) {
    await using observer = await connect(cluster.addresses, {
      timeoutMs: 60_000,
    });
    const calls = fc.array(functionCall, { maxLength: 12, size: "max" });
    await fc.assert(
      fc.property(
        calls,
        (calls) =>
          withModel({ kv, observer }, (collections, model) => {
            const appenders = calls.map((call, id) => new Appender(id, call));
            return checkAppenders(appenders, { collections, model });
          }),
      ),
      { numRuns: 40 },
    );
  },

  async "a function that hangs after a conflict makes no other call fail"(kv) {
    const hangs = Promise.withResolvers<void>();
    const abort = new AbortController();
    /** The first attempt has a conflict, because it writes the key itself. */
    const afterConflict = (next: () => Promise<string>) => {
      let attempts = 0;
      const conflict = () => kv.outsideTransaction(() => kv.put("k", ""));
      return async () => attempts++ > 0 ? await next() : (await conflict(), "");
    };
    const hanging = outcomeOf(kv.update(
      "k",
      afterConflict(() => (hangs.resolve(), new Promise(() => {}))),
      { signal: abort.signal },
    ));
    await hangs.promise;
    const change = afterConflict(() => Promise.resolve("written"));
    await kv.transaction(async (tx) => {
      await tx.get("k");
      tx.put("k", await change());
    }, { timeoutMs: 4000 });
    abort.abort("given up");
    assertEquals(await hanging, { error: "given up" });
    assertEquals((await kv.get("k"))?.text(), "written");
  },
}, {
  inProcess: true,
  settings: SMALL_REQUESTS,
});

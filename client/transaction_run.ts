/**
 * One run of a transaction's function, with optimistic concurrency control as in FoundationDB. All
 * reads see one revision, the writes wait in memory, and the commit checks that everything read is
 * still the same:
 *
 * ```text
 *   read      check at the commit
 *   key       the same modRevision, which is 0 if the key is absent
 *   range     no key has a later modRevision, and the number of keys is the same
 * ```
 *
 * So a transaction with writes takes effect at its commit, and any other at its revision. All keys
 * here have their prefix.
 *
 * @module
 */

import { DkvError, hasCode } from "../base/errors.ts";
import { fromLatin1, toLatin1 } from "../base/latin1.ts";
import type { Range } from "../proto/generated/kvstore_client.ts";
import type { CallOptions } from "./arguments.ts";
import type { Deadline } from "./transport/deadline.ts";
import {
  type FullTarget,
  type Key,
  keyOf,
  nameOf,
  toBytes,
  type Value,
} from "./keys.ts";
import type { ScanOptions } from "./list.ts";
import {
  Atomic,
  type CheckedTransaction,
  type Compare,
  type Expiry,
  type Operation,
  type TransactResult,
} from "./operation.ts";
import type { Requests } from "./requests.ts";
import { Entry } from "./result.ts";

/** @internal */
export type Commit = (
  transaction: CheckedTransaction,
  options: CallOptions,
) => Promise<TransactResult>;

/** A range of keys by their names. An empty `end` is no bound. */
interface Span {
  start: string;
  end: string;
}

type Write = { readonly value: Value; readonly expiry: Expiry } | null;

type Scan = Pick<ScanOptions, "expected" | "reverse" | "keysOnly">;

/**
 * Beyond this size, an attempt forgets the entries that it has read, and reads them again if
 * necessary.
 */
const CACHED_BYTES_MAX = 8 * 1024 * 1024;

/** The promise of a write. It notices whether the function awaits it, and so gets its error. */
class WritePromise<Result> extends Promise<Result> {
  isAwaited = false;
  hasFailed = false;

  override then<Value = Result, Recovery = never>(
    onValue?: ((result: Result) => Value | PromiseLike<Value>) | null,
    onError?: ((error: unknown) => Recovery | PromiseLike<Recovery>) | null,
  ): Promise<Value | Recovery> {
    this.isAwaited = true;
    return super.then(onValue, onError);
  }
}

/** @internal */
export class TransactionRun {
  /** The requests for the whole database. */
  readonly requests: Requests;
  /** Collects the messages, and at the commit everything else. */
  readonly atomic: Atomic<CallOptions>;
  /** Conditions that another attempt can't make true. */
  readonly guards: Compare[] = [];
  hasMessages = false;
  /**
   * True once the attempt can't succeed, even if the function has caught the error that says so.
   */
  isOvertaken = false;
  isOver = false;
  /** The revision of the commit; 0 without a commit. */
  committedAt = 0;
  readonly #deadline: Deadline;
  /** By the name of the key; null for a delete. */
  readonly #writes = new Map<string, Write>();
  /** The ranges that were deleted before the writes of `#writes`. */
  readonly #cleared: Span[] = [];
  /** The `modRevision` of each key that was read. */
  readonly #reads = new Map<string, number>();
  readonly #cached = new Map<string, Entry | null>();
  #cachedBytes = 0;
  /** The part of each list that the function has seen. */
  readonly #ranges: (Span & { count: number })[] = [];
  /**
   * The TTLs that the writes depend on, as leases. A renewal changes a TTL without a new revision.
   */
  readonly #ttls = new Map<string, bigint>();
  #first: FullTarget | null = null;
  /**
   * The first get needs no revision. So a transaction with one read costs what a get and a commit
   * cost.
   */
  #firstGet: Promise<unknown> | null = null;
  #pinning: Promise<unknown> | null = null;
  #revision = 0;
  /** The last of the steps that run one after the other; null if none is running. */
  #step: Promise<unknown> | null = null;
  /** The writes of views that have not succeeded. */
  readonly #unfinished = new Set<WritePromise<unknown>>();

  constructor(
    requests: Requests,
    { deadline, commit }: { deadline: Deadline; commit: Commit },
  ) {
    this.requests = requests;
    this.#deadline = deadline;
    this.atomic = new Atomic((request) => commit(request, deadline.left()));
  }

  /**
   * The names of the keys that this run has both read and written. Of concurrent runs that share
   * such a key, only one can commit.
   */
  get contested(): string[] {
    return [...this.#writes.keys()].filter((name) => this.#reads.has(name));
  }

  /** @throws {DkvError} CROSS_SHARD; CANCELLED once the function has returned. */
  use(target: FullTarget): void {
    if (this.isOver) {
      const text = "The transaction is over: await all calls in its function";
      throw new DkvError("CANCELLED", text);
    }
    this.requests.shards.checkShardKeys([this.#first ??= target, target]);
  }

  put(key: Key, value: Value, expiry: Expiry): void {
    this.use(key);
    const copy = typeof value === "string" ? value : new Uint8Array(value);
    this.#writes.set(nameOf(key), { value: copy, expiry });
  }

  delete(key: Key): void {
    this.use(key);
    this.#writes.set(nameOf(key), null);
  }

  clear(range: Range): void {
    this.use(range);
    const span = spanOf(range);
    for (const name of this.#writes.keys()) {
      if (includes(span, name)) this.#writes.delete(name);
    }
    this.#cleared.push(span);
  }

  async get(key: Key): Promise<Entry | null> {
    this.use(key);
    const name = nameOf(key);
    const own = this.#own(name);
    if (own !== undefined) return own;
    if (this.#cached.has(name)) return this.#cached.get(name)!;
    const read = (revision: number) =>
      this.requests.get(key, { revision, ...this.#deadline.left() });
    if (this.#firstGet === null && this.#pinning === null) {
      const first = read(0).then((entry) => this.#note(name, entry));
      this.#firstGet = first;
      return await first;
    }
    const result = await this.#pin({ type: "get", key });
    const entry = result?.type === "get"
      ? result.entry
      : await read(this.#revision).catch((error) => this.#fail(error));
    return this.#note(name, entry);
  }

  /** What ends a key now, for a write that keeps it; undefined if the key doesn't exist. */
  async expiryOf(key: Key): Promise<Expiry | undefined> {
    const entry = await this.get(key);
    const name = nameOf(key);
    if (this.#own(name) !== undefined) return this.#writes.get(name)?.expiry;
    if (entry === null) return undefined;
    const lease = this.#ttls.get(name) ?? entry.lease;
    if (entry.expiresAtMs) this.#ttls.set(name, lease);
    return { lease };
  }

  /**
   * Merges the stored entries with the writes that were made before the first entry is requested.
   */
  async *list(range: Range, options: Scan): AsyncGenerator<Entry> {
    this.use(range);
    const { expected = Infinity, reverse = false } = options;
    const span = spanOf(range);
    const names = [...this.#writes.keys()].filter((one) => includes(span, one));
    const own = new Map(names.map((name) => [name, this.#own(name)]));
    const cleared = [...this.#cleared];
    // The next name is at the end.
    if (reverse) names.sort();
    else names.sort().reverse();
    function* ownWhile(isDue: (name: string) => boolean) {
      while (names.length > 0 && isDue(names.at(-1)!)) {
        const written = own.get(names.pop()!);
        if (written) yield written;
      }
    }
    const scan = { ...options, expected: expected + names.length };
    for await (const entry of this.#scan(range, scan)) {
      const name = toLatin1(entry.keyBytes);
      yield* ownWhile((one) => reverse ? one >= name : one <= name);
      const isHidden = own.has(name) ||
        cleared.some((one) => includes(one, name));
      if (!isHidden) yield entry;
    }
    yield* ownWhile(() => true);
  }

  /** Runs a step after the earlier steps, so that it sees all their writes. */
  inOrder<Result>(step: () => Promise<Result>): Promise<Result> {
    const result = this.#step?.then(step, step) ?? step();
    const done = () => this.#step === result && (this.#step = null);
    this.#step = result;
    result.then(done, done);
    return result;
  }

  /** Call for each asynchronous write, and return the result to the function. */
  track<Result>(write: Promise<Result>): Promise<Result> {
    if (this.isOver) return write;
    const result = new WritePromise<Result>((resolve) => resolve(write));
    this.#unfinished.add(result);
    result.then(
      () => this.#unfinished.delete(result),
      () => result.hasFailed = true,
    );
    result.isAwaited = false;
    return result;
  }

  /**
   * Call when the function has returned. Waits for its writes, and throws an error that it can't
   * have handled.
   */
  async finishWrites(): Promise<void> {
    for (const write of this.#unfinished) {
      if (write.hasFailed && write.isAwaited) this.#unfinished.delete(write);
    }
    for (const write of this.#unfinished) await write;
  }

  /** Returns false after a conflict. */
  async commit(): Promise<boolean> {
    const { atomic } = this;
    if (this.#writes.size + this.#cleared.length === 0 && !this.hasMessages) {
      return true;
    }
    for (const one of [...this.guards, ...this.#checks()]) atomic.guard(one);
    for (const span of this.#cleared) this.#deleteAroundWrites(span);
    for (const [name, write] of this.#writes) {
      if (write === null) atomic.delete(keyOf(name));
      else atomic.put(keyOf(name), write.value, write.expiry);
    }
    const { ok, revision } = await atomic.commit();
    if (ok) this.committedAt = revision;
    else if (this.guards.length > 0) {
      const check = { compares: this.guards };
      const options = this.#deadline.left();
      if ((await this.requests.transact(check, options)).succeeded) {
        return false;
      }
      const text = "A guard of the transaction doesn't hold: its lock is lost";
      throw new DkvError("LEASE_NOT_FOUND", text);
    }
    return ok;
  }

  /**
   * The entry that the attempt has written; null if it has deleted the key, and undefined if
   * neither.
   */
  #own(name: string): Entry | null | undefined {
    const write = this.#writes.get(name);
    if (write === undefined) {
      return this.#cleared.some((one) => includes(one, name))
        ? null
        : undefined;
    }
    return write && new Entry({
      keyBytes: fromLatin1(name),
      value: new Uint8Array(toBytes(write.value)),
      createRevision: 0,
      modRevision: 0,
      version: 0,
      lease: write.expiry.lease ?? 0n,
    });
  }

  #note(name: string, entry: Entry | null): Entry | null {
    this.#reads.set(name, entry?.modRevision ?? 0);
    this.#cached.set(name, entry);
    this.#cachedBytes += entry?.value.length ?? 0;
    if (this.#cachedBytes <= CACHED_BYTES_MAX) return entry;
    this.#cached.clear();
    this.#cachedBytes = 0;
    return entry;
  }

  /** Chooses the revision of all reads. Returns the result of `read` if it has served for that. */
  async #pin(read: Operation) {
    if (this.#pinning !== null) return void await this.#pinning;
    const pin = async () => {
      await this.#firstGet?.catch(() => {});
      const { succeeded, revision, results } = await this.requests.transact(
        { compares: this.#checks(), then: [read], isSnapshot: true },
        this.#deadline.left(),
      );
      this.#revision = revision;
      if (succeeded) return results[0];
      this.isOvertaken = true;
      throw new Error("A key has changed, so the transaction runs again");
    };
    const pinning = this.#pinning = pin();
    return await pinning;
  }

  /** Lists stored entries, and widens the range to check with each of them. */
  async *#scan(range: Range, options: Scan): AsyncGenerator<Entry> {
    await this.#pin({ type: "list", range, limit: 1, keysOnly: true });
    const span = spanOf(range);
    const seen = { ...span, count: 0 };
    const at = { revision: this.#revision, ...this.#deadline.left() };
    try {
      for await (
        const entry of this.requests.list({ ...options, ...at, range })
      ) {
        if (seen.count++ === 0) this.#ranges.push(seen);
        if (options.reverse) seen.start = toLatin1(entry.keyBytes);
        else seen.end = `${toLatin1(entry.keyBytes)}\0`;
        yield entry;
      }
    } catch (error) {
      this.#fail(error);
    }
    if (seen.count === 0) this.#ranges.push(seen);
    Object.assign(seen, span);
  }

  #fail(error: unknown): never {
    this.isOvertaken ||= hasCode(error, "REVISION_COMPACTED");
    throw error;
  }

  /** The comparisons that hold if all reads would have the same results now. */
  #checks(): Compare[] {
    const checks: Compare[] = [];
    for (const [name, modRevision] of this.#reads) {
      checks.push({ key: keyOf(name), modRevision });
    }
    for (const [name, lease] of this.#ttls) {
      checks.push({ key: keyOf(name), lease });
    }
    for (const { start, end, count } of this.#ranges) {
      // No key is empty, and a comparison needs a key.
      const range = { key: fromLatin1(start || "\0"), end: fromLatin1(end) };
      const modRevision = this.#revision + 1;
      checks.push({ ...range, count });
      if (count > 0) checks.push({ ...range, relation: "less", modRevision });
    }
    return checks;
  }

  /**
   * The store changes a key only once per revision, so the delete leaves out the keys that are put
   * again.
   */
  #deleteAroundWrites(span: Span): void {
    const kept = [...this.#writes.keys()].filter((one) => includes(span, one));
    let { start } = span;
    for (const end of [...kept.sort(), span.end]) {
      const range = { start: fromLatin1(start), end: fromLatin1(end) };
      if (start !== end || end === "") this.atomic.delete({ range });
      start = `${end}\0`;
    }
  }
}

function spanOf({ start, end }: Range): Span {
  return { start: toLatin1(start), end: toLatin1(end) };
}

function includes({ start, end }: Span, name: string): boolean {
  return name >= start && (end === "" || name < end);
}

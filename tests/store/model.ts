/**
 * A simple model of the store, with which tests compare the real one. It keeps a complete map of
 * keys for each revision.
 *
 * @module
 */
import type { StoreLimits } from "../../store.ts";
import type {
  AtomicWriteRequest,
  DeleteOperation,
  Request,
  TransactRequest,
} from "../../store/command.ts";
import type {
  Compare,
  Entry,
  IndexRange,
  Operation,
  QueriedRange,
  Range,
} from "../../proto/generated/kvstore.ts";
import { type Caller, TRUSTED } from "../../store/users/caller.ts";
import { CatalogueModel } from "./catalogue/catalogue_model.ts";
import { PermissionModel } from "./users/permission_model.ts";
import {
  deadlineOf,
  isDeadline,
  leaseOfDeadline,
} from "../../proto/formats/deadline.ts";
import { isBookkeeping } from "../../proto/formats/bookkeeping.ts";
import { LIMITS } from "../../base/limits.ts";
import { sealKey } from "../../store/deletes/closed_tenants.ts";
import { isWithin, type RangeOperation, targetOf } from "../../store/range.ts";
import type { ListOptions, OperationResult, Result } from "../../store.ts";
import { modelAtomicWrite } from "./denokv_model.ts";
import { dueLeases, leasesEndedByEntry } from "./deadlines/lease_ends.ts";
import {
  del,
  type ModifyOperation,
  put,
  type PutOperation,
} from "./requests.ts";

export interface ModelEvent {
  isExpired?: true;
  readonly type: "put" | "delete";
  readonly revision: number;
  readonly key: string;
  /** The entry after the change; null for a delete. */
  readonly entry: Entry | null;
  /** The entry before the change. */
  readonly previous: Entry | null;
}

interface ModelLease {
  readonly ttlMs: number;
  deadlineMs: number;
}

type Keys = ReadonlyMap<string, Entry>;

/** The next revision, while its operations run. */
interface Draft {
  readonly revision: number;
  readonly keys: Map<string, Entry>;
  readonly events: ModelEvent[];
}

/** What the model asks about secondary indexes: see `indexes/index_model.ts`. */
export interface IndexRules {
  /** True if all indexes that a write requires are ready. */
  areReady(write: PutOperation | ModifyOperation): boolean;
  /** True if an index can't hold this record. */
  isInvalid(record: Entry): boolean;
  /** True if a unique index refuses the `written` records. `keys` is the state after the write. */
  hasDuplicate(written: readonly Entry[], keys: Keys): boolean;
  /** True if the queries of a range would still have the same result. */
  isUnchanged(queried: QueriedRange): boolean;
  /** The records of a query in its order, or the code of its error. */
  matchesOf(range: IndexRange): Entry[] | string;
}

/** Thrown inside the model when a request fails. */
class Failure {
  readonly code: string;
  constructor(code: string) {
    this.code = code;
  }
}

function fail(code: string): never {
  throw new Failure(code);
}

export class Model {
  /** The index is the revision. An empty store is at revision 1. */
  readonly revisions: Keys[];
  readonly events: ModelEvent[] = [];
  readonly leases = new Map<bigint, ModelLease>();
  readonly #valueBytesMax: number;
  readonly #indexes: IndexRules | undefined;
  #clusterId: string | null = null;
  compactRevision = 0;
  timeMs = 0;
  wallTimeMs = 0;
  /** True if the current log entry says that a disk is full, or the quota is used up. */
  isFull = false;
  /** True if the current log entry says that the disks have no room for deletes. */
  isExpiryPaused = false;
  /**
   * During a backlog of the expiry: no command sees the keys whose TTL has ended by this Unix time,
   * although these keys stay until {@linkcode deleteExpired}. Otherwise 0.
   */
  hiddenUntilMs = 0;
  readonly permissions = new PermissionModel();

  readonly catalogue: CatalogueModel;

  constructor(
    options: Partial<StoreLimits> & {
      readonly valueBytesMax?: number;
      readonly revision?: number;
      readonly indexes?: IndexRules;
    } = {},
  ) {
    const { valueBytesMax = LIMITS.valueBytesMax, revision = 1 } = options;
    this.#valueBytesMax = valueBytesMax;
    this.#indexes = options.indexes;
    this.catalogue = new CatalogueModel({ ...LIMITS, ...options });
    this.revisions = new Array<Keys>(revision + 1).fill(new Map());
  }

  get revision(): number {
    return this.revisions.length - 1;
  }

  get now(): Keys {
    return this.revisions.at(-1)!;
  }

  /** The keys that commands see. */
  get alive(): Keys {
    if (this.hiddenUntilMs === 0) return this.now;
    return new Map([...this.now].filter(([, entry]) => !this.#isHidden(entry)));
  }

  /** The keys that have expired, and await their delete. */
  get hidden(): Entry[] {
    if (this.hiddenUntilMs === 0) return [];
    return [...this.now.values()].filter((entry) => this.#isHidden(entry));
  }

  #isHidden({ lease }: Entry): boolean {
    return deadlineOf(lease) <= this.hiddenUntilMs;
  }

  /** True if keys or leases have expired, and await their delete. */
  get hasBacklog(): boolean {
    return this.hidden.length + dueLeases(this.leases, this.timeMs).length > 0;
  }

  tick(timeMs: number): void {
    const { timeMs: lastTimeMs, isExpiryPaused } = this;
    timeMs = this.timeMs = this.catalogue.timeMs = Math.max(lastTimeMs, timeMs);
    const entry = { lastTimeMs, timeMs, isExpiryPaused };
    this.#expireLeases(leasesEndedByEntry(this.leases, entry));
  }

  #expireLeases(leases: readonly bigint[]): void {
    for (const lease of leases) this.#expiring(() => this.#endLease(lease));
  }

  /** Deletes some of the {@linkcode hidden} keys, in one revision. */
  deleteExpired(entries: readonly Entry[]): void {
    this.#expiring(() => this.#deleteAll(entries));
  }

  /** Call before each command, and for a batch without commands, but not during a backlog. */
  expireKeys(): void {
    const due = [...this.now.values()].filter(({ lease }) =>
      deadlineOf(lease) <= this.wallTimeMs
    );
    if (due.length === 0) return;
    const written = (key: string) =>
      this.events.findLastIndex((event) => event.key === key);
    due.sort((a, b) =>
      Number(a.lease - b.lease) || written(a.key) - written(b.key)
    );
    this.deleteExpired(due);
  }

  /** Returns the expected result. Errors only have a code. */
  apply(
    request: Request,
    caller: Caller = TRUSTED,
  ): Result | { type: "error"; code: string } {
    const hasKeys = (lease: bigint) =>
      [...this.now.values()].some((entry) => entry.lease === lease);
    try {
      const refusal = this.permissions.refusalOf(request, { caller, hasKeys });
      if (refusal !== null) fail(refusal);
      if (keysPutBy(request).some((key) => this.#isClosed(key))) {
        fail("TENANT_ERASED");
      }
      return this.#apply(request);
    } catch (error) {
      if (error instanceof Failure) return { type: "error", code: error.code };
      throw error;
    }
  }

  at(revision: number): Keys {
    return this.revisions[revision === 0 ? this.revision : revision]!;
  }

  list(
    range: Range,
    options: ListOptions,
  ): { entries: Entry[]; more: boolean } {
    let entries = inRange(this.at(options.revision), range);
    if (options.reverse) entries.reverse();
    const count = entries.length;
    if (options.limit > 0) entries = entries.slice(0, options.limit);
    const more = count > entries.length;
    if (options.keysOnly) {
      entries = entries.map((one) => ({ ...one, value: new Uint8Array(0) }));
    }
    return { entries, more };
  }

  #apply(request: Request): Result {
    switch (request.type) {
      case "put":
      case "delete": {
        if (request.type === "delete" && request.batch) {
          return this.#deleteBatch(request);
        }
        return this.#run([request])[0] as Result;
      }
      case "transact": {
        if (pathsOf(request).some(writesTwice)) fail("DUPLICATE_KEY");
        return this.#run([request])[0] as Result;
      }
      case "deleteMatches":
        return this.#deleteMatches(request.range);
      case "grant": {
        const { lease, ttlMs } = request;
        if (ttlMs <= 0) fail("LEASE_INVALID");
        if (this.leases.has(lease)) fail("LEASE_EXISTS");
        this.leases.set(lease, { ttlMs, deadlineMs: this.timeMs + ttlMs });
        return { type: "lease", lease, ttlMs };
      }
      case "revoke": {
        if (!this.leases.has(request.lease)) fail("LEASE_NOT_FOUND");
        const deleted = this.#endLease(request.lease);
        return { type: "revoked", revision: this.revision, deleted };
      }
      case "keepAlive": {
        const lease = this.#aliveLease(request.lease);
        lease.deadlineMs = this.timeMs + lease.ttlMs;
        return { type: "lease", lease: request.lease, ttlMs: lease.ttlMs };
      }
      case "compact":
        return this.#compact(request);
      case "eraseTenant":
        return this.#erase(`${request.tenant}/`);
      case "closeTenant":
        return this.#close(`${request.tenant}/`);
      case "reopenTenant":
        this.#run([del(sealKey(`${request.tenant}/`))]);
        return { type: "done" };
      case "expire":
        if (!this.isExpiryPaused) {
          this.#expireLeases(dueLeases(this.leases, this.timeMs));
        }
        return { type: "done" };
      case "identify":
        return this.#identify(request.clusterId);
      case "endSessions": // `tests/sim/oracle.ts` models sessions.
        return { type: "done" };
      case "refuse":
        return fail(request.code);
      case "restore":
        throw new Error(
          "The model is the source of a restore, never its target",
        );
      case "atomicWrite":
        return this.#atomicWrite(request);
      case "changeUsers": // Only some changes: `tests/service/etcd` compares the others with a real etcd.
      case "changeCatalogue": {
        const code = request.type === "changeUsers"
          ? this.permissions.change(request.change)
          : this.catalogue.apply(request.change);
        if (code !== null) fail(code);
        return { type: "done" };
      }
      default:
        throw new Error(`queue_model_test.ts covers ${request.type}`);
    }
  }

  #compact(request: Extract<Request, { type: "compact" }>): Result {
    if (request.revision <= 0) fail("REVISION_INVALID");
    if (request.revision > this.revision && !request.raise) {
      fail("REVISION_FUTURE");
    }
    if (request.revision <= this.compactRevision) {
      fail("REVISION_COMPACTED");
    }
    this.compactRevision = request.revision;
    while (this.revision < request.revision) this.revisions.push(this.now);
    return { type: "done" };
  }

  /** The model has too few keys for a second step. `deletes/closed_tenants_test.ts` has more. */
  #erase(prefix: string): Result {
    const gone = [...this.now.values()].filter(({ key }) =>
      key.startsWith(prefix)
    );
    this.#deleteAll(gone.sort((a, b) => a.key < b.key ? -1 : 1));
    const isMarked = this.now.get(sealKey(prefix))?.value.length === 0;
    if (!isMarked || gone.length > 0) this.#run([put(sealKey(prefix), "")]);
    const { wallTimeMs: timeMs } = this;
    return { type: "eraseTenant", deleted: gone.length, more: false, timeMs };
  }

  /** The mark of a tenant that still has keys says that its erase is unfinished. */
  #close(prefix: string): Result {
    const value = this.now.keys().some((key) => key.startsWith(prefix))
      ? "\x01"
      : "";
    if (this.now.get(sealKey(prefix))?.value.length !== value.length) {
      this.#run([put(sealKey(prefix), value)]);
    }
    return { type: "done" };
  }

  /** True from the erase of a key's tenant until its name is reopened. */
  #isClosed(key: string): boolean {
    return this.now.has(sealKey(key.slice(0, key.indexOf("/") + 1)));
  }

  /** Each leader of a new cluster proposes an id of its own, and the first one stays. */
  #identify(clusterId: string): Result {
    this.#clusterId ??= clusterId;
    if (clusterId !== this.#clusterId) fail("IDENTITY_MISMATCH");
    return { type: "done" };
  }

  /** A lease that has run out takes no renewal and no key, even if its end is still to come. */
  #aliveLease(id: bigint): ModelLease {
    const lease = this.leases.get(id);
    if (!lease || lease.deadlineMs <= this.timeMs) fail("LEASE_NOT_FOUND");
    return lease;
  }

  #deleteMatches(range: IndexRange): Result {
    const matches = this.#indexes!.matchesOf(range);
    if (typeof matches === "string") fail(matches);
    const deleted = Math.min(matches.length, LIMITS.deleteBatchVisitsMax);
    if (deleted > 0) this.#deleteAll(matches.slice(0, deleted));
    const more = deleted < matches.length;
    return { type: "deleteMatches", revision: this.revision, deleted, more };
  }

  /** Only `deleteBatchVisitsMax` ends a batch here: the model has too few keys for other limits. */
  #deleteBatch(request: DeleteOperation): Result {
    const sinceRevision = request.batch!.sinceRevision || this.revision;
    const rest = inRange(this.now, targetOf(request));
    const gone = rest.splice(0, LIMITS.deleteBatchVisitsMax).filter((entry) =>
      entry.createRevision <= sinceRevision && !this.#isHidden(entry) &&
      deadlineOf(entry.lease) > this.wallTimeMs
    );
    this.#deleteAll(gone);
    const { revision, wallTimeMs: timeMs } = this;
    const left = {
      more: rest.length > 0,
      next: rest[0]?.key ?? "",
      remaining: rest.length,
    };
    const batch = { ...left, sinceRevision, timeMs };
    return {
      type: "delete",
      revision,
      deleted: gone.length,
      previous: [],
      batch,
    };
  }

  #atomicWrite(request: AtomicWriteRequest): Result {
    const outcome = modelAtomicWrite(request, {
      entries: this.alive,
      revision: this.revision + 1,
      valueBytesMax: this.#valueBytesMax,
      isFull: this.isFull,
    });
    if ("error" in outcome) fail(outcome.error);
    if ("changes" in outcome) {
      this.#run(
        outcome.changes.map(([key, value, lease = 0n]) =>
          value === null
            ? del(key)
            : { type: "put", key, value, lease, returnPrevious: false }
        ),
      );
    }
    const { failedChecks = [] } = "failedChecks" in outcome ? outcome : {};
    return { type: "atomicWrite", revision: this.revision, failedChecks };
  }

  /** Runs operations on a copy, which becomes the next revision if anything changed. */
  #run(operations: readonly Operation[]): OperationResult[] {
    const revision = this.revision + 1;
    const keys = new Map(this.alive);
    const events: ModelEvent[] = [];
    const errors: unknown[] = [];
    const run = (operation: Operation): OperationResult => {
      switch (operation.type) {
        case "put":
        case "modify":
          return this.#write(operation, { revision, keys, events });
        case "delete":
          return deleteRange(operation, { revision, keys, events });
        case "rename":
          return this.#rename(operation, { revision, keys, events });
        case "get":
          return { type: "get", entry: keys.get(operation.key) ?? null };
        case "list": {
          const inside = new Model();
          inside.revisions.push(keys);
          const options = { ...operation, revision: 0, bytesMax: Infinity };
          return {
            type: "list",
            revision,
            ...inside.list(operation.range, options),
          };
        }
        case "range": {
          let past: Keys = keys;
          try {
            if (operation.revision !== 0) {
              past = this.#readable(operation.revision);
            }
          } catch (error) {
            // Errors of writes take precedence over errors of reads.
            errors.push(error);
          }
          const changed = events.length > 0 ? 1 : 0;
          const result = readRange(past, operation);
          return { ...result, revision: this.revision + changed };
        }
        case "transact": {
          // The comparisons see the state before the outermost transaction.
          const succeeded = operation.compares.every((one) =>
            this.#isTrue(one)
          );
          const branch = succeeded ? operation.then : operation.else;
          return {
            type: "transact",
            revision,
            succeeded,
            results: branch.map(run),
          };
        }
        default:
          throw new Error(`queue_model_test.ts covers ${operation.type}`);
      }
    };
    const results = operations.map(run);
    const written = events.flatMap(({ entry }) => entry ?? []);
    if (written.length > 0 && this.#indexes?.hasDuplicate(written, keys)) {
      fail("UNIQUE_VIOLATION");
    }
    if (errors.length > 0) throw errors[0];
    for (const entry of this.hidden) keys.getOrInsert(entry.key, entry);
    this.#commit({ revision, keys, events });
    return results.map((one) => stamped(one, this.revision));
  }

  #commit({ keys, events }: Draft): void {
    if (events.length === 0) return;
    this.revisions.push(keys);
    this.events.push(...events);
  }

  #write(
    operation: PutOperation | ModifyOperation,
    { revision, keys, events }: Draft,
  ): OperationResult {
    const { key } = operation;
    const previous = keys.get(key) ?? null;
    const value = operation.type === "put"
      ? operation.value
      : this.#atomicValue(operation, previous?.value);
    let lease = operation.lease ?? previous?.lease ?? 0n;
    if (lease !== 0n && !isDeadline(lease)) this.#aliveLease(lease);
    if (key === "") fail("KEY_EMPTY");
    const { ttlMs } = operation;
    if (ttlMs !== undefined && lease === 0n) {
      if (ttlMs <= 0) fail("LEASE_INVALID");
      lease = leaseOfDeadline(this.wallTimeMs + ttlMs);
    }
    const entry = {
      key,
      value,
      lease,
      createRevision: previous?.createRevision ?? revision,
      modRevision: revision,
      version: (previous?.version ?? 0) + 1,
    };
    if (this.#indexes?.areReady(operation) === false) fail("INDEX_NOT_READY");
    if (this.#indexes?.isInvalid(entry)) fail("INDEX_VALUE_INVALID");
    keys.set(key, entry);
    events.push({ type: "put", revision, key, entry, previous });
    const shown = operation.returnPrevious ? previous : null;
    const result = { revision, version: entry.version, previous: shown };
    if (operation.type === "put") return { type: "put", ...result };
    const isHidden = operation.function === "touch";
    return {
      type: "modify",
      ...result,
      value: isHidden ? new Uint8Array(0) : value,
    };
  }

  #rename(
    { from, to }: { from: string; to: string },
    draft: Draft,
  ): OperationResult {
    const { value, lease } = draft.keys.get(from) ?? fail("KEY_NOT_FOUND");
    if (from !== to) {
      deleteRange({ type: "delete", key: from, returnPrevious: false }, draft);
    }
    this.#write(
      { type: "put", key: to, value, lease, returnPrevious: false },
      draft,
    );
    return {
      type: "rename",
      revision: draft.revision,
      version: draft.keys.get(to)!.version,
    };
  }

  #readable(revision: number): Keys {
    if (revision > this.revision) fail("REVISION_FUTURE");
    if (revision < this.compactRevision) fail("REVISION_COMPACTED");
    return this.at(revision);
  }

  #atomicValue(operation: ModifyOperation, current?: Uint8Array): Uint8Array {
    const { operand, encoding } = operation;
    if (operation.function === "append") {
      const joined = [...current ?? [], ...operand];
      if (joined.length > this.#valueBytesMax) fail("VALUE_TOO_LARGE");
      return Uint8Array.from(joined);
    }
    if (
      operation.function === "keep" || operation.function === "touch" ||
      operation.function === "set"
    ) {
      if (current === undefined) fail("KEY_NOT_FOUND");
      return operation.function === "set" ? operand : current;
    }
    const by = numberOf(operand, encoding);
    if (by === null) fail("MALFORMED");
    const number = current === undefined ? by : numberOf(current, encoding);
    if (number === null) fail("VALUE_INVALID");
    const results = {
      add: current === undefined ? by : number + by,
      min: number < by ? number : by,
      max: number > by ? number : by,
    };
    const bytes = bytesOf(results[operation.function], encoding);
    if (bytes === null) fail("VALUE_INVALID");
    return bytes;
  }

  /** Marks the deletes of `end` as expiries. */
  #expiring(end: () => void): void {
    const first = this.events.length;
    end();
    for (const event of this.events.slice(first)) event.isExpired = true;
  }

  #endLease(lease: bigint): number {
    this.leases.delete(lease);
    const keys = [...this.now.values()].filter((entry) =>
      entry.lease === lease
    );
    keys.sort((a, b) => a.key < b.key ? -1 : 1);
    this.#deleteAll(keys);
    return keys.length;
  }

  #deleteAll(entries: readonly Entry[]): void {
    const revision = this.revision + 1;
    const draft = { revision, keys: new Map(this.now), events: [] };
    for (const { key } of entries) {
      deleteRange({ type: "delete", key, returnPrevious: false }, draft);
    }
    this.#commit(draft);
  }

  #isTrue(compare: Compare): boolean {
    const { key: start, end, queried } = compare;
    if (queried !== undefined) return this.#indexes!.isUnchanged(queried);
    const entries = end === undefined
      ? [this.alive.get(start)]
      : inRange(this.alive, { start, end });
    return entries.length === 0
      ? isTrueFor(compare, undefined)
      : entries.every((entry) => isTrueFor(compare, entry));
  }
}

function deleteRange(
  operation: DeleteOperation,
  draft: Draft,
): OperationResult {
  const { revision, keys, events } = draft;
  const gone = inRange(keys, targetOf(operation));
  for (const previous of gone) {
    const { key } = previous;
    keys.delete(key);
    events.push({ type: "delete", revision, key, entry: null, previous });
  }
  const previous = operation.returnPrevious ? gone : [];
  return { type: "delete", revision, deleted: gone.length, previous };
}

/** Except for a range, a result has the revision of the store after its transaction. */
function stamped(result: OperationResult, revision: number): OperationResult {
  if (!("revision" in result) || result.type === "range") return result;
  if (result.type !== "transact") return { ...result, revision };
  const results = result.results.map((one) => stamped(one, revision));
  return { ...result, revision, results };
}

function isTrueFor(compare: Compare, entry: Entry | undefined): boolean {
  let order = 0;
  if (compare.value !== undefined) {
    if (entry === undefined) return false;
    const [a, b] = [entry.value, compare.value].map((bytes) =>
      String.fromCharCode(...bytes)
    );
    order = a! < b! ? -1 : a! > b! ? 1 : 0;
  }
  for (
    const name of ["version", "createRevision", "modRevision", "lease"] as const
  ) {
    const target = compare[name];
    if (target !== undefined) {
      order = Number(BigInt(entry?.[name] ?? 0) - BigInt(target));
    }
  }
  return {
    equal: order === 0,
    notEqual: order !== 0,
    less: order < 0,
    greater: order > 0,
  }[compare.relation];
}

/** Decodes a number. A decimal one is valid if it is equal to its own text. */
function numberOf(
  bytes: Uint8Array,
  encoding: ModifyOperation["encoding"],
): bigint | null {
  if (encoding === "uint64le") {
    if (bytes.length !== 8) return null;
    return bytes.reduceRight((sum, digit) => sum * 256n + BigInt(digit), 0n);
  }
  const text = String.fromCharCode(...bytes);
  let number: bigint;
  try {
    number = BigInt(text);
  } catch {
    return null;
  }
  const inBounds = number >= -(2n ** 63n) && number < 2n ** 63n;
  return inBounds && number.toString() === text ? number : null;
}

/** Encodes a number; null for a decimal one with more than 64 bits. */
function bytesOf(
  number: bigint,
  encoding: ModifyOperation["encoding"],
): Uint8Array | null {
  const bytes = encoding === "decimal"
    ? Array.from(number.toString(), (digit) => digit.charCodeAt(0))
    : Array.from(
      { length: 8 },
      (_, at) => Number(number / 256n ** BigInt(at) % 256n),
    );
  const value = Uint8Array.from(bytes);
  return numberOf(value, encoding) === null ? null : value;
}

function inRange(keys: Keys, range: Range): Entry[] {
  return [...keys.values()]
    .filter(({ key }) =>
      key >= range.start && (range.end === null || key < range.end)
    )
    .filter(({ key }) => isBookkeeping(range.start) || !isBookkeeping(key))
    .sort((a, b) => a.key < b.key ? -1 : 1);
}

/** The keys that any branch of a request stores. */
function keysPutBy(request: Request | Operation): string[] {
  switch (request.type) {
    case "put":
    case "modify":
      return [request.key];
    case "rename":
      return [request.to];
    case "transact":
      return [...request.then, ...request.else].flatMap(keysPutBy);
    case "atomicWrite":
      return request.mutations.filter(({ type }) => type !== "delete")
        .map(({ key }) => `denokv/${request.database}/${key}`);
    default:
      return [];
  }
}

/** Lists the operations of every possible path through a transaction and the ones nested in it. */
function pathsOf(request: TransactRequest): Operation[][] {
  return [request.then, request.else].flatMap((branch) =>
    branch.reduce<Operation[][]>((runs, operation) => {
      const next = operation.type === "transact"
        ? pathsOf(operation)
        : [[operation]];
      return runs.flatMap((run) => next.map((more) => [...run, ...more]));
    }, [[]])
  );
}

/** Follows the documented rules of etcd's `Range` one by one. */
function readRange(
  keys: Keys,
  operation: RangeOperation,
): Omit<Extract<OperationResult, { type: "range" }>, "revision"> {
  const { range, limit, sortOrder, sortTarget, keysOnly } = operation;
  let entries = inRange(keys, range);
  const count = entries.length;
  if (operation.countOnly) {
    return { type: "range", entries: [], count, more: false };
  }
  const isWhole = sortOrder !== "none" || operation.modRevisionMin > 0 ||
    operation.modRevisionMax > 0 || operation.createRevisionMin > 0 ||
    operation.createRevisionMax > 0;
  if (!isWhole && limit > 0) entries = entries.slice(0, limit + 1);
  for (const name of ["modRevision", "createRevision"] as const) {
    const [min, max] = [operation[`${name}Min`], operation[`${name}Max`]];
    entries = entries.filter((entry) =>
      entry[name] >= min && (max === 0 || entry[name] <= max)
    );
  }
  const rank = (entry: Entry) =>
    sortTarget === "value" || sortTarget === "key"
      ? String.fromCharCode(...entry.value)
      : entry[sortTarget];
  const sign = sortOrder === "descend" ? -1 : 1;
  if (sortTarget !== "key") {
    entries.sort((a, b) =>
      sign * (rank(a) < rank(b) ? -1 : rank(a) > rank(b) ? 1 : 0)
    );
  } else if (sortOrder === "descend") entries.reverse();
  const more = limit > 0 && entries.length > limit;
  if (more) entries = entries.slice(0, limit);
  if (keysOnly) {
    entries = entries.map((one) => ({ ...one, value: new Uint8Array(0) }));
  }
  return { type: "range", entries, count, more };
}

function writesTwice(operations: readonly Operation[]): boolean {
  const keys = operations.flatMap((one) =>
    one.type === "rename"
      ? [...new Set([one.from, one.to])]
      : one.type === "put" || one.type === "modify"
      ? [one.key]
      : []
  );
  return new Set(keys).size < keys.length ||
    operations.some((one) =>
      one.type === "delete" && keys.some((key) => isWithin(targetOf(one), key))
    );
}

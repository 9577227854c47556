/**
 * Keeps a database within its quota. Each node checks what its own clients send, with the data that
 * it has applied and their writes in flight. So writes through several nodes at once can exceed the
 * quota. The limits of keys and bytes apply to each shard, and count all that the shard stores. The
 * shards on one node share the rate of requests. The entries of secondary indexes count as keys.
 *
 * `write_queue.ts` takes a write through these steps before it proposes the write:
 *
 * 1. It runs the steps of `predictionOf`, which find out what the write adds to indexes.
 * 2. It looks up the keys of `keysToLookUp` in the store. Both may take long, so they are separate
 *    from the check, which is synchronous.
 * 3. `checkWrite` gets both results. It refuses the write, or reserves what the write may add.
 * 4. When the attempt has ended, in whatever way, the function that `checkWrite` has returned gives
 *    the reserved room back.
 *
 * Each shard has the whole limit, because shards are on different nodes, and would need a protocol
 * to share one. If each had a fixed part of the quota instead, a split could make a database that
 * has room refuse writes. The price: a split raises the total that the database may store. And a
 * nearly full shard needs a compaction after its split, because until then, the other shard's data
 * still counts for its bytes.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import type {
  MemoryRefusal,
  NodeMemory,
} from "../cluster/resources/node_memory.ts";
import { counted } from "../base/encoding/text.ts";
import {
  ALARM_TEXT,
  type CatalogueReader,
} from "../store/catalogue/catalogue.ts";
import type { Quota } from "../proto/generated/kvstore.ts";
import {
  type Access,
  accessesOf,
  type Footprint,
  hasMargin,
  largestSum,
  needsRoom,
  someOf,
  type StoreAccess,
} from "../store/users/footprint.ts";
import { KEYS_PER_MESSAGE } from "../store/queues/keys.ts";
import { isOneKey, type Key } from "../store/range.ts";
import {
  type GrowthOf,
  noGrowth,
  type Prediction,
} from "../store/indexes/growth.ts";
import type { Store } from "../store.ts";
import type { StoredKeys } from "./key_lookups.ts";
import { PendingValues } from "./pending_values.ts";
import { type RequestBucket, RequestBuckets } from "./request_buckets.ts";

/** How often the size on disk is measured at most. */
const MEASURE_MS = 100;
/** From this part of a quota of bytes on, readers give way. The status warns from there on, too. */
const TIGHT_PERCENT = 90;

export interface QuotaCheckOptions {
  readonly database: string;
  readonly catalogue: () => Pick<
    CatalogueReader,
    "epoch" | "alarms" | "database"
  >;
  readonly store: () => {
    readonly keys: StoredKeys;
    readonly usage: Pick<Store["usage"], "quotaKeys" | "indexGrowth">;
    readonly queues: Pick<Store["queues"], "settingsBytes">;
  };
  /** The size of the data on disk. */
  readonly bytes: () => number;
  /** Called when a write is refused for the quota of bytes. */
  readonly onOutOfBytes?: () => void;
  /** Whether the node has memory for more data. Default: it always has. */
  readonly memory?: Pick<NodeMemory, "refusal" | "messageRefusal">;
  /** Shared by all groups of the node. Default: buckets that only this check uses. */
  readonly requestBuckets?: RequestBuckets | undefined;
  /** Default: the real time. */
  readonly nowMs?: () => number;
}

/** What {@linkcode QuotaCheck.checkWrite} can't tell from a footprint. */
export interface WriteFacts {
  /** The result of {@linkcode QuotaCheck.predictionOf}, unless that is null. */
  readonly growthOf?: GrowthOf | undefined;
  /** Knows the keys of {@linkcode QuotaCheck.keysToLookUp}. Default: the store. */
  readonly stored?: StoredKeys;
  /** True if the write has been counted as a request before. */
  readonly isRepeated?: boolean;
}

/** The facts with their defaults. */
interface Facts {
  readonly growthOf: GrowthOf;
  readonly stored: StoredKeys;
}

const NO_FACTS: WriteFacts = {};

export class QuotaCheck {
  readonly #options: QuotaCheckOptions;
  readonly #nowMs: () => number;
  readonly #requestBuckets: RequestBuckets;
  /** How many reads of clients this replica has counted since its start. */
  reads = 0;
  /** The database's quota, as of `#epoch`, which is a version of the catalogue. 0 is unlimited. */
  #limits: Quota = { bytes: 0, keys: 0, requestsPerSecond: 0 };
  #hasAlarm = false;
  #epoch = -1;
  #isSharded = false;
  #bytes = 0;
  /** The keys and the bytes that the writes in flight may add, which the store doesn't have yet. */
  #pendingKeys = 0;
  #pendingBytes = 0;
  readonly #values = new PendingValues();
  #measuredMs = -Infinity;
  /** Has a token for each request that may run now. Null if the rate of requests is not limited. */
  #requests: RequestBucket | null = null;

  constructor(options: QuotaCheckOptions) {
    this.#options = options;
    this.#nowMs = options.nowMs ?? (() => performance.now());
    this.#requestBuckets = options.requestBuckets ??
      new RequestBuckets({ nowMs: this.#nowMs });
  }

  /** The quota for the data of this database or shard; 0 if there is none. */
  get bytesMax(): number {
    this.#update();
    return this.#limits.bytes;
  }

  /** The room that the writes in flight may take. */
  get reserved(): { keys: number; bytes: number } {
    return { keys: this.#pendingKeys, bytes: this.#pendingBytes };
  }

  /** True if the database has a limit of requests per second. */
  get limitsRate(): boolean {
    this.#update();
    return this.#requests !== null;
  }

  /**
   * True if there is no room for another message of a queue. Schedules then add no messages, and
   * the builds of indexes pause.
   */
  get isUsedUp(): boolean {
    this.#update();
    const { memory } = this.#options;
    if (this.#hasAlarm || memory?.refusal || memory?.messageRefusal) {
      return true;
    }
    const { keys } = this.#limits;
    return this.#hasReached(100) ||
      (keys > 0 &&
        this.#options.store().usage.quotaKeys + KEYS_PER_MESSAGE > keys);
  }

  /** True if the data has nearly reached a quota of bytes, so that readers must give way. */
  get isTight(): boolean {
    return this.#hasReached(TIGHT_PERCENT);
  }

  /**
   * Counts one read of a client. Only `cluster/group/read_gate.ts` calls this.
   *
   * @throws {DkvError} QUOTA_EXCEEDED
   */
  checkRead(): void {
    this.reads++;
    this.#update();
    this.#takeToken();
  }

  /** Counts one request and returns true, unless that would exceed the rate of requests. */
  tryCountRequest(): boolean {
    this.#update();
    return this.#requests?.tryTake() ?? true;
  }

  /**
   * Counts the records that a scan has passed. They may take more tokens than the bucket has. Later
   * requests are then refused until the bucket has refilled.
   */
  countScanned(records: number): void {
    this.#requests?.take(Math.floor(records / LIMITS.scannedRecordsPerRequest));
  }

  /**
   * The steps that predict what a write adds to secondary indexes (`store/indexes/growth.ts`).
   * {@linkcode checkWrite} needs their result. Null if it needs no prediction.
   */
  predictionOf(footprint: Footprint): Prediction | null {
    if (!this.#limitsRoomFor(footprint)) return null;
    return this.#options.store().usage.indexGrowth(footprint);
  }

  /** The keys that {@linkcode checkWrite} may ask about. */
  keysToLookUp(footprint: Footprint): Key[] {
    return this.#limitsRoomFor(footprint)
      ? accessesOf(footprint).flatMap(keysOf)
      : [];
  }

  /**
   * Counts a write, and reserves room for it. Returns a function to call when the write has ended,
   * or null if nothing was reserved. It refuses the write for the first of these reasons that
   * applies:
   *
   * 1. An administrator has raised an alarm.
   * 2. The node has no memory left, or the write adds a message and no memory is left for messages.
   * 3. The rate of requests is exceeded. Repeated writes and the writes of `isExempt` don't count.
   * 4. The write could exceed the limit of keys.
   * 5. The write could exceed the limit of bytes.
   *
   * Only the rate applies to a write that needs no room (see {@linkcode needsRoom} and
   * `withOptionalParts`), so a delete is possible even in a full database. The listeners of queues
   * may go beyond the limits of memory, keys and bytes by a _margin_: see {@linkcode hasMargin}.
   *
   * @throws {DkvError} QUOTA_EXCEEDED
   */
  checkWrite(
    footprint: Footprint,
    {
      growthOf = noGrowth,
      stored = this.#options.store().keys,
      isRepeated = false,
    }: WriteFacts = NO_FACTS,
  ): (() => void) | null {
    this.#update();
    if (this.#hasAlarm && someOf(footprint, needsRoom)) {
      throw new DkvError("QUOTA_EXCEEDED", ALARM_TEXT);
    }
    this.#checkMemory(footprint);
    const { bytes, keys, requestsPerSecond } = this.#limits;
    if (bytes + keys + requestsPerSecond === 0) return null;
    if (!isRepeated && !someOf(footprint, isExempt)) this.#takeToken();
    if (bytes + keys === 0) return null;
    const needed = withOptionalParts(footprint);
    if (!someOf(needed, needsRoom)) return null;
    const newKeys = keys && this.#checkKeys(needed, { growthOf, stored });
    const newBytes = bytes && this.#checkBytes(needed, { growthOf, stored });
    this.#pendingKeys += newKeys;
    this.#pendingBytes += newBytes;
    const forgetValues = bytes > 0
      ? this.#values.add(this.#newValuesOf(footprint, stored), stored)
      : null;
    return () => {
      forgetValues?.();
      this.#pendingKeys -= newKeys;
      this.#pendingBytes -= newBytes;
      this.#bytes += newBytes; // Until the next measurement.
    };
  }

  #limitsRoomFor(footprint: Footprint): boolean {
    this.#update();
    const { bytes, keys } = this.#limits;
    return bytes + keys > 0 && someOf(footprint, needsRoom);
  }

  #update(): void {
    const { database: name, catalogue } = this.#options;
    const { epoch } = catalogue();
    if (epoch === this.#epoch) return;
    this.#epoch = epoch;
    this.#hasAlarm = catalogue().alarms().length > 0;
    const database = catalogue().database(name);
    if (database === null) return;
    const { quota, isSharded } = database;
    this.#limits = quota;
    this.#isSharded = isSharded;
    this.#requests = this.#requestBuckets.of(name, quota.requestsPerSecond);
  }

  /** Throws if a write would add to the data of a node that has no memory left. */
  #checkMemory(footprint: Footprint): void {
    const { memory } = this.#options;
    if (memory?.refusal && someOf(footprint, needsRoom)) {
      refuseBeyondMargin(footprint, memory.refusal);
    }
    if (memory?.messageRefusal && someOf(footprint, addsMessage)) {
      refuseBeyondMargin(footprint, memory.messageRefusal);
    }
  }

  #takeToken(): void {
    if (this.#requests === null || this.#requests.tryTake()) return;
    const { requestsPerSecond: limit } = this.#limits;
    throw this.#exceeded(`more than ${limit} requests per second`);
  }

  /**
   * Throws if a write could exceed the limit of keys. Returns the number of keys that it may add. A
   * rename adds none, and nor does an update that replaces one entry of an index by another.
   */
  #checkKeys(footprint: Footprint, { growthOf, stored }: Facts): number {
    const limit = this.#limits.keys;
    const store = this.#options.store();
    const accesses = accessesOf(footprint);
    const entries = accesses.filter((access) => access.type === "store");
    const isNew = ({ key, from }: StoreAccess) =>
      (from ?? key) === key && !stored.has(key);
    const messageKeys = accesses.reduce(
      (sum, access) =>
        sum + (access.type === "useQueue" ? access.addedKeys ?? 0 : 0),
      0,
    );
    const indexKeysOf = (access: Access) => Math.max(0, growthOf(access).net);
    const indexKeys = largestSum(footprint, indexKeysOf);
    const added = messageKeys + indexKeys +
      new Set(entries.filter(isNew).map(({ key }) => key)).size;
    const keys = store.usage.quotaKeys + this.#pendingKeys;
    if (added === 0 || keys + added <= limit) return added;
    // The puts alone exceed the limit, but deletes in the same branch of the transaction may make
    // room for them. Count each deleted key once, and not if the transaction also puts it.
    const seen = new Set(entries.flatMap(({ key, from }) => [key, from]));
    const growth = largestSum(footprint, (access) => {
      if (access.type === "store") {
        return Number(isNew(access)) + indexKeysOf(access);
      }
      if (access.type !== "delete") return indexKeysOf(access);
      if (!isOneKey(access.range)) return 0;
      const { start } = access.range;
      if (seen.has(start) || !stored.has(start)) return 0;
      seen.add(start);
      return growthOf(access).net - 1;
    });
    const margin = hasMargin(footprint) ? LIMITS.listenerMarginKeys : 0;
    if (keys + messageKeys + growth <= limit + margin) return added;
    const note = indexKeys > 0 ? " (indexes count, too)" : "";
    throw this.#noRoom(`${counted(added, "more key")}${note}`, limit);
  }

  /** True if the data has reached this part of a quota of bytes. */
  #hasReached(percent: number): boolean {
    const { bytesMax } = this;
    return bytesMax > 0 && 100 * this.#measuredBytes() >= percent * bytesMax;
  }

  #measuredBytes(): number {
    const nowMs = this.#nowMs();
    if (nowMs - this.#measuredMs >= MEASURE_MS) {
      this.#bytes = this.#options.bytes();
      this.#measuredMs = nowMs;
    }
    return this.#bytes;
  }

  /** Throws if a write could exceed the limit of bytes. Returns the bytes that it may add. */
  #checkBytes(footprint: Footprint, { growthOf, stored }: Facts): number {
    const limit = this.#limits.bytes;
    const store = this.#options.store();
    let added = largestSum(footprint, (access) => growthOf(access).addedBytes);
    for (const access of accessesOf(footprint)) {
      if (access.type === "useQueue") {
        const { queue, addedBytes, addsMessage, runsSchedule } = access;
        added += addedBytes;
        if (addsMessage) added += store.queues.settingsBytes(queue);
        if (runsSchedule !== undefined) {
          added += this.#values.bytesOf(runsSchedule, stored);
        }
      }
      if (access.type !== "store") continue;
      const { key, valueBytes, rewritesValue } = access;
      // The new value may contain a stored value: the key's own value after an append or a `touch`,
      // or the value of the old key after a rename.
      const from = rewritesValue ? key : access.from;
      const kept = from === undefined ? 0 : this.#values.bytesOf(from, stored);
      added += key.length + valueBytes + kept;
    }
    const bytes = this.#measuredBytes() + this.#pendingBytes;
    const margin = hasMargin(footprint) ? LIMITS.listenerMarginBytes : 0;
    if (bytes + added < limit + margin) return added;
    // No compaction would make room for a write that exceeds the quota by itself.
    if (added < limit) this.#options.onOutOfBytes?.();
    // A write without keys, such as the grant of a lease, needs room although `added` is 0.
    const more = added === 0 ? "more bytes" : counted(added, "more byte");
    throw this.#noRoom(more, limit);
  }

  /** The keys that a write may give a value, each with the size of that value. */
  *#newValuesOf(
    footprint: Footprint,
    stored: StoredKeys,
  ): Generator<[Key, number]> {
    for (const access of accessesOf(footprint)) {
      if (access.type === "store") {
        const { key, valueBytes, from } = access;
        yield [
          key,
          valueBytes +
          (from === undefined ? 0 : this.#values.bytesOf(from, stored)),
        ];
      } else if (
        access.type === "useQueue" && access.setsSchedule !== undefined
      ) {
        yield [access.setsSchedule, access.addedBytes];
      }
    }
  }

  /** The error for an exceeded limit of keys or bytes. */
  #noRoom(more: string, limit: number): DkvError {
    const where = this.#isSharded ? " in each shard" : "";
    return this.#exceeded(`no room for ${more}, at most ${limit}${where}`);
  }

  /**
   * The error for an exceeded limit. `what` must not say how much is used, because the user may not
   * be allowed to count the keys.
   */
  #exceeded(what: string): DkvError {
    const { database } = this.#options;
    const text = `Database ${database} has reached its quota: ${what}`;
    return new DkvError("QUOTA_EXCEEDED", text);
  }
}

/** The single keys that an access writes, copies or deletes. */
function keysOf(access: Access): Key[] {
  switch (access.type) {
    case "store":
      return [access.key, access.from].filter((key) => key !== undefined);
    case "useQueue":
      return [access.setsSchedule, access.runsSchedule].filter((key) =>
        key !== undefined
      );
    case "delete":
      return isOneKey(access.range) ? [access.range.start] : [];
    default:
      return [];
  }
}

/**
 * A single failure of a job, or change of a queue's settings, needs no room, so that a full
 * database can be managed. But a transaction with several of them needs room for all.
 */
function withOptionalParts(footprint: Footprint): Footprint {
  const parts = accessesOf(footprint).flatMap((access) =>
    access.type === "useQueue" && access.optionalBytes
      ? {
        ...access,
        addedBytes: access.optionalBytes,
        addedKeys: access.optionalKeys ?? 0,
      }
      : []
  );
  return parts.length > 1
    ? { type: "all", parts: [footprint, ...parts] }
    : footprint;
}

/**
 * True for writes that the limit of requests doesn't count. An administrator must be able to raise
 * the quota, and a client must be able to renew its leases, or it would lose its locks.
 */
function isExempt({ type }: Access): boolean {
  return type === "administer" || type === "renewLease";
}

function addsMessage(access: Access): boolean {
  return access.type === "useQueue" && access.addsMessage === true;
}

/** Throws, unless the write comes from a listener whose margin has room left. */
function refuseBeyondMargin(
  footprint: Footprint,
  { text, isMarginUsedUp }: MemoryRefusal,
): void {
  if (hasMargin(footprint) && !isMarginUsedUp) return;
  throw new DkvError("QUOTA_EXCEEDED", text);
}

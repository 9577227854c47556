/**
 * Finds the busiest keys and clients and the slowest requests for `dkv top`, from samples. The
 * requests of all APIs and databases of a node pass one {@linkcode RequestSampler}.
 *
 * The _distance_ is the mean number of requests from one sample to the next. Each second begins
 * with a distance that suits the number of requests in the second before. After every 32 sampled
 * keys, the distance doubles, and the sampler weights each sample by the distance. So the numbers
 * of a quiet node are exact, and a busy node takes about 70 samples per second. If each second
 * began with sampling every request, that burst would delay the requests of a busy node.
 *
 * A sketch that counts all keys approximately would cost a hash for each request, whereas a skipped
 * request costs a decrement.
 *
 * The bytes that clients read and write have samples of their own, which `byte_sampler.ts` chooses
 * by size.
 *
 * @module
 */

import { withoutPort } from "../base/call.ts";
import { fromLatin1, prefixEnd, toLatin1 } from "../base/encoding/latin1.ts";
import type { Steps } from "../base/resources/scheduler.ts";
import { folderOf } from "../proto/formats/folder.ts";
import { shardKeyOfRange } from "../proto/formats/shard_key.ts";
import {
  positionOfLatin1,
  type ShardRange,
} from "../proto/formats/shard_layout.ts";
import type { HotShardKey } from "../cluster/placement/split_advice.ts";
import type {
  BusyClient,
  BusyKey,
  Range,
  SlowOperation,
} from "../proto/generated/kvstore.ts";
import {
  type Access,
  accessesOf,
  findIn,
  type Footprint,
  rangeOfAccess,
} from "../store/users/footprint.ts";
import { isOneKey, type Key, pathsOf, rangeOf } from "../store/range.ts";
import { ByteSampler } from "./byte_sampler.ts";
import { namesOf, type Requester } from "./requester.ts";
import { type Load, ROWS, Sums, type Top, type TopOrder } from "./top_lists.ts";

/** Takes the samples of one database. */
export interface DatabaseSampler {
  /**
   * Call when a request begins. Returns null, or a function to call when the request ends, if the
   * sampler wants to know its duration. If the request has waited before the first call, pass that
   * function the time of its arrival, by `performance.now()`.
   */
  begin(
    operation: string,
    footprint: Footprint,
    requester: Requester,
  ): ((arrivedMs?: number) => void) | null;
  /** Call for each response, page or batch of events that has data for a client. */
  countRead(bytes: number, footprint: Footprint, requester: Requester): void;
  /** Counts the records that one request of a scan has passed. */
  countScanned(count: number, footprint: Footprint, requester: Requester): void;
  /** Counts the keys, values and messages in a write, in all its branches. */
  countWritten(footprint: Footprint, requester: Requester): void;
}

/** Keys that a request has used. */
interface Use {
  readonly database: string;
  readonly range: Range;
}

/** A sample of the bytes that a client has read or written, or of the records it has scanned. */
interface Transfer extends Use, Pick<BusyClient, "user" | "address"> {
  /** The bytes that the sample represents. */
  readonly load: Load;
  /** The size of the sampled transfer itself. */
  readonly ownBytes: number;
}

/** The samples of about one second. */
interface Second {
  busy: (Use & Pick<BusyKey, "reads" | "writes">)[];
  slow: (Use & Omit<SlowOperation, "key">)[];
  clients: BusyClient[];
  transfers: Transfer[];
}

/** The samples of this many seconds are kept. */
const SECONDS = 20;
/** Each node reports this many rows to the node that adds up the lists of all nodes. */
const NODE_ROWS = 100;
const KEYS_PER_DOUBLING = 32;
/**
 * Each second begins with one sample per N requests. N is the number of requests in the second
 * before, divided by this number.
 */
const REQUESTS_PER_DISTANCE = 128;
const KEYS_PER_REQUEST_MAX = 16;
/** A longer key counts only for its prefixes. */
const KEY_BYTES_MAX = 512;
const PREFIX_DEPTH_MAX = 4;
/** With fewer samples of a shard, one of its shard keys could seem busy by chance. */
const SHARD_SAMPLES_MIN = 50;
const LARGE_VALUE_BYTES = 64 * 1024;
const ALL_KEYS = { start: "", end: null };

export class RequestSampler {
  /** The newest first. */
  readonly #seconds: Second[] = [emptySecond()];
  /** How many requests remain until the next sample. It is random, and `#distance` is its mean. */
  #countdown = 1;
  #distance = 1;
  /** The `#distance` at the start of this second, and the number of requests since then. */
  #firstDistance = 1;
  #requests = 0;
  /** One for each direction, or many bytes of reads would hide the heaviest writer. */
  readonly #byteSamplers = {
    readBytes: new ByteSampler(),
    writtenBytes: new ByteSampler(),
    scanned: new ByteSampler(),
  };

  /** Call about once per second. */
  tick(): void {
    this.#seconds.unshift(emptySecond());
    this.#seconds.splice(SECONDS);
    this.#firstDistance = Math.floor(this.#requests / REQUESTS_PER_DISTANCE) ||
      1;
    this.#requests = 0;
    this.#planSample();
    for (const sampler of Object.values(this.#byteSamplers)) sampler.tick();
  }

  /** Samples the requests of a database. Requests that are likely to be slow are all timed. */
  of(database: string): DatabaseSampler {
    return {
      begin: (operation, footprint, requester) => {
        this.#requests++;
        const isDue = --this.#countdown === 0;
        const isTimed = isDue ||
          (operation !== "get" && findIn(footprint, ifLarge) !== null);
        if (!isTimed) return null;
        if (isDue) this.#count(database, footprint, requester);
        return this.#time({ database, operation }, footprint);
      },
      countRead: (ownBytes, footprint, requester) => {
        const readBytes = this.#byteSamplers.readBytes.weigh(ownBytes);
        if (readBytes === 0) return;
        const range = rangeReadBy(footprint);
        const load = { reads: 0, writes: 0, readBytes };
        this.#addTransfer({ database, range, load, ownBytes }, requester);
      },
      countScanned: (count, footprint, requester) => {
        const scanned = this.#byteSamplers.scanned.weigh(count);
        if (scanned === 0) return;
        const range = rangeReadBy(footprint);
        const load = { reads: 0, writes: 0, scanned };
        this.#addTransfer({ database, range, load, ownBytes: 0 }, requester);
      },
      countWritten: (footprint, requester) => {
        findIn(footprint, (access) => {
          const ownBytes = bytesWrittenBy(access);
          const writtenBytes = this.#byteSamplers.writtenBytes.weigh(ownBytes);
          if (writtenBytes === 0) return null;
          const range = rangeUsedBy(access) ?? ALL_KEYS;
          const load = { reads: 0, writes: 0, writtenBytes };
          this.#addTransfer({ database, range, load, ownBytes }, requester);
          return null;
        });
      },
    };
  }

  /**
   * Drops the samples of a database. Call it when a replica closes: otherwise, the users of a new
   * database with the same name could see the keys of the old database.
   */
  forget(database: string): void {
    const isOther = (sample: { database: string }) =>
      sample.database !== database;
    for (const second of this.#seconds) {
      second.busy = second.busy.filter(isOther);
      second.slow = second.slow.filter(isOther);
      second.clients = second.clients.filter(isOther);
      second.transfers = second.transfers.filter(isOther);
    }
  }

  #addTransfer(
    transfer: Omit<Transfer, "user" | "address">,
    requester: Requester,
  ): void {
    const range = bounded(transfer.range);
    const { transfers } = this.#seconds[0]!;
    transfers.push({ ...transfer, range, ...clientOf(requester) });
  }

  #count(database: string, footprint: Footprint, requester: Requester): void {
    const { busy, clients } = this.#seconds[0]!;
    const writes = findIn(footprint, ifWrite) ? this.#distance : 0;
    const reads = this.#distance - writes;
    clients.push({ database, ...clientOf(requester), reads, writes });
    const writesByKey = new Map<Key, [Range, number]>();
    findIn(footprint, (access) => {
      const range = rangeUsedBy(access);
      const isWrite = ifWrite(access);
      if (range !== null && (isWrite || !writesByKey.has(range.start))) {
        writesByKey.set(range.start, [range, isWrite ? this.#distance : 0]);
      }
      return writesByKey.size >= KEYS_PER_REQUEST_MAX || null;
    });
    if (writesByKey.size === 0) writesByKey.set("", [ALL_KEYS, 0]);
    for (const [range, writes] of writesByKey.values()) {
      const reads = this.#distance - writes;
      busy.push({ database, range: bounded(range), reads, writes });
    }
    this.#planSample();
  }

  #planSample(): void {
    const doublings = Math.floor(
      this.#seconds[0]!.busy.length / KEYS_PER_DOUBLING,
    );
    this.#distance = this.#firstDistance * 2 ** doublings;
    // With a fixed distance, a client that takes turns between two keys would seem to use only one.
    this.#countdown = 1 + Math.floor(Math.random() * (2 * this.#distance - 1));
  }

  #time(
    request: Pick<SlowOperation, "database" | "operation">,
    footprint: Footprint,
  ): (arrivedMs?: number) => void {
    const startMs = performance.now();
    return (arrivedMs = startMs) => {
      const durationUs = Math.round(1000 * (performance.now() - arrivedMs));
      const { slow } = this.#seconds[0]!;
      if (durationUs <= (slow[ROWS - 1]?.durationUs ?? -1)) return;
      const range = bounded(findIn(footprint, rangeUsedBy) ?? ALL_KEYS);
      slow.push({ ...request, range, durationUs, timeMs: Date.now() });
      slow.sort((a, b) => b.durationUs - a.durationUs).splice(ROWS);
    };
  }

  /**
   * The shard key with the most requests among the keys that a shard owns. Undefined if there are
   * too few samples to tell.
   */
  hotShardKey(database: string, shard: ShardRange): HotShardKey | undefined {
    const requestsByKey = new Map<Key, number>();
    let samples = 0;
    let all = 0;
    for (const sample of this.#seconds.flatMap(({ busy }) => busy)) {
      if (sample.database !== database) continue;
      const { start, end } = sample.range;
      const position = positionOfLatin1(start, shard.base);
      if (position < shard.start || position >= shard.end) continue;
      const bytes = shardKeyOfRange(fromLatin1(start), fromLatin1(end ?? ""));
      if (bytes === null) continue;
      const key = toLatin1(bytes);
      const requests = sample.reads + sample.writes;
      requestsByKey.set(key, (requestsByKey.get(key) ?? 0) + requests);
      all += requests;
      samples++;
    }
    if (samples < SHARD_SAMPLES_MIN) return undefined;
    const [hotShardKey, requests] = requestsByKey.entries()
      .reduce((most, entry) => entry[1] > most[1] ? entry : most);
    return { hotShardKey, hotPercent: Math.floor(100 * requests / all) };
  }

  /** Adds up the samples whose keys a user may read, and the clients if it may know them. */
  *top(
    mayRead: (use: Use) => boolean,
    { withClients, sort }: { withClients: boolean; sort: TopOrder },
  ): Steps<Top> {
    const [keys, prefixes] = [new Sums<BusyKey>(), new Sums<BusyKey>()];
    const byClient = new Sums<BusyClient>();
    const slowest: SlowOperation[] = [];
    /** The rows for which a sample of a range counts: its key, and the prefixes of its start. */
    function* rowsOf(range: Range): Generator<[Sums<BusyKey>, Key]> {
      if (isOneKey(range)) yield [keys, range.start];
      let key: Key | null = "";
      for (let depth = 0; depth < PREFIX_DEPTH_MAX; depth++) {
        if ((key = folderOf(range.start, key)) === null) return;
        yield [prefixes, key];
      }
    }
    for (const { busy, slow, clients, transfers } of [...this.#seconds]) {
      if (withClients) {
        for (const client of clients) byClient.addRequests(client);
        for (const { database, user, address, load, ownBytes } of transfers) {
          byClient.addBytes({ database, user, address, ...load }, ownBytes);
        }
      }
      for (const { range, ...counts } of busy.filter(mayRead)) {
        for (const [sums, key] of rowsOf(range)) {
          sums.addRequests({ ...counts, key });
        }
      }
      for (const transfer of transfers.filter(mayRead)) {
        const { database, range, load, ownBytes } = transfer;
        for (const [sums, key] of rowsOf(range)) {
          sums.addBytes({ database, key, ...load }, ownBytes);
        }
      }
      for (const { range, ...request } of slow.filter(mayRead)) {
        slowest.push({ ...request, key: range.start });
      }
      yield;
    }
    return {
      keys: keys.ranked(sort).slice(0, NODE_ROWS),
      prefixes: prefixes.ranked(sort).slice(0, NODE_ROWS),
      slowest,
      clients: byClient.ranked(sort).slice(0, NODE_ROWS),
    };
  }
}

function emptySecond(): Second {
  return { busy: [], slow: [], clients: [], transfers: [] };
}

function clientOf(requester: Requester): Pick<BusyClient, "user" | "address"> {
  const { user, from } = namesOf(requester);
  return { user, address: withoutPort(from) };
}

function bytesWrittenBy(access: Access): number {
  if (access.type === "store") return access.key.length + access.valueBytes;
  return access.type === "useQueue" ? access.addedBytes : 0;
}

/**
 * The keys for which the bytes of a response count. If the request reads several keys or ranges,
 * it is their common prefix, because the size of a response doesn't tell which of them is large.
 */
function rangeReadBy(footprint: Footprint): Range {
  const [first, ...others] = accessesOf(footprint)
    .filter(({ type }) => type === "read" || type === "return")
    .flatMap((access) => rangeOfAccess(access) ?? []);
  if (first === undefined) return ALL_KEYS;
  if (
    others.every(({ start, end }) => start === first.start && end === first.end)
  ) {
    return first;
  }
  let prefix = first.start.slice(0, KEY_BYTES_MAX);
  for (const { start } of others) {
    while (!start.startsWith(prefix)) prefix = prefix.slice(0, -1);
  }
  return { start: prefix, end: prefixEnd(prefix) || null };
}

function ifWrite({ type }: Access): true | null {
  return type === "store" || type === "delete" || type === "useQueue" || null;
}

function ifLarge(access: Access): true | null {
  if (access.type === "store") {
    return access.valueBytes >= LARGE_VALUE_BYTES || null;
  }
  const range = rangeOfAccess(access);
  return (range !== null && !isOneKey(range)) || null;
}

function rangeUsedBy(access: Access): Range | null {
  if (access.type === "store") return rangeOf(access.key);
  if (access.type !== "useQueue") return rangeOfAccess(access);
  return { start: access.queue, end: prefixEnd(access.queue) || null };
}

/**
 * The range with its bounds cut to `KEY_BYTES_MAX`, to limit the memory of samples. The result
 * contains the original range, so a user who may read the result may also read the original.
 */
function bounded(range: Range): Range {
  // A slice of a string would keep the whole string in memory.
  const cut = (key: Key) => toLatin1(fromLatin1(key.slice(0, KEY_BYTES_MAX)));
  const { start, end } = pathsOf(range);
  const isLong = end !== null && end.length > KEY_BYTES_MAX;
  return {
    start: cut(start),
    end: (end && (isLong ? prefixEnd(cut(end)) : cut(end))) || null,
  };
}

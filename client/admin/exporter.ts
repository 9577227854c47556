/**
 * Turns entries into the records of an export, for `dkv export` and the console. A file can't hold
 * a lease, so a key with a lease gets the time at which its lease would expire.
 *
 * @module
 */

import { toLatin1 } from "../../base/encoding/latin1.ts";
import { counted } from "../../base/encoding/text.ts";
import { hasCode } from "../../base/errors.ts";
import { performance } from "../../base/time/timer.ts";
import type { NodeStatus } from "../../proto/formats/node_status.ts";
import { shardKeyOf } from "../../proto/formats/shard_key.ts";
import type { Client, Entry } from "../client.ts";
import { BRIEFLY } from "../history/left_out.ts";
import { LowLevel } from "../low_level.ts";
import type { KeyValueRecord } from "./export_format.ts";

/** How many expiry times an export asks for at once. */
const TTL_CALLS_MAX = 32;

export interface ExporterOptions {
  /** Go on without the expiry times of leases if the cluster has no majority. */
  readonly allowStale: boolean;
  /** Called once, when `allowStale` first leaves out an expiry time. */
  readonly onNoMajority: () => void;
  /** Runs each call for a lease, and may repeat it. Default: the call runs once. */
  readonly pace?: <Result>(call: () => Promise<Result>) => Promise<Result>;
}

/** What one export needs to find out when a lease expires. */
interface Reading {
  readonly status: NodeStatus;
  /**
   * The cluster's Unix time minus this process's monotonic time. Expiry times are computed from it,
   * because the clock of this machine may be wrong.
   */
  readonly originMs: number;
}

export class Exporter {
  readonly #client: Client;
  readonly #options: ExporterOptions;
  /**
   * The Unix time at which each lease expires, by id and shard key, because each shard has its own
   * leases. All keys of a lease get this one time, so that they still expire together after an
   * import.
   */
  readonly #expiries = new Map<string, Promise<number | undefined>>();
  /** How many keys were left out because they look like the keys of etcd's locks. */
  #candidates = 0;
  /** False once the cluster has failed to tell when a lease expires, which takes a majority. */
  #hasMajority = true;

  constructor(client: Client, options: ExporterOptions) {
    this.#client = client;
    this.#options = options;
  }

  /** Yields the keys of these entries with their values and expiry times. */
  async *records(
    listed: AsyncIterable<Entry> | Iterable<Entry>,
  ): AsyncGenerator<KeyValueRecord> {
    const status = await this.#client.status();
    const reading = { status, originMs: status.timeMs - performance.now() };
    const recordOf = async (entry: Entry) => {
      const expiresAtMs = await this.#expiryOf(entry, reading);
      return { key: entry.keyBytes, value: entry.value, expiresAtMs };
    };
    const entries: Entry[] = [];
    const take = () => Promise.all(entries.splice(0).map(recordOf));
    for await (const entry of listed) {
      if (isCandidate(entry)) this.#candidates++;
      else if (entries.push(entry) === TTL_CALLS_MAX) yield* await take();
    }
    yield* await take();
  }

  /** Describes what the records so far lack, as phrases that can follow "leaves out". */
  describeLeftOut(): string[] {
    const phrases: string[] = [];
    if (this.#expiries.size > 0) {
      const leases = counted(this.#expiries.size, "lease");
      phrases.push(`${leases}, whose keys get a fixed expiry time`);
    }
    if (this.#candidates > 0) {
      const keys = counted(this.#candidates, "key");
      phrases.push(
        `${keys} ending in the id of their lease, as etcd's locks do`,
      );
    }
    return phrases;
  }

  /** The Unix time at which a key expires; undefined if it never does, or nobody can tell. */
  #expiryOf(
    { keyBytes, lease, expiresAtMs }: Entry,
    reading: Reading,
  ): Promise<number | undefined> | number | undefined {
    if (expiresAtMs !== null) return expiresAtMs;
    if (lease === 0n) return undefined;
    const isSharded = reading.status.shards > 0;
    const id = `${lease} ${isSharded ? toLatin1(shardKeyOf(keyBytes)) : ""}`;
    const expiry = this.#expiries.get(id) ??
      this.#readExpiry({ keyBytes, lease }, reading);
    this.#expiries.set(id, expiry);
    return expiry;
  }

  /**
   * Asks for the lease, not for the key: since the exported revision, the key may have lost its
   * lease, and would then be exported as a key that never expires.
   */
  async #readExpiry(
    entry: Pick<Entry, "keyBytes" | "lease">,
    { originMs }: Reading,
  ): Promise<number | undefined> {
    if (!this.#hasMajority) return undefined;
    const { allowStale, onNoMajority, pace = (call) => call() } = this.#options;
    const nowMs = () => Math.round(originMs + performance.now());
    try {
      const remainingMs = await pace(() =>
        new LowLevel(this.#client).remainingMs(entry, allowStale ? BRIEFLY : {})
      );
      return nowMs() + remainingMs;
    } catch (error) {
      if (hasCode(error, "LEASE_NOT_FOUND")) return nowMs();
      if (!allowStale) throw error;
      if (this.#hasMajority) onNoMajority();
      this.#hasMajority = false;
    }
  }
}

/**
 * True for the key of a program that holds a lock, leads an election, or waits for either. Such a
 * key ends in the id of its own lease. An export leaves it out: after an import, nobody would
 * delete the key, and `etcdctl lock` would wait for that.
 */
function isCandidate({ key, lease }: Entry): boolean {
  if (lease === 0n) return false;
  const id = lease.toString(16);
  return key.endsWith(`/${id}`) || key.endsWith(`/${id.padStart(16, "0")}`);
}

/**
 * The shards of a database. Each has its own leader, revisions and leases. The client treats a
 * database that isn't sharded as a single shard.
 *
 * ```text
 *   put ann/7 ──▶ shard 48 ──▶ pipeline ─┐
 *   get bob/3 ──▶ shard 22 ──▶ pipeline ─┼─▶ one connection per node
 *   list      ──▶ all shards, merged    ─┘
 * ```
 *
 * A call that needs one revision for all its keys, such as a transaction, works for keys with the
 * same shard key. With other keys, it fails, even if they happen to be in the same shard. So a
 * program doesn't depend on the number of shards.
 *
 * A client with the option `lazy` doesn't wait for a node when it connects. It must be told the
 * number of shards, because `prefix`, `watch` and the order of calls need the shard of a key at
 * once.
 *
 * @module
 */

import { compareBytes } from "../../base/encoding/byte_order.ts";
import { DkvError, hasCode } from "../../base/errors.ts";
import {
  shardHashOf,
  shardKeyOf,
  shardKeyOfRange,
} from "../../proto/formats/shard_key.ts";
import {
  currentName,
  formatShardName,
  ownerOfHash,
  parentOf,
  shardCountOf,
  type ShardLayout,
  type ShardName,
  successorsOf,
} from "../../proto/formats/shard_layout.ts";
import type { CallOptions } from "../calls/arguments.ts";
import type { ConflictQueues } from "../waiting/contenders.ts";
import { isIdOfDefault } from "../transport/channel.ts";
import { Deadline } from "../transport/deadline.ts";
import { Endpoints, type RetryOptions } from "../transport/endpoints.ts";
import { type FullTarget, isKey, rangeOf, toBytes } from "../calls/keys.ts";
import { Owner } from "./shard_owner.ts";
import { Rerouting } from "./rerouting.ts";
import { Pipeline } from "../transport/pipeline.ts";
import { Turns } from "../waiting/turns.ts";
import type { UpdateQueues } from "../waiting/update_queue.ts";

/** The layout and the only shard of a database that isn't sharded. */
const UNSHARDED: ShardLayout = { base: 1, cuts: [] };
const WHOLE: ShardName = { number: 0, known: 1, base: 1 };
/** The pauses between status queries while the client waits for a new layout. They double. */
const POLL_MS = { first: 10, max: 250 };

/**
 * The way to one shard, or to all of a database that isn't sharded. A split gives a shard a new
 * name, and with it a new `Shard`. So keep the key, and not its `Shard`.
 */
export interface Shard {
  /**
   * In a sharded database, each call carries this name: the shard's `number`, how many shards the
   * client knows (`known`), and how many the database was created with (`base`). By that name, a
   * shard sees whether the client has missed one of its splits (`proto/formats/shard_layout.ts`).
   */
  readonly name: ShardName;
  readonly endpoints: Endpoints;
  readonly pipeline: Pipeline;
}

/** A call in one shard. `left` has the caller's options, and after a split only the time left. */
export type ShardCall<Result> = (
  shard: Shard,
  left: RetryOptions,
) => Promise<Result>;

/**
 * The shards of a client's database, and the other state that all its prefixes share. The endpoints
 * and the pipeline of a shard are created when the shard is first used.
 *
 * A client that has missed a split catches up in three steps:
 *
 * 1. The shard answers WRONG_SHARD.
 * 2. The client asks the nodes for their status until `layout` has the split. The shard's old name
 *    is now _outdated_.
 * 3. `rerouting.ts` waits until the pipelines with outdated names have answered all that was sent.
 *    Only then does `#routed`, the layout for new operations, become `layout`. Otherwise, a new
 *    call could overtake an earlier call on the same key.
 *
 * | Kind of call            | Finds its shard with | After WRONG_SHARD                           |
 * | ----------------------- | -------------------- | ------------------------------------------- |
 * | operation of a pipeline | `at`                 | `rerouting.ts` sends it again, after step 3 |
 * | call for one shard key  | `ownerOf`            | `#follow` repeats it, after step 2          |
 * | call in several shards  | `all`, for `across`  | `#follow` repeats it, after step 2          |
 * | stream, such as a watch | `at`, `all`, `named` | its caller goes on in the `successors`      |
 */
export class Shards {
  /**
   * The endpoints of the whole database. Each shard gets its own endpoints, because it has its own
   * leader, but all use the same connections.
   */
  readonly endpoints: Endpoints;
  readonly isSharded: boolean;
  /** The shards of the client itself: this object, unless `afterRestore` has returned it. */
  readonly original: Shards;
  /** Keeps the order of the calls that can't be handed to a pipeline yet. */
  readonly turns: Turns;
  /** The updates that run one after the other. */
  readonly updateQueues: UpdateQueues = new Map();
  /** The updates and transactions that try again after a conflict. */
  readonly conflictQueues: ConflictQueues = new Map();
  /**
   * Counts the puts and transactions of the client, without the commits of handlers. By this count,
   * `Admin.clear` notices that the program has written keys since its call.
   */
  keyWrites = 0;
  /** For each running `Admin.clear`, the leases that the client has asked for since that call. */
  readonly laterLeases: Set<Set<bigint>> = new Set();
  /** All shards that were used, by their full names. Some may have split since. */
  readonly #named = new Map<string, Shard>();
  /** The layout by which new operations are routed. It follows `layout` (`rerouting.ts`). */
  #routed: ShardLayout;
  /** The shards of `#routed` that were used, by their numbers. `filter` skips the array's holes. */
  #shards: (Shard | undefined)[] = [];
  readonly #rerouting: Rerouting<Shard>;
  #restored: Shards | undefined;

  constructor(endpoints: Endpoints, original?: Shards) {
    this.endpoints = endpoints;
    this.original = original ?? this;
    this.turns = new Turns(endpoints.connections);
    this.isSharded = endpoints.sharding.layout !== null;
    this.#routed = this.layout;
    if (!this.isSharded) {
      const pipeline = new Pipeline(endpoints);
      this.#shards = [{ name: WHOLE, endpoints, pipeline }];
    }
    this.#rerouting = new Rerouting({
      learnSplit: ({ name }) => this.#learnSplit(name, this.#deadline({})),
      outdated: () =>
        this.#shards.filter((shard) =>
          this.#isOutdated(shard!.name)
        ) as Shard[],
      advance: () => {
        this.#routed = this.layout;
        this.#shards = [];
      },
      heirsOf: (shard, hash) =>
        hash === null ? this.#heirsOf(shard) : [this.at(hash)],
    }, endpoints.connections);
    endpoints.connections.dependents.add(this.#rerouting);
  }

  /**
   * Call after DATABASE_REPLACED. Returns the way to the restored `default`, which only live views
   * may take. A _live view_ repeats a function that only reads (`live/live_view.ts`), so it carries
   * nothing over from the old data. Null for any other database: it has been deleted, and its name
   * may now belong to somebody else.
   */
  afterRestore(): Shards | null {
    const { connections, pin } = this.endpoints;
    // `pin` has the id of the database that this client is bound to.
    if (!isIdOfDefault(pin.id)) return null;
    return this.#restored ??= new Shards(
      new Endpoints(connections, "default"),
      this.original,
    );
  }

  /** The newest layout that the client knows. */
  get layout(): ShardLayout {
    return this.endpoints.sharding.layout ?? UNSHARDED;
  }

  /**
   * The hash of the shard key of all keys of a target; null if they can have different shard keys.
   * Always 0 without shards. It is a signed 32-bit integer, which V8 stores without an allocation.
   */
  hashOf(target: FullTarget): number | null {
    if (!this.isSharded) return 0;
    if (isKey(target)) return shardHashOf(target) | 0;
    return shardKeyIn(target) && shardHashOf(target.start) | 0;
  }

  /** The shard that gets the new operations with a result of {@linkcode hashOf}. */
  at(hash: number): Shard {
    if (!this.isSharded) return this.#shards[0]!;
    return this.#open(ownerOfHash(hash >>> 0, this.#routed));
  }

  get all(): Shard[] {
    const length = shardCountOf(this.#routed);
    return Array.from({ length }, (_, number) => this.#open(number));
  }

  /** The shard with a name, which may be outdated: a shard still shows its past under that name. */
  named(name: ShardName): Shard {
    if (!this.isSharded) return this.#shards[0]!;
    const { connections, sharding, pin } = this.endpoints;
    const text = formatShardName(sharding.database, name);
    const known = this.#named.get(text);
    if (known !== undefined) return known;
    const endpoints = new Endpoints(connections, text, { pin });
    const pipeline = new Pipeline(
      endpoints,
      (pending) => this.#rerouting.hold(shard, pending),
    );
    const shard: Shard = { name, endpoints, pipeline };
    this.#named.set(text, shard);
    return shard;
  }

  /** For calls outside of the pipeline, on keys with a result of {@linkcode hashOf}. */
  ownerOf(hash: number): Owner {
    return new Owner({
      find: () => this.#newestAt(hash).endpoints,
      follow: async (options, call) => {
        const [result] = await this.#follow(
          this.#newestAt(hash),
          { hash, options },
          ({ endpoints }, left) => call(endpoints, left),
        );
        return result!;
      },
    });
  }

  /** True if the keys with a result of {@linkcode hashOf} are, or were, in a shard. */
  has({ name }: Shard, hash: number): boolean {
    const { layout } = this;
    let owner = ownerOfHash(hash >>> 0, layout);
    // Undoes the splits that the name doesn't know, by going from each child to its parent.
    while (owner >= Math.max(name.known, layout.base)) {
      owner = parentOf(layout, owner)!;
    }
    return owner === name.number;
  }

  /**
   * Call after an error for which `isSplit` is true. Waits until the client knows the shard's next
   * split, and returns the two halves, or the half that has all keys of `target`. They may have
   * split again. They have the shard's history, so a watch can go on there where it has ended.
   *
   * @throws {DkvError} DEADLINE_EXCEEDED
   */
  async successors(
    shard: Shard,
    target: FullTarget,
    limits: CallOptions,
  ): Promise<Shard[]> {
    await this.#followSplit(shard, this.#deadline(limits));
    const hash = this.hashOf(target);
    if (hash === null) return this.#successorsOf(shard);
    // A lazy client has assumed a wrong number of shards, so the shard has no real halves.
    if (shard.name.base !== this.layout.base) return [this.#newestAt(hash)];
    return this.#successorsOf(shard).filter((half) => this.has(half, hash));
  }

  /** Waits until the client knows the real layout, with at least `count` shards. */
  async learnShards(count: number, limits: CallOptions): Promise<void> {
    const hasThem = () => shardCountOf(this.layout) >= count;
    await this.#learnUntil(hasThem, this.#deadline(limits));
  }

  /**
   * Makes a call in each of the shards, and returns all results. For a shard that has split, it
   * makes the call in the successors that can have keys of `target`.
   */
  async across<Result>(
    shards: readonly Shard[],
    { target, ...options }: RetryOptions & { readonly target: FullTarget },
    call: ShardCall<Result>,
  ): Promise<Result[]> {
    const scope = { hash: this.hashOf(target), options };
    const calls = shards.map((shard) => this.#follow(shard, scope, call));
    return (await Promise.all(calls)).flat();
  }

  /**
   * True for the error of a shard that has split. A client that was connected to one shard by its
   * name doesn't follow splits, and passes that error to the program.
   */
  isSplit(error: unknown): boolean {
    return this.isSharded && hasCode(error, "WRONG_SHARD");
  }

  /**
   * @throws {DkvError} CROSS_SHARD in a sharded database, unless all keys have the same shard key.
   */
  checkShardKeys(targets: readonly FullTarget[]): void {
    if (!this.isSharded) return;
    let first: Uint8Array | undefined;
    for (const target of targets) {
      const shardKey = shardKeyIn(target);
      if (shardKey && compareBytes(first ??= shardKey, shardKey) === 0) {
        continue;
      }
      const names = shardKey
        ? `${describeTarget(targets[0]!)} and ${describeTarget(target)}`
        : `The keys in ${describeTarget(target)}`;
      throw new DkvError("CROSS_SHARD", `${names} can be in different shards`);
    }
  }

  /**
   * Makes a call in a shard. If the shard has split, the call is repeated in all shards that have
   * replaced it, or only at the owner of `hash` if that isn't null. One timeout covers all splits.
   */
  async #follow<Result>(
    shard: Shard,
    { hash, options }: { hash: number | null; options: RetryOptions },
    call: ShardCall<Result>,
  ): Promise<Result[]> {
    const deadline = this.#deadline(options);
    try {
      return [await call(shard, options)];
    } catch (error) {
      if (!this.isSplit(error)) throw error;
    }
    await this.#followSplit(shard, deadline);
    const heirs = hash === null ? this.#heirsOf(shard) : [this.#newestAt(hash)];
    // Even a closing client still sends the rest of a call that has begun.
    const rest = { ...options, ...deadline.left(), continuesCall: true };
    const calls = heirs.map((heir) =>
      this.#follow(heir, { hash, options: rest }, call)
    );
    return (await Promise.all(calls)).flat();
  }

  #open(number: number): Shard {
    return this.#shards[number] ??= this.named(
      currentName(this.#routed, number),
    );
  }

  /** Like {@linkcode at}, by the newest layout, for calls that have no order to keep. */
  #newestAt(hash: number): Shard {
    const { layout } = this;
    if (layout === this.#routed) return this.at(hash);
    return this.named(currentName(layout, ownerOfHash(hash >>> 0, layout)));
  }

  #deadline(limits: CallOptions): Deadline {
    return new Deadline(limits, this.endpoints.connections);
  }

  /** True if the layout that the client knows has replaced a name. */
  #isOutdated(name: ShardName): boolean {
    const { layout } = this;
    return name.base !== layout.base || successorsOf(layout, name).length > 0;
  }

  /**
   * The shards that follow an outdated shard. A lazy client takes the number of shards that it was
   * given for the base. If that was wrong, its shards match none of the real shards, and its shard
   * 0 stands for them all.
   */
  #successorsOf({ name }: Shard): Shard[] {
    const { layout } = this;
    const length = name.number === 0 ? shardCountOf(layout) : 0;
    const names = name.base === layout.base
      ? successorsOf(layout, name)
      : Array.from({ length }, (_, number) => currentName(layout, number));
    return names.map((successor) => this.named(successor));
  }

  /** The shards that have the keys of a shard after all known splits. */
  #heirsOf(shard: Shard): Shard[] {
    if (!this.#isOutdated(shard.name)) return [shard];
    return this.#successorsOf(shard).flatMap((half) => this.#heirsOf(half));
  }

  /** Learns a shard's split, and has the pipelines follow it before they are refused, too. */
  async #followSplit(shard: Shard, deadline: Deadline): Promise<void> {
    await this.#learnSplit(shard.name, deadline);
    if (this.layout !== this.#routed) this.#rerouting.start(shard);
  }

  /**
   * Queries the nodes until a name is outdated. A shard refuses calls from its split on, but the
   * new shard serves only a moment later. A node holds its answer until then, so one query is
   * usually enough (`cluster/split/split_pauses.ts`).
   */
  async #learnSplit(name: ShardName, deadline: Deadline): Promise<void> {
    await this.#learnUntil(() => this.#isOutdated(name), deadline);
  }

  /** Queries the nodes until they have reported a layout for which `isEnough` returns true. */
  async #learnUntil(
    isEnough: () => boolean,
    deadline: Deadline,
  ): Promise<void> {
    const failure = "No node named the new shards";
    // Until `isReported`, a lazy client only assumes its layout, so `isEnough` proves nothing. For
    // example, a watch that resumes takes its shards' names from its token. If the assumed base is
    // wrong, a name with the right base would seem outdated.
    const { sharding } = this.endpoints;
    for (let ms = POLL_MS.first; !sharding.isReported || !isEnough(); ms *= 2) {
      // The search logs the client in again if necessary, and fails if the database is gone.
      await deadline.wait(this.endpoints.find(), failure);
      if (sharding.isReported && isEnough()) return;
      this.endpoints.refreshAll();
      const pauseMs = Math.min(ms, POLL_MS.max);
      await deadline.wait(sharding.changeWithin(pauseMs), failure);
    }
  }
}

/** The shard key of all keys of a target; null if they can have different shard keys. */
function shardKeyIn(target: FullTarget): Uint8Array | null {
  return isKey(target)
    ? shardKeyOf(toBytes(target))
    : shardKeyOfRange(target.start, target.end);
}

/** Names a key or range in an error message, by its first 100 bytes. */
function describeTarget(target: FullTarget): string {
  const key = new TextDecoder().decode(rangeOf(target).start.subarray(0, 100));
  if (isKey(target)) return JSON.stringify(key);
  return `the range from ${JSON.stringify(key)}`;
}

/**
 * The listeners of one queue or declaration, and the messages that they hold. The listeners are
 * sorted by the number of these messages, so a hand-out finds the least busy listener at once.
 *
 * It is only a cache, of the listeners' keys and capacities and of the running messages. Its
 * answers must not depend on anything else, because a replica that has restarted begins without it.
 *
 * @module
 */

import type { Mutable } from "../../base/encoding/protobuf.ts";
import type { ListenerCapacity } from "../../proto/generated/entry.ts";
import type { Capacity } from "../../proto/generated/kvstore.ts";
import type { Key } from "../range.ts";
import { type Head, newSortedSet, type SortedSet } from "./head.ts";

/** What a listener has asked for. */
export interface ListenerLimits {
  /** The `holder` in the heads of its messages. */
  readonly name: string;
  /** The number of its handlers. 0 if it is stopping or has no stream: it then gets no messages. */
  readonly concurrency: number;
  /** How many further messages may wait in the listener for a handler. */
  readonly prefetch: number;
}

/** A listener that may get messages. */
export interface ListenerLoad extends ListenerLimits {
  /** The position of the listener in the order of the names. */
  readonly rank: number;
  /** How many messages it holds, including the messages that are planned for it. */
  readonly held: number;
  /** How many messages it gets for its handlers: `concurrency`, unless it has set a capacity. */
  readonly credits: number;
  /** How many messages of one tenant it may hold; usually Infinity. */
  readonly tenantCredits: number;
  /** True if the listener isolates a suspect. It then gets no further message. */
  readonly isIsolating: boolean;
}

interface Entry extends Mutable<ListenerLoad> {
  /** True if the entry may differ from the running messages, or from the listener's capacity. */
  isStale: boolean;
}

/**
 * Where a listener can put a message: on a free handler, or among its prefetched messages. A load
 * gives its listener this room:
 *
 * ```text
 *   isolates a suspect              none
 *   else held < credits             "handler"
 *   else held < credits + prefetch  "prefetch"
 *   else                            none
 * ```
 */
export type Room = "handler" | "prefetch";
type Position = Pick<ListenerLoad, "held" | "rank">;

const byLoad = (a: Position, b: Position) => a.held - b.held || a.rank - b.rank;

const NO_HEADS: ReadonlySet<Head> = new Set();

/**
 * Keeps the facts, and a _load_ for each listener, which is derived from the facts. `file`,
 * `unfile` and `setCapacity` change the facts at once, but only mark the load as stale.
 *
 * `plan`, `planAlone` and `setAside` change a load during a hand-out, so that its next choice sees
 * their effect. They change no fact, and mark the load as stale. So the next `refresh` forgets the
 * plan, and no message counts twice.
 */
export class ListenerLoads {
  /** The running messages, by the name of their listener. */
  readonly #held = new Map<string, Set<Head>>();
  /** For the listeners with a limit for tenants: how many messages of each queue they hold. */
  readonly #heldByTenant = new Map<string, Map<Key, number>>();
  readonly #capacities: Map<string, Capacity>;
  /** The names of the listeners that hold a message with `isAlone`. Each holds at most one. */
  readonly #isolators = new Set<string>();
  #limits: readonly ListenerLimits[] = [];
  #byName = new Map<string, Entry>();
  #byRank: Entry[] = [];
  /** The listeners with each kind of room, the least busy first. */
  readonly #withRoom: Record<Room, SortedSet<Position>> = {
    handler: newSortedSet(byLoad),
    prefetch: newSortedSet(byLoad),
  };
  /**
   * The listeners with `isStale`. They are sorted again once per hand-out, not once per message.
   */
  #stale: Entry[] = [];
  #isolating = 0;

  constructor(capacities: readonly ListenerCapacity[]) {
    this.#capacities = new Map(
      capacities.map(({ holder, capacity }) => [holder, capacity]),
    );
  }

  /** The number of listeners that may get messages, whether or not they have room now. */
  get size(): number {
    return this.#byRank.length;
  }

  /** How many of the listeners that {@linkcode size} counts isolate a suspect. */
  get isolating(): number {
    return this.#isolating;
  }

  /**
   * The running messages of a listener. The order of the set differs between replicas: sort the
   * messages by `delivery` before their order decides anything.
   */
  heldBy(holder: string): ReadonlySet<Head> {
    return this.#held.get(holder) ?? NO_HEADS;
  }

  /** A listener as of the last hand-out; undefined if the listener may get no messages. */
  find(name: string): ListenerLoad | undefined {
    return this.#byName.get(name);
  }

  /** How many running messages of a tenant's queue count against the listener's `tenantCredits`. */
  heldOfTenant({ name, tenantCredits }: ListenerLoad, queue: Key): number {
    if (tenantCredits === Infinity) return 0;
    if (!this.#heldByTenant.has(name)) {
      this.#heldByTenant.set(name, new Map());
      for (const head of this.heldBy(name)) this.#countForTenant(head, 1);
    }
    return this.#heldByTenant.get(name)!.get(queue) ?? 0;
  }

  #countForTenant({ holder, queue }: Head, change: 1 | -1): void {
    const counts = this.#heldByTenant.get(holder);
    if (counts === undefined) return;
    const count = (counts.get(queue) ?? 0) + change;
    if (count > 0) counts.set(queue, count);
    else counts.delete(queue);
  }

  /** Follows a change of `QueueState.capacities`. Only for `capacities.ts`. */
  setCapacity(holder: string, capacity: Capacity | null): void {
    if (capacity === null) this.#capacities.delete(holder);
    else this.#capacities.set(holder, capacity);
    if (!capacity?.tenantCredits) this.#heldByTenant.delete(holder);
    this.#markChanged(holder);
  }

  /** Adds a running message to its listener. Only for `message_heads.ts`. */
  file(head: Head): void {
    if (head.isAlone) this.#isolators.add(head.holder);
    const held = this.#held.get(head.holder);
    if (held !== undefined) held.add(head);
    else this.#held.set(head.holder, new Set<Head>().add(head));
    this.#countForTenant(head, 1);
    this.#markChanged(head.holder);
  }

  /** Reverses {@linkcode file}. */
  unfile(head: Head): void {
    if (head.isAlone) this.#isolators.delete(head.holder);
    const held = this.#held.get(head.holder)!;
    if (held.size > 1) held.delete(head);
    else this.#held.delete(head.holder);
    this.#countForTenant(head, -1);
    this.#markChanged(head.holder);
  }

  #markChanged(holder: string): void {
    const entry = this.#byName.get(holder);
    if (entry !== undefined) this.#markStale(entry);
  }

  /**
   * Brings the loads up to date; call it before each hand-out. `limits` are the queue's listeners,
   * sorted by name. Pass the same array until a listener changes, and then a new array: only a new
   * array is read.
   */
  refresh(limits: readonly ListenerLimits[]): void {
    if (limits !== this.#limits) this.#replace(limits);
    for (let entry; (entry = this.#stale.pop()) !== undefined;) {
      const held = this.heldBy(entry.name);
      this.#resize(entry, this.#capacities.get(entry.name));
      this.#move(entry, held.size, this.#isolators.has(entry.name));
      entry.isStale = false;
    }
  }

  /** Call `#move` next, which sorts the entry in again. */
  #resize(entry: Entry, capacity: Capacity | undefined): void {
    const credits = capacity?.credits ?? entry.concurrency;
    if (credits !== entry.credits) this.#setOf(entry)?.delete(entry);
    entry.credits = credits;
    entry.tenantCredits = capacity?.tenantCredits || Infinity;
  }

  #replace(limits: readonly ListenerLimits[]): void {
    this.#limits = limits;
    this.#byRank = limits.filter(({ concurrency }) => concurrency > 0)
      .map(({ name, concurrency, prefetch }, rank) => ({
        name,
        concurrency,
        prefetch,
        rank,
        held: 0,
        credits: concurrency,
        tenantCredits: Infinity,
        isIsolating: false,
        isStale: true,
      }));
    this.#byName = new Map(this.#byRank.map((entry) => [entry.name, entry]));
    this.#stale = [...this.#byRank];
    this.#withRoom.handler.clear();
    this.#withRoom.prefetch.clear();
    this.#isolating = 0;
  }

  /**
   * Of the listeners with this kind of room, the listener that holds the fewest messages. Among
   * equally busy listeners, it is the first from `firstRank` on, wrapping around at the end.
   */
  leastBusy(room: Room, firstRank: number): ListenerLoad | undefined {
    const listeners = this.#withRoom[room];
    const first = listeners.minKey();
    if (first === undefined) return undefined;
    const { held } = first;
    const next = first.rank >= firstRank
      ? first
      : listeners.nextHigherKey({ held, rank: firstRank - 1 });
    return this.#byRank[(next?.held === held ? next : first).rank];
  }

  /** Counts messages that are planned for a listener, until the next {@linkcode refresh}. */
  plan(listener: ListenerLoad, count: number): void {
    const entry = this.#byRank[listener.rank]!;
    this.#move(entry, entry.held + count, false);
    this.#markStale(entry);
  }

  /** Counts a listener as isolating one more message, until the next {@linkcode refresh}. */
  planAlone(listener: ListenerLoad): void {
    const entry = this.#byRank[listener.rank]!;
    this.#move(entry, entry.held + 1, true);
    this.#markStale(entry);
  }

  /** Hides a listener from {@linkcode leastBusy} until the next {@linkcode refresh}. */
  setAside(listener: ListenerLoad): void {
    const entry = this.#byRank[listener.rank]!;
    this.#setOf(entry)?.delete(entry);
    this.#markStale(entry);
  }

  #markStale(entry: Entry): void {
    if (!entry.isStale) this.#stale.push(entry);
    entry.isStale = true;
  }

  #move(entry: Entry, held: number, isIsolating: boolean): void {
    this.#setOf(entry)?.delete(entry);
    this.#isolating += Number(isIsolating) - Number(entry.isIsolating);
    entry.held = held;
    entry.isIsolating = isIsolating;
    this.#setOf(entry)?.set(entry, undefined);
  }

  #setOf(entry: Entry): SortedSet<Position> | undefined {
    const { held, credits, prefetch, isIsolating } = entry;
    if (isIsolating || held >= credits + prefetch) return undefined;
    return held < credits ? this.#withRoom.handler : this.#withRoom.prefetch;
  }
}

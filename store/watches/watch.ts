/**
 * Delivers the changes of one replica's keys to watchers. The _consumer_ of a watch, usually the
 * handler of a client's call, registers with `add`, and takes the changes in the callbacks of its
 * `WatchOptions`. A watcher is live or late until it ends:
 *
 * - A _live_ watcher gets each change when it is applied, from `publish`.
 * - A _late_ watcher is behind, and gets pages of past changes from `deliverHistory` until it has
 *   caught up.
 *
 * ```text
 *   add, from now on or later ──▶ live ─────────────▶ ended
 *                                 │  ▲                  ▲
 *                    falls behind │  │ catches up       │
 *                                 ▼  │                  │
 *   add, from a past revision ──▶ late ─────────────────┘
 * ```
 *
 * Nothing is buffered for a watcher: a watcher that can't be served falls behind (`#makeLate`).
 *
 * @module
 */
import type { Budget } from "../../base/resources/budget.ts";
import type { Settings } from "../../base/config.ts";
import type { StepTimer } from "../../base/resources/step_timer.ts";
import { type Caller, knownShardsOf } from "../users/caller.ts";
import {
  eventBytes,
  type EventHistory,
  withoutValues,
} from "./event_history.ts";
import { sumSlots } from "../budgets/key_slots.ts";
import { endOf, type Key } from "../range.ts";
import type { VisibleKeyReader } from "../reads/visible_keys.ts";
import type { Range } from "../../proto/generated/kvstore.ts";
import { RangeIndex } from "../range_index.ts";
import type { DatabaseUsers } from "../users/users.ts";
import { assert, DkvError } from "../../base/errors.ts";
import { atOnce, type MaybeSteps } from "../budgets/maybe_steps.ts";
import type { Footprint } from "../users/footprint.ts";
import type { StoreLimits } from "../limits.ts";
import type { WatchEvent } from "../versions/mvcc.ts";
import type { Ownership, WatchScope } from "../ownership.ts";
import type { ErrorResult } from "../result.ts";
import type { StoreState } from "../rows.ts";

/**
 * Starting at its first revision, a watcher gets every matching change exactly once and in order,
 * and all changes of a revision together, unless they are too many for a page of history: then they
 * come in parts. If that becomes impossible, the watch is canceled with an error.
 */
export interface WatchOptions {
  /** The watch ends when this caller may no longer read the range. */
  readonly caller: Caller;
  readonly range: Range;
  /** The first revision to deliver, which may be in the future; 0 for all changes from now on. */
  readonly fromRevision: number;
  /** How many matching changes of `fromRevision` an earlier watch has delivered. Default: 0. */
  readonly skip?: number;
  /** If true, each event has the entry before the change in `previous`. */
  readonly withPrevious: boolean;
  readonly noPuts: boolean;
  readonly noDeletes: boolean;
  /** If true, the values of the events and of their previous entries are empty. Default: false. */
  readonly keysOnly?: boolean | undefined;
  /**
   * If true, the watch stays open for as long as the node has no leader. It is for
   * clients that may not resume a watch that has ended. Default: false.
   */
  readonly isPatient?: boolean;
  /** False if `deliver` would return false. Called before history is read for this watcher. */
  hasRoom(): boolean;
  /**
   * Accepts all matching changes up to and including `throughRevision` that have not been delivered
   * yet. Returns false if the consumer has no room; the same events are then delivered again later.
   *
   * A revision that is too large for one delivery arrives in parts: see {@linkcode isPart}. The
   * last part has no changes of later revisions, and may be empty.
   */
  deliver(events: readonly WatchEvent[], throughRevision: number): boolean;
  /**
   * Called from time to time with the revision up to which all changes have been delivered. The
   * client can resume from there. Without these reports, a watch of keys that never change would
   * have to resume from its first revision, which may be compacted by then.
   */
  progressed?(throughRevision: number): void;
  /**
   * Like `progressed`, but called as soon as a compaction passes the last reported revision, from
   * which the client could then no longer resume.
   */
  checkpoint?(throughRevision: number): void;
  /** Called when the last page of history has been delivered. */
  caughtUp?(): void;
  /**
   * Called when the watch ends with an error: REVISION_COMPACTED if the history that it needs is
   * gone, NO_LEADER if the node has had no leader for too long, SHUTTING_DOWN if the node stops,
   * PERMISSION_DENIED and others if the caller has lost its permission, WRONG_SHARD after a split.
   * `compactRevision` is the oldest revision from which a new watch can start.
   */
  cancel(error: DkvError, compactRevision: number): void;
}

export interface Watch {
  /** The first revision to deliver. */
  readonly fromRevision: number;
  /** Ends the watch. Nothing is delivered afterwards. */
  readonly stop: () => void;
  /**
   * The revision up to which all changes have been delivered. Null while the watcher is late, so
   * that reported progress can't get ahead of events.
   */
  readonly progress: () => number | null;
  /**
   * Makes the next delivery start at the beginning of the current revision again. A consumer calls
   * it while it refuses a part of a large revision. It can thus measure all parts first, and send
   * them in a second pass.
   */
  readonly repeatRevision: () => void;
}

/** What {@linkcode Watchers} need from the store. `store.ts` describes each member. */
export interface WatchedStore {
  readonly revision: number;
  readonly compactRevision: number;
  readonly restore: { readonly isLoading: boolean };
  readonly timer: StepTimer;
  readonly state: Pick<StoreState, "removedDeletes" | "position">;
  readonly eventHistory: Pick<EventHistory, "searchCompacted" | "page">;
  readonly ownership: Pick<Ownership, "shard" | "checkShard" | "watchScope">;
  readonly keys: Pick<VisibleKeyReader, "previousOf">;
  refusalOf(
    footprint: Footprint,
    caller: Caller,
    users?: DatabaseUsers,
  ): MaybeSteps<ErrorResult | null>;
}

export type WatchLimits =
  & Pick<StoreLimits, "watchSliceBytes">
  & Pick<
    Settings,
    "electionTicksMin" | "tickMs" | "historyMs" | "historyRevisionsMax"
  >;

/**
 * For one log entry, `publish` delivers at most this many events to all watchers together. Further
 * watchers read the changes from the history. That costs a little more per event, but runs in time
 * slices, and so doesn't stall the node.
 */
const DELIVERIES_PER_ENTRY_MAX = 1_000_000;

/**
 * The most bytes in one delivery to a live watcher. If a log entry has more, the watcher reads them
 * from the history, in pages. By default, clients of gRPC refuse messages above 4 MiB.
 */
const DELIVERY_BYTES_MAX = 3 * 1024 * 1024;

/** A page of history has at most this many events, and reads at most this many rows. */
const PAGE_EVENTS_MAX = 1000;
const PAGE_ROWS_MAX = 4096;
/**
 * `deliverHistory` returns after this many pages or rows, so that it takes only some milliseconds.
 */
const PAGES_PER_CALL_MAX = 8;
const ROWS_PER_CALL_MAX = 1000;

/**
 * After this many election timeouts without a leader, a node ends its watches, so that clients open
 * them on another node.
 */
const LEADERLESS_TIMEOUTS_MAX = 3;

/**
 * Watchers are told their progress each time a tenth of the retained history has been replaced, by
 * time or by revisions. So a client resumes from a revision that is far from being compacted.
 */
const PROGRESS_PARTS = 10;
/** At most this many watchers are told their progress in one tick, so that the tick stays short. */
const REPORTS_PER_TICK_MAX = 500;

/** The scope of a watcher that sees all keys, and that no split ends. */
const EVERYTHING: WatchScope = { filter: null, lastRevision: Infinity };

interface Watcher {
  readonly options: WatchOptions;
  /**
   * How many shards the client knows, or else how many this shard knew when the watch began. Null
   * for the node's own watchers, and in a database without shards.
   */
  readonly knownShards: number | null;
  /** Which keys the watcher sees, and the last revision that it gets before a split ends it. */
  scope: WatchScope;
  /**
   * All changes before this revision have been delivered. For a live watcher,
   * changes up to the last published revision have been delivered as well.
   */
  nextRevision: number;
  /** The row at which the next page of a late watcher starts; 0 if unknown. */
  nextPosition: number;
  state: "live" | "late" | "ended";
  /**
   * How many matching changes of `nextRevision` to leave out, because an earlier watch has
   * delivered them.
   */
  skip: number;
  /** True if a part of `nextRevision` has been delivered. */
  isInRevision: boolean;
  /** Null unless the watcher needs a compacted revision. */
  search: CompactedSearch | null;
}

/**
 * The progress of a watcher's search for changes of its keys that a compaction has removed. The
 * search takes many steps in a large range, above all after a split, because the deletes of the
 * other shard's keys lie everywhere between the keys that haven't changed.
 */
interface CompactedSearch {
  /** The compact revision during the search. */
  readonly compactRevision: number;
  /** The keys for the next step; once the search is complete, the keys of its last step. */
  readonly unsearched: Range;
  readonly isComplete: boolean;
}

/**
 * Describes the changes of one large command that were too many to keep in memory: their lowest and
 * highest key, their revision, and the position of their first row. Watchers of these keys must
 * read the changes from the history.
 */
interface UnkeptChanges {
  first: Key;
  last: Key;
  readonly revision: number;
  readonly position: number;
}

export class Watchers {
  #store: WatchedStore;
  readonly #limits: WatchLimits;
  readonly #budget: Budget;
  /** All changes up to this revision have been published. */
  #published: number;
  /**
   * The changes that an unfinished command has made so far. Reads don't see them yet, so watchers
   * must not get them until the command is complete.
   */
  #held: WatchEvent[] = [];
  #unkept: UnkeptChanges | null = null;
  readonly #live = new RangeIndex<Watcher>();
  /** The watchers that are behind, in the order in which they get their next pages of history. */
  readonly #late = new Set<Watcher>();
  #isClosed = false;
  /** How long this node has had no leader. */
  #leaderlessTicks = 0;
  /** Watchers that are told their progress in the next ticks. */
  #toReport: Watcher[] = [];
  /**
   * The revision at the last report of progress to the watchers, and the ticks that have passed
   * since.
   */
  #reported: { revision: number; ticks: number };
  /**
   * The store's summary of compacted deletes at the last report of progress. When that summary
   * changes, a watch may no longer be able to resume from an old revision. So a report is then due
   * even if there is no new revision.
   */
  #reportedDeletes: StoreState["removedDeletes"];
  /** The revision with which `checkpoint` was last called on all live watchers. */
  #checkpointed = 0;
  /**
   * The store's `shardsMin` when the watchers got their scopes: how many shards a client must know
   * to have missed no split of this shard. Each split raises it.
   */
  #shardsMin: number | undefined;

  constructor(store: WatchedStore, limits: WatchLimits, budget: Budget) {
    this.#budget = budget;
    this.#store = store;
    this.#limits = limits;
    this.#published = store.revision;
    this.#reported = { revision: store.revision, ticks: 0 };
    this.#reportedDeletes = store.state.removedDeletes;
    this.#shardsMin = store.ownership.shard?.shardsMin;
  }

  get size(): number {
    return this.#live.size + this.#late.size;
  }

  /** The total number of watchers, and the number of late ones. */
  get metrics(): { watchers: number; late: number } {
    return { watchers: this.size, late: this.#late.size };
  }

  /**
   * Registers a watcher. Nothing is delivered before this method returns, and no past changes
   * before the next `deliverHistory`. Throws `DkvError` REVISION_INVALID, OVERLOADED,
   * WRONG_SHARD or SHUTTING_DOWN.
   */
  add(options: WatchOptions): Watch {
    const { fromRevision, range, caller } = options;
    if (!Number.isSafeInteger(fromRevision) || fromRevision < 0) {
      throw new DkvError(
        "REVISION_INVALID",
        `Revision is not a positive integer: ${fromRevision}`,
      );
    }
    if (this.#isClosed) throw shuttingDown();
    const { ownership } = this.#store;
    const knownShards = ownership.shard === null || caller.type === "trusted"
      ? null
      : knownShardsOf(caller) ?? ownership.shard.shardsMin;
    const scope = knownShards === null
      ? EVERYTHING
      : ownership.watchScope(knownShards);
    // A watch from after a split that its client has missed gets no changes. It opens nevertheless,
    // and then ends, so that the client can check first that its revision is from this database.
    if (fromRevision <= scope.lastRevision) {
      ownership.checkShard({ type: "read", range }, caller, fromRevision);
    }
    this.#budget.check(weightOf(options), "watches");
    const nextRevision = fromRevision === 0
      ? this.#store.revision + 1
      : fromRevision;
    const watcher: Watcher = {
      options,
      knownShards,
      scope,
      nextRevision,
      nextPosition: 0,
      state: "ended",
      skip: fromRevision === 0 ? 0 : options.skip ?? 0,
      isInRevision: false,
      search: null,
    };
    this.#budget.charge(weightOf(options));
    this.#enlist(watcher);
    return {
      fromRevision: nextRevision,
      stop: () => this.#remove(watcher),
      progress: () => watcher.state === "live" ? this.#published : null,
      repeatRevision: () => watcher.nextPosition = 0,
    };
  }

  /**
   * Delivers the changes of an applied log entry, or of one of its steps, to the live watchers.
   * Call it after each entry and each step, before the store changes again. The changes of an
   * unfinished command are held back until it is complete. If they take more than `heldMax` slots
   * (`store/budgets/key_slots.ts`), or if no watcher is live, they are discarded, and the watchers
   * read them from the history later.
   */
  publish(changes: readonly WatchEvent[], heldMax = Infinity): void {
    this.#followSplits();
    const { revision } = this.#store;
    if (this.#unkept !== null && this.#unkept.revision <= revision) {
      this.#sendToHistory(this.#unkept);
      this.#unkept = null;
    }
    let events = changes;
    if (this.#held.length > 0) events = this.#held.splice(0).concat(changes);
    if ((events.at(-1)?.modRevision ?? 0) > revision) {
      const end = events.findIndex((event) => event.modRevision > revision);
      this.#held = events.slice(end);
      events = events.slice(0, end);
      const areNeeded = this.#live.size > 0 && this.#unkept === null;
      if (!areNeeded || sumSlots(this.#held) > heldMax) this.#discardHeld();
    }
    if (events.length > 0 && this.#live.size > 0) this.#publish(events);
    if (this.#store.restore.isLoading) {
      // A restore loads keys without events, so watchers would miss them. The watches end as if
      // their history were compacted, which makes clients read the keys again.
      for (const watcher of this.#all()) {
        this.#cancelCompacted(watcher, this.#store.revision);
      }
    }
    this.#published = this.#store.revision;
    const { compactRevision } = this.#store;
    if (
      compactRevision <= Math.max(this.#reported.revision, this.#checkpointed)
    ) return;
    this.#checkpointed = this.#published;
    for (const { state, options } of this.#all()) {
      if (state !== "live" || !options.hasRoom()) continue;
      options.checkpoint?.(this.#published);
    }
  }

  /**
   * After a split, tells each watcher its last revision. Live watchers read the rest from the
   * history, because only that path can end at a revision.
   */
  #followSplits(): void {
    const { ownership } = this.#store;
    if (ownership.shard?.shardsMin === this.#shardsMin) return;
    this.#shardsMin = ownership.shard?.shardsMin;
    for (const watcher of this.#all()) {
      if (watcher.knownShards === null) continue;
      watcher.scope = ownership.watchScope(watcher.knownShards);
      this.#makeLate(watcher, this.#published + 1);
    }
  }

  /** Frees the changes that are being held back, and notes only which keys and rows they span. */
  #discardHeld(): void {
    const { key, modRevision: revision } = this.#held[0]!;
    // The store's `state` leaves out the unfinished command, so this is the command's first row.
    const position = this.#store.state.position + 1;
    const unkept = this.#unkept ??= {
      first: key,
      last: key,
      revision,
      position,
    };
    for (const { key } of this.#held.splice(0)) {
      if (key < unkept.first) unkept.first = key;
      if (key > unkept.last) unkept.last = key;
    }
  }

  /**
   * Makes each live watcher whose range overlaps the discarded changes read them from the history.
   */
  #sendToHistory({ first, last, revision, position }: UnkeptChanges): void {
    for (const watcher of [...this.#live.values()]) {
      const { range } = watcher.options;
      const end = endOf(range);
      if (last < range.start || (end !== null && end <= first)) continue;
      this.#makeLate(watcher, revision);
      if (watcher.nextRevision === revision) watcher.nextPosition = position;
    }
  }

  #publish(events: readonly WatchEvent[]): void {
    const through = this.#store.revision;
    const completed = new Map<WatchEvent, WatchEvent>();
    let completedBytes = 0;
    /**
     * Returns the events with their previous entries, reading each entry only once for all
     * watchers. Returns null once too many bytes have been read, because a small log entry can
     * delete any amount of data, or once the step's time is up. The watcher then reads from the
     * history.
     */
    const withPrevious = (some: readonly WatchEvent[]) => {
      for (const event of some) {
        if (completed.has(event)) continue;
        if (completedBytes > DELIVERY_BYTES_MAX) return null;
        if (event.previousPosition !== 0 && this.#store.timer.isUp) return null;
        const whole = {
          ...event,
          previous: this.#store.keys.previousOf(event),
        };
        completedBytes += eventBytes(whole);
        completed.set(event, whole);
      }
      return some.map((event) => completed.get(event)!);
    };
    for (const [watchers, candidates] of this.#candidatesIn(events)) {
      for (const watcher of [...watchers]) {
        if (watcher.state !== "live") continue;
        const matching = candidates.filter((event) => matches(watcher, event));
        if (matching.length === 0) continue;
        const { options } = watcher;
        const full = options.withPrevious ? withPrevious(matching) : matching;
        const own = full && options.keysOnly ? full.map(withoutValues) : full;
        // Only a read of the history can leave out the changes that `skip` counts.
        const isWhole = watcher.skip === 0 && own !== null && fits(own);
        if (isWhole && options.deliver(own, through)) continue;
        this.#makeLate(watcher, matching[0]!.modRevision);
      }
    }
  }

  /**
   * Groups events by the watched ranges that contain their keys. Each range is represented by its
   * set of watchers. Beyond `DELIVERIES_PER_ENTRY_MAX`, watchers are switched to reading from the
   * history instead.
   */
  #candidatesIn(
    events: readonly WatchEvent[],
  ): Map<ReadonlySet<Watcher>, WatchEvent[]> {
    const ofRanges = new Map<ReadonlySet<Watcher>, WatchEvent[]>();
    let deliveries = 0;
    for (const event of events) {
      for (const watchers of this.#live.at(event.key)) {
        const own = ofRanges.get(watchers) ?? [];
        if (own.push(event) === 1) ofRanges.set(watchers, own);
        deliveries += watchers.size;
        for (const watcher of watchers) {
          if (deliveries <= DELIVERIES_PER_ENTRY_MAX) break;
          deliveries -= own.length;
          this.#makeLate(watcher, own[0]!.modRevision);
        }
        if (watchers.size === 0) ofRanges.delete(watchers);
      }
    }
    return ofRanges;
  }

  /**
   * Switches a live watcher to reading from the history, starting at `revision`. Does nothing if
   * the watcher is already late or has ended.
   *
   * Whenever `publish` can't serve a live watcher, the watcher falls behind. That happens if:
   *
   * - its consumer has no room, or it must `skip` changes that an earlier watch has delivered;
   * - the changes take too many bytes or deliveries, or their previous entries take too long to
   *   read;
   * - a large command has changed too much to keep in memory until its end (`UnkeptChanges`);
   * - a snapshot has skipped the changes (`replaceStore`);
   * - its shard splits, unless it is one of the node's own watchers. The watcher then stays late.
   *   It gets the changes up to the split, and is canceled with WRONG_SHARD, so that its client
   *   continues in both new shards.
   */
  #makeLate(watcher: Watcher, revision: number): void {
    if (watcher.state !== "live") return;
    this.#delist(watcher);
    advance(watcher, revision);
    this.#enlist(watcher);
  }

  /**
   * Gives the late watchers one turn each, as far as the limits of one call allow. Call it whenever
   * there are late watchers. Returns true if there is more to deliver right away.
   *
   * A watcher's turn has these stages:
   *
   * 1. If the watcher has all changes before a split, it ends.
   * 2. If its next revision is compacted, it makes a step of a `CompactedSearch`, or ends (see
   *    `#endIfCompacted`). Only a complete search that has found no lost change lets it go on.
   * 3. If its consumer has no room, it waits for a later call.
   * 4. Otherwise, it gets one page of history.
   */
  deliverHistory(): boolean {
    let pages = 0;
    let rows = 0;
    // A watcher that stays late moves to the end of the set, where this loop would meet it again.
    // Counting the turns gives each watcher at most one page per call.
    let turns = this.#late.size;
    let moved = false;
    for (const watcher of this.#late) {
      if (turns-- === 0) break;
      if (pages > 0 && this.#store.timer.hasRunOut) return true;
      if (this.#endAtSplit(watcher) || this.#endIfCompacted(watcher)) continue;
      if (watcher.search?.isComplete === false) {
        // A step of the search has used up the time of this call. The other watchers come next.
        this.#delist(watcher);
        this.#enlist(watcher);
        return true;
      }
      if (!watcher.options.hasRoom()) continue;
      if (pages === PAGES_PER_CALL_MAX || rows >= ROWS_PER_CALL_MAX) {
        return true;
      }
      pages++;
      const page = this.#deliverPage(watcher);
      rows += page.rows;
      if (page.isTaken) moved = true;
    }
    return moved && this.#late.size > 0;
  }

  /**
   * Ends the watch, and returns true, if it has all changes before a split that it doesn't know.
   */
  #endAtSplit(watcher: Watcher): boolean {
    const { lastRevision } = watcher.scope;
    if (watcher.nextRevision <= lastRevision) return false;
    // A watcher that began later would take the report as a step back.
    if (watcher.nextRevision === lastRevision + 1) {
      watcher.options.progressed?.(lastRevision);
    }
    this.#cancel(watcher, wasSplit(lastRevision));
    return true;
  }

  /**
   * Ends the watch, and returns true, if a compaction may have removed changes that it needs.
   *
   * A watch of keys that haven't changed can go on from a compacted revision. But a shard forgets
   * the keys that a split has taken from it. So it sends a watcher that has missed the split on to
   * both new shards, and each decides for its own keys. That is impossible in the middle of a
   * revision, because the new shards can't tell which of its changes were delivered.
   */
  #endIfCompacted(watcher: Watcher): boolean {
    const { compactRevision } = this.#store;
    const { nextRevision, scope } = watcher;
    if (nextRevision >= compactRevision) {
      watcher.search = null;
      return false;
    }
    if (scope.lastRevision === Infinity) {
      if (this.#continueSearch(watcher)) return false;
    } else if (watcher.skip === 0 && !watcher.isInRevision) {
      this.#cancel(watcher, wasSplit(scope.lastRevision));
      return true;
    }
    this.#cancelCompacted(watcher, compactRevision);
    return true;
  }

  /**
   * Makes the next step of a watcher's search for compacted changes. Returns false if the watcher
   * may have missed a change.
   */
  #continueSearch(watcher: Watcher): boolean {
    const { compactRevision, eventHistory } = this.#store;
    const { search, options: { range } } = watcher;
    const isValid = search?.compactRevision === compactRevision;
    // After another compaction, the search would have to begin again. A busy store compacts so
    // often that the search might never end, so the watcher gives up.
    if (!isValid && search?.isComplete === false) return false;
    const unsearched = isValid ? search.unsearched : range;
    const outcome = eventHistory.searchCompacted({
      range,
      unsearched,
      fromRevision: watcher.nextRevision,
      filter: watcher.scope.filter,
    }, this.#store.timer);
    if (outcome === false) return false;
    watcher.search = outcome === true
      ? { compactRevision, unsearched, isComplete: true }
      : { compactRevision, unsearched: outcome, isComplete: false };
    return true;
  }

  /** Delivers a page of history, unless the consumer has no room for it. */
  #deliverPage(watcher: Watcher): { isTaken: boolean; rows: number } {
    const { options } = watcher;
    const page = this.#store.eventHistory.page({
      range: options.range,
      filter: watcher.scope.filter,
      unsearched: watcher.search?.unsearched,
      lastRevision: watcher.scope.lastRevision,
      withPrevious: options.withPrevious,
      noPuts: options.noPuts,
      noDeletes: options.noDeletes,
      keysOnly: options.keysOnly,
      fromRevision: watcher.nextRevision,
      fromPosition: watcher.nextPosition,
      skip: watcher.skip,
      isOneRevision: watcher.isInRevision,
      eventsMax: PAGE_EVENTS_MAX,
      bytesMax: this.#limits.watchSliceBytes,
      rowsMax: PAGE_ROWS_MAX,
    });
    const { events, throughRevision, rows } = page;
    const endsParts = watcher.isInRevision &&
      throughRevision >= watcher.nextRevision;
    this.#delist(watcher);
    const isTaken = (events.length === 0 && !endsParts) ||
      options.deliver(events, throughRevision);
    if (isTaken) {
      watcher.isInRevision = watcher.isInRevision
        ? !endsParts
        : isPart(events, throughRevision);
      watcher.nextRevision = throughRevision + 1;
      watcher.nextPosition = page.nextPosition;
      watcher.skip = page.skip;
    }
    if (watcher.state !== "ended") this.#enlist(watcher);
    if (watcher.state === "live") options.caughtUp?.();
    return { isTaken, rows };
  }

  /**
   * Ends the watches whose callers have lost their permissions. Must be called after users have
   * changed, before the changes of the same log entry are published. Groups other than `default`
   * store no users, and pass the users of `default` in `of`.
   */
  checkPermissions(of?: DatabaseUsers): void {
    for (const watcher of this.#all()) {
      const { range, caller } = watcher.options;
      const access = { type: "read", range } as const;
      const refusal = atOnce(this.#store.refusalOf(access, caller, of));
      if (refusal === null) continue;
      this.#cancel(watcher, new DkvError(refusal.code, refusal.message));
    }
  }

  /**
   * Continues with another store after a snapshot was installed. The changes that the snapshot
   * skipped were never published, so all watchers read them from history.
   */
  replaceStore(store: WatchedStore): void {
    assert(
      store.revision >= this.#published,
      `Store is at revision ${store.revision}, but revision ${this.#published} was published`,
    );
    const all = this.#all();
    for (const watcher of all) {
      // Only live watchers need a new start. A late watcher keeps its row position, which means the
      // same row in the new store, because positions are equal on all replicas.
      if (watcher.state === "live") advance(watcher, this.#published + 1);
      this.#delist(watcher);
    }
    this.#store = store;
    this.#held = [];
    this.#unkept = null;
    this.#published = store.revision;
    for (const watcher of all) this.#enlist(watcher);
    this.#followSplits();
    this.checkPermissions();
  }

  /** Must be called in every tick. After too long without a leader, only patient watches stay. */
  tick(hasLeader: boolean): void {
    this.#reportProgress();
    this.#leaderlessTicks = hasLeader ? 0 : this.#leaderlessTicks + 1;
    const ticksMax = LEADERLESS_TIMEOUTS_MAX * this.#limits.electionTicksMin;
    // The check repeats, because a watch may begin during the outage.
    if (hasLeader || this.#leaderlessTicks % ticksMax !== 0) return;
    const text = "Node has no leader and does not receive changes";
    this.cancelImpatient(new DkvError("NO_LEADER", text));
  }

  /** Ends the watches that don't wait for a leader. */
  cancelImpatient(error: DkvError): void {
    for (const watcher of this.#all()) {
      if (!watcher.options.isPatient) this.#cancel(watcher, error);
    }
  }

  /** Counts ticks in which {@linkcode tick} wasn't called, because the replica was idle. */
  skipTicks(count: number): void {
    this.#reported.ticks += count;
  }

  /** True if the next ticks have more watchers to tell the current revision. */
  get isReporting(): boolean {
    return this.#toReport.length > 0;
  }

  #reportProgress(): void {
    const { tickMs, historyMs, historyRevisionsMax } = this.#limits;
    const revisions = this.#published - this.#reported.revision;
    const ms = ++this.#reported.ticks * tickMs;
    const isDue = ms * PROGRESS_PARTS >= historyMs ||
      revisions * PROGRESS_PARTS >= historyRevisionsMax;
    const { removedDeletes } = this.#store.state;
    const isNew = revisions > 0 || removedDeletes !== this.#reportedDeletes;
    if (isDue && isNew && this.#toReport.length === 0) {
      this.#reportedDeletes = removedDeletes;
      this.#reported = { revision: this.#published, ticks: 0 };
      this.#toReport = this.#all().filter(({ options }) => options.progressed);
    }
    const next = this.#toReport.splice(0, REPORTS_PER_TICK_MAX);
    for (const { state, options } of next) {
      if (state !== "live" || !options.hasRoom()) continue;
      options.progressed?.(this.#published);
    }
  }

  #all(): Watcher[] {
    return [...this.#live.values(), ...this.#late];
  }

  /** Ends all watches and rejects new ones. */
  close(): void {
    this.#isClosed = true;
    this.cancelAll(shuttingDown());
  }

  /** Ends all watches with this error. */
  cancelAll(error: DkvError): void {
    for (const watcher of this.#all()) this.#cancel(watcher, error);
  }

  /**
   * Ends a watch with an error. Does nothing if it has ended already, which the callback of another
   * watcher may have caused.
   */
  #cancel(
    watcher: Watcher,
    error: DkvError,
    compactRevision = this.#store.compactRevision,
  ): void {
    if (watcher.state === "ended") return;
    this.#remove(watcher);
    watcher.options.cancel(error, compactRevision);
  }

  #cancelCompacted(watcher: Watcher, compactRevision: number): void {
    const text =
      `Cannot watch from revision ${watcher.nextRevision}: compacted up to revision ${compactRevision}`;
    const error = new DkvError("REVISION_COMPACTED", text);
    this.#cancel(watcher, error, compactRevision);
  }

  #remove(watcher: Watcher): void {
    if (watcher.state !== "ended") {
      this.#budget.release(weightOf(watcher.options));
    }
    this.#delist(watcher);
    watcher.state = "ended";
  }

  /**
   * Adds a watcher to the late watchers if it needs past changes or must end at a split, and
   * otherwise to the live watchers.
   */
  #enlist(watcher: Watcher): void {
    const mustEnd = watcher.scope.lastRevision !== Infinity;
    if (mustEnd || watcher.nextRevision <= this.#store.revision) {
      watcher.state = "late";
      this.#late.add(watcher);
      return;
    }
    watcher.state = "live";
    this.#live.add(watcher.options.range, watcher);
  }

  #delist(watcher: Watcher): void {
    if (watcher.state === "late") this.#late.delete(watcher);
    if (watcher.state !== "live") return;
    this.#live.delete(watcher.options.range, watcher);
  }
}

/** True if a delivery has a part of a revision, and further parts follow. */
export function isPart(
  events: readonly WatchEvent[],
  throughRevision: number,
): boolean {
  return (events.at(-1)?.modRevision ?? 0) > throughRevision;
}

/** Moves a live watcher to the start of `revision`, unless the watcher begins later. */
function advance(watcher: Watcher, revision: number): void {
  watcher.nextPosition = 0;
  if (revision <= watcher.nextRevision) return;
  watcher.nextRevision = revision;
  watcher.skip = 0;
}

function fits(events: readonly WatchEvent[]): boolean {
  let bytes = 0;
  for (const event of events) bytes += eventBytes(event);
  return bytes <= DELIVERY_BYTES_MAX;
}

/**
 * True if a watcher wants an event, going by its revision, its type and its shard. The caller has
 * checked that the key is in the watcher's range.
 */
function matches(
  { options, nextRevision, scope: { filter } }: Watcher,
  event: WatchEvent,
): boolean {
  return event.modRevision >= nextRevision &&
    !(event.type === "put" ? options.noPuts : options.noDeletes) &&
    (filter === null || filter(event.key));
}

/**
 * How many watches this watch counts as, for the limit on watches. It keeps the two keys of its
 * range in memory, so it counts once more for each 512 bytes of them.
 */
function weightOf({ range: { start, end } }: WatchOptions): number {
  return 1 + (start.length + (end?.length ?? 0) >> 9);
}

function wasSplit(lastRevision: number): DkvError {
  const text = `This shard was split after revision ${lastRevision}`;
  return new DkvError("WRONG_SHARD", text);
}

function shuttingDown(): DkvError {
  const text = "The node is stopping, or no longer has this database";
  return new DkvError("SHUTTING_DOWN", text);
}

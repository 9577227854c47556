/**
 * The oracle of one shard of the database that splits. A reference store applies the committed log
 * without faults, and every replica must have the same hash. That shows only that the replicas
 * agree. Whether they are right is up to `database_model.ts`, which gets every result and change.
 *
 * @module
 */

import { LIMITS } from "../../../base/limits.ts";
import { toAppliedEntry } from "../../../cluster/disk/applied_entry.ts";
import type { ShardRange } from "../../../proto/formats/shard_layout.ts";
import type { Split } from "../../../proto/generated/entry.ts";
import type { Index, LogEntry } from "../../../replicate/message.ts";
import { EMPTY_STATE, Store } from "../../../store.ts";
import type { GroupId } from "../../../store/catalogue/catalogue.ts";
import { childState, type InitialShard } from "../../../store/ownership.ts";
import { FakeRows } from "../../store/fake_rows.ts";
import { isSameEntry, listAll, show } from "../checks/states.ts";
import { Oracle } from "../oracle.ts";
import { must } from "../violation.ts";
import type { DatabaseModel } from "./database_model.ts";
import { DATA, isIn, LOCKS, owns } from "./keys.ts";
import { ShardHistory } from "./shard_history.ts";
import { applyAtOnce } from "../../harness/store.ts";

/** A split of a shard, as its log shows it. */
interface LoggedSplit {
  /** The number of the new shard. */
  readonly child: number;
  readonly group: GroupId;
  /** What the new shard owns. */
  readonly range: ShardRange;
  readonly index: Index;
  readonly revision: number;
  /** The Unix time of the split entry. */
  readonly wallTimeMs: number;
}

/** Where a shard comes from: it is created with its database, or by the split of its parent. */
export type Origin =
  | { readonly initial: InitialShard }
  | { readonly parent: ShardOracle; readonly child: number };

export class ShardOracle extends Oracle {
  /** What the shard owns after the last committed entry. */
  range: ShardRange;
  /** The shard's own splits, oldest first. */
  readonly splits: LoggedSplit[] = [];
  /** The ranges of the shard and of its ancestors, each with the index from which it applied. */
  readonly ranges: { readonly index: Index; readonly range: ShardRange }[];
  readonly history: ShardHistory;
  readonly store: Store;
  readonly #model: DatabaseModel;
  /** How the first ancestor of the shard began. */
  readonly #initial: InitialShard;
  /** The indexes of the splits that made this shard and its ancestors. */
  readonly #births: readonly Index[];

  constructor(model: DatabaseModel, origin: Origin) {
    super();
    this.#model = model;
    if ("initial" in origin) {
      this.#initial = origin.initial;
      this.#births = [];
      this.range = origin.initial.range;
      this.ranges = [{ index: 0, range: this.range }];
      this.history = new ShardHistory();
    } else {
      const { parent, child } = origin;
      const split = parent.splits.find((split) => split.child === child);
      must(
        split !== undefined,
        "each position has one owner",
        () => `shard ${child} is listed, but its parent has not split`,
      );
      this.#initial = parent.#initial;
      this.#births = [...parent.#births, split.index];
      this.range = split.range;
      this.ranges = [
        ...parent.ranges.filter(({ index }) => index < split.index),
        split,
      ];
      this.history = new ShardHistory(
        parent.history.events.filter(({ revision }) =>
          revision <= split.revision
        ),
      );
      this.committed.push(...parent.committed.slice(0, split.index));
      this.expected.push(...parent.expected.slice(1, split.index + 1));
    }
    this.store = this.#replay();
    this.history.compactRevision = this.store.compactRevision;
  }

  override get revision(): number {
    return this.store.revision;
  }

  /** The revision of the first split that a client doesn't know; Infinity if it knows all. */
  lastRevisionFor(known: number): number {
    return this.splits.find(({ child }) => child >= known)?.revision ??
      Infinity;
  }

  override commit(entry: LogEntry): void {
    const { store, history } = this;
    this.committed.push(entry);
    const applied = toAppliedEntry(entry);
    const { results, events } = applyAtOnce(store, applied);
    const commands = applied.batch?.commands ?? [];
    const changes = events
      .filter(({ key }) => isIn(DATA, key) || isIn(LOCKS, key))
      .filter(({ key }) => owns(this.range, key))
      .map((event) => history.add(event));
    history.compactRevision = store.compactRevision;
    const revoked = commands.flatMap(({ request }, at) =>
      request.type === "revoke" && results[at]!.result.type === "revoked"
        ? request.lease
        : []
    );
    this.#model.beginEntry(this, { revoked, changes });
    for (const [at, command] of commands.entries()) {
      this.#model.apply(this, command, results[at]!.result);
    }
    this.#model.endEntry(this, changes);
    // A split takes effect at the end of its entry. Later copies of the command have no effect.
    for (const { request } of commands) {
      if (request.type === "split") this.#split(request);
    }
    const { revision, compactRevision, timeMs, hash } = store.state;
    this.expected.push({
      revision,
      compactRevision,
      timeMs,
      hash,
      sessions: store.usage.metrics.sessions,
      isPermitted: false,
    });
  }

  override checkContents(store: Store, member: string): void {
    const isOwn = (key: string) => isIn(DATA, key) && owns(this.range, key);
    const entries = listAll(store, { range: DATA, revision: 0 })
      .filter(({ key }) => isOwn(key));
    const expected = this.history.entriesAt(store.revision, isOwn);
    must(
      entries.length === expected.length &&
        entries.every((entry, at) => isSameEntry(entry, expected[at]!)),
      "contents as the model has them",
      () => `${member} has [${entries.map(show)}], not [${expected.map(show)}]`,
    );
  }

  #split({ cut, child, group }: Split): void {
    const { range, index, revision } = this;
    if (cut <= range.start || cut >= range.end) return;
    this.splits.push({
      child,
      group,
      range: { ...range, start: cut },
      index,
      revision,
      wallTimeMs: this.store.wallTimeMs,
    });
    this.range = { ...range, end: cut };
    this.ranges.push({ index, range: this.range });
  }

  /** Makes the reference store from the entries that the shard has inherited. */
  #replay(): Store {
    const rows = new FakeRows();
    const options = { limits: LIMITS, initialShard: this.#initial };
    let store = new Store(rows, { ...options, state: EMPTY_STATE });
    for (const entry of this.committed) {
      applyAtOnce(store, toAppliedEntry(entry));
      if (!this.#births.includes(entry.index)) continue;
      store = new Store(rows, { ...options, state: childState(store.state) });
    }
    return store;
  }
}

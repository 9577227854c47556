/**
 * The one way to read a replica, for all APIs and for the simulator. A read names what it wants to
 * see, and passes the gate in two calls, because it may have to queue for memory in between:
 *
 * 1. `wait` waits until the replica is current, and knows which keys have expired. If the caller
 *    seems to lack permission, the node first refreshes its users, since the permission may be new.
 * 2. `get` and `open` check the permission, the shard and the quota, and hide expired keys and the
 *    keys of other shards. `get` returns one entry. `open` returns views (`views.ts`), which keep
 *    their rows until they are closed.
 *
 * No read of the present sees a key after its TTL. A linearizable read hides keys by the time in
 * the log, and first has that time updated if necessary. So a hidden key can't come back for a
 * later read. A stale read must work without a majority, so it also hides keys by the node's clock.
 *
 * The gets of one message of a pipeline wait at the gate together.
 *
 * @module
 */

import type { Budget } from "../../base/resources/budget.ts";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { usesData } from "../../store/authorization.ts";
import type { Caller } from "../../store/users/caller.ts";
import {
  accessesOf,
  type Footprint,
  namedRevisionOf,
  rangeOfAccess,
} from "../../store/users/footprint.ts";
import { expiryOf } from "../../store/key_index/deadline_order.ts";
import type { KeyFilter } from "../../store/ownership.ts";
import { isOneKey, type Key, rangeOf } from "../../store/range.ts";
import type { Entry, Range } from "../../proto/generated/kvstore.ts";
import type { Expired } from "../../store/reads/view.ts";
import { BackupView, type BackupViewSource } from "./backup_view.ts";
import type { ReadCallback } from "./pending_reads.ts";
import { type Permissions, type ViewedReplica, Views } from "./views.ts";
import type { Requests } from "./requests.ts";
import type { GroupClock } from "./group_clock.ts";

/** Keys and ranges; undefined for all keys. */
type Targets = readonly (Key | Range)[] | undefined;

/** What the gate needs from its replica. `Group` explains each member. */
export interface GatedReplica extends ViewedReplica, BackupViewSource {
  readonly store: ViewedReplica["store"] & BackupViewSource["store"];
  readonly rowRemoval: BackupViewSource["rowRemoval"];
  readonly isFilled: boolean;
  readonly quiescence: { noteUse(): void };
  readonly requests: Pick<Requests, "read" | "advanceTime">;
  readonly clock:
    & ViewedReplica["clock"]
    & Pick<GroupClock, "hasExpired" | "hasExpiredLease">;
}

/** Decides who may read, by the users as this node knows them: see `service/admission.ts`. */
export interface ReadAdmission extends Permissions {
  /** The error for a caller that hasn't logged in and may do nothing; otherwise null. */
  refusalOfUnauthenticated(caller: Caller): DkvError | null;
  /** Calls `done(null)` when the node knows the current users, if another group has them. */
  refreshUsers(done: ReadCallback, timeoutMs: number): void;
  /** The time that a request may take. @throws {DkvError} DEADLINE_EXCEEDED if none is left */
  timeoutOf(limits: { readonly timeoutMs: number | null }): number;
}

export interface ReadGateOptions {
  /** The name of the database, for errors. */
  readonly database: string;
  readonly admission: ReadAdmission;
  /** Limits how many refused callers may wait for a newer state at the same time. */
  readonly unverified: Budget;
  /** Counts one read against the quota of the database. @throws {DkvError} QUOTA_EXCEEDED */
  readonly countRead: () => void;
  readonly hasLeader: () => boolean;
  /** True if the catalogue lists a split of this shard that the replica hasn't applied yet. */
  readonly isBehindSplit: () => boolean;
  /** See `confirmingStatements` in `parallel_read.ts`. */
  readonly confirmingStatements: () => string[];
}

/** How current the result of a read must be. By default, the read is linearizable. */
export interface Consistency {
  /** Read what this node has applied, which may be stale, and needs no majority. */
  readonly allowStale?: boolean | undefined;
  /**
   * Wait until the log knows of all expired keys, not only of the keys that the read names. The
   * client sets it if it will read other keys at the same revision.
   */
  readonly isSnapshot?: boolean | undefined;
  /** Read this revision as it was, with the keys that have expired since. 0 for the newest. */
  readonly revision?: number | undefined;
  /**
   * For a call that continues a read at its `revision`: hide the keys that the first call has
   * hidden. See {@linkcode Expired.untilMs}.
   */
  readonly hiddenUntilMs?: number | undefined;
}

/** Who reads, and with which consistency. */
export interface ReadCaller extends Consistency {
  readonly caller: Caller;
}

export interface WaitingReader extends ReadCaller {
  /** Null for the default of the node. */
  readonly timeoutMs: number | null;
}

/** The read of one key or of one range. */
export function readAccess(target: Key | Range): Footprint {
  const range = typeof target === "string" ? rangeOf(target) : target;
  return { type: "read", range };
}

/** The read of a single key, whose `range` has only that key. */
export interface KeyAccess {
  readonly type: "read";
  readonly range: Range;
}

export function keyAccess(key: Key): KeyAccess {
  return { type: "read", range: rangeOf(key) };
}

/** One read of a batch: a get, or the query of an index. */
export interface BatchedRead {
  /** The key of a get, or all records of an index. */
  readonly target: Key | Range;
  readonly request: Pick<Consistency, "allowStale" | "revision">;
  readonly timeoutMs: number | null;
}

export class ReadGate {
  readonly #replica: GatedReplica;
  readonly #options: ReadGateOptions;
  readonly #admission: ReadAdmission;

  constructor(replica: GatedReplica, options: ReadGateOptions) {
    this.#replica = replica;
    this.#options = options;
    this.#admission = options.admission;
  }

  // ---------------------------------------------------------------- waiting

  /**
   * Calls `done` once, possibly before it returns: with null when the state of the replica is
   * current enough for the read, or with an error. The permission may still be missing then:
   * {@linkcode open} and {@linkcode get} decide that with the state that they read.
   */
  wait(access: Footprint, reader: WaitingReader, done: ReadCallback): void {
    this.#replica.quiescence.noteUse();
    if (!this.#admission.isAllowed(access, reader.caller)) {
      const refuse = () => this.#admission.check(access, reader.caller);
      return this.waitForPermission(refuse, reader, done);
    }
    if (reader.allowStale) return this.#waitIfUnfit(access, reader, done);
    const targets = reader.isSnapshot ? undefined : targetsOf(access);
    this.#catchUp(targets, reader, done);
  }

  /**
   * Like {@linkcode wait}, for the reads of one message. They share their waits as far as their
   * timeouts allow, so `done` is called once for each part of the batch.
   */
  waitForBatch<Read extends BatchedRead>(
    reads: readonly Read[],
    caller: Caller,
    done: (reads: readonly Read[], error: DkvError | null) => void,
  ): void {
    const ready: Read[] = [];
    const byTimeout = new Map<number | null, Read[]>();
    for (const batched of reads) {
      const { timeoutMs, target } = batched;
      const { allowStale, revision } = batched.request;
      const access = readAccess(target);
      const mayBeUnfit = allowStale &&
        (!this.#replica.isFilled || this.#options.isBehindSplit() ||
          this.#lacksRevision(revision) ||
          this.#hasTooManyExpired(access));
      if (mayBeUnfit || !this.#admission.isAllowed(access, caller)) {
        const reader = { caller, timeoutMs, allowStale, revision };
        this.wait(access, reader, (error) => done([batched], error));
      } else if (allowStale) ready.push(batched);
      else {
        const others = byTimeout.get(timeoutMs);
        if (others === undefined) byTimeout.set(timeoutMs, [batched]);
        else others.push(batched);
      }
    }
    if (ready.length > 0) done(ready, null);
    for (const [timeoutMs, part] of byTimeout) {
      const targets = part.map(({ target }) => target);
      this.#catchUp(targets, { timeoutMs }, (error) => done(part, error));
    }
  }

  /**
   * Lets a linearizable read of the newest revision skip {@linkcode wait}. A _statement_ is a text
   * in which a follower tells the client its term and its leader (`parallel_read.ts`). The result
   * of the read counts if the client gets one of the returned statements. Empty if the read must
   * wait. A refusal must wait too, because no statement confirms an error.
   */
  confirmingStatements(access: Footprint, caller: Caller): string[] {
    this.#replica.quiescence.noteUse();
    const mustWait = !this.#admission.isAllowed(access, caller) ||
      this.#hasExpired(targetsOf(access));
    return mustWait ? [] : this.#options.confirmingStatements();
  }

  /**
   * A stale state is not enough to refuse a caller, whose user or permission may be new. But
   * callers without a permission must not use up the room for pending reads, so only few may wait.
   * If a caller may not wait, the gate calls `refuse`, which must throw the refusal.
   */
  waitForPermission(
    refuse: () => void,
    reader: WaitingReader,
    done: ReadCallback,
  ): void {
    const { unverified } = this.#options;
    let timeoutMs;
    try {
      const mayWait = unverified.lacking(1) === null &&
        this.#admission.refusalOfUnauthenticated(reader.caller) === null;
      if (!mayWait) refuse();
      timeoutMs = this.#admission.timeoutOf(reader);
    } catch (error) {
      return done(asRefusal(error));
    }
    unverified.charge(1);
    const end: ReadCallback = (error) => {
      unverified.release(1);
      done(error);
    };
    this.#admission.refreshUsers(
      (error) => error ? end(error) : this.#catchUp(undefined, reader, end),
      timeoutMs,
    );
  }

  /**
   * A stale read waits for a leader in only four cases. A new replica would report that the
   * database is empty. A replica that has missed a split would show keys that the new shard shows,
   * too. A follower would refuse the revision of a write that the leader has just acknowledged. And
   * if more keys have expired than the gate can hide, a leader can confirm their expiry.
   */
  #waitIfUnfit(
    access: Footprint,
    reader: WaitingReader,
    done: ReadCallback,
  ): void {
    const lacksData = !this.#replica.isFilled || this.#options.isBehindSplit();
    if (lacksData && usesData(access)) {
      const explain: ReadCallback = (error) =>
        done(error?.code === "NO_LEADER" ? this.#notFilled(error) : error);
      return this.#catchUp(undefined, reader, explain);
    }
    const isUnfit = reader.revision
      ? this.#lacksRevision(reader.revision)
      : this.#hasTooManyExpired(access);
    if (!isUnfit || !this.#options.hasLeader()) return done(null);
    this.#catchUp(undefined, reader, done);
  }

  /** True if more keys have expired since the last log entry than a stale view may remember. */
  #hasTooManyExpired(access: Footprint): boolean {
    const { clock, store } = this.#replica;
    if (!clock.hasExpired() || areKeys(targetsOf(access))) return false;
    const period = { afterMs: store.expiry.untilMs, untilMs: clock.wallMs };
    return store.keys.deadlines.countDue(period) >
      LIMITS.expiredKeysSkippedMax;
  }

  #lacksRevision(revision = 0): boolean {
    return revision > this.#replica.store.revision;
  }

  #notFilled(cause: DkvError): DkvError {
    const text =
      `This node has not received the data of database ${this.#options.database} yet, and can't get it from a leader`;
    return new DkvError("NO_LEADER", text, { cause });
  }

  /**
   * Waits until the replica has applied every write that was acknowledged before this call, and
   * until the log's time has passed the deadlines that the clocks have passed among `targets`.
   */
  #catchUp(
    targets: Targets,
    limits: Pick<WaitingReader, "timeoutMs">,
    done: ReadCallback,
  ): void {
    let timeoutMs = 0;
    const onCurrent: ReadCallback = (error) => {
      if (error !== null || !this.#hasExpired(targets)) return done(error);
      try {
        this.#replica.requests.advanceTime(done, timeoutMs);
      } catch (error) {
        done(asRefusal(error));
      }
    };
    try {
      timeoutMs = this.#admission.timeoutOf(limits);
      this.#replica.requests.read(onCurrent, timeoutMs);
    } catch (error) {
      done(asRefusal(error));
    }
  }

  /**
   * True if a key among `targets` may have expired without the log knowing it. Each key takes a
   * lookup, which may read the disk. The node's scheduler restarts `timer` for each step, and the
   * timer is up after `STEP_READ_MS` of such reads. The other keys then count as expired.
   */
  #hasExpired(targets: Targets): boolean {
    const { clock, store: { timer } } = this.#replica;
    const isAmong = (some: Targets) =>
      clock.hasExpired(some) || clock.hasExpiredLease(some);
    if (!isAmong(undefined)) return false;
    if (targets === undefined) return true;
    const keys = targets.filter((target) => typeof target === "string");
    const ranges = targets.filter((target) => typeof target !== "string");
    return isAmong(ranges) || keys.some((key) => timer.isUp || isAmong([key]));
  }

  // ---------------------------------------------------------------- reading

  /**
   * The views for a read that has waited. Close them when the read has ended.
   *
   * @throws {DkvError} PERMISSION_DENIED and the other errors of the admission; QUOTA_EXCEEDED;
   *   REVISION_COMPACTED, REVISION_FUTURE; WRONG_SHARD; NO_LEADER if too many keys have expired
   */
  open(access: Footprint, reader: ReadCaller): Views {
    const { caller, revision = 0 } = reader;
    const expired = this.#enter(access, reader);
    const filterAt = (at: number) => this.#filterFor(access, caller, at);
    const filter = this.#replica.store.ownership.shard &&
      filterAt(revision || oldestRevisionIn(access));
    return new Views(this.#replica, {
      permissions: this.#admission,
      caller,
      revision,
      expired,
      filter,
      filterAt,
    });
  }

  /**
   * Like {@linkcode open}, followed by a get. This is the most frequent read. It ends within the
   * call, so it needs no views and no pin.
   */
  get(access: KeyAccess, reader: ReadCaller): Entry | null {
    const expired = this.#enter(access, reader);
    const key = access.range.start;
    const entry = this.#replica.store.keys.get(key, reader.revision ?? 0);
    return entry && expired && expiryOf(entry) <= expired.untilMs
      ? null
      : entry;
  }

  /**
   * Views for a request that is admitted and counted by other means: a write, for the entries in
   * its result, or a stream, for its later responses. They hide no keys. With `access`, the views
   * of queues and leases throw WRONG_SHARD once the shard can't serve that read.
   */
  openForAdmitted(caller: Caller, access?: Footprint): Views {
    return new Views(this.#replica, {
      permissions: this.#admission,
      caller,
      filterAt: (at) => access ? this.#filterFor(access, caller, at) : null,
    });
  }

  /**
   * The stored form of the replica, for a backup that has waited. Null while a command has paused,
   * because the rows then have a part of its changes.
   */
  openBackup(): BackupView | null {
    return this.#replica.store.isPaused ? null : new BackupView(this.#replica);
  }

  /** @throws {DkvError} WRONG_SHARD if the caller has missed a split of this shard */
  checkShard(caller: Caller): void {
    // `Ownership` reports a missed split only for an access to data. `inspectData` is such an
    // access, and names no keys that would be checked, too.
    this.#replica.store.ownership.checkShard(
      { type: "inspectData" },
      caller,
      0,
    );
  }

  /** Checks the permission, the shard and the quota, and returns the expired keys to hide. */
  #enter(access: Footprint, reader: ReadCaller): Expired | null {
    this.#replica.quiescence.noteUse();
    this.#admission.check(access, reader.caller);
    this.#replica.store.ownership.checkShard(
      access,
      reader.caller,
      reader.revision ?? 0,
    );
    // The node's own reads are exempt: it must be able to clean up after a client that has used up
    // the quota.
    if (reader.caller.type !== "trusted") this.#options.countRead();
    return this.#expiredFor(access, reader);
  }

  /** See `Ownership.filterFor`. @throws {DkvError} WRONG_SHARD */
  #filterFor(
    access: Footprint,
    caller: Caller,
    revision: number,
  ): KeyFilter | null {
    return this.#replica.store.ownership.filterFor(access, caller, revision);
  }

  /** The expired keys that a read could meet in the store; null if there are none. */
  #expiredFor(access: Footprint, reader: ReadCaller): Expired | null {
    const { allowStale, revision, hiddenUntilMs } = reader;
    if (revision) {
      return hiddenUntilMs
        ? { untilMs: hiddenUntilMs, finalUntilMs: hiddenUntilMs }
        : null;
    }
    const { clock, store: { expiry, keys: { firstDeadlineMs } } } =
      this.#replica;
    if (firstDeadlineMs === Infinity) return null;
    const untilMs = Math.max(
      expiry.untilMs,
      allowStale ? Math.floor(clock.wallMs) : 0,
    );
    if (firstDeadlineMs > untilMs) return null;
    if (allowStale && this.#hasTooManyExpired(access)) {
      const text =
        `More than ${LIMITS.expiredKeysSkippedMax} keys have expired without a leader (expiredKeysSkippedMax)`;
      throw new DkvError("NO_LEADER", text);
    }
    // Keys that have expired by the log's time, `finalUntilMs`, can't be renewed any more. Keys
    // that a stale read hides only by the clock still can.
    return { untilMs, finalUntilMs: expiry.untilMs };
  }
}

/** The keys and ranges that a read names. A read of data that names none may see any key. */
function targetsOf(footprint: Footprint): Targets {
  // Every get passes here, and needs none of the lists below.
  if (footprint.type === "read") return [targetOf(footprint.range)];
  const ranges = accessesOf(footprint)
    .flatMap((access) => rangeOfAccess(access) ?? []);
  if (ranges.length === 0 && usesData(footprint)) return undefined;
  return ranges.map(targetOf);
}

function areKeys(targets: Targets): targets is readonly Key[] {
  return targets?.every((target) => typeof target === "string") ?? false;
}

/**
 * The oldest revision that an operation of a transaction names; 0 if none does. That revision may
 * have keys of other shards, even if the newest revision has none left.
 */
function oldestRevisionIn(footprint: Footprint): number {
  if (footprint.type === "read") return 0;
  let oldest = 0;
  for (const access of accessesOf(footprint)) {
    if (access.type !== "return") continue;
    const revision = namedRevisionOf(access.selection);
    if (revision > 0) oldest = Math.min(oldest || revision, revision);
  }
  return oldest;
}

/** The store can look up whether a single key has expired, but must search for a range. */
function targetOf(range: Range): Key | Range {
  return isOneKey(range) ? range.start : range;
}

/** Any other error is a defect of the node, which must not end as the response to one read. */
function asRefusal(error: unknown): DkvError {
  if (error instanceof DkvError) return error;
  throw error;
}

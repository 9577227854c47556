/**
 * Decides when a request of a client may run: after its deadline, not at all; otherwise once this
 * node's state is current enough, and if the client has the permissions.
 *
 * @module
 */

import {
  type Caller,
  isRootCertificate,
  isUnverified,
} from "../store/caller.ts";
import type { Request } from "../store/command.ts";
import type { WriteId } from "../proto/generated/kvstore.ts";
import {
  accessesOf,
  type Footprint,
  rangeOfAccess,
} from "../store/footprint.ts";
import { isOneKey, type Key, type KeyRange } from "../store/range.ts";
import { DkvError, hasCode } from "../base/errors.ts";
import { usesData } from "../store/authorization.ts";
import { type CatalogueReader, DEFAULT } from "../store/catalogue.ts";
import { restoringError, SUPERSEDED } from "../store/restore.ts";
import { type ErrorResult, errorResult } from "../store/result.ts";
import type { Group } from "../cluster/group/group.ts";
import type { KnownUsers } from "../cluster/known_users.ts";
import type { CallLimits } from "../base/call.ts";
import type { Settings } from "../base/config.ts";

export interface CallOptions extends CallLimits {
  /** Whose permissions count. */
  readonly caller: Caller;
  /** Identifies a write, so that a retry is not applied again. */
  readonly writeId?: WriteId | null;
}

export interface ReadOptions extends CallOptions {
  /** Read what this node has applied, which may be stale. Default: false. */
  readonly serializable?: boolean | undefined;
  /** Wait for the deletion of all expired keys, not only of the keys that the read names. */
  readonly isSnapshot?: boolean | undefined;
}

export interface AdmissionOptions {
  readonly settings: Settings;
  /**
   * Other machines can reach this node. While authentication is disabled, it serves only clients
   * with the certificate of root.
   */
  readonly isExposed: boolean;
  /** The users, if they belong to another group than the one that is served; otherwise null. */
  readonly users: KnownUsers | null;
  readonly database: string;
  readonly catalogue: () => CatalogueReader;
}

/** Clients wait a second for the status of a node. */
const CATCH_UP_MS = 800;
const UNPROTECTED =
  "Authentication is disabled, so this node serves only root, with a client certificate. Enable it with: dkv auth enable";

export class Admission {
  readonly #group: Group;
  readonly #options: AdmissionOptions;
  #isVisible = false;
  #catchingUp: Promise<void> | null = null;

  constructor(group: Group, options: AdmissionOptions) {
    this.#group = group;
    this.#options = options;
  }

  /**
   * Throws unless the caller may do this. For a read, call it right before reading.
   *
   * @throws {DkvError} AUTH_REQUIRED, AUTH_TOKEN_INVALID, PERMISSION_DENIED
   */
  check(access: Footprint, caller: Caller): void {
    const refusal = this.refusalOf(access, caller);
    if (refusal !== null) throw new DkvError(refusal.code, refusal.message);
  }

  /** False if the caller may not do this, or if this node doesn't know about its permission yet. */
  isAllowed(access: Footprint, caller: Caller): boolean {
    return this.refusalOf(access, caller) === null;
  }

  /**
   * Why a caller that hasn't logged in may do nothing; otherwise null. This node may not know yet
   * that authentication was disabled. But if such callers waited for the current state, they could
   * delay others.
   */
  refusalOfUnauthenticated(caller: Caller): DkvError | null {
    const refusal = isUnverified(caller) &&
      this.refusalOf({ type: "look" }, caller);
    return refusal ? new DkvError(refusal.code, refusal.message) : null;
  }

  /** The error if the caller may not do this, as far as this node knows; otherwise null. */
  refusalOf(access: Footprint, caller: Caller): ErrorResult | null {
    // The store can't be read any more.
    if (this.#group.isClosed) {
      const text = "The node is stopping, or no longer has this database";
      return errorResult("SHUTTING_DOWN", text);
    }
    const { divergence, store } = this.#group;
    // The status of the node must stay visible.
    if (
      divergence !== null && access.type !== "look" &&
      access.type !== "inspect" &&
      access.type !== "administer"
    ) {
      return errorResult(divergence.code, divergence.message);
    }
    const { database, isExposed, users: known } = this.#options;
    const { tokenSecret } = known?.directory ?? store.users;
    const isUnprotected = isExposed && tokenSecret === "" &&
      caller.type !== "trusted" && !isRootCertificate(caller);
    if (isUnprotected) return errorResult("AUTH_REQUIRED", UNPROTECTED);
    const of = { users: known ?? store.users, database };
    return store.refusalOf(access, caller, of) ??
      (this.#isHidden() && usesData(access) ? restoringError(database) : null);
  }

  /**
   * True until the restore that created the database has loaded all shards, and this replica has
   * applied its part. A database is never hidden again.
   */
  #isHidden(): boolean {
    if (this.#isVisible) return false;
    const { catalogue, database } = this.#options;
    const { restoreId, isRestoring } = catalogue().database(database) ?? {};
    this.#isVisible = database === DEFAULT ||
      !isRestoring && restoreId === this.#group.store.restoredBy;
    return !this.#isVisible;
  }

  /**
   * Throws unless the restore with this id has created the group. A repeated restore creates new
   * groups under the same name.
   *
   * @throws {DkvError} RESTORE_REFUSED, SHUTTING_DOWN
   */
  async checkRestore(id: string, options: CallOptions): Promise<void> {
    const { catalogue, database, users } = this.#options;
    const isCurrent = () => catalogue().database(database)?.restoreId === id;
    // A read of the users also brings the catalogue up to date.
    if (!isCurrent()) await users?.ready(this.timeoutOf(options));
    if (!isCurrent()) throw new DkvError(SUPERSEDED.code, SUPERSEDED.message);
    if (catalogue().group(this.#group.id) !== null) return;
    const text = `This replica belongs to an earlier restore of ${database}`;
    throw new DkvError("SHUTTING_DOWN", text);
  }

  /**
   * Completes a write that has passed {@linkcode check}. A lease can get further keys until it is
   * revoked, so replicas without the users need the permissions in the request.
   */
  withPermissions(write: Request, caller: Caller): Request {
    const { users, database } = this.#options;
    if (write.type !== "revoke" || users === null) return write;
    const grant = users.grantOf(caller);
    if ("type" in grant) throw new DkvError(grant.code, grant.message);
    const { writable } = grant.in(database);
    return writable === null
      ? write
      : { ...write, writable: { ranges: writable } };
  }

  /** Resolves when the current state can be read. Then throws unless the caller may do this. */
  async checkNow(access: Footprint, options: CallOptions): Promise<void> {
    await this.readyFor(access, { ...options, serializable: false });
    this.check(access, options.caller);
  }

  /** Like {@linkcode checkNow}, but a caller with known permissions needs no majority. */
  async authorize(access: Footprint, options: CallOptions): Promise<void> {
    await this.readyFor(access, { ...options, serializable: true });
    this.check(access, options.caller);
  }

  /**
   * Resolves when the state can be read, and has none of `keys` that have expired; by default, no
   * expired key at all. Reads that arrived before this call can then run, too.
   */
  ready(
    options: Omit<ReadOptions, "caller">,
    keys?: readonly (Key | KeyRange)[],
  ): Promise<void> | void {
    if (options.serializable) return;
    const group = this.#group;
    const timeoutMs = this.timeoutOf(options);
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const done = (error: unknown) => error === null ? resolve() : reject(error);
    group.read((error) => {
      if (error !== null) return done(error);
      const hasExpired = group.hasExpired(keys) || group.hasExpiredLease(keys);
      if (!hasExpired) return done(null);
      try {
        group.deleteExpired(done, timeoutMs);
      } catch (error) {
        reject(error);
      }
    }, timeoutMs);
    return promise;
  }

  /**
   * Like {@linkcode ready}. A stale state is not enough to refuse a caller, whose user may be new.
   * Call {@linkcode check} right before each read.
   */
  readyFor(access: Footprint, options: ReadOptions): Promise<void> | void {
    if (this.refusalOf(access, options.caller) === null) {
      const isEmpty = options.serializable && !this.#group.isFilled;
      if (isEmpty && usesData(access)) return this.#filled(options);
      const keys = options.isSnapshot ? undefined : keysOf(access);
      return this.ready(options, keys);
    }
    const isUnauthenticated =
      this.refusalOfUnauthenticated(options.caller) !== null;
    const { unverified } = this.#group.budgets;
    if (isUnauthenticated || unverified.lacking(1) !== null) {
      this.check(access, options.caller);
    }
    return unverified.hold("callers wait for their permissions", async () => {
      await this.#options.users?.ready(this.timeoutOf(options));
      await this.ready({ ...options, serializable: false });
    });
  }

  /**
   * Like {@linkcode ready}, but its callers share their reads, so that unauthenticated clients may
   * call it.
   *
   * @throws {DkvError} NO_LEADER
   */
  async catchUp(): Promise<void> {
    const read = async () => await this.ready({ timeoutMs: CATCH_UP_MS }, []);
    // A read that has already begun is too old.
    await this.#catchingUp;
    await (this.#catchingUp ??= read().finally(() => this.#catchingUp = null));
  }

  /**
   * Even a serializable read waits for a new replica, which would report that the database is
   * empty.
   */
  async #filled(options: CallLimits): Promise<void> {
    try {
      await this.ready({ ...options, serializable: false });
    } catch (cause) {
      if (!hasCode(cause, "NO_LEADER")) throw cause;
      const text =
        `This node has not received the data of database ${this.#options.database} yet, and can't get it from a leader`;
      throw new DkvError("NO_LEADER", text, { cause });
    }
  }

  /** @throws {DkvError} DEADLINE_EXCEEDED if no time is left */
  timeoutOf({ timeoutMs }: Pick<CallLimits, "timeoutMs">): number {
    if (timeoutMs !== null && timeoutMs <= 0) {
      const text = "The deadline had passed when the request arrived";
      throw new DkvError("DEADLINE_EXCEEDED", text);
    }
    return timeoutMs ?? this.#options.settings.requestTimeoutMs;
  }
}

/** The keys and ranges that a read concerns; undefined for any. */
function keysOf(footprint: Footprint): readonly (Key | KeyRange)[] | undefined {
  const ranges = accessesOf(footprint).flatMap((one) =>
    rangeOfAccess(one) ?? []
  );
  if (ranges.length === 0 && usesData(footprint)) return undefined;
  return ranges.map((range) => isOneKey(range) ? range.start : range);
}

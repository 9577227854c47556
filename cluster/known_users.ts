/**
 * The users as this node knows them. They belong to the group `default`, and the other databases
 * need them, too. So a node that has lost contact with the leader of `default` could serve another
 * database with permissions that have been revoked. To prevent that, the node asks that leader
 * regularly, and soon stops serving users if there is no answer:
 *
 * ```text
 *   a read of `default` begins ──▶ it ends: the node knows all changes from before its beginning
 *   │◀────────────── LIMITS.permissionAgeMsMax ──────────────▶│
 *                other databases serve users until here, unless a later read succeeds
 * ```
 *
 * @module
 */

import { LIMITS } from "../base/limits.ts";
import { DEFAULT } from "../store/catalogue/catalogue.ts";
import { type ErrorResult, errorResult } from "../store/result.ts";
import { type Caller, isRootCertificate } from "../store/users/caller.ts";
import type { Privileges } from "../store/users/privileges.ts";
import type { UserDirectory } from "../store/users/users.ts";
import type { ReadCallback } from "./group/pending_reads.ts";

/** How often the node makes a linearizable read of `default`, while authentication is enabled. */
const RENEW_MS = 1000;

/** The group `default`, which holds the users. */
export interface UsersGroup {
  /** The users, as far as this node has applied the log. */
  readonly users: UserDirectory;
  /** Makes a linearizable read. */
  read(done: ReadCallback, timeoutMs: number): void;
}

export class KnownUsers {
  readonly #group: UsersGroup;
  readonly #nowMs: () => number;
  /** This node knows all changes that were acknowledged before this time. */
  #knownMs = -Infinity;
  #askedMs = -Infinity;

  constructor(group: UsersGroup, nowMs: () => number) {
    this.#group = group;
    this.#nowMs = nowMs;
  }

  get directory(): UserDirectory {
    return this.#group.users;
  }

  /**
   * Returns the permissions of a caller, like `UserDirectory.privilegesOf`. Returns an error
   * instead if this node hasn't confirmed its list of users with the leader for too long.
   */
  privilegesOf(caller: Caller): Privileges | ErrorResult {
    // The certificate of root is always valid, so that an administrator can still save data.
    const isExempt = caller.type !== "user" || isRootCertificate(caller);
    if (isExempt || this.#isCurrent) return this.directory.privilegesOf(caller);
    return errorResult(
      "NO_LEADER",
      "This node can't check permissions: it has had no contact with the leader of the database " +
        `${DEFAULT} for ${LIMITS.permissionAgeMsMax} ms`,
    );
  }

  /** True if the permissions are recent enough, or if authentication is disabled. */
  get #isCurrent(): boolean {
    return this.directory.tokenSecret === "" ||
      this.#nowMs() - this.#knownMs < LIMITS.permissionAgeMsMax;
  }

  /** Resolves when this node knows every change that was acknowledged before this call. */
  async ready(timeoutMs: number): Promise<void> {
    const sinceMs = this.#nowMs();
    this.#askedMs = sinceMs;
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    this.#group.read(
      (error) => error === null ? resolve() : reject(error),
      timeoutMs,
    );
    await promise;
    this.#knownMs = Math.max(this.#knownMs, sinceMs);
  }

  /**
   * Call on every tick. Returns false if the node has had no contact with the leader for so long
   * that it must not serve users.
   */
  tick(): boolean {
    const isDue = this.#nowMs() - this.#askedMs >= RENEW_MS;
    if (this.directory.tokenSecret !== "" && isDue) {
      // If the read fails, a later tick starts another read.
      this.ready(LIMITS.permissionAgeMsMax).catch(() => {});
    }
    return this.#isCurrent;
  }
}

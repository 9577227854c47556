/**
 * The users as this node knows them. They belong to the group `default`, and the other databases
 * need them, too. So a node that has lost contact with the leader of `default` could serve another
 * database with permissions that have been revoked. Instead, it asks that leader regularly, and
 * soon stops to serve users if there is no answer:
 *
 * ```text
 *   read of `default`   begins ──▶ ends: this node knows all changes from before it began
 *                       │◀─ at most LIMITS.permissionAgeMsMax ─▶│ other databases serve users
 * ```
 *
 * @module
 */

import { LIMITS } from "../base/limits.ts";
import { type Caller, isRootCertificate } from "../store/caller.ts";
import { DEFAULT } from "../store/catalogue.ts";
import type { Privileges } from "../store/privileges.ts";
import { type ErrorResult, errorResult } from "../store/result.ts";
import type { UserDirectory } from "../store/users.ts";
import type { ReadCallback } from "./group/pending_reads.ts";

/** How often the leader is asked. */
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
   * Like `UserDirectory.privilegesOf`, but returns an error if a user's permissions may have been
   * outdated for too long.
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

  /** Call on every tick. Returns false if the permissions may be outdated for too long. */
  tick(): boolean {
    const isDue = this.#nowMs() - this.#askedMs >= RENEW_MS;
    if (this.directory.tokenSecret !== "" && isDue) {
      this.ready(LIMITS.permissionAgeMsMax).catch(() => {}); // If it fails, a later tick asks again.
    }
    return this.#isCurrent;
  }
}

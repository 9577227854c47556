/**
 * What a user may do: the union of the permissions of its roles. Ranges of keys that overlap or
 * touch count as one, as in etcd.
 *
 * @module
 */

import { bookkeepingKey, pathOf } from "../../proto/formats/bookkeeping.ts";
import { BACKUP_ROLE } from "../../proto/formats/roles.ts";
import { EVERY_TENANT, isDeclaration } from "../../proto/formats/tenant.ts";
import { DEFAULT } from "../catalogue/catalogue.ts";
import { isWithin, type Key, pathsOf } from "../range.ts";
import type { Range } from "../../proto/generated/kvstore.ts";
import { type ErrorResult, errorResult } from "../result.ts";
import type { Permission } from "../../proto/generated/entry.ts";

/** The `rangeEnd` of a permission that has no upper bound, as in etcd. */
const NO_UPPER_BOUND = "\0";
const ALL_KEYS: Range = { start: "", end: null };
const DECLARED_QUEUES = bookkeepingKey("queue", EVERY_TENANT);

/** The roles and permissions from which {@linkcode Privileges} are computed. */
export interface PrivilegesOptions {
  readonly roles: readonly string[];
  /** The user's permissions in all databases. Null if everything is allowed. */
  readonly permissions: readonly Permission[] | null;
  /** The database for calls of the user that don't name one. Absent for `default`. */
  readonly home?: string | undefined;
}

/** What a user may do in one database. */
export class Privileges {
  readonly user: string;
  readonly #options: PrivilegesOptions;
  readonly #database: string;
  /** What this user may do in other databases, by their names. A cache for {@linkcode in}. */
  readonly #others = new Map<string, Privileges>();
  /**
   * The sorted ranges that the user may read and write. Null if the user may do everything, as with
   * the role `root`.
   */
  readonly #ranges: Record<"read" | "write", readonly Range[]> | null;
  /** The databases for which the user has any permission. */
  readonly #databases: ReadonlySet<string>;
  /**
   * True if the user has neither a permission nor a home in another database than `default`. All
   * users that come from etcd are like that.
   */
  readonly #isOnlyInDefault: boolean;

  constructor(user: string, options: PrivilegesOptions, database = DEFAULT) {
    this.user = user;
    this.#options = options;
    this.#database = database;
    this.#databases = new Set(
      options.permissions?.map((permission) => permission.database ?? DEFAULT),
    );
    this.#isOnlyInDefault = options.home === undefined &&
      this.#databases.values().every((name) => name === DEFAULT);
    const own = options.permissions?.filter((permission) =>
      (permission.database ?? DEFAULT) === database
    );
    this.#ranges = own === undefined ? null : {
      read: merge(own.filter(({ access }) => access !== "write")),
      write: merge(own.filter(({ access }) => access !== "read")),
    };
  }

  /** What the user may do in another database, which must exist. */
  in(database: string): Privileges {
    if (this.isRoot || database === this.#database) return this;
    return this.#others.getOrInsertComputed(
      database,
      () => new Privileges(this.user, this.#options, database),
    );
  }

  get roles(): readonly string[] {
    return this.#options.roles;
  }

  get isRoot(): boolean {
    return this.#ranges === null;
  }

  get mayBackUp(): boolean {
    return this.isRoot || this.roles.includes(BACKUP_ROLE);
  }

  /**
   * True if the user has any permission for a database, which need not exist. As in etcd, a user
   * without permissions may still use `default`, unless the user belongs to another database.
   */
  mayUse(database = this.#database): boolean {
    return this.isRoot || this.#databases.has(database) ||
      (database === DEFAULT && this.#isOnlyInDefault);
  }

  /**
   * True if the user may use leases, which needs the permission to write at least one key. As in
   * etcd, a user who belongs only to `default` may use the leases of `default` without that
   * permission. That exception isn't for a user who backs up, and who must be able to change
   * nothing.
   */
  get mayUseLeases(): boolean {
    return this.writable?.length !== 0 ||
      (this.#database === DEFAULT && this.#isOnlyInDefault && !this.mayBackUp);
  }

  /**
   * The ranges that the user may write, sorted and without overlaps; null if everything is allowed.
   */
  get writable(): readonly Range[] | null {
    return this.#ranges?.write ?? null;
  }

  /** The error if the user may not read or write all keys of a range, otherwise null. */
  refusal(access: "read" | "write", range: Range): ErrorResult | null {
    if (this.#ranges === null || covering(this.#ranges[access], range)) {
      return null;
    }
    const keys = isDeclaration(pathOf(range.start))
      ? "the keys of all tenants"
      : rangeText(neededFor(range));
    return this.denied(`${access} ${keys}`);
  }

  denied(what: string): ErrorResult {
    const where = this.#database === DEFAULT
      ? ""
      : ` in database ${this.#database}`;
    const text = `User ${this.user} has no permission to ${what}${where}`;
    return errorResult("PERMISSION_DENIED", text);
  }
}

/** The keys that a permission covers. */
export function rangeOfPermission({ key, rangeEnd }: Permission): Range {
  return {
    // etcd grants all keys as the range from "\0" on, and dkv's own API asks for them from "" on.
    // No key is empty, so both ranges have the same keys.
    start: key === "\0" ? "" : key,
    end: rangeEnd === ""
      ? key + "\0"
      : rangeEnd === NO_UPPER_BOUND
      ? null
      : rangeEnd,
  };
}

/** The ranges of some permissions, sorted. Ranges that overlap or touch are merged. */
function merge(permissions: readonly Permission[]): Range[] {
  const ranges = permissions.map(rangeOfPermission)
    .sort((a, b) => a.start < b.start ? -1 : a.start > b.start ? 1 : 0);
  const merged: Range[] = [];
  for (const range of ranges) {
    const last = merged.at(-1);
    if (last === undefined || (last.end !== null && last.end < range.start)) {
      merged.push(range);
    } else if (isBefore(last.end, range.end)) {
      merged[merged.length - 1] = { start: last.start, end: range.end };
    }
  }
  return merged;
}

/**
 * True if the range end `end` is before `other`. Null means no upper bound, and is after every key.
 */
function isBefore(end: Key | null, other: Key | null): boolean {
  return end !== null && (other === null || end < other);
}

/**
 * Finds the range among the sorted `ranges` that contains all of `range`; undefined if none does.
 * The reserved keys of queues and locks are compared without their reserved prefix, so the
 * permission for a name also covers the queue or the lock with that name.
 */
export function covering(
  ranges: readonly Range[],
  range: Range,
): Range | undefined {
  const { start, end } = neededFor(range);
  let low = 0;
  let high = ranges.length;
  while (low < high) {
    const middle = low + high >> 1;
    if (ranges[middle]!.start <= start) low = middle + 1;
    else high = middle;
  }
  const found = ranges[low - 1];
  return found && !isBefore(found.end, end) ? found : undefined;
}

/**
 * The keys for which a user needs a permission to use a range. A declaration reaches into every
 * tenant, so it needs all keys. Otherwise, a permission for the keys from "m" on would include it.
 */
function neededFor(range: Range): Range {
  const paths = pathsOf(range);
  return isDeclaration(paths.start) || isWithin(range, DECLARED_QUEUES)
    ? ALL_KEYS
    : paths;
}

/** True if the range has exactly the keys that start with `start`. */
function isPrefix({ start, end }: { start: Key; end: Key }): boolean {
  const last = start.length - 1;
  return last >= 0 && end.length === start.length &&
    end.slice(0, last) === start.slice(0, last) &&
    end.charCodeAt(last) === start.charCodeAt(last) + 1;
}

function rangeText({ start, end }: Range): string {
  const from = JSON.stringify(start);
  if (end === start + "\0") return from;
  // Clients send "\0" for the first key, because an empty one has another meaning in etcd's API.
  if (end === null && (start === "" || start === "\0")) return "all keys";
  if (end === null) return `the keys from ${from} on`;
  return isPrefix({ start, end })
    ? `the keys that start with ${from}`
    : `the keys from ${from} to ${JSON.stringify(end)}`;
}

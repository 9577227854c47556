/**
 * The past of one group, by time: which revision was current when, what changed since, and going back.
 *
 * ```text
 *   time ──locate──▶ revision ──diff──▶ preview ──revert──▶ one transaction per page
 * ```
 *
 * Times are those that the leader wrote into the log, by the clocks of a majority.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import type { Steps } from "../base/scheduler.ts";
import type { Group } from "../group/group.ts";
import { checkKey, checkRevision } from "../group/validate.ts";
import type { Compare, Operation } from "../store/command.ts";
import {
  diff,
  type Difference,
  differenceBytes,
  type DiffPage,
  type DiffQuery,
  isSame,
  mayRevert,
  type Version,
  versionsOf,
} from "../store/history.ts";
import { type Key, rangeOf } from "../store/range.ts";
import { PAGE_BYTES } from "../store/range_read.ts";
import { entryBytes } from "../store/result.ts";
import type { CallOptions } from "./admission.ts";
import type { KeyValueService } from "./key_value_service.ts";

/** Times are in Unix milliseconds. */
export interface Moment {
  /** The one that was current at the requested time. */
  readonly revision: number;
  /** The first time that can be requested; 0 if there is none. */
  readonly oldestMs: number;
  readonly nowMs: number;
}

export interface VersionPage {
  /** `timeMs` is 0 if it is no longer known. */
  readonly versions: (Version & { readonly timeMs: number })[];
  /** True if there are older ones. */
  readonly more: boolean;
}

/** How many keys of a page were reverted, had changed since `toRevision`, and must not be reverted. */
export interface RevertPage {
  readonly reverted: number;
  readonly conflicts: number;
  readonly skipped: number;
  readonly next: Key;
}

const PAGE_KEYS = 100;
/** Finding the time of a version takes about a millisecond. */
const VERSIONS_PER_STEP = 4;

/**
 * `timeMs` 0 means now.
 *
 * @throws {DkvError} REVISION_COMPACTED if the history doesn't reach back that far
 */
export function locate(
  service: KeyValueService,
  timeMs: number,
  options: CallOptions,
): Promise<Moment> {
  return service.inspect(
    { type: "inspect" },
    { ...options, bytesOf: () => 0 },
    (group) => locateSteps(group, { timeMs, database: service.database }),
  );
}

// deno-lint-ignore require-yield -- two binary searches fit one step
function* locateSteps(
  group: Group,
  { timeMs, database }: { timeMs: number; database: string },
): Steps<Moment> {
  const { store, wallMs: nowMs } = group;
  const { after: first } = group.timeline(({ revision, wallTimeMs }) =>
    revision >= store.compactRevision && wallTimeMs > 0
  );
  const oldestMs = first?.wallTimeMs ?? store.wallTimeMs;
  const isNow = timeMs === 0 || oldestMs > 0 && timeMs >= store.wallTimeMs;
  if (isNow) return { revision: store.revision, oldestMs, nowMs };
  const { before, after } = group.timeline((one) => one.wallTimeMs > timeMs);
  const isKnown = before !== null && oldestMs > 0 && timeMs >= oldestMs &&
    (after?.appliedIndex === before.appliedIndex + 1 ||
      after?.revision === before.revision);
  if (isKnown) return { revision: before.revision, oldestMs, nowMs };
  const time = new Date(timeMs).toJSON() ?? `the time ${timeMs}`;
  const reason = oldestMs === 0
    ? "it has no times before dkv upgrade finalize"
    : timeMs < oldestMs
    ? `it begins at ${new Date(oldestMs).toJSON()}`
    : "it has a gap there, such as that of a restore";
  throw new DkvError(
    "REVISION_COMPACTED",
    `The history of ${database} doesn't have ${time}: ${reason}`,
  );
}

/** A page of the versions of a key, the newest first. `revision` 0 begins with the current one. */
export function versions(
  service: KeyValueService,
  query: { key: Key; revision: number },
  options: CallOptions,
): Promise<VersionPage> {
  checkKey(query.key);
  checkRevision(query.revision);
  const access = { type: "read", range: rangeOf(query.key) } as const;
  return service.inspect(
    access,
    { ...options, bytesOf: versionBytes },
    (group) => versionSteps(group, query),
  );
}

function* versionSteps(
  group: Group,
  query: { key: Key; revision: number },
): Steps<VersionPage> {
  const versions: VersionPage["versions"] = [];
  for (const version of versionsOf(() => group.store, query)) {
    const isFull = versions.length === PAGE_KEYS ||
      versionBytes({ versions }) >= PAGE_BYTES;
    if (isFull) return { versions, more: true };
    const { before, after } = group.timeline((point) =>
      point.revision >= version.revision
    );
    // Otherwise the entry with this revision has been removed from the timeline.
    const isKnown = after?.appliedIndex === (before?.appliedIndex ?? 0) + 1;
    versions.push({ ...version, timeMs: isKnown ? after.wallTimeMs : 0 });
    if (versions.length % VERSIONS_PER_STEP === 0) yield;
  }
  return { versions, more: false };
}

function versionBytes({ versions }: Pick<VersionPage, "versions">): number {
  return versions.reduce(
    (sum, { entry }) => sum + (entry ? entryBytes(entry) : 0),
    0,
  );
}

/** @throws {DkvError} REVISION_COMPACTED, REVISION_FUTURE, PERMISSION_DENIED */
export function differences(
  service: KeyValueService,
  { countOnly, ...query }: Omit<DiffQuery, "limit"> & { countOnly: boolean },
  options: CallOptions,
): Promise<DiffPage> {
  checkRevision(query.fromRevision);
  checkRevision(query.toRevision);
  const limit = countOnly
    ? 0
    : Math.min(PAGE_KEYS, service.transactionOperationsMax);
  const bytesOf = ({ differences }: DiffPage) =>
    differences.reduce((sum, one) => sum + differenceBytes(one), 0);
  return service.inspect(
    { type: "read", range: query.range },
    { ...options, bytesOf },
    (group) => diff(() => group.store, { ...query, limit }),
  );
}

/**
 * Undoes one page of the differences in one transaction. Keys that have changed since `toRevision` stay as
 * they are, so it does no more than a preview has shown, and repeating it has no effect.
 *
 * @throws {DkvError} like {@linkcode differences}, and the errors of a write
 */
export async function revert(
  service: KeyValueService,
  query: Omit<DiffQuery, "limit">,
  options: CallOptions,
): Promise<RevertPage> {
  const page = await differences(
    service,
    { ...query, countOnly: false },
    options,
  );
  let wanted = page.differences.filter((one) => mayRevert(one, service.wallMs));
  const skipped = page.differences.length - wanted.length;
  let conflicts = 0;
  // An attempt fails only if one of its keys has changed, which the next one leaves out.
  while (wanted.length > 0) {
    const { succeeded } = await service.transact({
      type: "transact",
      compares: wanted.map(unchanged),
      then: wanted.map(undo),
      else: [],
    }, { ...options, writeId: null });
    if (succeeded) break;
    wanted = wanted.filter(({ key, from, to }) => {
      const now = service.getNow(key, { revision: 0, caller: options.caller });
      if (now?.modRevision === to?.modRevision) return true;
      if (!isSame(now, from)) conflicts++;
      return false;
    });
  }
  return { reverted: wanted.length, conflicts, skipped, next: page.next };
}

function unchanged({ key, to }: Difference): Compare {
  const target = { type: "modRevision", number: to?.modRevision ?? 0 } as const;
  return { key, relation: "equal", target };
}

function undo({ key, from }: Difference): Operation {
  if (from === null) {
    return { type: "delete", range: rangeOf(key), returnPrevious: false };
  }
  const { value, lease } = from;
  return { type: "put", key, value, lease, returnPrevious: false };
}

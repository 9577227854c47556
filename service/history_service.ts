/**
 * The history of one group: finds the revision for a time, compares two revisions, and reverts changes.
 *
 * ```text
 *   time ──locate──▶ revision ──diff──▶ preview ──revert──▶ one transaction per page
 * ```
 *
 * The leader wrote the times into the log, by the clocks of a majority.
 *
 * @module
 */

import type {
  DiffRequest,
  KeyVersion,
  LastChangeRequest,
  LastChangeResponse,
  LocateResponse,
  RevertRequest,
  RevertResponse,
  VersionsRequest,
  VersionsResponse,
} from "../proto/generated/kvstore.ts";
import { DkvError, hasCode } from "../base/errors.ts";
import type { Steps } from "../base/scheduler.ts";
import type { Group } from "../cluster/group/group.ts";
import { checkRevision } from "../store/operations/validate.ts";
import type { Compare, Operation } from "../store/command.ts";
import {
  diff,
  type Difference,
  differenceBytes,
  type DiffPage,
  isSame,
  lastChange,
  mayRevert,
  versionsOf,
} from "../store/history.ts";
import { rangeOf } from "../store/range.ts";
import { PAGE_BYTES } from "../store/range_read.ts";
import { entryBytes } from "../store/result.ts";
import type { CallOptions } from "./admission.ts";
import type { KeyValueService } from "./key_value_service.ts";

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
): Promise<LocateResponse> {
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
): Steps<LocateResponse> {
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
    : "it has a gap there, such as the gap of a restore";
  throw new DkvError(
    "REVISION_COMPACTED",
    `The history of ${database} doesn't have ${time}: ${reason}`,
  );
}

/** 0 if the entry with this revision has been removed from the timeline. */
function timeOf(group: Group, revision: number): number {
  const { before, after } = group.timeline((one) => one.revision >= revision);
  const isKnown = after?.appliedIndex === (before?.appliedIndex ?? 0) + 1;
  return isKnown ? after.wallTimeMs : 0;
}

/** See {@linkcode lastChange}. `timeMs` is 0 if it is no longer known. */
export function findLastChange(
  service: KeyValueService,
  query: LastChangeRequest,
  options: CallOptions,
): Promise<LastChangeResponse> {
  checkRevision(query.revision);
  const access = { type: "read", range: query.range } as const;
  return service.inspect(
    access,
    { ...options, bytesOf: () => 0 },
    function* (group) {
      const revision = yield* lastChange(() => group.store, query);
      return { revision, timeMs: revision && timeOf(group, revision) };
    },
  );
}

/** A page of the versions of a key, the newest first. `revision` 0 begins with the current one. */
export function versions(
  service: KeyValueService,
  query: VersionsRequest,
  options: CallOptions,
): Promise<VersionsResponse> {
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
  query: VersionsRequest,
): Steps<VersionsResponse> {
  const versions: KeyVersion[] = [];
  for (const version of versionsOf(() => group.store, query)) {
    const isFull = versions.length === PAGE_KEYS ||
      versionBytes({ versions }) >= PAGE_BYTES;
    if (isFull) return { versions, more: true };
    versions.push({ ...version, timeMs: timeOf(group, version.revision) });
    if (versions.length % VERSIONS_PER_STEP === 0) yield;
  }
  return { versions, more: false };
}

function versionBytes(
  { versions }: Pick<VersionsResponse, "versions">,
): number {
  return versions.reduce(
    (sum, { entry }) => sum + (entry ? entryBytes(entry) : 0),
    0,
  );
}

/** @throws {DkvError} REVISION_COMPACTED, REVISION_FUTURE, PERMISSION_DENIED */
export function differences(
  service: KeyValueService,
  { countOnly, ...query }: DiffRequest,
  options: CallOptions,
): Promise<DiffPage> {
  checkRevision(query.fromRevision);
  checkRevision(query.toRevision);
  const limit = countOnly
    ? 0
    : Math.min(PAGE_KEYS, service.settings.transactionOperationsMax);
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
  query: RevertRequest,
  options: CallOptions,
): Promise<RevertResponse> {
  const page = await differences(
    service,
    { ...query, countOnly: false },
    options,
  );
  if (query.fromRevision > page.toRevision) {
    const text =
      `Cannot go back from revision ${page.toRevision} to the later revision ${query.fromRevision}`;
    throw new DkvError("REVISION_INVALID", text);
  }
  const wanted = page.differences.filter((one) =>
    mayRevert(one, service.wallMs)
  );
  const skipped = page.differences.length - wanted.length;
  const result = { reverted: 0, conflicts: 0, skipped, next: page.next };
  // Each failed attempt leaves fewer keys for the next one.
  const attempt = async (some: readonly Difference[]): Promise<void> => {
    if (some.length === 0) return;
    try {
      const { succeeded } = await service.write(
        {
          type: "transact",
          compares: some.map(unchanged),
          then: some.map(undo),
          else: [],
        },
        { ...options, writeId: null },
      );
      if (succeeded) return void (result.reverted += some.length);
    } catch (error) {
      if (!hasCode(error, "REQUEST_TOO_LARGE")) throw error;
      if (some.length === 1) return void result.skipped++;
      await attempt(some.slice(0, some.length >> 1));
      return await attempt(some.slice(some.length >> 1));
    }
    const { left, conflicts } = await service.inspect(
      { type: "read", range: query.range },
      { ...options, bytesOf: () => 0 },
      (group) => withoutChanged(group, some),
    );
    result.conflicts += conflicts;
    await attempt(left);
  };
  await attempt(wanted);
  return result;
}

/** Leaves out the keys that have changed since `to`. A key that equals `from` again doesn't count as a conflict. */
function* withoutChanged(
  group: Group,
  all: readonly Difference[],
): Steps<{ left: Difference[]; conflicts: number }> {
  const left: Difference[] = [];
  let conflicts = 0;
  for (const one of all) {
    const now = group.store.get(one.key, 0);
    if (now?.modRevision === one.to?.modRevision) left.push(one);
    else if (!isSame(now, one.from)) conflicts++;
    if (now !== null && entryBytes(now) > PAGE_BYTES / PAGE_KEYS) yield;
  }
  return { left, conflicts };
}

function unchanged({ key, to }: Difference): Compare {
  return { key, relation: "equal", modRevision: to?.modRevision ?? 0 };
}

function undo({ key, from }: Difference): Operation {
  if (from === null) {
    return { type: "delete", range: rangeOf(key), returnPrevious: false };
  }
  const { value, lease } = from;
  return { type: "put", key, value, lease, returnPrevious: false };
}

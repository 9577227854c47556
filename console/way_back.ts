/**
 * The _way back_ that the console's dialogs show after a delete or a revert: a link to the page
 * History with the period of that change, where the user can revert it. Each period has an end.
 * Otherwise, the revert would also undo whatever programs write until the user follows the link.
 *
 * @module
 */

import type { ComponentChildren, VNode } from "preact";
import { History } from "../client/history.ts";
import { folderRange } from "../proto/formats/folder.ts";
import type { Progress } from "./action.ts";
import { type Bytes, keyRange, keysIn, node } from "./api.ts";
import { BATCH_TIMEOUT_MS } from "./last_change.ts";
import { href } from "./location.ts";
import { isPartial } from "./prefixes.ts";
import { tags } from "./view.ts";

/** How long a dialog that has ended its work waits for the time of the last write. */
const END_TIMEOUT_MS = 2000;

/** The keys of a change. */
export interface ChangedKeys {
  readonly database: string;
  /** One key, which then counts instead of `prefix`. */
  readonly key?: Bytes | undefined;
  readonly prefix: Bytes;
}

/**
 * A period that encloses all writes of a change. Times are in Unix milliseconds, by the clocks of
 * the nodes.
 */
export interface ChangePeriod extends ChangedKeys {
  /** The last moment before the change. */
  readonly atMs: number;
  /** That moment as a revision, which then counts instead of `atMs`; 0 if there is none. */
  readonly revision: number;
  readonly untilMs: number;
}

/**
 * Call it before the first write of a change. The function that it returns ends the period: call
 * that as soon as the work has stopped. It never rejects.
 */
export async function beginPeriod(
  { database, key, prefix }: ChangedKeys,
  signal: AbortSignal,
): Promise<() => Promise<ChangePeriod>> {
  const keys = keysIn(key === undefined ? folderRange(prefix) : keyRange(key));
  const history = new History(await node.client(database));
  const askedAtMs = Date.now();
  const now = await history.bounds({
    ...keys,
    signal,
    timeoutMs: BATCH_TIMEOUT_MS,
  });
  const start = {
    atMs: now.nowMs,
    revision: history.hasOneRevision(keys) ? now.revision : 0,
  };
  return async () => {
    // Without a network or a majority, no node answers. The browser's clock may be wrong, so it
    // only measures how long the work has taken.
    const stoppedAtMs = start.atMs + Date.now() - askedAtMs;
    const last = await history
      .lastChange({ ...keys, timeoutMs: END_TIMEOUT_MS })
      .catch(() => null);
    const untilMs = Math.max(start.atMs, last?.timeMs ?? stoppedAtMs);
    return { database, key, prefix, ...start, untilMs };
  };
}

/** The URL of the changes of a period, or only of its deletes. */
export function historyHref(
  { database, key, prefix, atMs, revision, untilMs }: ChangePeriod,
  { deletedOnly }: { deletedOnly: boolean },
): string {
  return href("history", {
    database,
    ...key === undefined ? { prefix } : { key },
    view: deletedOnly ? "deleted" : undefined,
    // An index may have any prefix.
    partial: deletedOnly && isPartial(prefix) ? "true" : undefined,
    at: String(atMs),
    revision: revision ? String(revision) : undefined,
    until: String(untilMs),
  });
}

/**
 * The link selects only deleted keys, so that a revert leaves alone what programs have written
 * during the delete.
 */
export function wayBackOfDelete(period: ChangePeriod): VNode {
  const { a, p } = tags;
  const link = { href: historyHref(period, { deletedOnly: true }) };
  const keys = period.key === undefined ? "them" : "it";
  return p(
    null,
    `You can bring ${keys} back from `,
    a(link, "the history"),
    ".",
  );
}

/** The result of an action that has done all its steps. */
export async function finishedView(
  { done, wayBack }: Progress,
): Promise<ComponentChildren> {
  return [tags.p(null, `${done}.`), await wayBack(true)];
}

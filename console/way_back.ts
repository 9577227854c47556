/**
 * The _way back_ that the console's dialogs show after a delete of many keys, or after a revert: a
 * link to the page History with the period of that change, where the user can revert it.
 *
 * @module
 */

import type { VNode } from "preact";
import type { Progress } from "./action.ts";
import type { Bytes } from "./api.ts";
import { href } from "./location.ts";
import { tags } from "./view.ts";

/**
 * A period that encloses all writes of a change. Times are in Unix milliseconds, by the clocks of
 * the nodes.
 */
export interface ChangePeriod {
  readonly database: string;
  /** One key, which then counts instead of `prefix`. */
  readonly key?: Bytes | undefined;
  readonly prefix: Bytes;
  /** The last moment before the change. */
  readonly atMs: number;
  /** That moment as a revision, which then counts instead of `atMs`. */
  readonly revision?: number;
  /** Default: no end. */
  readonly untilMs?: number | undefined;
}

/** A link to the changes of a period, or only to its deletes. */
export function historyLink(
  { database, key, prefix, atMs, revision, untilMs }: ChangePeriod,
  view?: "deleted",
): VNode {
  const url = href("history", {
    database,
    ...key === undefined ? { prefix } : { key },
    view,
    at: String(atMs),
    revision: revision ? String(revision) : undefined,
    until: untilMs?.toString(),
  });
  return tags.a({ href: url }, "the history");
}

/**
 * The link selects only deleted keys, so that a revert leaves alone what programs have written
 * meanwhile.
 */
export function wayBackOfDelete(period: ChangePeriod): VNode {
  const link = historyLink(period, "deleted");
  return tags.p(null, "You can bring them back from ", link, ".");
}

/** The result of an action that has done all its steps. */
export function finishedView({ done, wayBack }: Progress) {
  return [tags.p(null, `${done}.`), wayBack(true)];
}

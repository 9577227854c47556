/**
 * The dialog with which the console's page History (`history.ts`) reverts keys: it gives them the
 * values of an earlier moment again, with new writes. This module has its preview, its work and its
 * result.
 *
 * @module
 */

import { type ComponentChildren, h } from "preact";
import { useState } from "preact/hooks";
import { toLatin1 } from "../base/encoding/latin1.ts";
import { counted, formatCount } from "../base/encoding/text.ts";
import type { Diff, RevertResult } from "../client/history.ts";
import type { Action, ActionContext, Progress } from "./action.ts";
import type { Bytes, Range } from "./api.ts";
import { commandText, keyText, keyView, keyWord } from "./display.ts";
import { BATCH_TIMEOUT_MS } from "./last_change.ts";
import { replacePlace } from "./navigation.ts";
import { isPartial } from "./prefixes.ts";
import { timeText } from "./units.ts";
import { tags, useLoad } from "./view.ts";
import { beginPeriod, historyHref } from "./way_back.ts";

const { a, li, p, ul } = tags;

const REFUSED_KEYS_SHOWN = 10;

/**
 * The keys and moments that the URL selects. The _first state_ is at the earlier moment, to which a
 * revert goes back, and the _second state_ at the later moment. Times are in Unix milliseconds.
 */
export interface Selection {
  /** Undefined for a prefix. */
  readonly key: Bytes | undefined;
  readonly prefix: Bytes;
  readonly range: Range;
  readonly database: string;
  readonly atMs: number;
  /** The revision of the first state; 0 if `atMs` selects that state instead. */
  readonly revision: number;
  /** The time of the second state; 0 for now. */
  readonly untilMs: number;
  /** True to compare and revert only the keys whose newest change is a delete. */
  readonly deletedOnly: boolean;
  /** True if the prefix needn't end in a separator. */
  readonly partial: boolean;
}

/** A selection whose two moments have been resolved to revisions. */
export interface Span extends Selection {
  readonly diff: Diff;
  /** Reverts `diff`. Throws if the database was replaced while the dialog was open. */
  readonly revert: Diff["revert"];
  /** The time of the second state. Unlike in a selection, it is never 0, and never moves. */
  readonly untilMs: number;
}

export function fromText({ revision, atMs }: Span): string {
  return revision ? `revision ${revision}` : timeText(atMs);
}

/**
 * Says why a revert would change no key, as after an earlier revert; empty if it may change one.
 * The page's period is fixed, so its list of changes stays the same after a revert.
 */
export async function whyNoRevert(
  span: Span,
  signal: AbortSignal,
): Promise<string> {
  const found = new AbortController();
  try {
    const result = await span.revert({
      dryRun: true,
      signal: AbortSignal.any([signal, found.signal]),
      onProgress: (reverted) => reverted > 0 && found.abort(),
    });
    if (result.reverted > 0) return "";
    return `Nothing is left to revert. ${
      remarksOf(result) || "These keys have their earlier state again."
    }`;
  } catch {
    // The dry run has ended at its first key, or has failed, which the dialog will explain.
    return "";
  }
}

export function revertAction(span: Span): Action {
  const { key, prefix, database, atMs, revision, untilMs } = span;
  const operands = key === undefined ? [] : [keyWord(key)];
  const options = {
    deleted: span.deletedOnly,
    prefix: key === undefined && keyWord(prefix),
    partial: key === undefined && isPartial(prefix),
    revision: revision > 0 && String(revision),
    at: revision === 0 && new Date(atMs).toJSON(),
    until: new Date(untilMs).toJSON(),
    database,
  };
  return {
    title: span.deletedOnly
      ? "Revert the deletes"
      : `Revert to ${fromText(span)}`,
    verb: "Revert",
    needs: { database, some: span.range },
    about: h(RevertPreview, { span }),
    isDestructive: true,
    ...span.range.start === "" && { confirmation: "all" },
    command: () => commandText("revert", operands, options),
    run: (_, context) => revert(span, context),
  };
}

/**
 * Runs the revert, and returns the dialog's final content, with its way back (`way_back.ts`).
 */
async function revert(
  span: Span,
  { report, signal }: ActionContext,
): Promise<ComponentChildren> {
  // A page without an end moves its end to now whenever it loads. A second revert would then also
  // undo what programs have written since the first.
  const samePeriod = historyHref(span, span);
  replacePlace(samePeriod);
  report({ done: "0 keys reverted", wayBack: () => null });
  const endPeriod = await beginPeriod(span, signal);
  const wayBack = async () => {
    const href = historyHref(await endPeriod(), { deletedOnly: false });
    const link = a({ href }, "the history");
    return p(null, "You can take this revert back from ", link, ".");
  };
  const again = a({ href: samePeriod }, "the same period");
  const progressAt = (reverted: number): Progress => ({
    done: `${counted(reverted, "key")} reverted`,
    // `isExact` is false if one more step has an unknown outcome, and so may have changed keys.
    wayBack: async (isExact) =>
      (reverted > 0 || !isExact) && [
        p(
          null,
          "To finish, revert ",
          again,
          " again. Keys that have changed since its end stay as they are.",
        ),
        await wayBack(),
      ],
  });
  report(progressAt(0));
  const result = await span.revert({
    signal,
    timeoutMs: BATCH_TIMEOUT_MS,
    onProgress: (reverted) => report(progressAt(reverted)),
  });
  const items = result.refused.slice(0, REFUSED_KEYS_SHOWN)
    .map(({ keyBytes, error }) =>
      li(null, keyView(toLatin1(keyBytes)), `: ${error.message}`)
    );
  return [
    p(null, outcomeText(result, "reverted")),
    items.length > 0 && ul(null, items),
    result.reverted > 0 && await wayBack(),
  ];
}

function RevertPreview({ span }: { span: Span }): ComponentChildren {
  const [counting, onProgress] = useState(0);
  const { data, error } = useLoad(
    (signal) => span.revert({ signal, dryRun: true, onProgress }),
    [],
  );
  const text = error?.message ??
    (data
      ? outcomeText(data, "will be reverted")
      : `counting… ${counted(counting, "key")} so far`);
  const { key, prefix, database } = span;
  const folder = prefix
    ? `the keys that start with ${keyText(prefix)}`
    : "all keys";
  const keys = key === undefined ? folder : keyText(key);
  const doubt = data && data.reverted > data.deleted
    ? " An index may refuse some records, which this count can't foresee. The result names them."
    : "";
  return `For ${keys} in ${database}: ${text}${doubt}`;
}

/** The numbers of a revert in words. `verb` completes the first sentence. */
function outcomeText(result: RevertResult, verb: string): string {
  const { reverted, deleted } = result;
  const deletes = deleted > 0
    ? `; ${formatCount(deleted)} of them deleted`
    : "";
  return `${counted(reverted, "key")} ${verb}${deletes}. ${remarksOf(result)}`
    .trimEnd();
}

/** What a revert leaves alone; empty if nothing. */
function remarksOf(
  { conflicts, recreated, skipped, refused, leftOut }: RevertResult,
): string {
  const changedLater = conflicts - (recreated?.count ?? 0);
  return [
    changedLater > 0 &&
    `${changedLater} left alone because of changes after the selected period.`,
    recreated &&
    `${recreated.count} created again within the period. The list of deleted keys shows the old values.`,
    skipped > 0 &&
    `${skipped} left alone because the key has a lease, its old value has expired, or it is too large.`,
    ...leftOut.map(({ description }) =>
      `A revert changes only keys, so it leaves out ${description}.`
    ),
    refused.length > 0 &&
    `${refused.length} refused by an index, or because a tenant was erased.`,
  ].filter(Boolean).join(" ");
}

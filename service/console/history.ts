/**
 * The History page. It shows a key or prefix at an earlier moment, compares two moments, and
 * reverts the differences.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useState } from "preact/hooks";
import { counted, formatCount } from "../../base/text.ts";
import { deadlineOf, isDeadline } from "../../proto/formats/deadline.ts";
import { folderRange } from "../../proto/formats/folder.ts";
import {
  beginningAt,
  type RevertCalls,
  Reverter,
  type RevertProgress,
} from "../../proto/formats/revert.ts";
import {
  type Difference,
  type DiffResponse,
  HISTORY_METHODS,
  KEY_VALUE_METHODS,
  type Range,
} from "../../proto/generated/console_data.ts";
import { type Action, actionButton } from "./action.ts";
import {
  type Bytes,
  call,
  callAcross,
  callShards,
  hasOneRevision,
  inTurn,
  keyRange,
  shardsOf,
  stream,
  type Successor,
  successorsWith,
} from "./api.ts";
import {
  commandText,
  databaseOf,
  keyField,
  keyText,
  keyView,
  keyWord,
  preview,
} from "./display.ts";
import { type Ends, Timeline } from "./timeline.ts";
import { timeText } from "./units.ts";
import { href, hrefWith } from "./location.ts";
import { ValueDiff, ValueView } from "./value.ts";
import {
  badge,
  card,
  cardOf,
  columns,
  empty,
  grid,
  type Loaded,
  note,
  type PageProps,
  quietButton,
  tags,
  useAttempt,
  useCall,
  useLoad,
  when,
} from "./view.ts";

const { a, button, code, details, div, li, section, span, summary, ul } = tags;
const { Diff, LastChange, Locate, Revert, Versions } = HISTORY_METHODS;
const { List } = KEY_VALUE_METHODS;

const PAGE_KEYS = 100;
const REFUSED_KEYS_SHOWN = 10;

/** The keys and moments that the URL selects. Times are in Unix milliseconds. */
interface Selection {
  /** Undefined for a prefix. */
  readonly key: Bytes | undefined;
  readonly prefix: Bytes;
  readonly range: Range;
  readonly shards: readonly string[];
  /** True if a moment can be named by a revision, which needs keys that no split can separate. */
  readonly isInOneShard: boolean;
  readonly atMs: number;
  /** The revision of the first state; 0 if `atMs` selects that state instead. */
  readonly revision: number;
  /** The time of the second state; 0 for now. */
  readonly untilMs: number;
}

/** A selection whose two moments have been resolved to revisions. */
interface Span extends Selection {
  /** For each shard, its revisions at both moments. */
  readonly revisions: readonly {
    database: string;
    fromRevision: number;
    toRevision: number;
  }[];
  /** The time of the second state. Unlike in a selection, it is never 0. */
  readonly untilMs: number;
}

export function History(
  { parameters, database }: PageProps,
): ComponentChildren {
  const { key, prefix = "", view } = parameters;
  const range = key === undefined ? folderRange(prefix) : keyRange(key);
  const shards = shardsOf(database, range);
  const bounds = useLoad(async (signal): Promise<Ends> => {
    const all = await callShards(Locate, { timeMs: 0 }, { shards, signal });
    return [Math.max(...all.map((shard) => shard.oldestMs)), all[0]!.nowMs];
  }, [range]);
  const [, nowMs = 0] = bounds.data ?? [];
  const hasMoment = !!(parameters["at"] ?? parameters["revision"]);
  const isInOneShard = hasOneRevision(database, range);
  const selection: Selection = {
    ...{ key, prefix, range, shards, isInOneShard },
    atMs: Number(parameters["at"]) || nowMs,
    revision: isInOneShard && Number(parameters["revision"]) || 0,
    untilMs: Number(parameters["until"]) || 0,
  };
  const loaded = useLoad(async (signal) => {
    if (bounds.data === undefined) return;
    const span = await spanOf(selection, signal);
    // If the URL names no moment, the page shows the last change.
    return !hasMoment && await stepBack(span, { signal }) ? undefined : span;
  }, [selection, nowMs, hasMoment]);
  const View = view === "state" ? State : Changes;
  const main = bounds.data && when(loaded, (span) => span && h(View, { span }));
  const versions = key !== undefined &&
    h(KeyVersions, { key, selected: key, shard: shards[0]! });
  return [
    controls(selection, { bounds, span: loaded.data }),
    versions ? columns(versions, main) : main,
  ];
}

async function spanOf(
  selection: Selection,
  signal: AbortSignal,
): Promise<Span> {
  const { shards, atMs, revision, untilMs } = selection;
  const locate = (timeMs: number) =>
    callShards(Locate, { timeMs }, { shards, signal });
  const from = await locate(revision ? 0 : atMs);
  const to = await locate(untilMs);
  const revisions = shards.map((database, at) => ({
    database,
    fromRevision: revision || from[at]!.revision,
    toRevision: to[at]!.revision,
  }));
  return { ...selection, revisions, untilMs: untilMs || to[0]!.nowMs };
}

function fromText({ revision, atMs }: Span): string {
  return revision ? `revision ${revision}` : timeText(atMs);
}

/**
 * Moves the first moment to just before the previous change of the keys. False if there is none.
 */
async function stepBack(
  { range, isInOneShard, revisions }: Span,
  options: { signal?: AbortSignal } = {},
): Promise<boolean> {
  const changes = (await Promise.all(
    revisions.map(({ database, fromRevision: revision }) =>
      callAcross(LastChange, { range, revision }, {
        ...options,
        shards: [database],
        range,
      })
    ),
  )).flat();
  const { revision, timeMs } = changes.sort((a, b) => b.timeMs - a.timeMs)[0]!;
  if ((isInOneShard ? revision : timeMs) === 0) return false;
  location.replace(hrefWith({
    at: timeMs ? String(timeMs - 1) : undefined,
    revision: isInOneShard ? String(revision - 1) : undefined,
  }));
  return true;
}

function EarlierButton({ span }: { span: Span | undefined }): VNode {
  const { handler, alert } = useAttempt();
  const onClick = handler(async () => {
    if (span === undefined || await stepBack(span)) return;
    throw new Error("The history has no earlier change.");
  });
  return div(
    { class: "tools" },
    button({ onClick }, "One change earlier"),
    alert,
  );
}

function controls(
  { key, atMs, untilMs, ...rest }: Selection,
  { bounds, span }: { bounds: Loaded<Ends>; span: Span | undefined },
): VNode {
  const hint = key === undefined ? "all keys" : "";
  const fields = [
    keyField("Prefix", "prefix", { hint }),
    keyField("Or one key", "key"),
  ];
  return section(
    { class: "card", "aria-label": "Selection" },
    div({ class: "bar fields" }, fields),
    when(bounds, (whole) => [
      whole[0] > 0 &&
      h(Timeline, { ...rest, whole, picked: [atMs, untilMs || whole[1]] }),
      h(EarlierButton, { span }),
    ]),
  );
}

function viewSwitch(current: "state" | undefined): VNode {
  const link = (text: string, view: typeof current) =>
    a({ href: hrefWith({ view }), "aria-current": view === current }, text);
  const links = [link("Changes", undefined), link("As it was", "state")];
  return div({ class: "switch" }, links);
}

interface Paging {
  readonly span: Span;
  readonly signal: AbortSignal;
}

/** Yields all pages of the differences in all shards. */
async function* diffPages(
  { span, signal, countOnly = false }: Paging & { countOnly?: boolean },
): AsyncGenerator<DiffResponse> {
  for (const { database, ...revisions } of span.revisions) {
    let { start } = span.range;
    do {
      const range = { ...span.range, start };
      const request = { ...revisions, range, countOnly };
      const page = await call(Diff, request, { database, signal });
      yield page;
      start = page.next;
    } while (start !== "");
  }
}

function Changes({ span }: { span: Span }): VNode {
  const [limit, setLimit] = useState(PAGE_KEYS);
  const inputs = [span.range, span.revisions];
  const list = useLoad(async (signal) => {
    const all: Difference[] = [];
    for await (const page of diffPages({ span, signal })) {
      if (all.push(...page.differences) >= limit) break;
    }
    return all;
  }, [...inputs, limit]);
  const { data: counts, error } = useLoad(
    (signal) => countChanges(span, signal),
    inputs,
  );
  const total = counts ? counts.created + counts.changed + counts.deleted : 0;
  if (span.revisions.some((shard) => shard.fromRevision > shard.toRevision)) {
    return card("Changes", null, empty("From must not be later than Until."));
  }
  const tools = [
    viewSwitch(undefined),
    total > 0 && actionButton("Revert", revertAction(span), "primary"),
  ];
  const title = `Changes since ${fromText(span)}`;
  const loaded = { ...list, error: list.error ?? error };
  return cardOf({ title, tools }, loaded, (all) => {
    if (all.length === 0) {
      return empty("Nothing differs between these moments.");
    }
    const sums = Object.entries(counts ?? {})
      .map(([name, count]) => `${formatCount(count)} ${name}`);
    return [
      span.key === undefined && note(sums.join(", ")),
      all.map((difference, at) => {
        const { key } = (difference.from ?? difference.to)!;
        return h(DifferenceRow, { ...difference, key, isOpen: at === 0 });
      }),
      total > all.length &&
      quietButton("Show more", () => setLimit(all.length + PAGE_KEYS)),
    ];
  });
}

async function countChanges(span: Span, signal: AbortSignal) {
  const sums = { created: 0, changed: 0, deleted: 0 };
  for await (const page of diffPages({ span, signal, countOnly: true })) {
    sums.created += page.created;
    sums.changed += page.changed;
    sums.deleted += page.deleted;
  }
  return sums;
}

function DifferenceRow(
  { from, to, mayRevert, isOpen }: Difference & { isOpen: boolean },
): VNode {
  const [open, setOpen] = useState(isOpen);
  const entry = (to ?? from)!;
  const kind = from && to
    ? badge("changed", "warn")
    : badge(to ? "created" : "deleted", to ? "good" : "bad");
  const text = mayRevert
    ? preview(entry)
    : "can't be reverted: it has a lease or an ended TTL, or is too large";
  return details(
    { open, onToggle: (event) => setOpen(event.currentTarget.open) },
    summary(
      null,
      kind,
      keyView(entry.key),
      span({ class: "note preview" }, text),
    ),
    open && from && to && from.lease !== to.lease &&
      note(`Expiry: ${endText(from.lease)} → ${endText(to.lease)}`),
    open && h(ValueDiff, { from, to }),
  );
}

/** When a key with this lease or deadline is deleted. */
function endText(lease: bigint): string {
  if (isDeadline(lease)) return timeText(deadlineOf(lease));
  return lease === 0n ? "never" : `with lease ${lease}`;
}

function revertAction(span: Span): Action {
  const { key, prefix, shards, atMs, revision, untilMs } = span;
  const operands = key === undefined ? [] : [keyWord(key)];
  const options = {
    prefix: key === undefined && keyWord(prefix),
    revision: revision > 0 && String(revision),
    at: revision === 0 && new Date(atMs).toJSON(),
    until: new Date(untilMs).toJSON(),
    database: shards[0]!,
  };
  return {
    title: `Revert to ${fromText(span)}`,
    verb: "Revert",
    about: h(RevertPreview, { span }),
    isDestructive: true,
    ...span.range.start === "" && { confirmation: "all" },
    command: () => commandText("revert", operands, options),
    run: (_, { signal, report }) =>
      revert({ span, signal }, report).then(outcomeView),
  };
}

function RevertPreview({ span }: { span: Span }): ComponentChildren {
  const [progress, report] = useState("");
  const { data, error } = useLoad(
    (signal) =>
      revert({ span, signal, dryRun: true }, report)
        .then((outcome) => outcomeText(outcome, "will be reverted")),
    [],
  );
  const text = error?.message ?? data ?? `counting… ${progress}`;
  const { key, prefix, shards } = span;
  const folder = prefix
    ? `the keys that start with ${keyText(prefix)}`
    : "all keys";
  const keys = key === undefined ? folder : keyText(key);
  const untouched = key === undefined ? " Queues stay as they are." : "";
  return `For ${keys} in ${databaseOf(shards[0]!)}: ${text}${
    data ? untouched : ""
  }`;
}

/** Reverts the changes in all shards, or with `dryRun` only counts them. */
async function revert(
  { span, signal, ...fields }: Paging & { dryRun?: true },
  report: (progress: string) => void,
): Promise<Reverter> {
  const reverter = new Reverter((reverted) =>
    report(`${counted(reverted, "key")} so far`)
  );
  const { range } = span;
  const revertIn = async (shard: Shard, progress: RevertProgress) => {
    try {
      await reverter.revertShard(
        progress,
        revertCalls(shard, { span, signal, ...fields }),
      );
    } catch (error) {
      const successors = await successorsWith(error, {
        shard: shard.database,
        range,
      });
      // Both successors have the history of the shard up to its split, so the revisions still hold.
      for (const successor of successors) {
        await revertIn({ ...shard, ...successor }, structuredClone(progress));
      }
    }
  };
  for (const shard of span.revisions) {
    await revertIn({ ...shard, owns: () => true }, beginningAt(range.start));
  }
  return reverter;
}

/** A shard, with its revisions at both moments of a span. */
type Shard = Successor & Span["revisions"][number];

function revertCalls(
  { database, owns, ...revisions }: Shard,
  { span, signal, ...fields }: Paging & { dryRun?: true },
): RevertCalls {
  const options = { database, signal };
  const from = (start: Bytes) => ({
    ...revisions,
    range: { ...span.range, start },
  });
  return {
    owns,
    revertPage: (start) => call(Revert, { ...from(start), ...fields }, options),
    revertKeys: (keys) =>
      inTurn(() =>
        call(Revert, { ...from(span.range.start), ...fields, keys }, options)
      ),
    async diffPage(start) {
      const { differences, next } = await call(Diff, from(start), options);
      const keys = differences.map(({ from, to }) => (from ?? to)!.key);
      return { keys, next };
    },
  };
}

/** The numbers of a revert in words. `verb` completes the first sentence. */
function outcomeText(
  { reverted, conflicts, skipped, refused }: Reverter,
  verb: string,
): string {
  return [
    `${counted(reverted, "key")} ${verb}.`,
    conflicts > 0 && `${conflicts} left alone because of later changes.`,
    skipped > 0 &&
    `${skipped} left alone because of a lease, a TTL or their size.`,
    refused.size > 0 && `${refused.size} left alone because of an index:`,
  ].filter(Boolean).join(" ");
}

/** What a revert has done, with the first keys that an index has refused. */
function outcomeView(reverter: Reverter): ComponentChildren {
  const items = [...reverter.refused].slice(0, REFUSED_KEYS_SHOWN)
    .map(([key, { message }]) => li(null, keyView(key), `: ${message}`));
  return [
    outcomeText(reverter, "reverted"),
    items.length > 0 && ul(null, items),
  ];
}

function State({ span }: { span: Span }): VNode {
  const [limit, setLimit] = useState(PAGE_KEYS);
  const loaded = useLoad(async (signal) => {
    const { range, revisions } = span;
    const query = { range, limit: limit + 1, keysOnly: span.key === undefined };
    const lists = revisions.map(({ database, fromRevision: revision }) => {
      const pages = stream(List, { ...query, revision }, { database, signal });
      return Array.fromAsync(pages, (page) => page.entries);
    });
    const entries = (await Promise.all(lists)).flat(2);
    return entries.sort((a, b) => a.key < b.key ? -1 : 1);
  }, [span.range, span.revisions, limit]);
  const title = `As it was at ${fromText(span)}`;
  return cardOf({ title, tools: viewSwitch("state") }, loaded, (all) => {
    if (span.key !== undefined) {
      const [entry] = all;
      return entry ? h(ValueView, { entry }) : empty("The key didn't exist.");
    }
    const rows = all.slice(0, limit).map(({ key, version, modRevision }) => {
      const link = keyView(key, hrefWith({ key, prefix: undefined }));
      return [link, formatCount(version), modRevision];
    });
    const none = "There were no such keys.";
    return [
      grid(["Key", "#Version", "#Revision"], rows, { none }),
      all.length > limit &&
      quietButton("Show more", () => setLimit(limit + PAGE_KEYS)),
    ];
  });
}

function KeyVersions(
  { selected: key, shard: database }: { selected: Bytes; shard: string },
): VNode {
  const [revision, showFrom] = useState(0);
  const loaded = useCall(Versions, { key, revision }, { database });
  const tools = a(
    { class: "button", href: href("keys", { key }) },
    "Current value",
  );
  return cardOf({ title: "Versions", tools }, loaded, ({ versions, more }) => {
    const rows = versions.map(({ revision, timeMs, entry }) => {
      const at = timeMs ? String(timeMs) : undefined;
      return [
        a({ href: hrefWith({ revision: String(revision), at }) }, revision),
        timeMs ? timeText(timeMs) : "earlier",
        entry ? code(null, preview(entry)) : badge("deleted", "bad"),
      ];
    });
    const none = "The history has no such key.";
    return [
      grid(["Revision", "Time", "Value"], rows, { none }),
      revision > 0 && quietButton("Newest", () => showFrom(0)),
      more &&
      quietButton("Older", () => showFrom(versions.at(-1)!.revision - 1)),
    ];
  });
}

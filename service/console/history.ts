/**
 * The History page. It shows a key or prefix at an earlier moment, compares two moments, and reverts the
 * differences.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useState } from "preact/hooks";
import type { ClientMethod } from "../../base/protobuf.ts";
import { counted, formatCount } from "../../base/text.ts";
import { folderRange } from "../../proto/formats/folder.ts";
import {
  type Difference,
  type DiffRequest,
  HISTORY_METHODS,
  KEY_VALUE_METHODS,
  type Range,
  type RevertRequest,
} from "../../proto/generated/console.ts";
import { type Action, actionButton } from "./action.ts";
import {
  type Bytes,
  call,
  callShards,
  keyRange,
  shardsOf,
  stream,
} from "./api.ts";
import {
  commandText,
  databaseOption,
  keyOf,
  keyText,
  keyWord,
  preview,
  withOptions,
} from "./display.ts";
import { type Ends, Timeline } from "./timeline.ts";
import { timeText } from "./units.ts";
import { href, hrefWith } from "./location.ts";
import { ValueDiff, ValueView } from "./value.ts";
import {
  badge,
  card,
  empty,
  entryField,
  grid,
  type Loaded,
  note,
  type PageProps,
  quietButton,
  tags,
  useLoad,
  when,
} from "./view.ts";

const { a, button, code, details, div, p, section, span, summary } = tags;

const PAGE_KEYS = 100;

/** The keys and moments that the URL selects. Times are in Unix milliseconds. */
interface Selection {
  /** Undefined for a prefix. */
  readonly key: Bytes | undefined;
  readonly prefix: Bytes;
  readonly range: Range;
  readonly shards: readonly string[];
  readonly atMs: number;
  /** Replaces `atMs` unless it is 0. */
  readonly revision: number;
  /** 0 for now. */
  readonly untilMs: number;
}

/** Two states of some keys. */
interface Span extends Selection {
  /** For each shard, its revisions at both moments. */
  readonly revisions: readonly {
    database: string;
    fromRevision: number;
    toRevision: number;
  }[];
  /** The time of the second state, also if that is now. */
  readonly untilMs: number;
}

function locate(
  shards: readonly string[],
  timeMs: number,
  signal: AbortSignal,
) {
  return callShards(HISTORY_METHODS.Locate, { timeMs }, { shards, signal });
}

export function History(
  { parameters, database }: PageProps,
): ComponentChildren {
  const { key, prefix = "", view } = parameters;
  const range = key === undefined ? folderRange(prefix) : keyRange(key);
  const shards = shardsOf(database, range);
  const bounds = useLoad(async (signal): Promise<Ends> => {
    const all = await locate(shards, 0, signal);
    return [Math.max(...all.map((one) => one.oldestMs)), all[0]!.nowMs];
  }, [range]);
  const [, nowMs = 0] = bounds.data ?? [];
  const hasMoment = !!(parameters["at"] ?? parameters["revision"]);
  const selection: Selection = {
    ...{ key, prefix, range, shards },
    atMs: Number(parameters["at"]) || nowMs,
    revision: shards.length === 1 && Number(parameters["revision"]) || 0,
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
  return [
    controls(selection, { bounds, span: loaded.data }),
    key === undefined ? main : div(
      { class: "columns" },
      h(Versions, { selected: key, shard: shards[0]! }),
      main,
    ),
  ];
}

async function spanOf(
  selection: Selection,
  signal: AbortSignal,
): Promise<Span> {
  const { shards, atMs, revision, untilMs } = selection;
  const [from, to] = await Promise.all([
    locate(shards, revision ? 0 : atMs, signal),
    locate(shards, untilMs, signal),
  ]);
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

/** Moves the first moment to just before the previous change of the keys. False if there is none. */
async function stepBack(
  { range, shards, revisions }: Span,
  options: { signal?: AbortSignal } = {},
): Promise<boolean> {
  const changes = await Promise.all(
    revisions.map(({ database, fromRevision: revision }) =>
      call(HISTORY_METHODS.LastChange, { range, revision }, {
        ...options,
        database,
      })
    ),
  );
  const { revision, timeMs } = changes.sort((a, b) => b.timeMs - a.timeMs)[0]!;
  if ((shards.length === 1 ? revision : timeMs) === 0) return false;
  location.replace(hrefWith({
    at: timeMs ? String(timeMs - 1) : undefined,
    revision: shards.length === 1 ? String(revision - 1) : undefined,
  }));
  return true;
}

function EarlierButton({ span }: { span: Span | undefined }): VNode {
  const [problem, setProblem] = useState("");
  const onClick = () =>
    span &&
    stepBack(span).then(
      (isFound) =>
        setProblem(isFound ? "" : "The history has no earlier change."),
      (error) => setProblem(error.message),
    );
  return div(
    { class: "tools" },
    button({ onClick }, "One change earlier"),
    p({ class: "note", role: "status" }, problem),
  );
}

function controls(
  { key, prefix, atMs, untilMs, ...rest }: Selection,
  { bounds, span }: { bounds: Loaded<Ends>; span: Span | undefined },
): VNode {
  const none = { key: undefined, prefix: undefined, revision: undefined };
  const go = (name: string) => (text: string) =>
    location.assign(hrefWith({ ...none, at: undefined, [name]: keyOf(text) }));
  return section(
    { class: "card", "aria-label": "Selection" },
    div(
      { class: "bar fields" },
      entryField("Prefix", {
        value: keyText(prefix),
        hint: key === undefined ? "all keys" : "",
        onEnter: go("prefix"),
      }),
      entryField("Or one key", {
        value: keyText(key ?? ""),
        hint: "",
        onEnter: go("key"),
      }),
    ),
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
  return div(
    { class: "switch" },
    link("Changes", undefined),
    link("As it was", "state"),
  );
}

/** The fields of a request besides its keys and revisions, and the signal of the call. */
type Paging = Pick<DiffRequest & RevertRequest, "countOnly" | "dryRun"> & {
  readonly span: Span;
  readonly signal: AbortSignal;
};

/** Calls a method for all pages of all shards. */
async function* pagesOf<Page extends { next: Bytes }>(
  method: ClientMethod<DiffRequest & RevertRequest, Page>,
  { span, signal, ...fields }: Paging,
): AsyncGenerator<Page> {
  for (const { database, ...revisions } of span.revisions) {
    let { start } = span.range;
    do {
      const range = { ...span.range, start };
      const request = { ...fields, ...revisions, range };
      const page = await call(method, request, { database, signal });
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
    for await (const page of pagesOf(HISTORY_METHODS.Diff, { span, signal })) {
      if (all.push(...page.differences) >= limit) break;
    }
    return all;
  }, [...inputs, limit]);
  const { data: counts, error } = useLoad(
    (signal) => countChanges(span, signal),
    inputs,
  );
  const total = counts ? counts.created + counts.changed + counts.deleted : 0;
  if (span.revisions.some((one) => one.fromRevision > one.toRevision)) {
    return card("Changes", null, empty("From must not be later than Until."));
  }
  const tools = [
    viewSwitch(undefined),
    total > 0 && actionButton("Revert", revertAction(span), "primary"),
  ];
  return card(
    `Changes since ${fromText(span)}`,
    tools,
    when({ ...list, error: list.error ?? error }, (all) => {
      if (all.length === 0) {
        return empty("Nothing differs between these moments.");
      }
      return [
        counts && span.key === undefined &&
        note(
          Object.entries(counts).map(([name, count]) =>
            `${formatCount(count)} ${name}`
          ).join(", "),
        ),
        all.map((one, at) =>
          h(DifferenceRow, {
            ...one,
            key: (one.from ?? one.to)!.key,
            isOpen: at === 0,
          })
        ),
        total > all.length &&
        quietButton("Show more", () => setLimit(all.length + PAGE_KEYS)),
      ];
    }),
  );
}

async function countChanges(span: Span, signal: AbortSignal) {
  const sums = { created: 0, changed: 0, deleted: 0 };
  const paging = { span, signal, countOnly: true };
  for await (const page of pagesOf(HISTORY_METHODS.Diff, paging)) {
    for (const name of ["created", "changed", "deleted"] as const) {
      sums[name] += page[name];
    }
  }
  return sums;
}

function DifferenceRow(
  { from, to, mayRevert, isOpen }: Difference & { isOpen: boolean },
): VNode {
  const [open, setOpen] = useState(isOpen);
  const entry = (to ?? from)!;
  return details(
    { open, onToggle: (event) => setOpen(event.currentTarget.open) },
    summary(
      null,
      from === null
        ? badge("created", "good")
        : to === null
        ? badge("deleted", "bad")
        : badge("changed", "warn"),
      code(null, keyText(entry.key)),
      span(
        { class: "note preview" },
        mayRevert
          ? preview(entry)
          : "can't be reverted: it has a lease or an ended TTL, or is too large",
      ),
    ),
    open && h(ValueDiff, { from, to }),
  );
}

function revertAction(span: Span): Action {
  const { key, prefix, shards, atMs, revision, untilMs } = span;
  const words = withOptions(key === undefined ? [] : [keyWord(key)], [
    ...key === undefined ? [`--prefix=${keyWord(prefix)}`] : [],
    ...revision
      ? ["--revision", String(revision)]
      : ["--at", new Date(atMs).toJSON()],
    ...["--until", new Date(untilMs).toJSON()],
    ...databaseOption(shards[0]!),
  ]);
  return {
    title: `Revert to ${fromText(span)}`,
    verb: "Revert",
    about: h(RevertPreview, { span }),
    isDestructive: true,
    ...span.range.start === "" && { confirmation: "all" },
    command: () => commandText("revert", words),
    run: (_, { signal, report }) => revert({ span, signal }, report),
  };
}

function RevertPreview({ span }: { span: Span }): ComponentChildren {
  const [progress, report] = useState("");
  const { data, error } = useLoad(
    (signal) => revert({ span, signal, dryRun: true }, report),
    [],
  );
  const text = error?.message ?? data ?? `counting… ${progress}`;
  const { key, prefix, shards } = span;
  const folder = prefix
    ? `the keys that start with ${keyText(prefix)}`
    : "all keys";
  const keys = key === undefined ? folder : keyText(key);
  return `For ${keys} in ${shards[0]!.split("#")[0]}: ${text}`;
}

/** Reverts all pages, or only tries that. Returns the outcome in words. */
async function revert(
  paging: Paging,
  report: (progress: string) => void,
): Promise<string> {
  let [reverted, conflicts, skipped] = [0, 0, 0];
  for await (const page of pagesOf(HISTORY_METHODS.Revert, paging)) {
    reverted += page.reverted;
    conflicts += page.conflicts;
    skipped += page.skipped;
    report(`${counted(reverted, "key")} so far`);
  }
  return [
    `${counted(reverted, "key")} ${paging.dryRun ? "will be " : ""}reverted.`,
    conflicts > 0 && `${conflicts} left alone because of later changes.`,
    skipped > 0 &&
    `${skipped} left alone because of a lease, a TTL or their size.`,
  ].filter(Boolean).join(" ");
}

function State({ span }: { span: Span }): VNode {
  const [limit, setLimit] = useState(PAGE_KEYS);
  const loaded = useLoad(async (signal) => {
    const { range, revisions } = span;
    const query = { range, limit: limit + 1, keysOnly: span.key === undefined };
    const lists = await Promise.all(
      revisions.map(({ database, fromRevision: revision }) =>
        Array.fromAsync(
          stream(KEY_VALUE_METHODS.List, { ...query, revision }, {
            database,
            signal,
          }),
          (page) => page.entries,
        )
      ),
    );
    return lists.flat(2).sort((a, b) => a.key < b.key ? -1 : 1);
  }, [span.range, span.revisions, limit]);
  return card(
    `As it was at ${fromText(span)}`,
    viewSwitch("state"),
    when(loaded, (all) => {
      if (all.length === 0) {
        return empty(
          span.key === undefined
            ? "There were no such keys."
            : "The key didn't exist.",
        );
      }
      if (span.key !== undefined) return h(ValueView, { entry: all[0]! });
      const rows = all.slice(0, limit).map(({ key, version, modRevision }) => [
        a(
          { href: hrefWith({ key, prefix: undefined }) },
          code(null, keyText(key)),
        ),
        formatCount(version),
        modRevision,
      ]);
      return [
        grid(["Key", "#Version", "#Revision"], rows),
        all.length > limit &&
        quietButton("Show more", () => setLimit(limit + PAGE_KEYS)),
      ];
    }),
  );
}

function Versions(
  { selected: key, shard: database }: { selected: Bytes; shard: string },
): VNode {
  const [first, setFirst] = useState({ key, revision: 0 });
  const revision = first.key === key ? first.revision : 0;
  const loaded = useLoad(
    (signal) =>
      call(HISTORY_METHODS.Versions, { key, revision }, { database, signal }),
    [key, revision],
  );
  const tools = a(
    { class: "button", href: href("keys", { key }) },
    "Current value",
  );
  return card(
    "Versions",
    tools,
    when(loaded, ({ versions, more }) => {
      if (versions.length === 0) return empty("The history has no such key.");
      const rows = versions.map(({ revision, timeMs, entry }) => [
        a({
          href: hrefWith({
            revision: String(revision),
            at: timeMs ? String(timeMs) : undefined,
          }),
        }, revision),
        timeMs ? timeText(timeMs) : "earlier",
        entry
          ? code({ class: "preview" }, preview(entry))
          : badge("deleted", "bad"),
      ]);
      const page = (text: string, revision: number) =>
        quietButton(text, () => setFirst({ key, revision }));
      return [
        grid(["Revision", "Time", "Value"], rows),
        revision > 0 && page("Newest", 0),
        more && page("Older", versions.at(-1)!.revision - 1),
      ];
    }),
  );
}

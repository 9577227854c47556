/**
 * The building blocks of all pages of the web console, which uses Preact: elements, loading data,
 * and the states of a view. Text only ever becomes a text node, never markup, so that stored data
 * can't inject HTML.
 *
 * @module
 */

/// <reference lib="dom" />

import {
  type ComponentChild,
  type ComponentChildren,
  createContext,
  h,
  type JSX,
  type VNode,
} from "preact";
import { useEffect, useState } from "preact/hooks";
import { attemptText, DkvError, hasClass, hasCode } from "../base/errors.ts";
import type { DatabaseInfo } from "../client/databases/databases.ts";
import { currentPlace, href, type Parameters } from "./location.ts";
import type { Roles } from "./rights.ts";

type Tag<Name extends keyof JSX.IntrinsicElements> = (
  attributes: JSX.IntrinsicElements[Name] | null,
  ...children: ComponentChildren[]
) => VNode;

/**
 * A function for each element, such as `tags.a({ href }, "text")`. Unlike JSX, they need no
 * compiler.
 */
export const tags = new Proxy(
  {},
  { get: (_, name: string) => h.bind(null, name) },
) as { readonly [Name in keyof JSX.IntrinsicElements]: Tag<Name> };

const { button, div, h2, label, p, section, span, strong } = tags;

/** The properties of every page. */
export interface PageProps {
  readonly parameters: Parameters;
  /** The selected database. */
  readonly database: DatabaseInfo;
  /**
   * The last list of databases that the node has sent. While the list may be outdated, the `leader`
   * of each shard is empty.
   */
  readonly databases: readonly DatabaseInfo[];
  readonly drainingNodes: readonly string[];
  /** The names of the databases whose restore hasn't finished. */
  readonly restoring: readonly string[];
  /** True while the node can only show its own copy of the data, which may be outdated. */
  readonly isStale: boolean;
}

/**
 * The roles of the user; none while they are loaded. Null if they are unknown, as without
 * authentication: the pages then offer every button.
 */
export const UserRoles = createContext<Roles | null>(null);

/**
 * The state of something that is loaded. `data` and `error` are both undefined while the first
 * attempt runs. After an error, `data` is still the result of the last success.
 */
export interface Loaded<T> {
  readonly data?: T | undefined;
  readonly error?: Error | undefined;
  /** When `data` has arrived, as Unix time in milliseconds. */
  readonly atMs?: number;
}

const RETRY_MS = 3000;

/**
 * True for errors that may go away by themselves, so that a retry makes sense: the errors of an
 * outage, and the TypeError with which a module fails to download.
 */
function isPassing(error: unknown): boolean {
  return error instanceof TypeError ||
    hasClass(error, "unavailable", "timeout");
}

const changes = new EventTarget();

/** Makes all views load their data again. Call it after a change. */
export function reload(): void {
  changes.dispatchEvent(new Event("change"));
}

/**
 * Loads data whenever an input changes, and `everyMs` after each attempt while the page is visible.
 */
export function useLoad<T>(
  load: (signal: AbortSignal) => Promise<T>,
  inputs: readonly unknown[],
  { everyMs }: { everyMs?: number } = {},
): Loaded<T> {
  const id = JSON.stringify(inputs);
  const [state, setState] = useState<Loaded<T> & { id?: string }>({});
  const [round, setRound] = useState(0);
  useEffect(() => {
    const stop = new AbortController();
    const { signal } = stop;
    const again = () => setRound((round) => round + 1);
    let timer: ReturnType<typeof setTimeout> | undefined;
    const poll = () =>
      document.hidden
        ? document.addEventListener("visibilitychange", again, { signal })
        : again();
    changes.addEventListener("change", again, { signal });
    const settle = (outcome: Loaded<T>) => {
      if (signal.aborted) return;
      setState((old) => ({ ...old.id === id && old, id, ...outcome }));
      const waitMs = everyMs ?? (isPassing(outcome.error) && RETRY_MS);
      if (waitMs) timer = setTimeout(poll, waitMs);
    };
    load(signal).then(
      (data) => settle({ data, error: undefined, atMs: Date.now() }),
      (error) => settle({ error: explained(error) }),
    );
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [id, round]);
  return state.id === id ? state : {};
}

/** If the node is unreachable, the error says where else to go. */
function explained(error: Error): Error {
  if (!hasCode(error, "UNREACHABLE")) return error;
  const text =
    "This node doesn't respond. You can open the same console on any other node";
  return new DkvError("UNREACHABLE", `${text}. ${attemptText(error)}`);
}

/**
 * The state of a form or button that starts some work. `handler(work)` creates its event handler.
 * `isBusy` is true while the work runs, and `alert` shows its error afterwards.
 */
export function useAttempt(firstProblem = "") {
  /** The last error in words; empty if there was none, and null while the work runs. */
  const [problem, setProblem] = useState<ComponentChildren>(firstProblem);
  const handler = (work: (event: Event) => unknown) => (event: Event) => {
    event.preventDefault();
    setProblem(null);
    Promise.resolve(event).then(work)
      .then(() => setProblem(""), (error) => setProblem(problemOf(error)));
  };
  const alert = problem && p({ class: "state failed", role: "alert" }, problem);
  return { handler, alert, isBusy: problem === null };
}

/**
 * The message of an error. After a duplicate in a unique index, a link opens the other key in a new
 * tab.
 */
function problemOf(error: Error): ComponentChildren {
  const key = hasCode(error, "UNIQUE_VIOLATION") && error.violation?.otherKey;
  if (!key) return explained(error).message;
  const link = { href: href("keys", { key }), target: "_blank" };
  return [error.message, " ", tags.a(link, "Show the other key")];
}

/** Shows the data, or that it is loading, forbidden or has failed. */
export function when<T>(
  { data, error }: Loaded<T>,
  show: (data: T) => ComponentChildren,
): ComponentChildren {
  if (error !== undefined) return failure(error);
  return data === undefined
    ? p({ class: "state", role: "status" }, "Loading…")
    : show(data);
}

export function failure(error: Error): VNode {
  const isForbidden = hasCode(error, "PERMISSION_DENIED", "AUTH_REQUIRED");
  const verdict = isForbidden ? "Not allowed. " : "This has failed. ";
  const advice =
    "Your roles may allow only some prefixes or databases. Open the page Keys to see which keys you may read, and enter their prefix here.";
  return div(
    { class: isForbidden ? "state" : "state failed", role: "alert" },
    p(null, strong(null, verdict), error.message),
    isForbidden
      ? ["history", "live", "queues"].includes(currentPlace().page) &&
        p(null, advice)
      : button({ onClick: reload }, "Try again"),
  );
}

export function empty(text: string): VNode {
  return p({ class: "state" }, text);
}

export function note(text: string): VNode {
  return p({ class: "note" }, text);
}

export function quietButton(text: string, onClick: () => void): VNode {
  return button({ class: "quiet", onClick }, text);
}

export function labeled(name: string, control: VNode): VNode {
  return label(null, span(null, name), control);
}

/** A part of a page, with buttons or notes beside its title. */
export function card(
  title: ComponentChild,
  tools: ComponentChildren,
  ...content: ComponentChildren[]
): VNode {
  return section(
    { class: "card" },
    div({ class: "head" }, h2(null, title), div({ class: "tools" }, tools)),
    ...content,
  );
}

/** True if `style.css` puts all cards below each other. */
export function isNarrow(): boolean {
  return matchMedia("(max-width: 860px)").matches;
}

/** Two cards, side by side if the window is wide. */
export function columns(...cards: ComponentChildren[]): VNode {
  return div({ class: "columns" }, ...cards);
}

/** A {@linkcode card} with what {@linkcode when} shows. */
export function cardOf<T>(
  { title, tools }: { title: ComponentChild; tools?: ComponentChildren },
  loaded: Loaded<T>,
  show: (data: T) => ComponentChildren,
): VNode {
  return card(title, tools, when(loaded, show));
}

/** A column of a {@linkcode grid}. A string stands for a column of text with that heading. */
export type GridColumn = string | {
  readonly heading: string;
  /** The class of its cells. */
  readonly layout: "number" | "name" | "actions";
};

/** The column of a row's buttons. Only screen readers show its heading. */
export const ACTIONS_COLUMN: GridColumn = {
  heading: "Actions",
  layout: "actions",
};

/** A column of names that users choose. A long name wraps, and leaves the buttons in one line. */
export function nameColumn(heading: string): GridColumn {
  return { heading, layout: "name" };
}

export function numberColumn(heading: string): GridColumn {
  return { heading, layout: "number" };
}

/**
 * A table. If the window is too narrow for columns, each cell shows its heading. Without rows, the
 * text `none` is shown instead.
 */
export function grid(
  headings: readonly GridColumn[],
  rows: readonly ComponentChildren[][],
  { none = "There are none." } = {},
): VNode {
  if (rows.length === 0) return empty(none);
  const { table, tbody, td, th, thead, tr } = tags;
  const attributes = headings.map((column) =>
    typeof column === "string"
      ? { "data-heading": column }
      : { class: column.layout, "data-heading": column.heading }
  );
  const head = attributes.map((cell) =>
    th(cell, span(null, cell["data-heading"]))
  );
  const body = rows.map((row) =>
    tr(null, row.map((cell, at) => td(attributes[at]!, cell)))
  );
  return div(
    { class: "scrolls", tabIndex: 0 },
    table(null, thead(null, tr(null, head)), tbody(null, body)),
  );
}

export function badge(
  text: ComponentChild,
  tone: "good" | "warn" | "bad" | "plain" = "plain",
): VNode {
  return span({ class: `badge ${tone}` }, text);
}

/** As the `ref` of an element, gives it the focus when it appears. */
export function focus(element: HTMLElement | null): void {
  element?.focus();
}

/** Makes the browser save a file. */
export function download(name: string, parts: BlobPart[]): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(
    new Blob(parts, { type: "application/octet-stream" }),
  );
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

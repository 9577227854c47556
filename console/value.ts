/**
 * The console's components that show one value, compare two, and edit one.
 *
 * The editor warns before it saves invalid JSON over valid JSON, and asks before an unsaved edit is
 * left. If somebody has changed the key meanwhile, the editor shows the conflict, and offers the
 * button Overwrite. If the key was deleted, Overwrite creates it with its old TTL, or the editor
 * says that it won't expire.
 *
 * @module
 */

import { h, type VNode } from "preact";
import { useState } from "preact/hooks";
import { fromLatin1 } from "../base/encoding/latin1.ts";
import { decodeUtf8, printable } from "../base/encoding/text.ts";
import { LowLevel } from "../client/low_level.ts";
import {
  deadlineOf,
  isDeadline,
  type LeaseOrDeadline,
} from "../proto/formats/deadline.ts";
import { commandLine } from "./action.ts";
import { type Bytes, node, type ShownEntry, toShown } from "./api.ts";
import {
  commandText,
  denoKvText,
  txnKeyWord,
  txnWord,
  wholeCharacters,
} from "./display.ts";
import { useTimeLeftMs } from "./expiry.ts";
import { useUnsavedText } from "./navigation.ts";
import { sizeText, timeText } from "./units.ts";
import {
  type DiffLine,
  diffLines,
  type Editable,
  editable,
  hexDump,
  indentedJson,
  jsonProblem,
  withIndentedJson,
} from "./editor.ts";
import {
  download,
  empty,
  note,
  quietButton,
  reload,
  tags,
  useAttempt,
  useLoad,
  when,
} from "./view.ts";

const { button, div, form, p, pre, span, strong } = tags;

type Value = Pick<ShownEntry, "key" | "value">;

/** Only this much of a value is shown, because more would make the page slow. */
const SHOWN_BYTES_MAX = 64 * 1024;
export const EDITED_BYTES_MAX = 256 * 1024;
const CONTEXT_LINES = 3;
const DIFF_LINES_MAX = 400;
const STYLES = { " ": "", "-": "removed", "+": "added" };

/**
 * The forms in which a value can be shown, such as JSON or text, by name. The most readable form
 * comes first.
 */
function formsOf(
  { key, value }: Value,
  bytesMax = SHOWN_BYTES_MAX,
): Map<string, string> {
  const bytes = fromLatin1(wholeCharacters(value, bytesMax));
  const text = decodeUtf8(bytes);
  const forms = Object.entries({
    "Deno KV": denoKvText({ key, value }),
    JSON: text && indentedJson(text),
    Text: text && printable(bytes, { lines: true }),
    Bytes: hexDump(value.slice(0, bytesMax)),
  });
  return new Map(
    forms.filter((form): form is [string, string] => form[1] !== null),
  );
}

export function ValueView({ entry }: { entry: Value }): VNode {
  const [chosen, choose] = useState("");
  if (entry.value === "") return empty("The value is empty.");
  const forms = formsOf(entry);
  const shown = forms.has(chosen) ? chosen : [...forms.keys()][0]!;
  const tabs = [...forms.keys()].map((name) =>
    button(
      { "aria-pressed": name === shown, onClick: () => choose(name) },
      name,
    )
  );
  const group = { role: "group", "aria-label": "Show the value as" } as const;
  const saver = quietButton(
    "Download",
    () => download("value", [fromLatin1(entry.value)]),
  );
  const style = shown === "Bytes" ? "value dump" : "value";
  const sizes = [SHOWN_BYTES_MAX, entry.value.length].map(sizeText);
  return div(
    null,
    div({ class: "bar" }, div({ class: "switch", ...group }, tabs), saver),
    pre({ class: style, tabIndex: 0 }, forms.get(shown)),
    entry.value.length > SHOWN_BYTES_MAX &&
      note(`These are the first ${sizes.join(" of ")}.`),
  );
}

/**
 * Shows the lines that differ between two values, in the most readable form that suits both and
 * shows a difference. Null means that the key doesn't exist.
 */
export function ValueDiff(
  { from, to }: { from: Value | null; to: Value | null },
): VNode {
  const [a, b] = [from, to].map((value) =>
    value && formsOf(value, EDITED_BYTES_MAX)
  );
  const name = [...(a ?? b)?.keys() ?? []].find((name) =>
    !a || !b || (b.has(name) && a.get(name) !== b.get(name))
  );
  if (name === undefined) {
    return empty(
      from?.value === to?.value
        ? "The values are equal."
        : `The values differ only after the first ${
          sizeText(EDITED_BYTES_MAX)
        }, which is as far as this page compares them.`,
    );
  }
  const all = diffLines(a?.get(name), b?.get(name));
  const isNear = (at: number) =>
    all.slice(Math.max(0, at - CONTEXT_LINES), at + CONTEXT_LINES + 1)
      .some(([mark]) => mark !== " ");
  const lines = all.flatMap((line, at): DiffLine[] =>
    isNear(at) ? [line] : isNear(at - 1) ? [[" ", "…"]] : []
  );
  return pre(
    { class: "value diff", tabIndex: 0 },
    lines.slice(0, DIFF_LINES_MAX).map(([mark, text]) =>
      span({ class: STYLES[mark] }, `${mark} ${text}`)
    ),
    lines.length > DIFF_LINES_MAX &&
      span(null, `  and ${lines.length - DIFF_LINES_MAX} more lines`),
  );
}

interface Conflict {
  /** Null if the key was deleted. */
  readonly current: ShownEntry | null;
  readonly mine: Value;
}

interface EditorProps {
  /** The entry as the user saw it when the edit began. */
  readonly entry: ShownEntry;
  readonly database: string;
  readonly onClose: () => void;
}

/** Where an edit is saved, and on which condition. */
interface Saving {
  readonly database: string;
  /** The entry that the edit replaces; null if the key is deleted. */
  readonly seen: ShownEntry | null;
  /** The expiry that the key has afterwards. */
  readonly lease: LeaseOrDeadline;
}

/**
 * Writes a value, unless the key has changed since it was `seen`. Returns the conflict in that
 * case, and otherwise null.
 */
async function save(
  mine: Value,
  { seen, lease, database }: Saving,
): Promise<Conflict | null> {
  const [key, value] = [fromLatin1(mine.key), fromLatin1(mine.value)];
  const compares = [{ key, modRevision: seen?.modRevision ?? 0 }];
  // For an existing key, `modify` keeps its lease or TTL, which a put would remove.
  const write = seen
    ? { type: "modify", key, function: "set", operand: value } as const
    : { type: "put", key, value, lease } as const;
  const store = new LowLevel(await node.client(database));
  const { results: [read] } = await store.transact({
    compares,
    then: [write],
    else: [{ type: "get", key }],
  });
  if (read?.type !== "get") return null;
  return { current: read.entry && toShown(read.entry), mine };
}

export function ValueEditor({ entry, database, onClose }: EditorProps): VNode {
  const library = useLoad(() => import("./code_editor.ts"), []);
  const [original] = useState(() => withIndentedJson(editable(entry.value)));
  const [text, setText] = useState(original.text);
  const [conflict, setConflict] = useState<Conflict | null>(null);
  const { handler, alert, isBusy: disabled } = useAttempt();
  /** The invalid JSON that the user has been warned of. */
  const [warned, setWarned] = useState<string | null>(null);
  const seen = conflict ? conflict.current : entry;
  const leftMs = useTimeLeftMs(entry.lease);
  // A key that is written again after a delete keeps the TTL that it had, unless that has ended.
  const keptTtl = isDeadline(entry.lease) && leftMs > 0 ? entry.lease : 0n;
  const saving = { database, seen, lease: seen?.lease ?? keptTtl };
  useUnsavedText(text !== original.text);
  const isText = original.form === "text";
  const isJson = isText && jsonProblem(original.text) === null;
  const isWarned = warned === text;
  const close = () => (reload(), onClose());
  const onSubmit = handler(async () => {
    if (isJson && !isWarned && jsonProblem(text)) return setWarned(text);
    const mine = { key: entry.key, value: original.decode(text) };
    checkDenoKv(entry, mine);
    const refusal = await save(mine, saving);
    if (refusal === null) close();
    else setConflict(refusal);
  });
  const format = handler(() => {
    const indented = indentedJson(text);
    if (indented === null) throw new Error(jsonProblem(text)!);
    setText(indented);
  });
  const label = isText ? "Value" : "Value, as hexadecimal bytes";
  const warning =
    "The value was valid JSON, but your edit isn't. If you save it, programs may be unable to read it. The problem is: ";
  return form(
    { class: "editor", onSubmit },
    note(label),
    when(
      library,
      ({ CodeEditor }) =>
        h(CodeEditor, { label, text, isJson, onText: setText }),
    ),
    isWarned &&
      p({ class: "banner", role: "alert" }, warning, jsonProblem(text)),
    conflict && conflictView(conflict, expiryChange(entry.lease, saving.lease)),
    alert,
    commandLine(
      saveCommand({ key: entry.key, value: bytesOf(original, text) }, saving),
    ),
    div(
      { class: "buttons" },
      /^\s*[[{]/.test(text) &&
        button({ type: "button", onClick: format }, "Format"),
      button({ type: "button", onClick: close }, "Cancel"),
      button(
        { class: conflict || isWarned ? "danger" : "primary", disabled },
        conflict ? "Overwrite" : isWarned ? "Save anyway" : "Save",
      ),
    ),
  );
}

/** Throws if an edit damages a value of Deno KV. */
function checkDenoKv(before: Value, after: Value): void {
  if (denoKvText(before) === null) return;
  // The first byte says how the value is encoded.
  if (denoKvText(after) !== null && after.value[0] === before.value[0]) return;
  throw new Error(
    "Not saved: programs that use Deno KV could not read these bytes as the same kind of value.",
  );
}

/** The bytes of an edit; null while its text is invalid. */
function bytesOf(form: Editable, text: string): Bytes | null {
  try {
    return form.decode(text);
  } catch {
    return null;
  }
}

function saveCommand(
  mine: { key: Bytes; value: Bytes | null },
  { seen, lease, database }: Saving,
): string {
  const [key, value] = [txnKeyWord(mine.key), txnWord(mine.value)];
  return commandText("txn", [], {
    if: `modRevision(${key}) = ${seen?.modRevision ?? 0}`,
    then: `put ${key} ${value}${lease ? ` --lease ${lease}` : ""}`,
    database,
  });
}

/** Says what becomes of the TTL or lease that a key had when its edit began; empty if nothing. */
function expiryChange(before: LeaseOrDeadline, after: LeaseOrDeadline): string {
  if (isDeadline(after)) {
    return `If you overwrite it, its TTL ends at ${
      timeText(deadlineOf(after))
    }.`;
  }
  if (before === after) return "";
  if (after !== 0n) {
    return "It now has a lease, which it keeps if you overwrite it.";
  }
  const old = isDeadline(before) ? "TTL" : "lease";
  return `Its ${old} is gone: if you overwrite it, the key never expires.`;
}

function conflictView({ current, mine }: Conflict, expiry: string): VNode {
  const text = current === null
    ? "Somebody has deleted this key while you were editing it."
    : `Somebody has changed this key while you were editing it, in revision ${current.modRevision}. Their value is marked with −, and yours with +.`;
  return div(
    { class: "conflict", role: "alert" },
    p(null, strong(null, "Not saved. "), text, " ", expiry),
    current && h(ValueDiff, { from: current, to: mine }),
  );
}

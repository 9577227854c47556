/**
 * The dialog in which a user confirms a change. It always shows the `dkv` command that does the
 * same.
 *
 * @module
 */

import { type ComponentChildren, createContext, h, type VNode } from "preact";
import { useContext, useLayoutEffect, useRef, useState } from "preact/hooks";
import { ROOT_ROLE } from "../proto/formats/roles.ts";
import { isAllowed, type Need, type Roles } from "./rights.ts";
import { focus, labeled, note, reload, tags, useAttempt } from "./view.ts";

const { button, code, dialog, div, form, h2, input, p, select, span } = tags;

/** Returns what the user has entered for a question, by the question's name. */
export type Answers = (name: string) => string;

export interface FormQuestion {
  readonly name: string;
  /** The kind of field. An array makes a list of these choices. Default: one line of text. */
  readonly kind?: "number" | "password" | "lines" | readonly string[];
  readonly value?: string;
  readonly isOptional?: true;
}

export interface Action {
  readonly title: string;
  /** The text of the button. */
  readonly verb: string;
  /** The role or permission without which the button is hidden. Default: the role root. */
  readonly needs?: Need;
  readonly about?: ComponentChildren;
  readonly isDestructive?: true;
  /** The user must type this to confirm. */
  readonly confirmation?: string;
  readonly questions?: readonly FormQuestion[];
  /**
   * The `dkv` command that does the same. For a required question without an answer, `answers`
   * returns a placeholder such as `NAME`.
   */
  command(answers: Answers): string;
  /**
   * Makes the change. If it resolves with something to show, the dialog stays open and shows that;
   * otherwise it closes. `signal` is aborted when the dialog closes.
   */
  run(
    answers: Answers,
    context: { signal: AbortSignal; report: (progress: string) => void },
  ): Promise<ComponentChildren | void>;
}

/**
 * Stands for a word that a command line can't hold, such as a binary key. No command is shown then,
 * because the command would take a placeholder for the key or value itself.
 */
export const UNTYPABLE = "\0";

/** Linux refuses a longer argument, and a command that long is of no use in a script. */
const COMMAND_BYTES_MAX = 128_000;

/**
 * The roles of the user; none while they are loaded. Null if they are unknown, as without
 * authentication: the pages then offer every button.
 */
export const UserRoles = createContext<Roles | null>(null);

/** Shows its children only to a user who may make a change. */
export function IfAllowed(
  { needs, children }: { needs: Need; children?: ComponentChildren },
): ComponentChildren {
  const roles = useContext(UserRoles);
  return (roles === null || isAllowed(needs, roles)) && children;
}

let open = (_action: Action): void => {};

/** A button that opens the dialog. */
export function actionButton(
  text: string,
  action: Action,
  style = "quiet",
): VNode {
  const isShort = !action.title.startsWith(`${text} `);
  const name = isShort ? {} : { "aria-label": action.title };
  const { needs = { role: ROOT_ROLE } } = action;
  const attributes = { class: style, ...name, onClick: () => open(action) };
  return h(IfAllowed, { needs }, button(attributes, text)) as VNode;
}

/** Shows a command only if it does exactly what it says: people run it without reading it. */
export function commandLine(command: string): VNode {
  if (command.includes(UNTYPABLE)) {
    return note(
      "There is no dkv command for this, because the key or value can't be typed as text.",
    );
  }
  if (new TextEncoder().encode(command).length > COMMAND_BYTES_MAX) {
    return note("The dkv command for this would be too long for a shell.");
  }
  return p(
    { class: "command", tabIndex: 0 },
    span({ "aria-hidden": true }, "$ "),
    code(null, command),
  );
}

/** The place where the dialog of any {@linkcode actionButton} appears. Render it once per page. */
export function Dialog(): ComponentChildren {
  const [action, setAction] = useState<Action | null>(null);
  open = setAction;
  return action && h(OpenDialog, { action, onClosed: () => setAction(null) });
}

function OpenDialog(
  { action, onClosed }: { action: Action; onClosed: () => void },
): VNode {
  const [result, show] = useState<ComponentChildren>(undefined);
  const element = useRef<HTMLDialogElement>(null);
  const [stop] = useState(() => new AbortController());
  useLayoutEffect(() => {
    element.current!.showModal();
    return () => stop.abort();
  }, []);
  const onDone = (result: ComponentChildren | void) =>
    result ? show(result) : element.current?.close();
  // Otherwise, the dialog would stay in front of the page to which a link in its result leads.
  const onClick = ({ target }: MouseEvent) => {
    if ((target as Element).closest("a") !== null) onDone();
  };
  const closer = button({ onClick: () => onDone(), ref: focus }, "Close");
  return dialog(
    { ref: element, onClose: onClosed, "aria-label": action.title },
    h2(null, action.title),
    result
      ? [
        div({ role: "status", onClick }, result),
        div({ class: "buttons" }, closer),
      ]
      : h(Questions, { action, signal: stop.signal, onDone }),
  );
}

interface QuestionsProps {
  readonly action: Action;
  readonly signal: AbortSignal;
  /** Gets the result of the action; nothing if the user has cancelled. */
  onDone(result: ComponentChildren | void): void;
}

function Questions({ action, signal, onDone }: QuestionsProps): VNode {
  const [answers, setAnswers] = useState<Record<string, string>>({});
  const [progress, report] = useState("");
  const { handler, alert, isBusy } = useAttempt();
  const { about, verb, confirmation = "", isDestructive } = action;
  const typed = `Type ${confirmation} to confirm`;
  const questions: FormQuestion[] = [
    ...action.questions ?? [],
    ...confirmation ? [{ name: typed }] : [],
  ];
  const questionOf = (name: string) =>
    questions.find((question) => question.name === name);
  const answer = (name: string) => {
    const { value, kind } = questionOf(name) ?? {};
    return answers[name] ?? value ?? (typeof kind === "object" ? kind[0]! : "");
  };
  const shown = (name: string) =>
    answer(name) || questionOf(name)?.isOptional
      ? answer(name)
      : name.toUpperCase().replaceAll(" ", "_");
  const onSubmit = handler(() => {
    report("Working…");
    return action.run(answer, { signal, report }).finally(reload).then(onDone);
  });
  const onText = (name: string) => (text: string) =>
    setAnswers((all) => ({ ...all, [name]: text }));
  const disabled = isBusy || answer(typed) !== confirmation;
  return form(
    { onSubmit },
    about && p(null, about),
    questions.map((question) =>
      field(question, answer(question.name), onText(question.name))
    ),
    commandLine(action.command(shown)),
    alert,
    div(
      { class: "buttons" },
      span({ class: "note", role: "status" }, isBusy && progress),
      button({ type: "button", onClick: () => onDone() }, "Cancel"),
      button({ class: isDestructive ? "danger" : "primary", disabled }, verb),
    ),
  );
}

const INPUT_ATTRIBUTES = {
  text: { type: "text", autocomplete: "off" },
  number: { type: "number", autocomplete: "off", min: 1 },
  password: { type: "password", autocomplete: "new-password" },
} as const;

function field(
  { name, kind, isOptional }: FormQuestion,
  value: string,
  onText: (text: string) => void,
): VNode {
  const onInput = ({ target }: Event) =>
    onText((target as HTMLInputElement).value);
  const shared = { value, onInput, required: !isOptional };
  return labeled(
    isOptional ? `${name} (optional)` : name,
    typeof kind === "object"
      ? select(shared, kind.map((value) => tags.option({ value }, value)))
      : kind === "lines"
      ? tags.textarea({ ...shared, rows: 6, spellcheck: false })
      : input({
        ...shared,
        ...INPUT_ATTRIBUTES[kind ?? "text"],
        spellcheck: false,
      }),
  );
}

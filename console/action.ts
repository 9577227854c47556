/**
 * The dialog in which a user confirms a change. It always shows the `dkv` command that does the
 * same.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { focus, labeled, reload, tags, useAttempt } from "./view.ts";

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

let open = (_action: Action): void => {};

/** A button that opens the dialog. */
export function actionButton(
  text: string,
  action: Action,
  style = "quiet",
): VNode {
  const isShort = !action.title.startsWith(`${text} `);
  const name = isShort ? {} : { "aria-label": action.title };
  return button({ class: style, ...name, onClick: () => open(action) }, text);
}

export function commandLine(command: string): VNode {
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
  useLayoutEffect(() => element.current!.showModal(), []);
  const onClose = () => (stop.abort(), onClosed());
  const onDone = (result: ComponentChildren | void) =>
    result ? show(result) : element.current?.close();
  // Otherwise, the dialog would stay in front of the page to which a link in its result leads.
  const onClick = ({ target }: MouseEvent) => {
    if ((target as Element).closest("a") !== null) onDone();
  };
  const closer = button({ onClick: () => onDone(), ref: focus }, "Close");
  return dialog(
    { ref: element, onClose, "aria-label": action.title },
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
        type: kind ?? "text",
        min: 1,
        spellcheck: false,
        autocomplete: kind === "password" ? "new-password" : "off",
      }),
  );
}

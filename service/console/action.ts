/**
 * The dialog in which a user confirms a change. It always shows the `dkv` command that does the same.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { focus, labeled, problemLine, reload, tags } from "./view.ts";

const { button, code, dialog, div, form, h2, input, p, select, span } = tags;

/** By the name of the field. */
export type Answers = (name: string) => string;

export interface Question {
  readonly name: string;
  /** Default: one line of text. An array has the choices. */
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
  readonly questions?: readonly Question[];
  command(answers: Answers): string;
  /** The dialog stays open to show a result other than undefined. `signal` is aborted when it closes. */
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
  return button({
    class: style,
    "aria-label": isShort ? undefined : action.title,
    onClick: () => open(action),
  }, text);
}

export function commandLine(command: string): VNode {
  return p(
    { class: "command", tabIndex: 0 },
    span({ "aria-hidden": true }, "$ "),
    code(null, command),
  );
}

/** The page has one of these. */
export function Dialog(): ComponentChildren {
  const [action, setAction] = useState<Action | null>(null);
  open = setAction;
  return action && h(OpenDialog, { action, onClosed: () => setAction(null) });
}

/** Empty until the user has confirmed. */
interface Outcome {
  readonly progress?: string;
  readonly error?: string;
  readonly result?: ComponentChildren;
}

function OpenDialog(
  { action, onClosed }: { action: Action; onClosed: () => void },
): VNode {
  const [outcome, show] = useState<Outcome>({});
  const element = useRef<HTMLDialogElement>(null);
  const [stop] = useState(() => new AbortController());
  useLayoutEffect(() => element.current!.showModal(), []);
  const close = () => element.current!.close();
  const onClose = () => {
    stop.abort();
    onClosed();
  };
  const run = async (answers: Answers) => {
    const { signal } = stop;
    const report = (progress: string) => show({ progress });
    report("Working…");
    const next = await action.run(answers, { signal, report })
      .then((result) => ({ result }), (error) => ({ error: error.message }));
    reload();
    if (signal.aborted) return;
    if ("result" in next && next.result === undefined) close();
    else show(next as Outcome);
  };
  return dialog(
    { ref: element, onClose, "aria-label": action.title },
    h2(null, action.title),
    outcome.result === undefined
      ? h(Questions, { action, outcome, run, close })
      : [
        div({ role: "status" }, outcome.result),
        div(
          { class: "buttons" },
          button({ onClick: close, ref: focus }, "Close"),
        ),
      ],
  );
}

interface QuestionsProps {
  readonly action: Action;
  readonly outcome: Outcome;
  run(answers: Answers): void;
  close(): void;
}

function Questions({ action, outcome, run, close }: QuestionsProps): VNode {
  const [answers, setAnswers] = useState<Record<string, string>>({});
  const { about, verb, confirmation = "", isDestructive } = action;
  const typed = `Type ${confirmation} to confirm`;
  const questions: Question[] = [
    ...action.questions ?? [],
    ...confirmation ? [{ name: typed }] : [],
  ];
  const answer = (name: string) => {
    const { value, kind } = questions.find((one) => one.name === name) ?? {};
    return answers[name] ?? value ?? (typeof kind === "object" ? kind[0]! : "");
  };
  const onSubmit = (event: Event) => {
    event.preventDefault();
    run(answer);
  };
  const disabled = outcome.progress !== undefined ||
    answer(typed) !== confirmation;
  return form(
    { onSubmit },
    about && p(null, about),
    questions.map((one) =>
      field(
        one,
        answer(one.name),
        (text) => setAnswers((all) => ({ ...all, [one.name]: text })),
      )
    ),
    commandLine(action.command(answer)),
    outcome.error && problemLine(outcome.error),
    div(
      { class: "buttons" },
      span({ class: "note", role: "status" }, outcome.progress),
      button({ type: "button", onClick: close }, "Cancel"),
      button({ class: isDestructive ? "danger" : "primary", disabled }, verb),
    ),
  );
}

function field(
  { name, kind, isOptional }: Question,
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

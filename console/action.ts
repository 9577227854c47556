/**
 * The dialog in which a user of the web console confirms a change. A page describes the change as
 * an {@linkcode Action}, and offers it with {@linkcode actionButton}. The dialog shows the `dkv`
 * command that does the same, if there is one.
 *
 * The dialog always reports its outcome. While the change runs, Cancel and Escape stop the change,
 * but don't close the dialog. The dialog then shows how far the change has got, and how to undo the
 * change. If the change succeeds with little to report, the dialog closes and leaves a notice.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import {
  useContext,
  useEffect,
  useLayoutEffect,
  useRef,
  useState,
} from "preact/hooks";
import { DkvError } from "../base/errors.ts";
import { ROOT_ROLE } from "../proto/formats/roles.ts";
import { useLeaveWarning } from "./navigation.ts";
import { type Answers, type FormQuestion, questionField } from "./questions.ts";
import { isAllowed, type Need } from "./rights.ts";
import { focus, note, reload, tags, useAttempt, UserRoles } from "./view.ts";

const { button, code, dialog, div, form, h2, p, span } = tags;

/** How far an action of many steps has come. */
export interface Progress {
  /** Such as `3 keys deleted`. */
  readonly done: string;
  /**
   * Tells the user how to undo these steps. `isExact` is false if the outcome of one more step is
   * unknown, so that it may have had an effect.
   */
  wayBack(isExact: boolean): ComponentChildren | Promise<ComponentChildren>;
}

/** What an action gets while it runs. An action of one write needs neither member. */
export interface ActionContext {
  /**
   * Call it at the start and after each step. It throws once the user has cancelled, so the work
   * ends between two steps, where its numbers are exact.
   */
  report(progress: Progress): void;
  /**
   * Aborted when the user cancels. If the action has called `report`, the signal first waits some
   * seconds, so that the current step can end, and the next `report` can stop the action.
   */
  readonly signal: AbortSignal;
}

/** A short result. The dialog closes, and the page shows the result for some seconds. */
export class Notice {
  readonly content: ComponentChildren;

  constructor(content: ComponentChildren) {
    this.content = content;
  }
}

export interface Action {
  readonly title: string;
  /** The text of the button. */
  readonly verb: string;
  /** The role or permission without which the button is hidden. Default: the role root. */
  readonly needs?: Need;
  readonly about?: ComponentChildren;
  /** What the answers so far would change. The dialog shows it below the questions. */
  effect?(answers: Answers): ComponentChildren;
  readonly isDestructive?: true;
  /** The user must type this to confirm. */
  readonly confirmation?: string;
  readonly questions?: readonly FormQuestion[];
  /** How to take the change back, or that nothing can. It is shown if `run` shows nothing. */
  readonly wayBack?: ComponentChildren;
  /**
   * The `dkv` command that does the same. For a required question without an answer, `answers`
   * returns a placeholder such as `NAME`.
   */
  command(answers: Answers): string;
  /**
   * Makes the change. If it resolves with something to show, the dialog stays open and shows that.
   * With a {@linkcode Notice} or with nothing, it closes.
   */
  run(
    answers: Answers,
    context: ActionContext,
  ): Promise<ComponentChildren | Notice | void>;
}

/**
 * Stands for a word that a command line can't hold, such as a binary key. No command is shown then,
 * because the command would take a placeholder for the key or value itself.
 */
export const UNTYPABLE = "\0";

/** Linux refuses a longer argument, and a command that long is of no use in a script. */
const COMMAND_BYTES_MAX = 128_000;
/** How long cancelled work may take to finish its step. Without a network, it never would. */
const STEP_MS_MAX = 10_000;
const NOTICE_MS = 10_000;

/** Shows its children only to a user who may make a change. */
export function IfAllowed(
  { needs, children }: { needs: Need; children?: ComponentChildren },
): ComponentChildren {
  const roles = useContext(UserRoles);
  return (roles === null || isAllowed(needs, roles)) && children;
}

/** Opens the dialog. {@linkcode Dialog} sets this function when it renders. */
let open = (_action: Action): void => {};

/** A button that opens the dialog. */
export function actionButton(
  text: string,
  action: Action,
  style = "quiet",
): VNode {
  // If the title continues the button's text, as in "Drop the index x", screen readers get the
  // title.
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
      "There is no dkv command for this, because the key or value isn't plain text.",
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

/**
 * The place where the dialog of any {@linkcode actionButton} appears. Render it once per page. A
 * dialog belongs to the view that has opened it, so another `view` closes it, unless it is working.
 */
export function Dialog({ view }: { view: string }): ComponentChildren {
  const [action, setAction] = useState<Action | null>(null);
  const [notice, setNotice] = useState<Notice | null>(null);
  open = (action) => (setNotice(null), setAction(action));
  useEffect(() => {
    const timer = setTimeout(() => setNotice(null), NOTICE_MS);
    return () => clearTimeout(timer);
  }, [notice]);
  if (action === null) {
    return notice && div({ class: "notice", role: "status" }, notice.content);
  }
  const onClosed = (notice: Notice | null) => {
    setNotice(notice);
    setAction(null);
  };
  return h(OpenDialog, { action, view, onClosed });
}

interface OpenDialogProps {
  readonly action: Action;
  readonly view: string;
  /** Gets the result of a success that the dialog hasn't shown. */
  onClosed(notice: Notice | null): void;
}

function OpenDialog({ action, view, onClosed }: OpenDialogProps): VNode {
  const [result, show] = useState<ComponentChildren>(undefined);
  const [status, setStatus] = useState("");
  const element = useRef<HTMLDialogElement>(null);
  /** Cancels the work; null unless the action is running. */
  const running = useRef<AbortController | null>(null);
  const notice = useRef<Notice | null>(null);
  const close = () => element.current?.close();
  useLayoutEffect(() => {
    element.current!.showModal();
    return () => running.current?.abort();
  }, []);
  const firstView = useRef(view);
  useLayoutEffect(() => {
    if (view !== firstView.current && running.current === null) close();
  }, [view]);
  const run = async (answers: Answers) => {
    const { signal: cancelled } = running.current = new AbortController();
    setStatus("Working…");
    const onProgress = (done: string) => setStatus(`${done}…`);
    const result = await outcomeOf(action, { answers, cancelled, onProgress })
      .finally(() => (running.current = null, reload()));
    if (!(result instanceof Notice)) return show(result);
    notice.current = result;
    close();
  };
  const onCancel = (event: Event) => {
    event.preventDefault();
    if (running.current === null) return close();
    running.current.abort();
    setStatus("Stopping…");
  };
  // Browsers close a dialog at a second Escape, even if the page objects.
  const onClose = () =>
    running.current === null
      ? onClosed(notice.current)
      : (running.current.abort(), element.current!.showModal());
  // Otherwise, the dialog would stay in front of the page to which a link in its result leads.
  const onClick = ({ target }: MouseEvent) => {
    if ((target as Element).closest("a") !== null) close();
  };
  const closer = button({ onClick: () => close(), ref: focus }, "Close");
  return dialog(
    { ref: element, onCancel, onClose, "aria-label": action.title },
    h2(null, action.title),
    result
      ? [
        div({ role: "status", onClick }, result),
        div({ class: "buttons" }, closer),
      ]
      : h(Questions, { action, status, run, onCancel }),
  );
}

interface Running {
  readonly answers: Answers;
  /** Aborted when the user cancels. */
  readonly cancelled: AbortSignal;
  onProgress(done: string): void;
}

/**
 * Runs an action, and resolves with what the dialog must show, or with a notice.
 * Rejects with the action's error unless the user must learn how far the action has got. The form
 * then shows that error, and the user can correct the answers.
 */
async function outcomeOf(
  action: Action,
  { answers, cancelled, onProgress }: Running,
): Promise<ComponentChildren | Notice> {
  let progress = null as Progress | null;
  const abort = new AbortController();
  const { signal } = abort;
  cancelled.addEventListener("abort", () => {
    const reason = new Error("you have cancelled it");
    setTimeout(() => abort.abort(reason), progress ? STEP_MS_MAX : 0);
  });
  const report = (next: Progress) => {
    progress = next;
    cancelled.throwIfAborted();
    onProgress(next.done);
  };
  try {
    const result = await action.run(answers, { report, signal }) ||
      new Notice(p(null, `Done: ${action.title}. `, action.wayBack));
    if (!cancelled.aborted) return result;
    const content = result instanceof Notice ? result.content : result;
    return [p(null, "It was too late to cancel."), content];
  } catch (error) {
    if (progress !== null && isCausedBy(error, cancelled)) {
      const text = `Stopped: ${progress.done}. The rest was not done.`;
      return [p(null, text), await progress.wayBack(true)];
    }
    const isPartial = progress !== null && error instanceof DkvError &&
      !error.noEffect;
    if (!isPartial && !isCausedBy(error, signal)) throw error;
    const text = progress === null
      ? "Stopped before the end. A part may have been done, and the page shows what is left."
      : `Interrupted: at least ${progress.done}. The rest may not have been done.`;
    return [
      p(null, text),
      error instanceof DkvError && note(error.message),
      progress === null
        ? p(null, action.wayBack)
        : await progress.wayBack(false),
    ];
  }
}

/** True if an error is the reason of an aborted signal, or has that reason as its cause. */
function isCausedBy(error: unknown, signal: AbortSignal): boolean {
  return signal.aborted && (error === signal.reason ||
    (error instanceof Error && isCausedBy(error.cause, signal)));
}

interface QuestionsProps {
  readonly action: Action;
  /** What the running action is doing. */
  readonly status: string;
  run(answers: Answers): Promise<void>;
  onCancel(event: Event): void;
}

function Questions({ action, status, run, onCancel }: QuestionsProps): VNode {
  const [answers, setAnswers] = useState<Record<string, string>>({});
  const { handler, alert, isBusy } = useAttempt();
  // The work runs in this page, and would end midway with it.
  useLeaveWarning(isBusy);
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
  const onText = (name: string) => (text: string) =>
    setAnswers((all) => ({ ...all, [name]: text }));
  const disabled = isBusy || answer(typed) !== confirmation;
  return form(
    { onSubmit: handler(() => run(answer)) },
    about && p(null, about),
    questions.map((question) =>
      questionField(question, answer(question.name), onText(question.name))
    ),
    action.effect?.(answer),
    commandLine(action.command(shown)),
    alert,
    div(
      { class: "buttons" },
      span({ class: "note", role: "status" }, isBusy && status),
      button({ type: "button", onClick: onCancel }, "Cancel"),
      button({ class: isDestructive ? "danger" : "primary", disabled }, verb),
    ),
  );
}

/**
 * The questions of the dialog in `action.ts`, and the fields in which the user answers them.
 *
 * @module
 */

import type { VNode } from "preact";
import { labeled, tags } from "./view.ts";

const { input, option, select, textarea } = tags;

/** Returns what the user has entered for a question, by the question's name. */
export type Answers = (name: string) => string;

export interface FormQuestion {
  readonly name: string;
  /**
   * The kind of field. An array makes a list of these choices, of which the first is selected. If
   * that is empty, the user must choose another. Default: one line of text.
   */
  readonly kind?: "number" | "password" | "lines" | readonly string[];
  readonly value?: string;
  readonly isOptional?: boolean;
  /** For an optional question: what an empty answer means, such as `all keys`. */
  readonly ifEmpty?: string;
}

const INPUT_ATTRIBUTES = {
  text: { type: "text", autocomplete: "off" },
  number: { type: "number", autocomplete: "off", min: 1 },
  password: { type: "password", autocomplete: "new-password" },
} as const;

export function questionField(
  { name, kind, isOptional, ifEmpty }: FormQuestion,
  value: string,
  onText: (text: string) => void,
): VNode {
  const onInput = ({ target }: Event) =>
    onText((target as HTMLInputElement).value);
  const shared = { value, onInput, required: !isOptional };
  const remark = ifEmpty === undefined ? "optional" : `empty for ${ifEmpty}`;
  return labeled(
    isOptional ? `${name} (${remark})` : name,
    typeof kind === "object"
      ? select(
        shared,
        kind.map((value) => option({ value }, value || "Choose…")),
      )
      : kind === "lines"
      ? textarea({ ...shared, rows: 6, spellcheck: false })
      : input({
        ...shared,
        ...INPUT_ATTRIBUTES[kind ?? "text"],
        placeholder: ifEmpty,
        spellcheck: false,
      }),
  );
}

/**
 * The three boxes of a filter by a field, for the scan of a folder (`scan_view.ts`) and for a
 * search (`query.ts`). The URL holds them as `field`, `comparison` and `value`, and the boxes of
 * further filters as `field1` and so on.
 *
 * @module
 */

import type { VNode } from "preact";
import { COMPARISONS, type FieldFilter } from "./field_filter.ts";
import type { Parameters } from "./location.ts";
import { textOf } from "./url_form.ts";
import { labeled, tags } from "./view.ts";

const { div, input, option, select } = tags;

/** The suffixes of the parameters of each filter that a search can have. */
const SUFFIXES = ["", "1", "2", "3", "4", "5", "6", "7"];

/** The filter in the URL; null if it has no field. */
export function filterOf(
  parameters: Parameters,
  suffix = "",
): FieldFilter | null {
  const field = textOf(parameters, `field${suffix}`);
  const chosen = parameters[`comparison${suffix}`] ?? "equals";
  const comparison = COMPARISONS.find((name) => name === chosen);
  if (field === "" || comparison === undefined) return null;
  return { field, comparison, word: textOf(parameters, `value${suffix}`) };
}

export function filtersOf(parameters: Parameters): FieldFilter[] {
  return SUFFIXES.flatMap((suffix) => filterOf(parameters, suffix) ?? []);
}

/** True if a filter has a value, but no field. A query that ignored it would find too much. */
export function lacksField(parameters: Parameters): boolean {
  return SUFFIXES.some((suffix) =>
    parameters[`value${suffix}`] && !parameters[`field${suffix}`]
  );
}

export function filterBoxes(
  parameters: Parameters,
  { suffix = "", isRequired = false } = {},
): VNode[] {
  const box = (title: string, { name = "", required = false }) => {
    const text = { name, defaultValue: textOf(parameters, name), required };
    const control = input({ ...text, spellcheck: false });
    return div({ class: "field" }, labeled(title, control));
  };
  const name = `comparison${suffix}`;
  const choices = COMPARISONS.map((value) => {
    const state = { value, defaultSelected: value === parameters[name] };
    return option(state, value);
  });
  return [
    box("Field", { name: `field${suffix}`, required: isRequired }),
    labeled("Comparison", select({ name }, choices)),
    box("Value", { name: `value${suffix}` }),
  ];
}

/** A row of boxes for each filter in the URL, and an empty row for one more. */
export function filterRows(parameters: Parameters): VNode[] {
  const last = SUFFIXES.findLastIndex((suffix) =>
    parameters[`field${suffix}`] || parameters[`value${suffix}`]
  );
  return SUFFIXES.slice(0, last + 2).map((suffix) =>
    div({ class: "bar fields" }, filterBoxes(parameters, { suffix }))
  );
}

/**
 * What people type and read about indexes, in `dkv index` and in the console.
 *
 * @module
 */

/**
 * Converts a typed value of a query to Extended JSON. A word that is JSON stays as it is, so `25`
 * is a number and `"25"` a text. Any other word is a text.
 */
export function typedValueJson(word: string): string {
  try {
    JSON.parse(word);
    return word;
  } catch {
    return JSON.stringify(word);
  }
}

/** Splits a typed list of fields, such as `customer, createdAt`. */
export function typedFields(list: string): string[] {
  return list.split(",").map((field) => field.trim());
}

/** `ready`, `failed`, or `building 42 %`. */
export function stateText(
  { state, progress }: { readonly state: string; readonly progress: number },
): string {
  return state === "building" ? `building ${progress} %` : state;
}

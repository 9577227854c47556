/**
 * The cells that `dkv list --csv` writes, and that `dkv import` reads back.
 *
 * A spreadsheet runs a cell that begins with `=`, `+`, `-` or `@` as a formula, even in quotes. So
 * such a text gets a _guard_: an apostrophe, as is usual, and a space. Without the space, an import
 * would take other files' texts such as `'+' adds` for guarded, and change them.
 *
 * @module
 */

/** The column with the ends of the keys. It isn't a field, so an import doesn't store it. */
export const KEY_COLUMN = "__key__";

/** Stands for null in a column whose empty cells are missing fields. */
export const NULL_WORD = "null";

const GUARD = "' ";
/** A text that looks guarded needs another guard, so that the import removes only that guard. */
const NEEDS_GUARD = /^(?:' )*\s*[=+\-@]/;
/** Without quotes, a reader may take these texts for null, or trim or split them. */
const NEEDS_QUOTES = /^$|^null$|^\s|\s$|[",;|\t\r\n]/;

export function cellOfText(text: string): string {
  return quotedCell(NEEDS_GUARD.test(text) ? GUARD + text : text);
}

export function quotedCell(text: string): string {
  return NEEDS_QUOTES.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

export function withoutGuard(cell: string): string {
  const isGuarded = cell.startsWith(GUARD) && NEEDS_GUARD.test(cell);
  return isGuarded ? cell.slice(GUARD.length) : cell;
}

/**
 * How the definition of an index (the message `Index` of `proto/kvstore.proto`) says that a field
 * sorts downwards, or that the index has words for a search.
 *
 * For a descending field, programs and people write a minus, but in messages and on disk, the field
 * has a suffix:
 *
 * ```text
 *   written    in the message `Index`
 *   score      score                     ascending
 *   -score     score..desc               descending
 *   .-score    -score                    ascending, for a property whose name begins with a minus
 * ```
 *
 * In a stored index, a minus is part of the property's name. The suffix can't be part of a name,
 * because a path has no empty part.
 *
 * In an index of words (`index_words.ts`), the first value of each entry is a word. So the first
 * field lists the paths of the texts that have these words, as in `subject..body..words`. A node
 * that doesn't know such indexes refuses that field for its empty parts, whereas it would ignore a
 * new member of the message.
 *
 * @module
 */

/** Follows the path of a descending field in the message `Index`. */
const DESCENDING_SUFFIX = "..desc";
/** Ends the first field of an index of words. */
const WORDS_SUFFIX = "..words";

interface Fields {
  readonly fields: readonly string[];
}

/** True for a path such as `profile.city`: names with dots between them, none of which is empty. */
export function isPath(text: string): boolean {
  return !text.split(".").includes("");
}

/** The first field of an index of the words at these paths. */
export function wordsField(paths: readonly string[]): string {
  return paths.join("..") + WORDS_SUFFIX;
}

/** True if the message `Index` is an index of words. */
export function hasWords({ fields }: Fields): boolean {
  return fields[0]?.endsWith(WORDS_SUFFIX) ?? false;
}

/** Reverses {@linkcode wordsField}. Empty for an ordinary index. */
export function wordPathsOf(index: Fields): string[] {
  if (!hasWords(index)) return [];
  return index.fields[0]!.slice(0, -WORDS_SUFFIX.length).split("..");
}

/** The fields by which the message `Index` sorts its records: all but the field of its words. */
export function sortFieldsOf(index: Fields): readonly string[] {
  return hasWords(index) ? index.fields.slice(1) : index.fields;
}

/** True if a field of the message `Index` sorts downwards. */
export function isDescending(field: string): boolean {
  return field.endsWith(DESCENDING_SUFFIX);
}

/** The path of a field of the message `Index`, without its direction. */
export function pathOfField(field: string): string {
  return isDescending(field)
    ? field.slice(0, -DESCENDING_SUFFIX.length)
    : field;
}

/** Converts a field as it is written to a field of the message `Index`. */
export function parseField(written: string): string {
  if (written.startsWith("-")) return written.slice(1) + DESCENDING_SUFFIX;
  return written.startsWith(".-") ? written.slice(1) : written;
}

/** Reverses {@linkcode parseField}. */
export function fieldText(field: string): string {
  if (isDescending(field)) return `-${pathOfField(field)}`;
  return field.startsWith("-") ? `.${field}` : field;
}

/**
 * Suggests the right spelling for a command or a flag that doesn't exist.
 *
 * @module
 */

// @ts-types="@types/damerau-levenshtein"
import editDistance from "damerau-levenshtein";

/** Finds the name with the fewest typos, or else a name that starts with `word`. */
export function closestName(
  word: string,
  names: readonly string[],
): string | undefined {
  const distanceMax = word.length <= 3 ? 1 : 2;
  const distances = names.map((name) =>
    editDistance(word.toLowerCase(), name).steps
  );
  const least = Math.min(...distances);
  if (least <= distanceMax) return names[distances.indexOf(least)];
  return names.find((name) => word.length >= 2 && name.startsWith(word));
}

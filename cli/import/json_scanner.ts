/**
 * Follows the strings and brackets of JSON, one character at a time. The JSON may be broken, and
 * too large for the memory. `json_objects.ts` finds records with it, and `json_wrapper.ts` arrays.
 *
 * @module
 */

export class JsonScanner {
  /** The open brackets of both kinds. It is negative after a bracket that closes nothing. */
  depth = 0;
  isInString = false;
  #isEscaped = false;

  /** Takes the next character. False for the text of a string, and for its closing quote. */
  take(character: string): boolean {
    if (this.isInString) {
      this.isInString = this.#isEscaped || character !== '"';
      this.#isEscaped = !this.#isEscaped && character === "\\";
      return false;
    }
    if (character === '"') this.isInString = true;
    else if (character === "{" || character === "[") this.depth++;
    else if (character === "}" || character === "]") this.depth--;
    return true;
  }
}

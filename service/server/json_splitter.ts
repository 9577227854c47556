/**
 * Splits the body of a request into the JSON texts that follow each other in it, for
 * `json_call.ts`. Each text is one message of the call. It also limits the depth and the number of
 * values of each text before the text is parsed, because two characters can become an object of a
 * hundred bytes.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { ByteBuffer } from "../../base/http2/byte_buffer.ts";

/** The deepest nesting of a JSON text. protobufjs can't encode messages with more levels. */
const DEPTH_MAX = 100;

const SPACE = 0x20;
const QUOTE = 0x22;
const COMMA = 0x2c;
const BACKSLASH = 0x5c;
const OPEN_ARRAY = 0x5b;
const CLOSE_ARRAY = 0x5d;
const OPEN_OBJECT = 0x7b;
const CLOSE_OBJECT = 0x7d;

/**
 * Finds the end of each text by matching brackets. `JSON.parse` checks the rest of the syntax
 * later.
 */
export class JsonSplitter {
  readonly #partial = new ByteBuffer();
  #depth = 0;
  #values = 0;
  #isInString = false;
  #isEscaped = false;

  /** The memory that the incomplete text takes. */
  get partialBytes(): number {
    return this.#partial.length;
  }

  /**
   * Yields the objects and arrays that `data` completes.
   *
   * @throws {DkvError} TOO_MANY_OPERATIONS
   */
  *read(data: Uint8Array): Generator<Uint8Array> {
    let start = 0;
    for (let at = 0; at < data.length; at++) {
      const byte = data[at]!;
      if (at === start && byte <= SPACE && this.partialBytes === 0) start++;
      else if (this.#isLast(byte)) {
        this.#partial.append(data.subarray(start, at + 1));
        start = at + 1;
        this.#values = 0;
        yield this.#partial.take();
      }
    }
    this.#partial.append(data.subarray(start));
  }

  /** The text after the last object, without leading white space. */
  takeRest(): Uint8Array {
    return this.#partial.take();
  }

  #isLast(byte: number): boolean {
    if (this.#isInString) {
      this.#isInString = this.#isEscaped || byte !== QUOTE;
      this.#isEscaped = !this.#isEscaped && byte === BACKSLASH;
    } else if (byte === QUOTE) this.#isInString = true;
    else if (byte === CLOSE_OBJECT || byte === CLOSE_ARRAY) {
      return --this.#depth <= 0;
    } else if (byte === OPEN_OBJECT || byte === OPEN_ARRAY) {
      if (++this.#depth > DEPTH_MAX) throw tooMany("levels", DEPTH_MAX);
      this.#countValue();
    } else if (byte === COMMA) this.#countValue();
    return false;
  }

  #countValue(): void {
    const max = LIMITS.requestFieldsMax;
    if (++this.#values > max) throw tooMany("values", max);
  }
}

function tooMany(what: string, max: number): DkvError {
  const text = `The JSON text has too many ${what}: at most ${max}`;
  return new DkvError("TOO_MANY_OPERATIONS", text);
}

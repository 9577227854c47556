/**
 * Parses stored values as JSON, for entries and for the messages of queues.
 *
 * @module
 */

import { withoutByteOrderMark } from "../../base/encoding/utf8.ts";

/**
 * Like `JSON.parse`, whose own error quotes the text. A value may be a secret, and errors end up in
 * logs and responses. `nameOf` returns the subject of the error, such as `The value of key "a"`.
 * As in a collection, the text may begin with a byte order mark, which a file has brought along.
 *
 * @throws {SyntaxError}
 * @internal
 */
export function parseStored(text: string, nameOf: () => string): unknown {
  try {
    return JSON.parse(withoutByteOrderMark(text));
  } catch {
    throw new SyntaxError(`${nameOf()} is not valid JSON`);
  }
}

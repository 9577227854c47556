/**
 * The text format of gRPC-Web (`doc/PROTOCOL-WEB.md` in gRPC's repository): the bytes of the binary
 * format in base64. The official client `grpc-web` can read a stream of responses only in this
 * format, because XMLHttpRequest shows a binary response only once it is complete.
 *
 * A sender encodes and pads each piece of a body by itself, so padding can occur anywhere in a
 * body.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { joinBytes } from "../../base/encoding/bytes.ts";
import { toLatin1 } from "../../base/encoding/latin1.ts";
import { DkvError } from "../../base/errors.ts";

/** Base64 encodes up to three bytes as a group of this many characters. */
const GROUP_CHARACTERS = 4;
/** Whole groups, each of which may end in padding. */
const GROUPS_REGEXP = /^(?:[A-Za-z\d+/]{2}(?:[A-Za-z\d+/][A-Za-z\d+/=]|==))*$/;

/** Encodes a piece of a response, so that the client can decode it without the next piece. */
export function encodeWebText(piece: Uint8Array): Uint8Array {
  const bytes = Buffer.from(piece.buffer, piece.byteOffset, piece.length);
  return Buffer.from(bytes.toString("base64"), "latin1");
}

/** Decodes the body of a request, which may arrive in pieces of any size. */
export class WebTextDecoder {
  /** The characters of a group whose end has not arrived yet. */
  #rest = "";

  /**
   * Returns the bytes of the groups that this piece of the body completes.
   *
   * @throws {DkvError} MALFORMED if the body isn't base64, or ends within a group
   */
  read(piece: Uint8Array, isEnd: boolean): Uint8Array {
    const text = this.#rest + toLatin1(piece);
    const restLength = isEnd ? 0 : text.length % GROUP_CHARACTERS;
    const groups = text.slice(0, text.length - restLength);
    this.#rest = text.slice(groups.length);
    // Buffer would skip invalid characters without an error, and stop at the first padding.
    if (!GROUPS_REGEXP.test(groups)) {
      const reason = "The body of a request in grpc-web-text isn't base64";
      throw new DkvError("MALFORMED", reason);
    }
    const parts = groups.match(/[^=]+/g) ?? [];
    return joinBytes(parts.map((part) => Buffer.from(part, "base64")));
  }
}

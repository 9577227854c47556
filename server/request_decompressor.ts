/**
 * Decompresses the messages of requests. Responses are never compressed.
 *
 * @module
 */

import { gunzipSync, inflateSync } from "node:zlib";
import { DkvError } from "../base/errors.ts";
import type { Decompressor } from "../http2/message_reader.ts";

export class RequestDecompressor implements Decompressor {
  readonly #bytesMax: number;
  readonly #encoding: string;
  /** The size of all decompressed messages. */
  inflatedBytes = 0;

  /** `encoding` is the header `grpc-encoding`. */
  constructor(bytesMax: number, encoding: string) {
    this.#bytesMax = bytesMax;
    this.#encoding = encoding;
  }

  decompress(message: Uint8Array): Uint8Array {
    const inflate = this.#encoding === "gzip"
      ? gunzipSync
      : this.#encoding === "deflate"
      ? inflateSync
      : undefined;
    if (inflate === undefined) {
      throw new DkvError(
        "MALFORMED",
        `The message is compressed with ${this.#encoding}, which is not supported`,
      );
    }
    try {
      const inflated = inflate(message, { maxOutputLength: this.#bytesMax });
      this.inflatedBytes += inflated.length;
      return inflated;
    } catch (cause) {
      if ((cause as { code?: string }).code === "ERR_BUFFER_TOO_LARGE") {
        throw new DkvError(
          "REQUEST_TOO_LARGE",
          `The decompressed message is too large: at most ${this.#bytesMax} bytes`,
          { cause },
        );
      }
      throw new DkvError("MALFORMED", "The message can't be decompressed", {
        cause,
      });
    }
  }
}

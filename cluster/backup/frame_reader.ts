/**
 * Splits a stream of bytes into the frames of `frame.ts`, and verifies their checksums.
 *
 * @module
 */

import { crc32 } from "node:zlib";
import { joinBytes } from "../../base/bytes.ts";
import { DkvError } from "../../base/errors.ts";
import { readPieces } from "../../base/files.ts";
import {
  decodePrefix,
  type FrameType,
  invalidBackup,
  PREFIX_BYTES,
} from "./frame.ts";

const CHUNK_BYTES = 1024 * 1024;

export interface DecodedFrame {
  readonly type: FrameType;
  readonly prefix: Uint8Array;
  readonly body: Uint8Array;
}

/** The stream ends inside a backup. That is normal only for a file that `--follow` is appending to. */
export class TruncatedError extends DkvError {
  constructor(path: string, bytes: number) {
    super(
      "BACKUP_INVALID",
      `${path} is truncated: it ends after ${bytes} bytes, before the end of the backup`,
    );
  }
}

export class FrameReader implements AsyncDisposable {
  /** For messages. */
  readonly path: string;
  /** The number of bytes that have been consumed. */
  offset = 0;
  readonly #chunks: AsyncIterator<Uint8Array>;
  #chunk: Uint8Array = new Uint8Array(0);

  /** The chunks must not change afterwards: frames are views of them. */
  constructor(chunks: AsyncIterable<Uint8Array>, path: string) {
    this.#chunks = chunks[Symbol.asyncIterator]();
    this.path = path;
  }

  /** Reads a file, or a part of it. */
  static open(path: string, { start = 0, end = Infinity } = {}): FrameReader {
    const chunks = readPieces(path, CHUNK_BYTES, { start, end });
    const reader = new FrameReader(chunks, path);
    reader.offset = start;
    return reader;
  }

  async hasMore(): Promise<boolean> {
    while (this.#chunk.length === 0) {
      const { done, value } = await this.#chunks.next();
      if (done) return false;
      this.#chunk = value;
    }
    return true;
  }

  /** @throws {TruncatedError} */
  async bytes(length: number): Promise<Uint8Array> {
    const parts: Uint8Array[] = [];
    for (const end = this.offset + length; this.offset < end;) {
      if (!await this.hasMore()) {
        throw new TruncatedError(this.path, this.offset);
      }
      const part = this.#chunk.subarray(0, end - this.offset);
      this.#chunk = this.#chunk.subarray(part.length);
      this.offset += part.length;
      parts.push(part);
    }
    return parts.length === 1 ? parts[0]! : joinBytes(parts);
  }

  /** @throws {DkvError} BACKUP_INVALID */
  async frame(): Promise<DecodedFrame> {
    const start = this.offset;
    const prefix = await this.bytes(PREFIX_BYTES);
    const fields = decodePrefix(prefix);
    if (fields !== null) {
      const body = await this.bytes(fields.bodyBytes);
      if (crc32(body) === fields.bodyCrc) {
        return { type: fields.type, prefix, body };
      }
    }
    throw this.damaged(`the frame at byte ${start} fails its checksum`);
  }

  damaged(how: string): DkvError {
    return invalidBackup(this.path, `is damaged: ${how}`);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#chunks.return?.();
  }
}

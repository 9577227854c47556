/**
 * Keys and values as JSON: reading the lines of an export (`client/admin/export_format.ts`), and
 * the output of `--json`.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { crc32 } from "node:zlib";
import { KIB, LIMITS } from "../base/limits.ts";
import { decodeUtf8 } from "../base/encoding/text.ts";
import type { KeyValueRecord } from "../client/admin/export_format.ts";
import type { Entry } from "../client/client.ts";
import { bytesField } from "../client/calls/result.ts";
import { denoKvText } from "./denokv_text.ts";
import { CommandError } from "./exit.ts";

/**
 * The longest line: a key and value of the largest size, with every byte escaped as `\u0000`, and
 * room for the other fields.
 */
export const LINE_BYTES_MAX = 6 * LIMITS.commandBytesMax +
  64 * KIB;

/** The first or the last line of an export. */
const FRAME_REGEXP =
  /^{"revision":\d+,("endsWithChecksum":true|"crc32":(\d+))}$/;
const IF_EDITED = "If you have edited it, add --unverified";

const encoder = new TextEncoder();

/** Consecutive lines of a file. */
export interface Lines {
  /** Number of the first line; a file starts with line 1. */
  readonly first: number;
  readonly lines: readonly string[];
  /** Offset in the file, in bytes, after the last line. */
  readonly endBytes: number;
}

/**
 * Verifies the CRC-32 of an export, which covers the lines from its first line to its
 * last line. JSON lines from other sources lack these two lines, and aren't checked.
 */
export class ExportChecksum {
  /** The checksum so far. Null before the first line of an export, and after its last line. */
  #crc: number | null = null;

  /**
   * Adds a line to the checksum. If it is the last line of an export, verifies the checksum.
   *
   * @throws {CommandError} if the export has been changed. The caller adds the line number.
   */
  add(line: string): void {
    line = line.trim();
    const [, field, crc] = line.match(FRAME_REGEXP) ?? [];
    if (field === undefined) {
      if (this.#crc !== null && line !== "") this.#crc = crc32(line, this.#crc);
    } else if (crc === undefined) {
      this.end();
      this.#crc = crc32(line);
    } else if (Number(crc) === this.#crc) this.#crc = null;
    else throw new CommandError(`the export fails its checksum. ${IF_EDITED}`);
  }

  /** @throws {CommandError} if an export lacks its last line */
  end(): void {
    if (this.#crc === null) return;
    throw new CommandError(`the export is truncated. ${IF_EDITED}`);
  }
}

/** The object that `--json` prints for an entry. */
export function entryJson(
  entry: Entry,
  { keysOnly = false } = {},
): Readonly<Record<string, unknown>> {
  const { createRevision, modRevision, version, lease, expiresAtMs } = entry;
  const denoKv = denoKvText(entry.keyBytes, entry.value);
  return {
    ...bytesField("key", entry.keyBytes),
    ...(keysOnly ? {} : bytesField("value", entry.value)),
    ...(denoKv === null ? {} : {
      denoKey: denoKv.key,
      ...(keysOnly ? {} : { denoValue: denoKv.value }),
    }),
    createRevision,
    modRevision,
    version,
    ...expiresAtMs !== null
      ? { expiresAt: new Date(expiresAtMs) }
      : lease !== 0n && { lease: lease.toString() },
  };
}

/**
 * Parses a line of an export; null if it is empty. Unknown fields are ignored, so that the output
 * of `dkv list --json` can be imported too.
 *
 * @throws {CommandError} if the line is invalid. The caller adds the line number.
 */
export function parseRecord(
  line: string,
): KeyValueRecord | { revision: number } | null {
  if (line.trim() === "") return null;
  let fields: unknown;
  try {
    fields = JSON.parse(line);
  } catch {
    throw new CommandError("not JSON");
  }
  if (typeof fields !== "object" || fields === null || Array.isArray(fields)) {
    throw new CommandError("not an object");
  }
  if ("revision" in fields && !("key" in fields || "keyBase64" in fields)) {
    const { revision } = fields;
    if (Number.isSafeInteger(revision)) return { revision: Number(revision) };
    throw new CommandError("revision is not an integer");
  }
  const key = readBytesField(fields as Record<string, unknown>, "key");
  const value = readBytesField(fields as Record<string, unknown>, "value");
  if (key.length === 0) throw new CommandError("key is empty");
  for (const [name, { length }] of Object.entries({ key, value })) {
    if (length <= LIMITS.valueBytesMax) continue;
    throw new CommandError(
      `${name} is too large: ${length} bytes, at most ${LIMITS.valueBytesMax}`,
    );
  }
  if (!("expiresAt" in fields)) return { key, value };
  const expiresAtMs = typeof fields.expiresAt === "string"
    ? Date.parse(fields.expiresAt)
    : NaN;
  if (Number.isNaN(expiresAtMs)) {
    throw new CommandError("expiresAt is not a time");
  }
  return { key, value, expiresAtMs };
}

function readBytesField(
  fields: Record<string, unknown>,
  name: string,
): Uint8Array {
  const { [name]: text, [`${name}Base64`]: base64 } = fields;
  if (text !== undefined && base64 !== undefined) {
    throw new CommandError(`has both ${name} and ${name}Base64`);
  }
  if (typeof text === "string") {
    // A lone surrogate has no UTF-8 encoding; the encoder would replace it.
    if (!text.isWellFormed()) {
      throw new CommandError(`${name} contains a lone surrogate`);
    }
    return encoder.encode(text);
  }
  if (typeof base64 === "string") {
    const bytes = Buffer.from(base64, "base64");
    if (bytes.toString("base64") === base64) return new Uint8Array(bytes);
    throw new CommandError(`${name}Base64 is not base64`);
  }
  if (text === undefined && base64 === undefined) {
    throw new CommandError(`${name} is missing`);
  }
  throw new CommandError(`${name} is not a string`);
}

/**
 * Splits a stream of bytes into lines. Yields many lines at a time, which is much faster than one
 * by one.
 *
 * @throws {CommandError} with the line number, if a line is too long or isn't UTF-8.
 */
export async function* readLines(
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<Lines, void, undefined> {
  /** The beginning of a line whose end hasn't arrived. */
  let rest: Uint8Array[] = [];
  let restBytes = 0;
  let endBytes = 0;
  let first = 1;
  for await (const chunk of chunks) {
    const end = chunk.lastIndexOf(0x0a) + 1;
    if (end > 0) {
      endBytes += restBytes + end;
      const lines = decode([...rest, chunk.subarray(0, end - 1)], first);
      yield { first, lines, endBytes };
      first += lines.length;
      rest = [];
      restBytes = 0;
    }
    // Copied, because the source may reuse the chunk's memory.
    rest.push(chunk.slice(end));
    restBytes += chunk.length - end;
    if (restBytes > LINE_BYTES_MAX) {
      throw new CommandError(`${first}: longer than ${LINE_BYTES_MAX} bytes`);
    }
  }
  endBytes += restBytes;
  if (restBytes > 0) yield { first, lines: decode(rest, first), endBytes };
}

function decode(pieces: readonly Uint8Array[], first: number): string[] {
  const bytes = Buffer.concat(pieces);
  const text = decodeUtf8(bytes);
  if (text !== null) return text.split("\n");
  // A newline byte is never part of another UTF-8 character, so lines can be checked one by one.
  const at = bytes.toString("latin1").split("\n").findIndex((line) =>
    decodeUtf8(Buffer.from(line, "latin1")) === null
  );
  throw new CommandError(`${first + at}: not UTF-8`);
}

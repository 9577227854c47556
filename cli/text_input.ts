/**
 * Reads the text files that people give to commands, piece by piece, and names the place of a
 * mistake. A file is UTF-8 unless the user names its encoding. It may begin with a byte order mark,
 * and ends its lines with LF, CRLF or CR.
 *
 * @module
 */

import { countLineEnds, LINE_END } from "../base/encoding/text.ts";
import { withoutByteOrderMark } from "../base/encoding/utf8.ts";
import { KIB, LIMITS } from "../base/limits.ts";
import { CommandError } from "./exit.ts";

/**
 * The longest line or record: a key and a value of the largest size, with every byte escaped as
 * `\u0000`, and room for the other fields.
 */
export const LINE_CHARACTERS_MAX = 6 * LIMITS.commandBytesMax + 64 * KIB;

/** The encodings by their byte order marks, with one character for each byte. */
const MARKS = [
  ["\xef\xbb\xbf", "utf-8"],
  ["\xff\xfe", "utf-16le"],
  ["\xfe\xff", "utf-16be"],
] as const;
const MARK_BYTES_MAX = 3;

/** A mistake in one line of a file. {@linkcode inFile} adds the name of the file. */
export class LineError extends CommandError {
  /** A file starts with line 1. */
  constructor(line: number, cause: string) {
    super(`${line}: ${cause}`);
  }
}

/** Calls `run`, and makes its `CommandError` the mistake of a line. */
export function atLine<T>(line: number, run: () => T): T {
  try {
    return run();
  } catch (error) {
    if (!(error instanceof CommandError)) throw error;
    throw new LineError(line, error.message);
  }
}

/** What precedes the number of a line in messages: `FILE:`, or `line ` for standard input. */
export function placeOf(path: string): string {
  return path === "-" ? "line " : `${path}:`;
}

/** Calls `read`, and adds the name of the file to the mistake of a line. */
export async function inFile<T>(
  path: string,
  read: () => Promise<T>,
): Promise<T> {
  try {
    return await read();
  } catch (error) {
    if (!(error instanceof LineError)) throw error;
    throw new CommandError(placeOf(path) + error.message);
  }
}

/** @throws {LineError} if the line or record that begins in `line` is too long to be valid. */
export function checkLength(text: string, line: number): void {
  if (text.length <= LINE_CHARACTERS_MAX) return;
  throw new LineError(line, `longer than ${LINE_CHARACTERS_MAX} characters`);
}

/**
 * Decodes a stream of bytes. No piece ends within a character, or between CR and LF.
 *
 * @param encoding A name for `TextDecoder`, from a command that has the flag `--encoding`.
 * @throws {LineError} if the bytes aren't text.
 */
export async function* readText(
  chunks: AsyncIterable<Uint8Array>,
  encoding?: string,
): AsyncGenerator<string, void, undefined> {
  // Only the strict decoder tells a mistake from a real U+FFFD, and only the other shows its place.
  const strict = new TextDecoder(encoding, { fatal: true });
  // Deno 2.9.11 would take U+FEFF for a byte order mark at the start of later chunks, too.
  const lenient = new TextDecoder(encoding, { ignoreBOM: true });
  let isFirst = true;
  let line = 1;
  let heldBack = "";
  const decode = (chunk?: Uint8Array) => {
    const stream = chunk !== undefined;
    const decoded = heldBack + lenient.decode(chunk, { stream });
    const text = isFirst ? withoutByteOrderMark(decoded) : decoded;
    isFirst &&= decoded === "";
    let mistakeAt = text.indexOf("\0");
    try {
      strict.decode(chunk, { stream });
    } catch {
      mistakeAt = text.search(/[\0\ufffd]|$/);
    }
    if (mistakeAt >= 0) {
      line += countLineEnds(text.slice(0, mistakeAt));
      throw new LineError(line, notTextCause(encoding));
    }
    heldBack = stream && text.endsWith("\r") ? "\r" : "";
    const piece = text.slice(0, text.length - heldBack.length);
    line += countLineEnds(piece);
    return piece;
  };
  let head = "";
  for await (const chunk of chunks) {
    if (encoding !== undefined && head.length < MARK_BYTES_MAX) {
      head += String.fromCharCode(...chunk.subarray(0, MARK_BYTES_MAX));
      checkMark(head, strict.encoding);
    }
    yield decode(chunk);
  }
  yield decode();
}

/** Most encodings accept any bytes, so a wrong name would garble all letters without an error. */
function checkMark(head: string, encoding: string): void {
  const [, marked] = MARKS.find(([mark]) => head.startsWith(mark)) ?? [];
  if (marked === undefined || marked === encoding) return;
  throw new LineError(
    1,
    `not ${encoding.toUpperCase()} text, because it begins with the byte order mark of ${marked.toUpperCase()}. Pass --encoding ${marked}`,
  );
}

function notTextCause(encoding: string | undefined): string {
  const advice = encoding === undefined
    ? "If it is a workbook, UTF-16 or Windows-1252, save it as UTF-8"
    : "If it is a workbook, save it as CSV. Otherwise, name its encoding, as in --encoding windows-1252 or --encoding utf-16le";
  const name = encoding?.toUpperCase() ?? "UTF-8";
  return `not ${name} text. If the file is compressed, unpack it. ${advice}`;
}

/**
 * The lines of a stream of bytes, without their ends, each after its number.
 *
 * @throws {LineError} if a line is too long or isn't text.
 */
export async function* readLines(
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<[number, string], void, undefined> {
  let number = 1;
  let line = "";
  for await (const piece of readText(chunks)) {
    const [first, ...others] = piece.split(LINE_END);
    line += first;
    checkLength(line, number);
    for (const next of others) {
      yield [number++, line];
      line = next;
    }
  }
  if (line !== "") yield [number, line];
}

/**
 * Converts SQLite's errors to errors of dkv that name the file and tell the operator what to do.
 *
 * @module
 */

import {
  AssertionError,
  DkvError,
  type ErrorCode,
  hasCode,
} from "../../base/errors.ts";
import { lacksSpace } from "./free_space.ts";

const SQLITE_BUSY = 5;
const SQLITE_READONLY = 8;
const SQLITE_IOERR = 10;
const SQLITE_CORRUPT = 11;
const SQLITE_FULL = 13;
const SQLITE_CANTOPEN = 14;
const SQLITE_NOTADB = 26;
const SQLITE_IOERR_WRITE = 10 + (3 << 8);
/** No space for the index of the write-ahead log. */
const SQLITE_IOERR_SHMSIZE = 10 + (19 << 8);

/** The error for a damaged file. `what` completes the sentence "FILE is damaged: …". */
export function corruptError(
  path: string,
  what: string,
  cause?: unknown,
): DkvError {
  return new DkvError("DATA_CORRUPT", `${path} is damaged: ${what}`, { cause });
}

/**
 * Damage that a node can't repair by copying one replica again: damage to the journal, which holds the
 * votes of all replicas, or to `default`, which says what the other replicas are.
 */
export class NodeDamageError extends DkvError {
  /** Turns damage into a {@linkcode NodeDamageError}, and returns any other error as it is. */
  static from(error: unknown): unknown {
    const isDamage = hasCode(error, "DATA_CORRUPT") &&
      !(error instanceof NodeDamageError);
    return isDamage ? new NodeDamageError(error as Error) : error;
  }

  constructor(cause: Error) {
    super(
      "DATA_CORRUPT",
      `${cause.message}. This node will not use it again. Move its data directory away, but keep it, ` +
        "and start the node again: it joins as a new member and copies the data from the other nodes",
      { cause },
    );
  }
}

/**
 * Runs a function that uses SQLite. Errors that aren't from dkv become a `DkvError` that names the
 * file.
 */
export function translateErrors<T>(path: string, run: () => T): T {
  try {
    return run();
  } catch (error) {
    throw translateError(path, error);
  }
}

/** The error that {@linkcode translateErrors} throws in place of `cause`. */
export function translateError(path: string, cause: unknown): Error {
  if (cause instanceof DkvError || cause instanceof AssertionError) {
    return cause;
  }
  const { message = String(cause) } = cause as Error;
  const error = (code: ErrorCode, text: string) =>
    new DkvError(code, text, { cause });
  switch (codeOf(path, cause)) {
    case SQLITE_CORRUPT:
    case SQLITE_NOTADB:
      return corruptError(path, message, cause);
    case SQLITE_FULL:
      return error(
        "DISK_FULL",
        `No space left to write ${path}: free some space on its disk`,
      );
    case SQLITE_BUSY:
      return error(
        "CONFIG_INVALID",
        `${path} is in use by another process: each node needs its own data directory`,
      );
    case SQLITE_READONLY:
    case SQLITE_CANTOPEN:
      return error(
        "CONFIG_INVALID",
        `Cannot write ${path}: check its permissions, and how its disk is mounted`,
      );
    case SQLITE_IOERR:
      return error(
        "DISK_FAILED",
        `The disk of ${path} has failed: ${message}. Check the disk and the kernel's log`,
      );
    default:
      return error("INTERNAL", `Cannot use ${path}: ${message}`);
  }
}

/** True if SQLite found no space to write the file at `path`. */
export function isFull(path: string, error: unknown): boolean {
  return codeOf(path, error) === SQLITE_FULL;
}

function codeOf(path: string, error: unknown): number {
  const { message = "", errcode = codeOfMessage(message) } = error as {
    errcode?: number;
    message?: string;
  };
  // The statements are fixed, so they fail in this way only if the schema in the file is damaged.
  if (/no such (table|column)|has \d+ columns/.test(message)) {
    return SQLITE_CORRUPT;
  }
  if (errcode === SQLITE_IOERR_SHMSIZE) return SQLITE_FULL;
  if (/Input\/output error/.test(message)) return SQLITE_IOERR;
  // Without a code, a log index that can't grow looks like any other I/O error, and so does an exceeded
  // quota. Only the file system can tell them apart.
  const isUnclear = errcode === SQLITE_IOERR || errcode === SQLITE_IOERR_WRITE;
  return isUnclear && lacksSpace(path) ? SQLITE_FULL : errcode & 0xff;
}

/**
 * In Deno, errors of `exec` and of opening a file have no code, only the text of sqlite3_errstr.
 */
function codeOfMessage(message: string): number {
  if (/malformed|corrupt|unsupported file format/.test(message)) {
    return SQLITE_CORRUPT;
  }
  if (/not a database/.test(message)) return SQLITE_NOTADB;
  if (/is full/.test(message)) return SQLITE_FULL;
  if (/readonly/.test(message)) return SQLITE_READONLY;
  if (/unable to open/.test(message)) return SQLITE_CANTOPEN;
  if (/disk I\/O/.test(message)) return SQLITE_IOERR;
  if (/is locked|busy/.test(message)) return SQLITE_BUSY;
  return 0;
}

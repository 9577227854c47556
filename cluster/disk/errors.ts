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
  MAJORITY_WARNING,
} from "../../base/errors.ts";
import { isNoSpace } from "../../base/files/files.ts";
import { lacksSpace } from "./free_space.ts";

const SQLITE_IOERR = 10;
const SQLITE_IOERR_WRITE = 10 + (3 << 8);
/**
 * SQLite's code for a failure to enlarge the `-shm` file, which is the index of the write-ahead
 * log. It means that the disk is full.
 */
const SQLITE_IOERR_SHMSIZE = 10 + (19 << 8);

/**
 * How to classify an error of SQLite. Each row has a kind of fault, the primary result codes that
 * mean it (https://sqlite.org/rescode.html), and a pattern for the message. The pattern is for
 * errors without a code: in Deno, the errors of `exec` and of opening a file have none.
 */
const FAULTS = [
  ["damaged", [11], /malformed|corrupt|unsupported file format/],
  ["damaged", [26], /not a database/],
  ["full", [13], /is full/],
  ["unwritable", [8, 14], /readonly|unable to open/],
  ["failed", [SQLITE_IOERR], /disk I\/O/],
  ["busy", [5], /is locked|busy/],
] as const;

/** The error for a damaged file. `what` completes the sentence "FILE is damaged: …". */
export function corruptError(
  path: string,
  what: string,
  cause?: unknown,
): DkvError {
  return new DkvError("DATA_CORRUPT", `${path} is damaged: ${what}`, { cause });
}

/**
 * Damage that a node can't repair by copying a single replica again from other nodes. It is damage
 * to the journal, which holds the votes of all replicas, or to the file of `default`, whose
 * catalogue says which other replicas the node has.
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
        `and start the node again: it joins as a new member and copies the data from the other nodes. ${MAJORITY_WARNING}`,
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
  switch (faultOf(path, cause)) {
    case "damaged":
      return corruptError(path, message, cause);
    case "full":
      return error(
        "DISK_FULL",
        `No space left to write ${path}: free some space on its disk`,
      );
    case "busy":
      return inUseError(path, cause);
    case "unwritable":
      return error(
        "CONFIG_INVALID",
        `Cannot write ${path}: check its permissions, how its disk is mounted, and the limit of open files`,
      );
    case "noDescriptor":
      return error("CONFIG_INVALID", `Cannot use ${path}: Too many open files`);
    case "failed":
      return error(
        "DISK_FAILED",
        `The disk of ${path} has failed: ${message}. Check the disk and the kernel's log`,
      );
    default:
      return error("INTERNAL", `Cannot use ${path}: ${message}`);
  }
}

/** The error for a file or directory that another process has locked. */
export function inUseError(path: string, cause?: unknown): DkvError {
  const text =
    `${path} is in use by another process: each node needs its own data directory`;
  return new DkvError("CONFIG_INVALID", text, { cause });
}

/** True if SQLite found no space to write the file at `path`. */
export function isFull(path: string, error: unknown): boolean {
  return faultOf(path, error) === "full";
}

function faultOf(path: string, error: unknown) {
  const { message = "", errcode } = error as Error & { errcode?: number };
  // Without a free descriptor, Deno 2.9.3 refuses to use a file while the file is synced in the
  // background (`scripts/workarounds/deno-file-busy.sh`).
  if (error instanceof Deno.errors.Busy) return "noDescriptor";
  // dkv's SQL statements never change, so a missing table or column means that the schema in the
  // file is damaged.
  if (/no such (table|column)|has \d+ columns/.test(message)) return "damaged";
  if (errcode === SQLITE_IOERR_SHMSIZE || isNoSpace(error)) return "full";
  if (/Input\/output error/.test(message)) return "failed";
  const [fault] =
    FAULTS.find(([, codes, text]) =>
      errcode === undefined
        ? text.test(message)
        : codes.some((code) => code === (errcode & 0xff))
    ) ?? [];
  // Two kinds of missing space look like any other I/O error: an exceeded disk quota, and a `-shm`
  // file that can't grow, if the error has no code. Writing a small test file tells them from a
  // failed disk.
  const isUnclear = fault === "failed" &&
    [undefined, SQLITE_IOERR, SQLITE_IOERR_WRITE].includes(errcode);
  return isUnclear && lacksSpace(path) ? "full" : fault;
}

/**
 * Two kinds of errors: `AssertionError` for bugs in dkv, which stop the node, and `DkvError` with a
 * stable code for everything that callers can handle.
 *
 * @module
 */

import { textOfKey } from "./latin1.ts";

/** A bug in dkv, never a mistake of the caller. */
export class AssertionError extends Error {
  override name = "AssertionError";
}

/**
 * Throws an {@linkcode AssertionError} if the condition is false. On hot paths, pass the message as
 * a function, so that the text is built only if the assertion fails.
 */
export function assert(
  condition: unknown,
  message: string | (() => string),
): asserts condition {
  if (condition) return;
  throw new AssertionError(typeof message === "string" ? message : message());
}

/** Marks a branch that the type checker proves unreachable, such as the default of a `switch`. */
export function unreachable(value: never): never {
  throw new AssertionError(`Unreachable: ${JSON.stringify(value)}`);
}

/**
 * The codes of {@linkcode DkvError}. They are stable, so programs can depend on them.
 * `docs/errors.md` explains each code.
 */
export type ErrorCode = keyof typeof ERROR_ADVICE;

/** What to do about each error, by its code. `docs/errors.md` contains the same phrases. */
export const ERROR_ADVICE = {
  KEY_EMPTY: "pass a non-empty key",
  KEY_NOT_FOUND: "put the key first",
  KEY_TOO_LARGE: "use shorter keys: the message shows the limit",
  VALUE_TOO_LARGE: "split the value across several keys",
  VALUE_INVALID: "check the stored value, and put a number there",
  REQUEST_TOO_LARGE: "split the request into several smaller ones",
  RANGE_INVERTED: "swap the bounds, or leave out `end`",
  REVISION_INVALID: "pass a revision that the store returned",
  REVISION_FUTURE: "pass a revision that this cluster returned",
  TIME_AMBIGUOUS: "pass one of the revisions that the message names",
  REVISION_COMPACTED:
    "open a new watch without `from`, then read all keys again",
  LEASE_NOT_FOUND: "stop the work that depends on it, then create a new lease",
  MESSAGE_NOT_HELD: "nothing: another delivery has the message",
  MESSAGE_NOT_KEPT:
    "set the queue's `keep`, long and large enough, before you enqueue",
  MESSAGE_FAILED: "remove the cause, then retry the dead letter",
  LEASE_EXISTS: "pass another id, or none",
  LEASE_INVALID: "use a value in the range that the message shows",
  TOO_MANY_OPERATIONS:
    "split it, or use `batch` if the operations don't depend on each other",
  DUPLICATE_KEY: "combine both changes into one",
  UNIQUE_VIOLATION: "choose another value, or change the other record first",
  INDEX_NOT_FOUND: "correct the name and the fields, or create the index first",
  INDEX_NOT_READY:
    "wait until `dkv index list` shows the index as ready, and read a current revision",
  INDEX_INVALID: "correct the definition or the query, as the message says",
  INDEX_LIMIT: "drop indexes that you don't need: the message shows the limit",
  INDEX_VALUE_INVALID:
    "change the field that the message names, or drop the index",
  CROSS_SHARD: "use keys with the same first part, or one operation for each",
  WRONG_SHARD:
    "send the call to the shard that the message names, as the client library does",
  SEQUENCE_STALE:
    "check whether the write was applied, and use a new number for each write",
  SESSION_EXPIRED:
    "send it again with a newer `since` if no earlier attempt can have been applied, as the client library does",
  OUT_OF_ORDER:
    "send it again after the earlier write, as the client library does",
  MALFORMED:
    "correct the request, or use a client and a node of the same version",
  CANCELLED: "connect again, unless you closed the client yourself",
  DEADLINE_EXCEEDED:
    "retry with a longer timeout, or with fewer operations at a time",
  OUTCOME_UNKNOWN:
    "retry it if applying it twice does no harm, or with a check that fails if it was applied",
  NO_LEADER: "retry; if the error persists, start the nodes that are down",
  NOT_LEADER: "retry: the client finds the new leader",
  SHUTTING_DOWN: "retry: the client switches to another node",
  UNREACHABLE:
    "check that the nodes are running and that the addresses are correct, then retry",
  OVERLOADED: "wait until some have finished, then retry with fewer at a time",
  DISK_FULL:
    "free up space, or delete keys and run `dkv compact`; then writes are accepted again",
  USER_NAME_EMPTY: "pass a non-empty name",
  USER_EXISTS: "choose another name, or change the existing user",
  USER_NOT_FOUND: "correct the name, or add the user first",
  USER_LIMIT:
    "remove users or roles that you don't need: the message shows the limit",
  ROLE_NAME_EMPTY: "pass a non-empty name",
  ROLE_EXISTS: "choose another name, or change the existing role",
  ROLE_NOT_FOUND: "correct the name, or add the role first",
  ROLE_NOT_GRANTED: "correct the name; there is nothing to revoke",
  PERMISSION_NOT_GRANTED: "revoke the same range that was granted",
  ROOT_USER_MISSING: "run `dkv user add root`",
  ROOT_ROLE_MISSING: "run `dkv user grant root root`",
  ROOT_REQUIRED: "disable authentication first",
  AUTH_DISABLED: "run `dkv auth enable`, or connect without a user",
  AUTH_REQUIRED:
    "pass `user` and `password`, or `tls` with a client certificate",
  AUTH_FAILED: "check the name and the password of the user",
  AUTH_TOKEN_INVALID: "log in again; the client library does it by itself",
  PERMISSION_DENIED:
    "ask an administrator to grant the permission to a role of the user",
  DATABASE_INVALID: "correct what the message names",
  DATABASE_EXISTS: "choose another name, or use the existing database",
  DATABASE_NOT_FOUND: "correct the name, or create the database first",
  DATABASE_REPLACED:
    "connect again, and start the work over in the new database",
  DATABASE_LIMIT:
    "delete databases that you don't need: the message shows the limit",
  DATABASE_RESTORING: "wait for `dkv restore`, or run it again",
  RESTORE_REFUSED: "restore into a new cluster, or with `--as`",
  QUOTA_EXCEEDED:
    "delete keys, send fewer requests, or raise the limit that the message names; for a quota: dkv database quota",
  CONFIG_INVALID: "correct the field that the message names",
  IDENTITY_MISMATCH:
    "use the data directory of this node, or a new one if that was lost; keep this directory. A client must connect again",
  WRONG_CLUSTER:
    "check the addresses with dkv status, which names each cluster",
  MEMBERSHIP_REFUSED:
    "wait for the previous change to finish, or do what the message says",
  BACKUP_INVALID: "use another backup",
  BACKUP_INCOMPLETE: "start the missing nodes, or choose another time",
  DATA_CORRUPT:
    "if a majority of the nodes keeps its data, move this node's data directory away, and start it again",
  DISK_FAILED: "check the disk and the kernel's log, and start the node again",
  FORMAT_UNSUPPORTED:
    "start the node with the version of dkv that wrote its data",
  UPGRADE_REQUIRED: "upgrade all nodes, then run `dkv upgrade finalize`",
  RUNTIME_UNSUPPORTED: "use the version that the message names",
  INTERNAL: "report the message, and check whether the write was applied",
};

/** The codes of errors after which the operation may have had an effect. */
const UNKNOWN_OUTCOMES: readonly ErrorCode[] = [
  "SEQUENCE_STALE",
  "OUTCOME_UNKNOWN",
  "INTERNAL",
];

/**
 * The record that an index has refused, as in `proto/kvstore.proto`. The keys have one code unit
 * per byte.
 */
export interface IndexViolation {
  /** The name of the index. */
  readonly index: string;
  /** The key of the record. */
  readonly key: string;
  /** The key of the record with the same unique values, if the caller may read that key. */
  readonly otherKey?: string | undefined;
}

/** The options of a {@linkcode DkvError}. */
export interface DkvErrorOptions extends ErrorOptions {
  /** Gives the error the properties `index`, `key` and `otherKey`. */
  readonly violation?: IndexViolation | undefined;
}

/**
 * An error that a program can handle, with a stable code and a message for people.
 *
 * ```ts
 * import { connect, DkvError } from "@dkv/dkv";
 *
 * await using kv = await connect("127.0.0.1:50051");
 * try {
 *   await kv.increment("user/ann");
 * } catch (error) {
 *   if (!(error instanceof DkvError)) throw error;
 *   if (error.code === "VALUE_INVALID") console.log("not a number");
 *   else console.log(`${error.message} (${error.code}): ${error.advice}`);
 * }
 * ```
 */
export class DkvError extends Error {
  /** The name of the class. */
  override name = "DkvError";
  /** Stable across versions. */
  readonly code: ErrorCode;
  /** For UNIQUE_VIOLATION and INDEX_VALUE_INVALID: the name of the index. */
  declare readonly index?: string;
  /** With `index`: the key of the record that the index has refused, as text. */
  declare readonly key?: string;
  /** For UNIQUE_VIOLATION: the key of the record that has the value, if the caller may read it. */
  declare readonly otherKey?: string;
  readonly #violation: IndexViolation | undefined;

  /** Creates an error. */
  constructor(code: ErrorCode, message: string, options?: DkvErrorOptions) {
    super(message, options);
    this.code = code;
    const violation = this.#violation = options?.violation;
    if (violation === undefined) return;
    this.index = violation.index;
    this.key = textOfKey(violation.key);
    if (violation.otherKey) this.otherKey = textOfKey(violation.otherKey);
  }

  /**
   * Makes an error from its form in a message. A code that this version doesn't know becomes
   * INTERNAL.
   *
   * @internal
   */
  static fromResponse(
    { code, message, violation }: {
      readonly code: string;
      readonly message: string;
      readonly violation?: IndexViolation | undefined;
    },
  ): DkvError {
    const known = isErrorCode(code) ? code : "INTERNAL";
    return new DkvError(known, message, { violation });
  }

  /** `index`, `key` and `otherKey`, with the exact bytes of keys that aren't UTF-8. */
  get violation(): IndexViolation | undefined {
    return this.#violation;
  }

  /** True if the operation certainly had no effect; false if its outcome is unknown. */
  get noEffect(): boolean {
    return !UNKNOWN_OUTCOMES.includes(this.code);
  }

  /** What to do about this error, in a phrase such as "pass a non-empty key". */
  get advice(): string {
    return ERROR_ADVICE[this.code];
  }
}

/**
 * The sentence with which a node says that it has refused a request. It is only true of that
 * attempt, so {@linkcode attemptText} removes it from an error that covers more.
 *
 * @internal
 */
export const NOTHING_CHANGED = "Nothing was changed";

/**
 * The message of a failed attempt or step, for use in an error about the whole operation. The text
 * makes no claim about the outcome, because earlier attempts or steps may have had an effect.
 *
 * @internal
 */
export function attemptText(cause: unknown): string {
  const message = cause instanceof Error ? cause.message : String(cause);
  return message.replaceAll(`. ${NOTHING_CHANGED}`, "");
}

/**
 * The error of a step that follows other changes, without its claim that nothing was changed.
 *
 * @internal
 */
export function errorOfStep(error: unknown): unknown {
  if (!(error instanceof DkvError)) return error;
  const { code, violation } = error;
  return new DkvError(code, attemptText(error), { cause: error, violation });
}

/** The words with which messages say that the outcome of a write is unknown. */
const DOUBT = "may or may not";

/**
 * A write whose outcome is unknown: it may have been applied, or may still be applied later. The
 * client has retried it until the timeout; these retries can't apply it twice. Calling the method
 * again, however, is a second write. If the write must not be applied twice, add a check:
 *
 * ```ts
 * import { connect, OutcomeUnknownError } from "@dkv/dkv";
 *
 * await using kv = await connect("127.0.0.1:50051");
 * const sale = kv.atomic().check("order/17", null).put("order/17", "ann").increment("sold");
 * try {
 *   await sale.commit();
 * } catch (error) {
 *   if (!(error instanceof OutcomeUnknownError)) throw error;
 *   const { ok } = await sale.commit();
 *   console.log(ok ? "sold now" : "already sold, by the first attempt or by someone else");
 * }
 * ```
 */
export class OutcomeUnknownError extends DkvError {
  /** The name of the class. */
  override name = "OutcomeUnknownError";

  /** Creates an error from the last failure, and from what is known about the write. */
  constructor(
    cause: unknown,
    known: string = `The write ${DOUBT} have been applied`,
  ) {
    // A refusal, such as "the write was not submitted", would seem to contradict `known`.
    const isRefusal = cause instanceof DkvError && cause.noEffect;
    const joint = isRefusal ? ". The last attempt failed: " : ": ";
    const failure = attemptText(cause);
    // A node's own error may already say that the outcome is in doubt.
    const isRepeated = known.includes(DOUBT) && failure.includes(DOUBT);
    const text = isRepeated ? failure : known + joint + failure;
    super("OUTCOME_UNKNOWN", text, { cause });
  }
}

/** True if this is a {@linkcode DkvError} with one of the codes. */
export function hasCode(
  error: unknown,
  ...codes: ErrorCode[]
): error is DkvError {
  return error instanceof DkvError && codes.includes(error.code);
}

/** True if the text is an error code that this version of dkv knows. */
export function isErrorCode(text: string): text is ErrorCode {
  return Object.hasOwn(ERROR_ADVICE, text);
}

/**
 * The end of every advice to move a data directory away. If all nodes reported the same error, an
 * operator could otherwise follow the advice on each of them, and empty the cluster.
 */
export const MAJORITY_WARNING =
  "A majority of the nodes must keep its data: move a directory away only while the other nodes " +
  'serve, and don\'t delete it. Otherwise, see "Recover from a lost majority" in docs/operations.md';

/**
 * Two kinds of errors: `AssertionError` for bugs in dkv, which stop the node, and `DkvError` with a
 * stable code for everything that callers can handle.
 *
 * @module
 */

import { isInstanceOfAnyCopy } from "./error_classes.ts";
import { textOfKey } from "./encoding/latin1.ts";
import { ERROR_TABLE, type ErrorClass } from "./error_table.ts";
import { isError } from "./realms.ts";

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
 * `docs/reference/errors.md` explains each code.
 */
export type ErrorCode = keyof typeof ERROR_TABLE;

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
  /** Advice for this particular error. Default: the general advice for its code. */
  readonly advice?: string | undefined;
  /** Gives the error the properties `index`, `key` and `otherKey`. */
  readonly violation?: IndexViolation | undefined;
  /** True if the store keeps this error as the result of the write. Default: false. */
  readonly isStored?: boolean | undefined;
}

/**
 * An error that a program can handle, with a stable code and a message for people.
 *
 * ```ts
 * import { connect, DkvError } from "@dkv/client";
 *
 * const kv = await connect("127.0.0.1:50051");
 * try {
 *   await kv.increment("user/ann");
 * } catch (error) {
 *   if (!(error instanceof DkvError)) throw error;
 *   if (error.code === "VALUE_INVALID") console.log("not a number");
 *   else console.log(`${error.message} (${error.code}): ${error.advice}`);
 * }
 * await kv.close();
 * ```
 */
export class DkvError extends Error {
  /** @internal */
  static readonly dkvClass: string = "DkvError";
  /** @internal */
  static override [Symbol.hasInstance](value: unknown): boolean {
    return isInstanceOfAnyCopy(value, this);
  }

  /** The name of the class. */
  override name = "DkvError";
  /** Stable across versions. */
  readonly code: ErrorCode;
  /** What to do about this error, in a phrase such as "pass a non-empty key". */
  readonly advice: string;
  /** For UNIQUE_VIOLATION and INDEX_VALUE_INVALID: the name of the index. */
  declare readonly index?: string;
  /** With `index` or `stored`: the key of the record that was refused, as text. */
  declare readonly key?: string;
  /** For UNIQUE_VIOLATION: the key of the record that has the value, if the caller may read it. */
  declare readonly otherKey?: string;
  /** For `putMany`: the number of records before the record at which it has stopped. */
  declare readonly stored?: number;
  /** For the delete of a range that has stopped midway: how many keys are known to be deleted. */
  declare readonly deleted?: number;
  /**
   * With `deleted`: the moments between which `History.revert` brings the keys back. `until` is
   * absent if one more batch may have been applied, so pass `deletedOnly`, which needs no end.
   */
  declare readonly period?: {
    readonly since: number | Date;
    readonly until?: number | Date;
  };
  readonly #violation: IndexViolation | undefined;
  readonly #isStored: boolean;

  /** Creates an error. */
  constructor(code: ErrorCode, message: string, options?: DkvErrorOptions) {
    super(message, options);
    this.code = code;
    this.advice = options?.advice ?? ERROR_TABLE[code].advice;
    if ("Deno" in globalThis) showAdviceInStack(this);
    this.#isStored = options?.isStored ?? false;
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
    { code, message, violation, isStored, advice }: DkvErrorOptions & {
      readonly code: string;
      readonly message: string;
    },
  ): DkvError {
    const known = isErrorCode(code) ? code : "INTERNAL";
    // If the class named itself here, esbuild would rename it, and Node would print `_DkvError`.
    return new this(known, message, { violation, isStored, advice });
  }

  /** `index`, `key` and `otherKey`, with the exact bytes of keys that aren't UTF-8. */
  get violation(): IndexViolation | undefined {
    return this.#violation;
  }

  /**
   * True if the store keeps this error as the result of the write, so that every copy of the
   * request gets the same error.
   *
   * @internal
   */
  get isStored(): boolean {
    return this.#isStored;
  }

  /**
   * True if the operation certainly had no effect; false if it has had one, or may have.
   *
   * A call can fail for certain, and still leave behind an index whose build has failed, a
   * registered listener, or a place among the waiters for a lock. Its error then keeps its usual
   * code, and this property is false.
   *
   * The property ignores the other calls that the function of a transaction or an update has made,
   * the indexes that a collection declares, and the empty lease of a lock or a listener.
   */
  get noEffect(): boolean {
    // The errors of calls that have left something behind override this getter (`outcome.ts`).
    return ERROR_TABLE[this.code].class !== "unknown";
  }
}

/**
 * Node and Bun print the properties of an uncaught error, but Deno 2.9.3 doesn't. It prints a
 * replaced `stack`, though only if the original was never read. So the frames are captured anew,
 * and formatted when someone reads them.
 */
function showAdviceInStack(error: DkvError): void {
  const origin = { stack: "" };
  Error.captureStackTrace(origin, error.constructor);
  let stack: string | undefined;
  const format = () =>
    `${error}\n${error.code}: ${error.advice}` +
    origin.stack.replace(/^.*/, "");
  Object.defineProperty(error, "stack", {
    get: () => stack ??= format(),
    set: (text) => stack = text,
  });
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
  const message = isError(cause) ? cause.message : String(cause);
  return message.replaceAll(`. ${NOTHING_CHANGED}`, "");
}

/**
 * The error of a step that follows other changes, without its claim that nothing was changed.
 *
 * @internal
 */
export function errorOfStep(error: unknown): unknown {
  if (!(error instanceof DkvError)) return error;
  const { code, violation, advice } = error;
  return new DkvError(code, attemptText(error), {
    cause: error,
    violation,
    advice,
  });
}

/** The words with which messages say that the outcome of a write is unknown. */
const DOUBT = "may or may not";

/**
 * A write whose outcome is unknown: it may have been applied, or may still be applied later. The
 * client has retried it until the timeout; these retries can't apply it twice. Calling the method
 * again, however, is a second write. If the write must not be applied twice, add a check:
 *
 * ```ts
 * import { connect, OutcomeUnknownError } from "@dkv/client";
 *
 * const kv = await connect("127.0.0.1:50051");
 * const sale = kv.atomic().check("order/17", null).put("order/17", "ann").increment("sold");
 * try {
 *   await sale.commit();
 * } catch (error) {
 *   if (!(error instanceof OutcomeUnknownError)) throw error;
 *   const { ok } = await sale.commit();
 *   console.log(ok ? "sold now" : "already sold, by the first attempt or by someone else");
 * }
 * await kv.close();
 * ```
 *
 * The write can't be applied after a later write of the same client to the same database or shard.
 * Changes of users, databases and members count as writes to the database `default`.
 */
export class OutcomeUnknownError extends DkvError {
  /** @internal */
  static override readonly dkvClass: string = "OutcomeUnknownError";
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

/** True if this is a {@linkcode DkvError} whose code has one of the classes. */
export function hasClass(error: unknown, ...classes: ErrorClass[]): boolean {
  // A newer copy of the package may have more codes.
  return error instanceof DkvError && isErrorCode(error.code) &&
    classes.includes(ERROR_TABLE[error.code].class);
}

/**
 * Why the last attempt of a call has failed, for a caller to whom it doesn't matter whether an
 * earlier attempt has had an effect.
 */
export function lastFailureOf(error: unknown): unknown {
  return error instanceof OutcomeUnknownError ? error.cause : error;
}

/** True if the text is an error code that this version of dkv knows. */
export function isErrorCode(text: string): text is ErrorCode {
  return Object.hasOwn(ERROR_TABLE, text);
}

/**
 * The end of every advice to move a data directory away. If all nodes reported the same error, an
 * operator could otherwise follow the advice on each of them, and empty the cluster.
 */
export const MAJORITY_WARNING =
  "A majority of the nodes must keep its data: move a directory away only while the other nodes " +
  'serve, and don\'t delete it. Otherwise, see "Recover from a lost majority" in docs/operations/restore.md';

/**
 * The error for a value that a collection or a queue can't read or store.
 *
 * @module
 */

import { textOfKey } from "../../base/encoding/latin1.ts";
import { DkvError } from "../../base/errors.ts";
import { nameOf } from "../calls/keys.ts";
import type { Prefix } from "../calls/prefix.ts";

/** A large array can have thousands of issues, and a library's message may quote a whole value. */
const ISSUES_SHOWN_MAX = 10;
const ISSUE_LENGTH_MAX = 500;

/** What an error names: a record, or the queue of a message. @internal */
export interface ValuePlace {
  readonly key: string;
  /** The whole prefix of the record's collection. */
  readonly prefix?: Prefix | undefined;
}

/** The whole key, as an error's message shows it. @internal */
export function quotedKey({ key, prefix }: ValuePlace): string {
  return JSON.stringify(textOfKey(nameOf(prefix?.add(key) ?? key)));
}

/** A reason why a value is invalid. Most libraries add properties of their own. */
export interface SchemaIssue {
  /** A description of the problem that people can read. */
  readonly message: string;
  /** The fields and array positions that lead to the invalid part. */
  readonly path?:
    | readonly (PropertyKey | { readonly key: PropertyKey })[]
    | undefined;
}

/**
 * The VALUE_INVALID of a collection, or of a queue with a schema. Its message has the whole key,
 * and the first 10 issues.
 *
 * ```ts
 * import { connect, InvalidValueError } from "@dkv/client";
 *
 * const kv = await connect("127.0.0.1:50051");
 * try {
 *   await kv.collection("user/").put("ann", { tags: new Set() });
 * } catch (error) {
 *   if (!(error instanceof InvalidValueError)) throw error;
 *   console.log(error.issues[0]?.path?.[0]); // tags
 * }
 * await kv.close();
 * ```
 */
export class InvalidValueError extends DkvError {
  /** @internal */
  static override readonly dkvClass: string = "InvalidValueError";
  /** The name of the class. */
  override name = "InvalidValueError";
  /** The key of the record without the prefix of the collection, or the name of the queue. */
  override readonly key: string;
  /** The issues as the schema has reported them, or one issue of dkv that names the field. */
  readonly issues: readonly SchemaIssue[];

  /** @internal */
  constructor(
    place: ValuePlace,
    { problem, issues, shownMax = ISSUES_SHOWN_MAX, advice, ...options }:
      SchemaRefusal,
  ) {
    const details = issues.slice(0, shownMax).map(issueText);
    if (issues.length > shownMax) {
      details.push(`and ${issues.length - shownMax} more`);
    }
    const what = `The value of ${quotedKey(place)} ${problem}: ${
      details.join("; ")
    }`;
    const message = advice === undefined
      ? what
      : `${what}. To fix it, ${advice}`;
    super("VALUE_INVALID", message, {
      ...options,
      advice: advice ?? "correct the fields that the message names",
    });
    this.key = place.key;
    this.issues = issues;
  }
}

/** @internal */
export interface SchemaRefusal extends ErrorOptions {
  /** Continues the sentence "The value of KEY". */
  readonly problem: string;
  readonly issues: readonly SchemaIssue[];
  /** The message has at most this many issues. Default: 10. */
  readonly shownMax?: number;
  readonly advice?: string;
}

/** The names and positions on the path of an issue. @internal */
export function stepsOf({ path }: SchemaIssue): string[] {
  // Against the standard, VineJS reports a path as one text, such as `items.0.name`.
  if (typeof path === "string") {
    return path === "" ? [] : String(path).split(".");
  }
  return Array.from(
    path ?? [],
    (step) => String(typeof step === "object" ? step.key : step),
  );
}

function issueText(issue: SchemaIssue): string {
  const field = stepsOf(issue).join("."), message = String(issue.message);
  const text = field === "" ? message : `${field}: ${message}`;
  return text.length > ISSUE_LENGTH_MAX
    ? `${text.slice(0, ISSUE_LENGTH_MAX)}…`
    : text;
}

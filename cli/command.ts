/**
 * What a command consists of. The modules in `commands/` define all commands in this form, and the
 * parser, the help, the completion scripts and `dkv txn` derive from those definitions.
 *
 * @module
 */

import type {
  Operation,
  OperationResult,
} from "../client/operations/operation.ts";
import { type Flags, toggle, type ValuesOf } from "./flags.ts";
import type { DeclaredFlags, Invocation } from "./invocation.ts";

/** A command of `dkv`. */
export interface Command<F extends Flags = Flags> extends DeclaredFlags<F> {
  /**
   * The forms in which the command can be called, without its name, such as `KEY [VALUE]`. A
   * command without forms takes no arguments.
   */
  readonly usage?: readonly string[];
  /** What the command does, starting with a verb. The list of commands shows this text. */
  readonly about: string;
  /** Paragraphs for its own help. A paragraph that starts with spaces keeps its line breaks. */
  readonly details?: readonly string[];
  /** Command lines that the help shows. The tests run them, in this order. */
  readonly examples?: readonly string[];
  /** Other names that run this command. */
  readonly aliases?: readonly string[];
  /** Names that other tools use for this command, which dkv answers with a suggestion. */
  readonly synonyms?: readonly string[];
  /** Possible values of the first argument, for shell completion. */
  readonly actions?: readonly string[];
  /**
   * The permissions of Deno that the command needs, besides reading files and using the network.
   * The others are revoked before it runs.
   */
  readonly permissions?: readonly ("run" | "write")[];
  /** What `dkv txn` can do with this command, by the name of the operation. */
  readonly operations?: Readonly<Record<string, TxnOperation>>;
  /** Resolves with the exit code, or with nothing after a success. */
  run(cli: Invocation<F>): Promise<number | void>;
}

/** Commands by their names. */
export type Commands = Readonly<Record<string, Command>>;

/** Defines a command, and adds `--help` to its flags. */
export function command<F extends Flags>(definition: Command<F>): Command {
  return {
    ...definition,
    flags: { ...definition.flags, help: toggle("print help") },
  };
}

/** An operation of `dkv txn`, such as `put KEY VALUE`. */
export interface TxnOperation<
  F extends Flags = Flags,
  O extends Operation = Operation,
> {
  /** The forms in which it can be written, without its name. */
  readonly usage: readonly string[];
  readonly flags?: F;
  /**
   * Creates the operation from its arguments, which match one of the forms. A missing argument is
   * empty.
   */
  parse(words: readonly [string, string], flags: ValuesOf<F>): O;
  /** What `dkv txn` prints for the result: with `--json`, and without. */
  report(
    result: Extract<OperationResult, { type: O["type"] }>,
  ): { json: object; lines: string[] };
}

/** Defines an operation of `dkv txn`. */
export function operation<F extends Flags, O extends Operation>(
  definition: TxnOperation<F, O>,
): TxnOperation {
  return definition;
}

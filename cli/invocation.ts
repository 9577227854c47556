/**
 * One run of a command: its arguments, its flags and its output.
 *
 * @module
 */

import type { Client } from "../client/client.ts";
import {
  type Arguments,
  type GivenFlags,
  lookUp,
  parseFlags,
  withVariables,
} from "./arguments.ts";
import type { Command } from "./command.ts";
import { UsageError } from "./exit.ts";
import { type Flags, toggle, type ValuesOf } from "./flags.ts";
import type { Output } from "./terminal.ts";

/** The flag that {@linkcode Invocation.print} follows. */
export const JSON_FLAGS = { json: toggle("print one JSON object per line") };

/** What the commands of an interactive shell share. */
export interface Shell {
  /** The flags with which the shell was started. */
  readonly flags: GivenFlags;
  /** The open connections, by their settings. */
  readonly clients: Map<string, Client>;
  /** Ctrl-C aborts it. Undefined at the prompt. */
  running?: AbortController | undefined;
}

/** What the action of a command works with. `F` are the flags that the action or its helper reads. */
export class Invocation<F extends Flags = Record<never, never>>
  implements Arguments {
  readonly name: string;
  readonly positionals: readonly string[];
  readonly afterDashes: readonly string[] | null;
  /** Includes the flags that environment variables have set. */
  readonly given: GivenFlags;
  /** The positional arguments, and the arguments after `--`. */
  readonly words: readonly string[];
  readonly flags: ValuesOf<F>;
  /** The flags that the command has. */
  readonly declared: Flags;
  readonly out: Output;
  /** Undefined outside of the shell. */
  shell: Shell | undefined;
  /** A command may connect several times, but stays with the cluster of its first connection. */
  clusterId: string | undefined;

  /** @throws {UsageError} if the value of a flag is invalid. */
  constructor(
    args: Arguments,
    { command, out, shell }: {
      command: Command<F>;
      out: Output;
      shell?: Shell | undefined;
    },
  ) {
    this.name = args.name;
    this.positionals = args.positionals;
    this.afterDashes = args.afterDashes;
    this.given = withVariables(args.given, command.variables ?? {});
    this.words = [...args.positionals, ...args.afterDashes ?? []];
    this.flags = parseFlags(command.flags, this.given);
    this.declared = command.flags;
    this.out = out;
    this.shell = shell;
  }

  /** The values of the flags for connecting. The shell's flags are their defaults. */
  connecting<C extends Flags>(flags: C): ValuesOf<C> {
    return parseFlags(
      flags,
      new Map([...this.shell?.flags ?? [], ...this.given]),
    );
  }

  /** True with `--json`. */
  get isJson(): boolean {
    return this.given.has("json") || this.shell?.flags.has("json") === true;
  }

  /**
   * Returns the words.
   *
   * @throws {UsageError} unless there is exactly one for each name, the first of them not empty.
   */
  expect<Names extends readonly string[]>(
    ...names: Names
  ): { [Name in keyof Names]: string } {
    if (this.words.length !== names.length) {
      throw new UsageError(
        `${this.name} takes ${names.join(" and ") || "no arguments"}`,
      );
    }
    if (this.words[0] === "") throw new UsageError(`${names[0]} is empty`);
    return this.words as { [Name in keyof Names]: string };
  }

  /**
   * Returns the action that the first argument names, such as `add` in `dkv user add NAME`.
   *
   * @throws {UsageError} if the action is unknown, or has the wrong number of arguments.
   */
  action<Run>(actions: Actions<Run>): Run {
    const [name = "", ...words] = this.positionals;
    const action = lookUp(actions, name);
    if (action === undefined) {
      const known = ["list", ...Object.keys(actions)].join(", ");
      throw new UsageError(`${this.name} takes ${known}, not ${name}`);
    }
    const [names, run] = action;
    if (words.length === names.length && !words.includes("")) return run;
    throw new UsageError(
      `${this.name} ${name} takes ${names.join(" and ") || "no arguments"}`,
    );
  }

  /** @throws {UsageError} if one of these flags is given, because it would be ignored. */
  refuse(flags: readonly string[], reason: string): void {
    const given = flags.find((name) => this.given.has(name));
    if (given !== undefined) throw new UsageError(`--${given} ${reason}`);
  }

  /** The given flags as arguments for another process. */
  flagWords(except: readonly string[] = []): string[] {
    return [...this.given].filter(([name]) => !except.includes(name))
      .flatMap(([name, texts]) => texts.map((text) => `--${name}=${text}`));
  }

  /** Prints a result as text, or with `--json` as one object. Lines get newlines, and bytes get none. */
  async print(
    json: object,
    text: string | readonly string[] | Uint8Array,
  ): Promise<void> {
    if (this.isJson) await this.out.line(JSON.stringify(json));
    else if (text instanceof Uint8Array) await this.out.write(text);
    else await this.out.line([text].flat().join("\n"));
  }

  /** Like {@linkcode print}, for a command that keeps running: the result doesn't wait in the buffer. */
  async printNow(...result: Parameters<Invocation["print"]>): Promise<void> {
    await this.print(...result);
    await this.out.flush();
  }
}

/** The actions of a command such as `dkv user`, each with the names of its arguments. */
export type Actions<Run> = Readonly<Record<string, readonly [string[], Run]>>;

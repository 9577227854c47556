/**
 * One run of a command: its arguments, its flags and its output. `run.ts` creates it, and passes it
 * to the command, which calls it `cli`.
 *
 * @module
 */

import type { Client } from "../client/client.ts";
import {
  type Arguments,
  fits,
  type GivenFlags,
  namesIn,
  namesText,
  parseFlags,
  withVariables,
} from "./arguments.ts";
import { UsageError } from "./exit.ts";
import { type Flags, toggle, type ValuesOf } from "./flags.ts";
import type { Output } from "./terminal.ts";

/** The flag that {@linkcode Invocation.print} follows. */
export const JSON_FLAGS = { json: toggle("print one JSON object per line") };

/** The part of a command's definition that says which flags the command takes. */
export interface DeclaredFlags<F extends Flags> {
  /** In the order in which the help lists them. */
  readonly flags: F;
  /** The flags that environment variables can set as well. */
  readonly variables?: Flags;
}

/** What the commands of an interactive shell share. */
export interface Shell {
  /** True if a command has found that the database of one of the `clients` was replaced. */
  isOutdated?: boolean;
  /** The flags with which the shell was started. */
  readonly flags: GivenFlags;
  /** The open connections, by their settings. */
  readonly clients: Map<string, Client>;
  /** Aborts the running command on Ctrl-C. Undefined while the shell shows its prompt. */
  running?: AbortController | undefined;
}

/**
 * One run of a command: its parsed command line and its output. `F` are the flags that the user of
 * this object reads, so a helper can ask for fewer flags than its command has.
 */
export class Invocation<F extends Flags = Record<never, never>> {
  readonly name: string;
  /** The arguments after `--`; null if the command line has no `--`. */
  readonly afterDashes: readonly string[] | null;
  /** The flags that were given, on the command line or by environment variables. */
  readonly given: GivenFlags;
  /** The positional arguments, and the arguments after `--`. */
  readonly words: readonly string[];
  readonly flags: ValuesOf<F>;
  /** The flags that the command has. */
  readonly declared: Flags;
  readonly out: Output;
  /** Undefined outside of the shell. */
  shell: Shell | undefined;
  /**
   * The id of the cluster that the command first connected to. Its later connections must reach the
   * same cluster.
   */
  clusterId: string | undefined;

  /** @throws {UsageError} if the value of a flag is invalid. */
  constructor(
    args: Arguments,
    { command, out, shell }: {
      command: DeclaredFlags<F>;
      out: Output;
      shell?: Shell | undefined;
    },
  ) {
    this.name = args.name;
    this.afterDashes = args.afterDashes;
    this.given = withVariables(args.given, command.variables ?? {});
    this.words = [...args.positionals, ...args.afterDashes ?? []];
    this.flags = parseFlags(command.flags, this.given);
    this.declared = command.flags;
    this.out = out;
    this.shell = shell;
  }

  /**
   * Parses the flags that say how to connect. In the shell, a flag that the command doesn't give
   * has the value with which the shell was started.
   */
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
   * Checks the arguments against their names, such as `"KEY", "[VALUE]"`, and returns them. A name
   * in brackets is optional.
   *
   * @throws {UsageError} unless there is one word for each name, and a required first word isn't
   *   empty.
   */
  expect<Names extends string[]>(...names: Names): WordsFor<Names> {
    if (!fits(this.words, names)) {
      throw new UsageError(`${this.name} takes ${namesText(names)}`);
    }
    if (this.words[0] === "" && !names[0]?.startsWith("[")) {
      throw new UsageError(`${names[0]} is empty`);
    }
    return this.words as WordsFor<Names>;
  }

  /**
   * Returns the action that the first word names, such as `add` in `dkv user add NAME`, and its
   * arguments.
   *
   * @throws {UsageError} if the action is unknown, or has the wrong number of arguments.
   */
  action<Run>(actions: Actions<Run>): [Run, ActionWords] {
    const [name, ...words] = this.words;
    const all = Object.entries(actions).map(([form, run]) => {
      const [first = "", ...names] = namesIn(form);
      return { first, names, run };
    });
    const named = all.filter(({ first }) =>
      name === undefined ? first[0] === "[" : actionIn(first) === name
    );
    const found = named.find(({ names }) => fits(words, names));
    if (found !== undefined && !words.includes("")) {
      return [found.run, [words[0] ?? "", words[1] ?? "", words[2] ?? ""]];
    }
    const texts = new Set(named.map(({ names }) => namesText(names)));
    const takes = [...texts].join(", or ");
    if (takes) throw new UsageError(`${this.name} ${name} takes ${takes}`);
    const forms = all.map(({ first, names }) => [first, ...names].join(" "));
    const given = name ? `, not ${name}` : "";
    throw new UsageError(`${this.name} takes ${forms.join(", ")}${given}`);
  }

  /**
   * Refuses flags that would have no effect here. `reason` completes the message after the flag's
   * name.
   *
   * @throws {UsageError} if one of the flags is given.
   */
  refuse(flags: readonly string[], reason: string): void {
    const given = flags.find((name) => this.given.has(name));
    if (given !== undefined) throw new UsageError(`--${given} ${reason}`);
  }

  /** The given flags as arguments for another process. */
  flagWords(except: readonly string[] = []): string[] {
    return [...this.given].filter(([name]) => !except.includes(name))
      .flatMap(([name, texts]) => texts.map((text) => `--${name}=${text}`));
  }

  /**
   * Prints a result: `json` as one line with `--json`, and otherwise `text`. Each line of text gets
   * a newline; bytes are written as they are.
   */
  async print(
    json: object,
    text: string | readonly string[] | Uint8Array,
  ): Promise<void> {
    if (this.isJson) await this.out.line(JSON.stringify(json));
    else if (text instanceof Uint8Array) await this.out.write(text);
    else await this.out.line([text].flat().join("\n"));
  }

  /**
   * Like {@linkcode print}, for a command that keeps running: the result doesn't wait in the
   * buffer.
   */
  async printNow(...result: Parameters<Invocation["print"]>): Promise<void> {
    await this.print(...result);
    await this.out.flush();
  }
}

type WordsFor<Names> = {
  [At in keyof Names]: Names[At] extends `[${string}` ? string | undefined
    : string;
};

/**
 * The actions of a command such as `dkv user`, by the forms in which they are called:
 * `add NAME [--role ROLE]`. The action in brackets is the default.
 */
export type Actions<Run> = Readonly<Record<string, Run>>;

/** The arguments of an action. A missing argument is empty. */
export type ActionWords = readonly [string, string, string];

/** The part of a command's definition that follows from its actions. */
export function formsOf(actions: Actions<unknown>) {
  const usage = Object.keys(actions);
  return { usage, actions: [...new Set(usage.map(actionIn))] };
}

function actionIn(form: string): string {
  return form.match(/[\w-]+/)![0];
}

/**
 * The history of the interactive shell (`shell.ts`), in memory and in a file that only its owner
 * may read. It keeps only the lines that have run as a command, and leaves out lines that seem to
 * contain a password or a token.
 *
 * @module
 */

import { existsSync } from "node:fs";
import { withoutSecrets } from "../base/encoding/text.ts";
import { writeText } from "../base/files/files.ts";
import { readIfExists } from "../base/tls/certificate_files.ts";
import { lookUp } from "./arguments.ts";
import type { Commands } from "./command.ts";

export const HISTORY_LINES_MAX = 1000;
/** The commands that manage logins. Users of redis-cli and etcdctl add passwords out of habit. */
const LOGIN_COMMANDS: readonly string[] = ["user", "auth"];
/** A flag, variable, URL parameter or HTTP header that carries a secret. */
const SECRET_REGEXP =
  /--[\w-]*(user|pass|token|secret)|(password|passwd|token|secret)\w*=|_PASSWORD|\bbearer\s/i;

export class ShellHistory {
  /** The newest first, as `node:readline` wants them. */
  readonly lines: string[];
  readonly #path: string | undefined;
  readonly #commands: Commands;

  /** Reads the file at `path`. Without a path, the history ends with the shell. */
  constructor(path: string | undefined, commands: Commands) {
    this.#path = path;
    this.#commands = commands;
    const saved = (path && readIfExists(path)?.text.match(/.+/g)) || [];
    this.lines = saved.filter((line) => this.#mayKeep(line)).reverse();
  }

  /** Call with each line that the shell runs. */
  add(line: string): void {
    if (!this.#mayKeep(line) || line === this.lines[0]) return;
    this.lines.unshift(line);
    this.lines.splice(HISTORY_LINES_MAX);
    if (!this.#path) return;
    const text = `${this.lines.toReversed().join("\n")}\n`;
    try {
      // A symbolic link stays, and its target is replaced.
      const path = this.#path;
      writeText(existsSync(path) ? Deno.realPathSync(path) : path, text);
    } catch {
      // The shell also works in a home directory that is read-only.
    }
  }

  /**
   * A line that doesn't begin with a command may be a password: the user expected a prompt for it,
   * but the previous command had failed, or had asked already.
   */
  #mayKeep(line: string): boolean {
    const [name = ""] = line.trim().replace(/^dkv\s+/, "").split(/\s/);
    return lookUp(this.#commands, name) !== undefined &&
      !LOGIN_COMMANDS.includes(name) && !SECRET_REGEXP.test(line) &&
      withoutSecrets(line) === line;
  }
}

/**
 * Shell completion scripts, generated from the tables of commands and options.
 *
 * @module
 */

import { lookUp, OPTIONS, type OptionSpec, UsageError } from "./arguments.ts";
import { type CommandName, COMMANDS, meaningOf, specOf } from "./help.ts";

const NAMES = Object.keys(COMMANDS) as CommandName[];

/** Options whose value is a path, which the shell itself can complete. */
const PATH_OPTIONS: readonly string[] = ["file", "config", "data", "certs"];

const SHELLS: Readonly<Record<string, () => string>> = { bash, zsh, fish };

/**
 * Returns the completion script for a shell.
 *
 * @throws {UsageError} if the shell isn't supported.
 */
export function completions(shell: string): string {
  const script = lookUp(SHELLS, shell);
  if (script === undefined) {
    const supported = Object.keys(SHELLS).join(", ");
    throw new UsageError(`completions takes ${supported}, not ${shell}`);
  }
  return script();
}

/** The words that may follow a command. */
function wordsOf(name: CommandName): string[] {
  const { actions = [], options } = specOf(name);
  const more = name === "help" ? NAMES : actions;
  return [...more, ...options.map((option) => `--${option}`)];
}

function bash(): string {
  const cases = NAMES.map((name) =>
    `    ${name}) words=${quoted(wordsOf(name).join(" "))} ;;`
  );
  return `# bash completion for dkv: eval "$(dkv completions bash)"
_dkv() {
  local current="\${COMP_WORDS[COMP_CWORD]}" previous="\${COMP_WORDS[COMP_CWORD - 1]}" words
  COMPREPLY=()
  if [ "$COMP_CWORD" -eq 1 ]; then
    words=${quoted(NAMES.join(" "))}
    COMPREPLY=($(compgen -W "$words" -- "$current"))
    return
  fi
  case "$previous" in
    ${PATH_OPTIONS.map((name) => `--${name}`).join(" | ")} | import)
      COMPREPLY=($(compgen -f -- "$current"))
      return ;;
  esac
  case "\${COMP_WORDS[1]}" in
${cases.join("\n")}
  esac
  COMPREPLY=($(compgen -W "$words" -- "$current"))
}
complete -o default -F _dkv dkv`;
}

function zsh(): string {
  const commands = NAMES.map((name) =>
    `    ${quoted(`${name}:${specOf(name).about}`)}`
  );
  const cases = NAMES.map((name) => {
    const { actions = [], options } = specOf(name);
    const rows = options.map((option) => {
      const { kind }: OptionSpec = OPTIONS[option];
      const text = meaningOf(name, option).replace(/[[\]:]/g, "\\$&");
      const value = kind === "flag"
        ? ""
        : PATH_OPTIONS.includes(option)
        ? ": :_files"
        : ": : ";
      return quoted(`--${option}[${text}]${value}`);
    });
    const first = name === "help" ? NAMES : actions;
    if (name === "import") rows.push(quoted("1: :_files"));
    if (first.length > 0) rows.push(quoted(`1: :(${first.join(" ")})`));
    return `    ${name}) _arguments ${rows.join(" ")} ;;`;
  });
  return `#compdef dkv
# zsh completion for dkv: eval "$(dkv completions zsh)"
_dkv() {
  local -a commands
  commands=(
${commands.join("\n")}
  )
  if (( CURRENT == 2 )); then
    _describe command commands
    return
  fi
  local command=$words[2]
  shift words
  (( CURRENT-- ))
  case $command in
${cases.join("\n")}
  esac
}
compdef _dkv dkv`;
}

function fish(): string {
  const lines = NAMES.flatMap((name) => {
    const { about, actions = [], options } = specOf(name);
    const first = name === "help" ? NAMES : actions;
    const inside = `complete -c dkv -n '__fish_seen_subcommand_from ${name}'`;
    return [
      `complete -c dkv -n __fish_use_subcommand -a ${name} -d ${quoted(about)}`,
      ...(first.length > 0 ? [`${inside} -a ${quoted(first.join(" "))}`] : []),
      ...(name === "import" ? [`${inside} -F`] : []),
      ...options.map((option) => {
        const { kind }: OptionSpec = OPTIONS[option];
        const isFile = PATH_OPTIONS.includes(option);
        const value = kind === "flag" ? "" : isFile ? " -r -F" : " -x";
        return `${inside} -l ${option}${value} -d ${
          quoted(meaningOf(name, option))
        }`;
      }),
    ];
  });
  return `# fish completion for dkv: dkv completions fish | source
complete -c dkv -f
${lines.join("\n")}`;
}

/**
 * Quotes a word for any of the three shells. The shells escape single quotes in different ways, so
 * they are replaced with typographic ones; this only affects descriptions.
 */
function quoted(text: string): string {
  return `'${text.replaceAll("'", "’")}'`;
}

/**
 * Shell completion scripts, made from the definitions of the commands.
 *
 * @module
 */

import type { Command } from "./command.ts";

/** A command with its name. */
type Named = readonly [name: string, command: Command];

/** Flags whose value is a path, which the shell itself can complete. */
const PATH_FLAGS: readonly string[] = ["file", "config", "data", "certs"];

/** The function that writes the script, for each shell. */
export const SHELLS = { bash, zsh, fish };

function bash(commands: readonly Named[]): string {
  const cases = commands.map(([name, { actions = [], flags }]) => {
    const words = [
      ...actions,
      ...Object.keys(flags).map((flag) => `--${flag}`),
    ];
    return `    ${name}) words=${quoted(words.join(" "))} ;;`;
  });
  return `# bash completion for dkv: eval "$(dkv completions bash)"
_dkv() {
  local current="\${COMP_WORDS[COMP_CWORD]}" previous="\${COMP_WORDS[COMP_CWORD - 1]}" words
  COMPREPLY=()
  if [ "$COMP_CWORD" -eq 1 ]; then
    words=${quoted(commands.map(([name]) => name).join(" "))}
    COMPREPLY=($(compgen -W "$words" -- "$current"))
    return
  fi
  case "$previous" in
    ${PATH_FLAGS.map((name) => `--${name}`).join(" | ")} | import)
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

function zsh(commands: readonly Named[]): string {
  const names = commands.map(([name, { about }]) =>
    `    ${quoted(`${name}:${about}`)}`
  );
  const cases = commands.map(([name, { actions = [], flags }]) => {
    const rows = Object.entries(flags).map(([flag, { placeholder, about }]) => {
      const text = about.replace(/[[\]:]/g, "\\$&");
      const value = PATH_FLAGS.includes(flag) ? ": :_files" : ": : ";
      return quoted(`--${flag}[${text}]${placeholder ? value : ""}`);
    });
    if (name === "import") rows.push(quoted("1: :_files"));
    if (actions.length > 0) rows.push(quoted(`1: :(${actions.join(" ")})`));
    return `    ${name}) _arguments ${rows.join(" ")} ;;`;
  });
  return `#compdef dkv
# zsh completion for dkv: eval "$(dkv completions zsh)"
_dkv() {
  local -a commands
  commands=(
${names.join("\n")}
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

function fish(commands: readonly Named[]): string {
  const lines = commands.flatMap(([name, { about, actions = [], flags }]) => {
    const inside = `complete -c dkv -n '__fish_seen_subcommand_from ${name}'`;
    return [
      `complete -c dkv -n __fish_use_subcommand -a ${name} -d ${quoted(about)}`,
      ...actions.length > 0
        ? [`${inside} -a ${quoted(actions.join(" "))}`]
        : [],
      ...name === "import" ? [`${inside} -F`] : [],
      ...Object.entries(flags).map(([flag, { placeholder, about }]) => {
        const value = PATH_FLAGS.includes(flag) ? " -r -F" : " -x";
        return `${inside} -l ${flag}${placeholder ? value : ""} -d ${
          quoted(about)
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

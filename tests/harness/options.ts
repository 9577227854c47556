/**
 * The options of the subcommands of `deno task torture` and `deno task diff`.
 *
 * @module
 */

import { parseArgs } from "@std/cli/parse-args";

/** The default of `--seed`. */
export const NEW_SEED = 1 + Date.now() % 1_000_000;

/**
 * Parses `--name value` for each name in `defaults`, as the type of its default. Exits if a number
 * is invalid, or an option unknown.
 */
export function optionsOf<
  Options extends Record<string, unknown>,
>(defaults: Options): Options {
  const names = Object.keys(defaults);
  const isFlag = (name: string) => typeof defaults[name] === "boolean";
  const given = parseArgs(Deno.args.filter((arg) => arg !== "--"), {
    string: names.filter((name) => !isFlag(name)),
    boolean: names.filter(isFlag),
    unknown(arg, name) {
      if (name === undefined) return;
      console.error(`${arg} is not one of --${names.join(", --")}`);
      Deno.exit(2);
    },
  });
  const values = names.map((name) => {
    const value = given[name] ?? defaults[name];
    if (typeof defaults[name] !== "number") return [name, value];
    if (/^\d+(\.\d+)?$/.test(String(value))) return [name, Number(value)];
    console.error(`--${name} must be a number from 0 up, not ${value}`);
    Deno.exit(2);
  });
  return Object.fromEntries(values);
}

/**
 * The part of `jsr:@std/cli/parse-args` 1.0.32 that dkv uses. Short options are single letters, and
 * dots in names have no meaning.
 *
 * @module
 */

/** Options of {@linkcode parseArgs}. */
export interface ParseOptions<
  B extends string = never,
  S extends string = never,
  C extends string = never,
  D extends Record<string, unknown> = Record<never, never>,
> {
  /** Options without a value, such as `--watch`. False if not given. */
  boolean?: readonly B[];
  /** Options whose value is not converted to a number. `_` means the positional arguments. */
  string?: readonly S[];
  /** Options that may be repeated. Their value is an array. */
  collect?: readonly C[];
  /** The values of options that are not given. */
  default?: D;
  /** Another name for an option. */
  alias?: Readonly<Record<string, string>>;
  /** Called for positional arguments and undeclared options; `false` leaves them out. */
  unknown?: (arg: string, key?: string, value?: unknown) => unknown;
}

/** The result of {@linkcode parseArgs}. */
export type Args<
  B extends string = never,
  S extends string = never,
  C extends string = never,
  D extends Record<string, unknown> = Record<never, never>,
> =
  & { [K in Exclude<B, C>]: boolean }
  & {
    [K in Exclude<S, C | "_">]: K extends keyof D ? string | D[K]
      : string | undefined;
  }
  & { [K in C]: K extends B ? boolean[] : string[] }
  & { [K in Exclude<keyof D, B | S | C>]: D[K] }
  & { _: (string | number)[] };

/** Parses command-line arguments into options and positional arguments. */
export function parseArgs<
  B extends string = never,
  S extends string = never,
  C extends string = never,
  D extends Record<string, unknown> = Record<never, never>,
>(
  args: readonly string[],
  options: ParseOptions<B, S, C, D> = {},
): Args<B, S, C, D> {
  const aliases = Object.entries(options.alias ?? {});
  const namesOf = (key: string) =>
    aliases.find((pair) => pair.includes(key)) ?? [key];
  const is = (kind: "boolean" | "string" | "collect", key: string) =>
    options[kind]?.some((name) => namesOf(key).includes(name)) ?? false;
  const converted = (key: string, given: string | boolean) => {
    if (typeof given === "boolean" || is("string", key)) return given;
    return given.trim() !== "" && Number.isFinite(+given) ? +given : given;
  };
  const values = new Map<string, unknown>();
  const positionals: unknown[] = [];
  const end = args.includes("--") ? args.indexOf("--") : args.length;
  const queue = args.slice(0, end);
  for (let arg = queue.shift(); arg !== undefined; arg = queue.shift()) {
    const [, key, inline] = arg.match(/^--?(.[^=]*)(?:=(.*))?$/s) ?? [];
    if (key === undefined) {
      if (options.unknown?.(arg) !== false) {
        positionals.push(converted("_", arg));
      }
      continue;
    }
    const isFlag = is("boolean", key);
    // As in the original, neither an empty argument nor a lone dash is a value.
    const takesNext = (isFlag ? /^(true|false)$/ : /^[^-]/).test(
      queue[0] ?? "",
    );
    const text = inline ?? (takesNext ? queue.shift() : undefined);
    const given = isFlag
      ? text !== "false"
      : text ?? (is("string", key) ? "" : true);
    const isDeclared = isFlag || is("string", key) || is("collect", key) ||
      namesOf(key).length > 1;
    if (!isDeclared && options.unknown?.(arg, key, given) === false) continue;
    const one = converted(key, given);
    const value = is("collect", key)
      ? [values.get(key) ?? [], one].flat()
      : one;
    for (const name of namesOf(key)) values.set(name, value);
  }
  const lists = (options.collect ?? []).filter((key) => is("string", key));
  const defaults: [string, unknown][] = [
    ...(options.boolean ?? []).map((key): [string, unknown] => [key, false]),
    ...lists.map((key): [string, unknown] => [key, []]),
    ...Object.entries(options.default ?? {}),
  ];
  return Object.fromEntries([
    ...defaults.flatMap(([key, value]) =>
      namesOf(key).map((name) => [name, value])
    ),
    ...values,
    ["_", [...positionals, ...args.slice(end + 1)]],
  ]);
}

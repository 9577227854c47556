/**
 * Which keys, and which state of them, the arguments of a command select.
 *
 * @module
 */

import { fromLatin1, toLatin1 } from "../base/latin1.ts";
import type { Key, Keys } from "../client/client.ts";
import { folderRange } from "../proto/formats/folder.ts";
import { type Arguments, UsageError } from "./arguments.ts";
import { parseDenoKvText } from "../proto/formats/denokv_key_text.ts";

/** A binary key of Deno KV is given as `list` prints it. */
export function keyOf(text: string): Key {
  return parseDenoKvText(text) ?? text;
}

/** The keys with a prefix, or below a key of Deno KV. */
function keysBelow(prefix: string): Keys {
  const parent = parseDenoKvText(prefix);
  if (parent === null) return { prefix };
  const { start, end } = folderRange(toLatin1(parent));
  return { range: { start: fromLatin1(start), end: fromLatin1(end) } };
}

/** The keys selected for `list` and `export`; all keys by default. */
export function listedKeys(args: Arguments): Keys {
  const [word = "", ...rest] = args.positionals;
  const prefix = args.textOrEmpty("prefix");
  const range = rangeOf(args);
  if (rest.length > 0 || word !== "" && prefix !== undefined) {
    throw new UsageError(`${args.command} takes one PREFIX`);
  }
  if (range === undefined) return keysBelow(prefix ?? word);
  if (word !== "" || prefix !== undefined) {
    throw new UsageError(
      `${args.command} takes PREFIX or --from KEY --to KEY, not both`,
    );
  }
  return { range };
}

/** True without any argument that selects keys, or with an empty prefix. */
export function selectsAll(args: Arguments): boolean {
  return args.positionals.length === 0 && args.afterDashes === null &&
    !args.textOrEmpty("prefix") && rangeOf(args) === undefined;
}

/**
 * The keys selected for `del`, `watch` and `revert`. Throws if there are none, because `dkv del` alone must
 * not delete everything.
 */
export function targetOf(args: Arguments): { key: Key } | Keys {
  const prefix = args.text("prefix");
  const range = rangeOf(args);
  const words = [...args.positionals, ...args.afterDashes ?? []];
  const [key] = words;
  const given = words.length + Number(prefix !== undefined) +
    Number(range !== undefined);
  if (key === "") throw new UsageError("KEY is empty");
  if (given !== 1) {
    throw new UsageError(
      `${args.command} takes KEY, --prefix P, or --from KEY --to KEY`,
    );
  }
  if (key !== undefined) return { key: keyOf(key) };
  if (prefix !== undefined) return keysBelow(prefix);
  return { range: range ?? {} };
}

function rangeOf(
  args: Arguments,
): { start?: string; end?: string } | undefined {
  const start = args.text("from");
  const end = args.text("to");
  if (start === undefined && end === undefined) return undefined;
  return {
    ...(start === undefined ? {} : { start }),
    ...(end === undefined ? {} : { end }),
  };
}

/** The options `--revision` and `--serializable`. */
export function readOptions(
  args: Arguments,
): { serializable: boolean; revision?: number } {
  const revision = args.number("revision");
  const serializable = args.flag("serializable");
  return revision === undefined ? { serializable } : { serializable, revision };
}

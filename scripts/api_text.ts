/**
 * The API reference that ships with both npm packages: one text file from `deno doc`, which any
 * editor opens and searches. The pages of `deno task docs` are a hundred times as large.
 *
 * The adapters are left out, because `deno doc` would have to download their libraries during each
 * install from Git. Their type declarations have the docstrings.
 *
 * @module
 */

import { CLIENT_ENTRIES } from "./client_entries.ts";

/** The name of the file, in the folder of each package. */
export const API_FILE = "API.txt";

const OPENING = `The API of dkv's client

Search for a class, as in "class Queue", or for a method, as in " enqueue(". A class is followed by
those that it extends, so the reads of a Collection are under CollectionReader. A Client inherits
most of its methods from Keyspace. Each adapter is described in its type declarations, such as
better-auth.d.ts in @dkv/client.`;

/** The heading and the source of each part of the reference. */
const PARTS: readonly (readonly [string, string])[] = [
  ["@dkv/client, and startNode from dkv", "mod.ts"],
  ...Object.entries(CLIENT_ENTRIES)
    .filter(([name, path]) => name !== "client" && !path.includes("/adapters/"))
    .map(([name, path]) => [`@dkv/client/${name}`, path] as const),
];
/** The types that programs can't import. */
const REFERENCED = "scripts/referenced_types.ts";

/**
 * Returns the text of the reference.
 *
 * @param describe Returns what `deno doc` prints, without colors, for a path in the checkout.
 */
export async function apiText(
  describe: (path: string) => Promise<string>,
): Promise<string> {
  const referenced = new Set(declarationsOf(await describe(REFERENCED)));
  const parts = [OPENING];
  for (const [heading, path] of PARTS) {
    const declarations = declarationsOf(await describe(path));
    parts.push(
      `# ${heading}\n\n` +
        declarations.map((one) => withBases(one, referenced)).join("").trim(),
    );
  }
  parts.push("# Other types", [...referenced].join("").trim());
  return `${parts.join("\n\n")}\n`;
}

/** Appends the classes that a class extends, and takes them out of `referenced`. */
function withBases(declaration: string, referenced: Set<string>): string {
  const [, name] = declaration.match(/^class \w+(?:<.*?>)? extends (\w+)/) ??
    [];
  const base = referenced.values().find((other) =>
    name !== undefined &&
    other.match(/^(?:abstract )?class (\w+)/)?.[1] === name
  );
  if (base === undefined) return declaration;
  referenced.delete(base);
  return declaration + withBases(base, referenced);
}

/** Only the first line of a declaration begins in the first column. */
function declarationsOf(printed: string): string[] {
  return `${publicPartOf(printed)}\n\n`.split(/^(?=\S)/m);
}

/** Removes the paths of this machine, and the members that programs must not use. */
function publicPartOf(printed: string): string {
  // A member begins in the third column, and its docstring is indented further.
  return printed.replace(/^Defined in .*\n+/gm, "")
    .split(/^(?= {0,2}\S)/m)
    .filter((member) => !member.includes("@internal"))
    .join("").replace(/\n{3,}/g, "\n\n").trim();
}

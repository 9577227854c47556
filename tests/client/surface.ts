/**
 * Reads the public surface of the library from its source: the exports of each entry point, and the
 * members of their classes and interfaces. It relies on the layout that `deno fmt` gives the code.
 *
 * @module
 */

import { assert } from "@std/assert";
import { resolved, withoutComments } from "../harness/imports.ts";
import { ROOT } from "../harness/needs.ts";

/** A class, interface, type, function or constant. */
export interface Declaration {
  readonly kind: string;
  readonly name: string;
  /** Also the inherited members, except the members that are private or `@internal`. */
  readonly members: readonly Member[];
}

export interface Member {
  /** The class or interface that declares the member. */
  readonly owner: string;
  readonly name: string;
  readonly isMethod: boolean;
  /** The names of a method's parameters, except for the destructured ones. */
  readonly parameters: readonly string[];
  /** The text of the docstring, in one line. */
  readonly docstring: string;
}

const KIND = "(?:abstract |async )?(class|interface|type|function|const)";
const OWN_EXPORT = new RegExp(`^export ${KIND} (\\w+)`, "gm");
const LINK = /^(import|export) (?:type )?\{([^}]*)\} from "(\.[^"]+)";/gm;
/** A member, with its docstring. A property that is a function counts as a method. */
const MEMBER =
  /^(?: {2}\/\*\*((?:(?!\*\/)[^])*)\*\/\n)? {2}((?:(?:declare|static|override|async|readonly|get) |\*)*)(\w+)(\??: \(?<?|[(<]| =)/gm;

/** The exports of the module at `path`, sorted by name. */
export function exportedBy(path: string): Declaration[] {
  const text = withoutComments(Deno.readTextFileSync(ROOT + path));
  const names = [
    ...Array.from(text.matchAll(OWN_EXPORT), (match) => match[2]!),
    ...linksIn(path).filter(({ isExported }) => isExported).map(({ name }) =>
      name
    ),
  ];
  return [...new Set(names)].sort().map((name) => {
    const declaration = findDeclaration(name, path);
    assert(
      declaration,
      `${path} exports ${name}, whose declaration wasn't found`,
    );
    return declaration;
  });
}

/** A name that a module imports or exports from another module of dkv. */
interface Link {
  readonly name: string;
  readonly original: string;
  readonly source: string;
  readonly isExported: boolean;
}

/** By path. Without it, an entry point would be parsed again for each of its names. */
const links = new Map<string, readonly Link[]>();

function linksIn(path: string): readonly Link[] {
  return links.getOrInsertComputed(path, readLinks);
}

function readLinks(path: string): Link[] {
  const text = Deno.readTextFileSync(ROOT + path);
  return [...text.matchAll(LINK)].flatMap(([, verb, list = "", from = ""]) =>
    list.split(",").filter((item) => item.trim()).map((item) => {
      const [original = "", name = original] = item.trim().replace(/^type /, "")
        .split(" as ");
      return {
        name,
        original,
        source: resolved(path, from),
        isExported: verb === "export",
      };
    })
  );
}

/** Null for a name that isn't declared in dkv, such as `Error`. */
function findDeclaration(name: string, path: string): Declaration | null {
  const text = Deno.readTextFileSync(ROOT + path);
  const start = new RegExp(`^(?:export )?${KIND} ${name}\\b`, "m").exec(text);
  if (start === null) {
    const link = linksIn(path).find((link) => link.name === name);
    const found = link && findDeclaration(link.original, link.source);
    return found ? { ...found, name } : null;
  }
  const kind = start[1]!;
  if (kind !== "class" && kind !== "interface") {
    return { kind, name, members: [] };
  }
  const [, head = "", body = ""] = text.slice(start.index).match(
    /([^]*?)\{(?:\}$|$([^]*?)^\})/m,
  )!;
  const own = [...body.matchAll(MEMBER)]
    .filter(([, docstring]) => !docstring?.includes("@internal"))
    .map((match) => {
      const [all, docstring = "", modifiers = "", member = "", rest = ""] =
        match;
      const isMethod = !modifiers.includes("get") && /[(<]$/.test(rest);
      const signature = body.slice(match.index + all.length - 1);
      return {
        owner: name,
        name: member,
        isMethod,
        parameters: isMethod ? parametersIn(signature) : [],
        docstring: docstring.replace(/\n +\*? */g, " "),
      };
    });
  const inherited = basesIn(head).flatMap((base) =>
    findDeclaration(base, path)?.members ?? []
  );
  return { kind, name, members: [...own, ...inherited] };
}

/** The names after `extends`, in the head of a class or an interface. */
function basesIn(head: string): string[] {
  const typeArguments = /<[^<>]*>/;
  while (typeArguments.test(head)) head = head.replace(typeArguments, "");
  return head.split("implements")[0]!.split("extends")[1]?.match(/\w+/g) ?? [];
}

/** The names in the first parentheses of a text, which may begin with type parameters. */
function parametersIn(signature: string): string[] {
  let depth = 0, outermost = "";
  for (const character of signature.replaceAll("=>", "")) {
    if ("(<{[".includes(character)) depth++;
    else if (")>}]".includes(character)) depth--;
    else if (depth === 1) outermost += character;
    if (depth > 0) continue;
    if (character === ")") break;
    outermost = "";
  }
  return outermost.split(",").flatMap((text) =>
    text.match(/^\s*(\w+)/)?.[1] ?? []
  );
}

/**
 * Leaves out the codecs that nothing calls. Each end of a method only writes or only reads most
 * messages, so about a third of the generated code would be dead.
 *
 * A module keeps its types, its methods, the codecs that other modules import, and whatever these
 * call. To use another codec, import it and run `deno task generate`.
 *
 * @module
 */

import { moduleText, withWrappedComments } from "./module.ts";
import { TARGETS } from "./targets.ts";

const ROOT = new URL("../..", import.meta.url);
const SKIPPED_REGEXP = /^(\..*|data|dist|generated|node_modules)$/;
const DECLARATION_REGEXP =
  /^(?:\/\*\* .*\n)?(?:export )?(?:const|function) (\w+).*\n(?:[ }].*\n|\n)*/gm;
/** Docstrings, strings and the names of properties, which may look like names of declarations. */
const NO_REFERENCE_REGEXP =
  /\/\*\*.*|"[^"\n]*"|readonly \w+|^ *\w+:|\bimported\.\w+/gm;

/** Returns the text of each module of {@linkcode TARGETS}, by its name. */
export function generateModules(): Map<string, string> {
  const sources = readSources(ROOT);
  const modules = new Map<string, string>();
  // A target imports codecs only from earlier targets. Generate the last target first, so that all
  // imports from a module are known before its unused codecs are removed.
  for (const target of TARGETS.toReversed()) {
    const imported = [
      ...sources.flatMap((text) =>
        importedNames(text, `/generated/${target.name}.ts`)
      ),
      ...modules.values().flatMap((text) =>
        importedNames(text, `./${target.name}.ts`)
      ),
    ];
    const text = withoutUnused(moduleText(target), new Set(imported));
    modules.set(target.name, withWrappedComments(withoutUnusedImports(text)));
  }
  return modules;
}

/** The source of each handwritten module below a folder that mentions a generated module. */
function readSources(folder: URL): string[] {
  return Array.from(Deno.readDirSync(folder)).flatMap(
    ({ name, isDirectory }) => {
      if (SKIPPED_REGEXP.test(name)) return [];
      if (isDirectory) return readSources(new URL(`${name}/`, folder));
      if (!name.endsWith(".ts")) return [];
      const text = Deno.readTextFileSync(new URL(name, folder));
      return text.includes("/generated/") ? [text] : [];
    },
  );
}

/** The names that a text takes from a module, in braces or as members of a namespace. */
function importedNames(text: string, pathEnd: string): string[] {
  const imports = text.matchAll(
    /^(?:import|export) (?:type |defer )?(?:\{([^}]*)\}|\* as (\w+)) from "(.*)";$/gm,
  );
  return Array.from(imports).flatMap(([, list, namespace, path = ""]) => {
    if (!path.endsWith(pathEnd)) return [];
    if (list !== undefined) return list.match(/\w+/g) ?? [];
    return text.match(new RegExp(`(?<=\\b${namespace}\\s*\\.)\\w+`, "g")) ?? [];
  });
}

/** Removes the functions and constants that neither a method nor an imported name needs. */
function withoutUnused(text: string, imported: ReadonlySet<string>): string {
  const all = new Map(
    text.matchAll(DECLARATION_REGEXP).map(([code, name]) => [name!, code]),
  );
  const used = new Set(
    all.keys().filter((name) =>
      name.endsWith("_METHODS") || imported.has(name)
    ),
  );
  for (const name of used) {
    const code = all.get(name)!.replace(NO_REFERENCE_REGEXP, "");
    for (const [word] of code.matchAll(/\w+/g)) {
      if (all.has(word)) used.add(word);
    }
  }
  return text.replace(
    DECLARATION_REGEXP,
    (code, name) => used.has(name) ? code : "",
  );
}

function withoutUnusedImports(text: string): string {
  return text.replace(
    /^import \* as (\w+) .*\n/gm,
    (line, name) =>
      new RegExp(`\\b${name}\\.(?!ts\\b)\\w`).test(text) ? line : "",
  );
}

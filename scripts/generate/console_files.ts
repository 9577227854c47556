/**
 * The text of `proto/generated/console_files.ts`, which imports the scripts of the console as text:
 * the modules that `console/app.ts` leads to, and the packages that they use.
 *
 * @module
 */

/**
 * The packages that browsers load as modules, with their dependencies. `imports.json` pins the
 * versions.
 */
const BROWSER_PACKAGES: readonly string[] = [
  "@codemirror/commands",
  "@codemirror/lang-json",
  "@codemirror/language",
  "@codemirror/state",
  "@codemirror/streamparser",
  "@codemirror/view",
  "@lezer/common",
  "@lezer/highlight",
  "@lezer/json",
  "@lezer/lr",
  "@marijn/find-cluster-break",
  "crelt",
  "preact",
  "style-mod",
  "w3c-keyname",
];

const ROOT = new URL("../..", import.meta.url);
/** An import or export of values, or a dynamic import. */
const IMPORT_REGEXP =
  /(?:^(?:import|export) (?!type )[^;"]*|\bimport\(\s*)"(\.[\w./]+\.ts)"/gm;

/** The file that is served for a path. Browsers get the client's runtime for the web. */
function sourceOf(path: string): string {
  return path === "client/transport/runtime.ts"
    ? "client/transport/web_runtime.ts"
    : path;
}

/** The paths of all modules that a browser may load, from the root of the checkout. */
function modulePaths(): string[] {
  const paths = new Set(["console/app.ts"]);
  for (const path of paths) {
    const url = new URL(sourceOf(path), ROOT);
    const text = Deno.readTextFileSync(url);
    for (const [, target = ""] of text.matchAll(IMPORT_REGEXP)) {
      paths.add(new URL(target, url).href.slice(ROOT.href.length));
    }
  }
  return [...paths].sort();
}

export function generateConsoleFiles(): string {
  const table = (name: string, keys: readonly string[], prefix: string) => {
    const id = (key: string) => key.replace(/\W/g, "_");
    return [
      ...keys.map(sourceOf).map((key) =>
        `import ${id(key)} from "${prefix}${key}" with { type: "text" };`
      ),
      `export const ${name}: Readonly<Record<string, string>> = {`,
      ...keys.map((key) => `  "${key}": ${id(sourceOf(key))},`),
      "};\n",
    ];
  };
  return [
    "/**",
    " * The scripts of the console, as text. Written by `deno task generate`: don't edit it.",
    " *",
    " * @module",
    " */\n",
    "// @ts-nocheck: outside Deno, TypeScript takes an import of text for an import of the module.\n",
    ...table("PACKAGES", [...BROWSER_PACKAGES, "preact/hooks"], ""),
    ...table("MODULES", modulePaths(), "../../"),
  ].join("\n");
}

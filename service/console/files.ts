/**
 * The files of the console. They are imported as text, so that every form of dkv has them: a
 * checkout, the npm package and the binary. A node strips the types from a module when a browser
 * first requests it, so the console needs no build step. `deno task generate` lists the modules,
 * which must not import anything of Deno or Node.
 *
 * @module
 */

import { stripTypeScriptTypes } from "node:module";
import { gzipSync } from "node:zlib";
import DIFF_ARRAY from "diff/lib/diff/array.js" with { type: "text" };
import DIFF_BASE from "diff/lib/diff/base.js" with { type: "text" };
import DIFF_YIELD from "diff/lib/util/yield.js" with { type: "text" };
import UPLOT from "uplot/dist/uPlot.iife.min.js" with { type: "text" };
import UPLOT_STYLE from "uplot/dist/uPlot.min.css" with { type: "text" };
import INDEX from "../../console/index.html" with { type: "text" };
import ICON from "../../console/icon.svg" with { type: "text" };
import STYLE from "../../console/style.css" with { type: "text" };
import { MODULES, PACKAGES } from "../../proto/generated/console_files.ts";

const SCRIPT = "text/javascript";

/** The package `diff` has no single module. These files import each other by relative paths. */
const DIFF_FILES = {
  "diff/lib/diff/array.js": DIFF_ARRAY,
  "diff/lib/diff/base.js": DIFF_BASE,
  "diff/lib/util/yield.js": DIFF_YIELD,
};
const LIBRARIES = { ...PACKAGES, ...DIFF_FILES };

/** By path: the media type, and a function that returns the content. */
const SOURCES = new Map<string, readonly [string, () => string]>([
  ["/", ["text/html", () => INDEX]],
  ["/static/icon.svg", ["image/svg+xml", () => ICON]],
  ["/static/style.css", ["text/css", () => UPLOT_STYLE + STYLE]],
  ["/static/lib/uplot.js", [
    SCRIPT,
    () => `${UPLOT};export { uPlot as default };`,
  ]],
]);
for (const [name, text] of Object.entries(LIBRARIES)) {
  const path = `/static/${pathOf(name)}`;
  SOURCES.set(path, [SCRIPT, () => scriptOf(text)]);
}
for (const [path, text] of Object.entries(MODULES)) {
  const script = () => scriptOf(stripTypeScriptTypes(text));
  SOURCES.set(`/static/${path}`, [SCRIPT, script]);
}

export interface ConsoleFile {
  readonly type: string;
  readonly plain: Uint8Array;
  readonly gzipped: Uint8Array;
}

const prepared = new Map<string, ConsoleFile>();

/**
 * The file for the path of a URL; null if there is none. The first call for a path takes some
 * milliseconds.
 */
export function fileOf(path: string): ConsoleFile | null {
  const [type, textOf] = SOURCES.get(path) ?? [];
  if (textOf !== undefined && !prepared.has(path)) {
    const plain = new TextEncoder().encode(textOf());
    prepared.set(path, {
      type: `${type}; charset=utf-8`,
      plain,
      gzipped: gzipSync(plain, { level: 9 }),
    });
  }
  return prepared.get(path) ?? null;
}

/**
 * Prepares a module for the browser. It removes comments and indentation, which would be a third of
 * the download. Line breaks stay, so that stack traces have the right line numbers.
 */
function scriptOf(module: string): string {
  return linked(module)
    .replace(/^ *\/\*\*[^]*?\*\//gm, (text) => text.replace(/.+/g, ""))
    .replace(/^ +(\/\/.*)?| +$/gm, "");
}

/**
 * Replaces the names of packages in imports with their paths on the node. An import map could do
 * that, but would be an inline script, which the content security policy forbids.
 */
function linked(script: string): string {
  return script
    .replace(
      /from ?["']([\w@/.-]+)["']/g,
      (all, name) =>
        name === "uplot" || Object.hasOwn(LIBRARIES, name)
          ? `from "../${pathOf(name)}"`
          : all,
    )
    .replace(/\n\/\/# sourceMappingURL=.*/, "");
}

function pathOf(packageName: string): string {
  if (Object.hasOwn(DIFF_FILES, packageName)) return `lib/${packageName}`;
  return `lib/${packageName.replace("@", "").replace("/", "-")}.js`;
}

/**
 * Finds the modules that a module imports.
 *
 * @module
 */

/** Removes comments from source text. */
export function withoutComments(text: string): string {
  return text.replace(/\/\*[\s\S]*?\*\//g, "").replace(/^\s*\/\/.*$/gm, "")
    .replace(/\s\/\/ .*$/gm, "");
}

/** Resolves an import specifier in the module at `path` to a path relative to the checkout. */
export function resolved(path: string, specifier: string): string {
  return new URL(specifier, `file:///${path}`).pathname.slice(1);
}

/**
 * Returns the modules that the module at `path` imports or re-exports, relative to the checkout. An
 * import of text runs no code, and doesn't count.
 */
export function importsOf(path: string, text: string): string[] {
  const specifiers = withoutComments(text).matchAll(
    /(?:from|import)\s*\(?\s*"(\.[\w./]+\.ts)"(?! with)/g,
  );
  const paths = Array.from(
    specifiers,
    ([, specifier = ""]) => resolved(path, specifier),
  );
  return [...new Set(paths)];
}

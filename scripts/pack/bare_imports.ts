/**
 * Turns Deno's `npm:name@version/path` into `name/path`. The manifest of the package has the
 * version.
 *
 * @module
 */

import type { Plugin } from "esbuild";

export function bareSpecifier(specifier: string): string {
  return specifier.replace(/^npm:(@?[^@]+)@[^/]+/, "$1");
}

export const BARE_IMPORTS: Plugin = {
  name: "bare imports",
  setup: (build) =>
    build.onResolve(
      { filter: /^npm:/ },
      ({ path }) => ({ path: bareSpecifier(path), external: true }),
    ),
};

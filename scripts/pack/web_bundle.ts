/**
 * The entry points of the client for browsers and edge runtimes, which share one copy of the
 * client.
 *
 * @module
 */

import * as esbuild from "esbuild";
import { CLIENT_ENTRIES, webName } from "../client_entries.ts";
import { BARE_IMPORTS } from "./bare_imports.ts";
import { FALLBACKS } from "./fallback_options.ts";

const ROOT = decodeURIComponent(new URL("../..", import.meta.url).pathname);
const WORKER_REQUESTS = "client/transport/worker_requests.ts";

/**
 * The start of the import of `cloudflare:workers`. Without its comments, which the minifier would
 * drop, the webpack or Vite of a user would try to resolve that import.
 */
const IGNORED_IMPORT = "import(/* webpackIgnore: true */ /* @vite-ignore */ ";
/**
 * Stands in for {@linkcode IGNORED_IMPORT} while esbuild runs. It calls an unknown global, which
 * the minifier leaves alone, and has the same length, so the columns of the source map stay right.
 */
const PLACEHOLDER = `${
  "IGNORED_IMPORT".padEnd(IGNORED_IMPORT.length - 1, "_")
}(`;

const WEB_SOURCES: esbuild.Plugin = {
  name: "sources for the web",
  setup(build) {
    build.onResolve(
      { filter: /\/runtime\.ts$/ },
      () => ({ path: `${ROOT}client/transport/web_runtime.ts` }),
    );
    build.onLoad({ filter: /\/worker_requests\.ts$/ }, ({ path }) => ({
      contents: Deno.readTextFileSync(path).replace(
        IGNORED_IMPORT,
        PLACEHOLDER,
      ),
      loader: "ts",
    }));
  },
};

/**
 * Returns the texts of the modules, by their paths in the package. Minified modules have source
 * maps.
 */
export async function webBundle(
  { minify }: { minify: boolean },
): Promise<Map<string, string>> {
  const { outputFiles } = await esbuild.build({
    absWorkingDir: ROOT,
    entryPoints: Object.entries(CLIENT_ENTRIES).map(([name, path]) => ({
      in: path,
      out: webName(name),
    })),
    outdir: ".",
    chunkNames: "web/chunk-[hash]",
    bundle: true,
    splitting: true,
    format: "esm",
    platform: "browser",
    target: "es2023",
    minify,
    sourcemap: minify,
    logLevel: "error",
    define: FALLBACKS.define,
    inject: [...FALLBACKS.inject, WORKER_REQUESTS],
    packages: "external",
    write: false,
    plugins: [BARE_IMPORTS, WEB_SOURCES],
  });
  return new Map(outputFiles.map(({ path, text }) => [
    path.slice(ROOT.length),
    text.replace(PLACEHOLDER, IGNORED_IMPORT),
  ]));
}

// For tests: prints the paths and texts as JSON.
if (import.meta.main) {
  console.log(JSON.stringify([...await webBundle({ minify: true })]));
  await esbuild.stop();
}

/**
 * The client for browsers and edge runtimes, as one minified module with a source map.
 *
 * @module
 */

import * as esbuild from "esbuild";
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
 * Returns the texts of the module and of its source map, by the names of their files. It fails if
 * the client imports from `node:` outside of `client/transport/runtime.ts`.
 */
export async function webBundle(
  format: "esm" | "cjs",
): Promise<Record<string, string>> {
  const { outputFiles } = await esbuild.build({
    absWorkingDir: ROOT,
    entryPoints: ["client/client.ts"],
    outfile: format === "esm" ? "web.js" : "web.cjs",
    bundle: true,
    format,
    platform: "browser",
    target: "es2023",
    minify: true,
    sourcemap: true,
    logLevel: "error",
    define: FALLBACKS.define,
    inject: [...FALLBACKS.inject, WORKER_REQUESTS],
    external: ["@opentelemetry/api"],
    write: false,
    plugins: [WEB_SOURCES],
  });
  return Object.fromEntries(outputFiles.map(({ path, text }) => [
    path.slice(ROOT.length),
    text.replace(PLACEHOLDER, IGNORED_IMPORT),
  ]));
}

// For tests: prints `web.js`.
if (import.meta.main) {
  console.log((await webBundle("esm"))["web.js"]!.trimEnd());
  await esbuild.stop();
}

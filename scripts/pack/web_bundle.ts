/**
 * The client for browsers and edge runtimes, as one module.
 *
 * @module
 */

import * as esbuild from "esbuild";

const ROOT = decodeURIComponent(new URL("../..", import.meta.url).pathname);

/**
 * Returns the code. It fails if the client imports from `node:` outside of
 * `client/transport/runtime.ts`.
 */
export async function webBundle(): Promise<string> {
  const { outputFiles } = await esbuild.build({
    absWorkingDir: ROOT,
    entryPoints: ["client/client.ts"],
    bundle: true,
    format: "esm",
    platform: "browser",
    target: "es2024",
    logLevel: "error",
    inject: ["client/transport/worker_requests.ts"],
    external: ["@opentelemetry/api"],
    write: false,
    plugins: [{
      name: "web runtime",
      setup: (build) =>
        build.onResolve(
          { filter: /\/runtime\.ts$/ },
          () => ({ path: `${ROOT}client/transport/web_runtime.ts` }),
        ),
    }],
  });
  return outputFiles[0]!.text;
}

// For tests: prints the code, minified.
if (import.meta.main) {
  const { code } = await esbuild.transform(await webBundle(), {
    minify: true,
    format: "esm",
  });
  console.log(code);
  await esbuild.stop();
}

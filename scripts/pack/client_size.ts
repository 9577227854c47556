/**
 * The program behind `deno task bench size`. It bundles a program that only connects, puts and
 * gets, and prints the bundles for Node and for browsers as JSON. Its argument is the absolute path
 * of the checkout whose client the program uses.
 *
 * @module
 */

import * as esbuild from "esbuild";

const PROGRAM = `
import { connect } from "./client/client.ts";
const kv = await connect();
await kv.put("greeting", "hello");
console.log((await kv.get("greeting")).text());
`;

const [checkout = ""] = Deno.args;

const WEB_RUNTIME: esbuild.Plugin = {
  name: "runtime for the web",
  setup: (build) =>
    build.onResolve(
      { filter: /\/runtime\.ts$/ },
      () => ({ path: `${checkout}/client/transport/web_runtime.ts` }),
    ),
};

async function bundle(platform: "node" | "browser"): Promise<string> {
  const { outputFiles } = await esbuild.build({
    stdin: { contents: PROGRAM, resolveDir: checkout },
    bundle: true,
    minify: true,
    format: "esm",
    platform,
    target: "es2023",
    external: ["@opentelemetry/api"],
    plugins: platform === "browser" ? [WEB_RUNTIME] : [],
    write: false,
  });
  return outputFiles[0]!.text;
}

console.log(
  JSON.stringify({
    Node: await bundle("node"),
    Browsers: await bundle("browser"),
  }),
);
await esbuild.stop();

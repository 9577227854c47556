/**
 * Prints a program of this checkout as one module for Node, which `deno task bench overload --node`
 * runs. Its argument is the path of the program.
 *
 * @module
 */

import * as esbuild from "esbuild";
import { BARE_IMPORTS } from "./bare_imports.ts";

const { outputFiles } = await esbuild.build({
  entryPoints: Deno.args,
  bundle: true,
  format: "esm",
  platform: "node",
  target: "node26",
  packages: "external",
  plugins: [BARE_IMPORTS],
  write: false,
});
console.log(outputFiles[0]!.text);
await esbuild.stop();

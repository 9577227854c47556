/**
 * Writes the code and the type declarations of both npm packages. `pack.ts` runs this as a separate
 * process with its own configuration and lock file, so that only this task downloads esbuild and
 * TypeScript and grants them permissions.
 *
 * @module
 */

import { generateDtsBundle } from "dts-bundle-generator";
import * as esbuild from "esbuild";
import { assert } from "../../base/errors.ts";

const ROOT = decodeURIComponent(new URL("../..", import.meta.url).pathname);
const CLIENT = "client/client.ts";
const NODE_TARGET = "node20.5";
const DENO_TARGET = "es2024";

/** What programs on Deno import from `dkv`. */
const MODULE = "mod.ts";
/** The programs of `dkv`, its workers and `startNode`'s node: all that is loaded by its path. */
const PROGRAMS: readonly string[] = [
  "cli/main.ts",
  "disk/checkpoint_worker.ts",
  "disk/snapshot_worker.ts",
  "node.ts",
  "service/bcrypt_worker.ts",
];
/** The replacements of the packages `@std/…`. */
const LINKS: Readonly<Record<string, string>> = {
  "@std/cli/parse-args": `${ROOT}links/std_cli/parse_args.ts`,
  "@std/fmt/bytes": `${ROOT}links/std_fmt/bytes.ts`,
  "@std/fmt/colors": `${ROOT}links/std_fmt/colors.ts`,
};

const OPTIONS = {
  absWorkingDir: ROOT,
  bundle: true,
  format: "esm",
  platform: "node",
  packages: "external",
  logLevel: "error",
} as const satisfies esbuild.BuildOptions;

async function main(): Promise<void> {
  const [clientDir, dkvDir] = Deno.args;
  assert(clientDir !== undefined && dkvDir !== undefined, "Missing arguments");
  await bundleClient(clientDir);
  await bundleDkv(dkvDir);
  const [client = "", all = ""] = declarationsOf([CLIENT, MODULE]);
  writeTypes(`${clientDir}/client.d.ts`, client, "@dkv/client");
  writeTypes(`${dkvDir}/lib/mod.d.ts`, all, "dkv");
  await esbuild.stop();
}

/** Writes `client.js`. */
async function bundleClient(dir: string): Promise<void> {
  await esbuild.build({
    ...OPTIONS,
    entryPoints: [CLIENT],
    outfile: `${dir}/client.js`,
    target: NODE_TARGET,
    define: { "Promise.withResolvers": "withResolvers" },
    inject: ["scripts/pack/with_resolvers.ts"],
  });
}

/** Writes the programs of `dkv`, and the modules that they share, to `lib/`. */
async function bundleDkv(dir: string): Promise<void> {
  await esbuild.build({
    ...OPTIONS,
    entryPoints: ["scripts/pack/bin.ts"],
    outfile: `${dir}/bin/dkv.js`,
    target: NODE_TARGET,
  });
  const { outputFiles } = await esbuild.build({
    ...OPTIONS,
    entryPoints: [MODULE, ...PROGRAMS],
    entryNames: "[name]",
    outdir: `${dir}/lib`,
    splitting: true,
    target: DENO_TARGET,
    alias: { ...LINKS },
    write: false,
  });
  const names = PROGRAMS.map((path) => path.replace(/^.*\/|\.ts$/g, ""));
  const loaded = new RegExp(`"\\./(${names.join("|")})\\.ts"`, "g");
  for (const { path, text } of outputFiles) {
    // esbuild leaves the paths that the programs themselves load, such as those of workers.
    Deno.writeTextFileSync(path, text.replace(loaded, '"./$1.js"'));
  }
}

/** For each module, the declarations of its exports and of all that they refer to, except `@internal` ones. */
function declarationsOf(modules: readonly string[]): string[] {
  const output = { noBanner: true, exportReferencedTypes: false };
  return generateDtsBundle(
    modules.map((path) => ({ filePath: `${ROOT}${path}`, output })),
    // It turns off type checks, for which TypeScript would need the types of Deno.
    { preferredConfigPath: `${ROOT}scripts/pack/declarations.json` },
  );
}

function writeTypes(path: string, types: string, packageName: string): void {
  // The examples in docstrings import `@dkv/dkv`.
  const text = types.replaceAll(`"@dkv/dkv"`, `"${packageName}"`);
  Deno.writeTextFileSync(
    path,
    `/// <reference lib="esnext.disposable" />\n${text}`,
  );
}

await main();

/**
 * The libraries that the package `dkv` bundles, and their licence notices. An install then has the
 * versions that the tests have run, whatever the package manager does with ranges and peers.
 *
 * @module
 */

import { readdirSync } from "node:fs";
import * as esbuild from "esbuild";
import { assert } from "../../base/errors.ts";
import importMap from "../../imports.json" with { type: "json" };
import { LIBRARIES_FOLDER } from "../npm_manifests.ts";

/**
 * The libraries that dkv loads with `import defer`. esbuild can't defer a module inside a bundle,
 * and fails if one is missing here. So each becomes a file of its own.
 */
const DEFERRED: readonly string[] = [
  "@peculiar/x509",
  "moment-timezone",
  "protobufjs",
  "reflect-metadata",
];
/** An optional peer, of which the program and the client must share one copy. */
const TRACING = "@opentelemetry/api";
/** Bundled CommonJS loads the modules of Node with `require`, which an ECMAScript module lacks. */
const DEFINE_REQUIRE =
  'import { createRequire as requireFrom } from "node:module";\n' +
  "const require = requireFrom(import.meta.url);";
const PACKAGE_FOLDER_REGEXP = /^.*node_modules\/(@[^/]+\/)?[^/]+/;
const NOTICE_FILE_REGEXP = /^(licen[cs]e|notice|copying)/i;

/** The libraries of `imports.json`, installed where esbuild can find them. */
export class Libraries {
  readonly #root: string;
  /** The folders of the packages from which a bundle has taken a file. */
  readonly #bundled = new Set<string>();

  /** Installs the versions of the checkout's `deno.lock`. `root` has a final slash. */
  constructor(root: string) {
    this.#root = root;
    const folder = root + LIBRARIES_FOLDER;
    const imports = Object.fromEntries(
      Object.entries(importMap.imports)
        .filter(([, target]) => target.startsWith("npm:")),
    );
    // Several builds may run at once.
    using lock = Deno.createSync(`${folder}/install.lock`);
    lock.lockSync(true);
    Deno.copyFileSync(`${root}deno.lock`, `${folder}/deno.lock`);
    Deno.writeTextFileSync(
      `${folder}/deno.json`,
      JSON.stringify({ imports, nodeModulesDir: "auto" }),
    );
    const { success } = new Deno.Command(Deno.execPath(), {
      args: ["install", "--quiet", `--config=${folder}/deno.json`],
      stderr: "inherit",
    }).outputSync();
    assert(success, "Deno can't install the libraries");
  }

  /** Bundles modules of the checkout together with their libraries. */
  async build(options: esbuild.BuildOptions): Promise<esbuild.BuildResult> {
    const result = await esbuild.build({
      ...options,
      packages: "bundle",
      external: [TRACING],
      nodePaths: [`${this.#root}${LIBRARIES_FOLDER}/node_modules`],
      legalComments: "none",
      metafile: true,
    });
    for (const input of Object.keys(result.metafile.inputs)) {
      const [folder] = input.match(PACKAGE_FOLDER_REGEXP) ?? [];
      if (folder !== undefined) this.#bundled.add(this.#root + folder);
    }
    return result;
  }

  /** Like {@linkcode build} for modules of Deno, and also writes the deferred libraries. */
  async buildForDeno(
    { plugins = [], ...options }: esbuild.BuildOptions,
  ): Promise<esbuild.OutputFile[]> {
    const shared = { ...options, banner: { js: DEFINE_REQUIRE }, write: false };
    const results = [
      await this.build({ ...shared, plugins: [...plugins, IMPORT_DEFERRED] }),
      await this.build({
        ...shared,
        entryPoints: DEFERRED.map((name) => ({ in: name, out: fileOf(name) })),
        splitting: false,
      }),
    ];
    return results.flatMap(({ outputFiles = [] }) => outputFiles);
  }

  /** The name, version and licence of each library that the builds so far have bundled. */
  notices(): string {
    const texts = new Set([...this.#bundled].map(noticeOf));
    return [
      "This package contains the following libraries.",
      ...[...texts].sort(),
    ].join(`\n\n${"=".repeat(80)}\n`) + "\n";
  }
}

/** Leads each import of a deferred library by dkv, deferred or not, to the library's own file. */
const IMPORT_DEFERRED: esbuild.Plugin = {
  name: "import deferred libraries",
  setup: (build) =>
    build.onResolve(
      { filter: /^[^.]/ },
      ({ path, importer }) =>
        DEFERRED.includes(path) && !PACKAGE_FOLDER_REGEXP.test(importer)
          ? { path: `./${fileOf(path)}.js`, external: true }
          : null,
    ),
};

function fileOf(library: string): string {
  return library.replace("@", "").replace(/\W/g, "_");
}

function noticeOf(folder: string): string {
  const read = (file: string) => Deno.readTextFileSync(`${folder}/${file}`);
  const { name, version, license } = JSON.parse(read("package.json"));
  const files = readdirSync(folder)
    .filter((file) => NOTICE_FILE_REGEXP.test(file));
  assert(files.length > 0, `The library ${name} has no file with its licence`);
  return [`${name} ${version} (${license})`, ...files.sort().map(read)]
    .join("\n\n").trimEnd();
}

/**
 * The `package.json` of each way to install dkv:
 *
 * ```text
 *   the packed files          @dkv/client and dkv, as two packages
 *   git+URL#built             one package dkv, with the files of both in one folder
 *   git+URL                   the checkout, which npm builds into that form in dist/git/
 * ```
 *
 * npm links `@dkv/client` to that folder, but Bun 1.3.0 makes no such link. So the files of `dkv`
 * lie inside the client's folder, where they can import the client by its own name.
 *
 * The checkout's `package.json` is committed, and `tests/scripts/npm_manifests_test.ts` keeps it
 * equal to {@linkcode checkoutManifest}.
 *
 * @module
 */

import { assert } from "../base/errors.ts";
import { RELEASE } from "../base/version.ts";
import project from "../deno.json" with { type: "json" };
import importMap from "../imports.json" with { type: "json" };
import { CLIENT_ENTRIES, CLIENT_SUBPATHS, webName } from "./client_entries.ts";
import { BROWSER_PACKAGES } from "./generate/console_files.ts";

/** The folder in `dist/` with the package that is installed from Git. */
export const UNPACKED = "git";
/**
 * The client's folder in that package. Its name has the release, because npm 11.19.1 fails to
 * update a package unless the link into the package changes, too.
 */
export const CLIENT = `client-${RELEASE}`;
/** The folder of `dkv`'s files inside the client's folder. */
export const NESTED = "dkv";

/**
 * The oldest version of Node that the packages support. docs/runtimes.md, `pack/bundle.ts`,
 * `.ci/programs` and the workflows name the same version.
 */
const NODE_VERSION_MIN = "26";
/** The version that runs `dkv`. Change it together with README.md, `.ci/run` and the workflows. */
const DENO_VERSION = "2.9.3";
/** What the server imports; `imports.json` pins the versions. */
const SERVER_PACKAGES: readonly string[] = [
  ...BROWSER_PACKAGES,
  "@flatten-js/interval-tree",
  "@grpc/grpc-js",
  "@grpc/proto-loader",
  "@peculiar/x509",
  "bcryptjs",
  "croner",
  "csv-parse",
  "damerau-levenshtein",
  "diff",
  "ipaddr.js",
  "lru-cache",
  "moment-timezone",
  "protobufjs",
  "reflect-metadata",
  "sorted-btree",
  "uplot",
  "zod",
];
/**
 * The API for tracing, and the libraries that adapters import. They have no ranges, because npm
 * enforces the range of an optional peer in each project that has the library, even if the project
 * uses no adapter.
 */
const PEERS: Readonly<Record<string, string>> = {
  "@better-auth/core": "*",
  "@langchain/langgraph-checkpoint": "*",
  "@opentelemetry/api": "*",
  "express-session": "*",
  "rate-limiter-flexible": "*",
};

/** The `package.json` of `@dkv/client`. */
export function clientManifest(): object {
  return {
    name: "@dkv/client",
    version: RELEASE,
    description: "The client of dkv, a distributed key-value store",
    keywords: ["dkv", "key-value", "database", "raft", "grpc"],
    license: project.license,
    type: "module",
    engines: { node: `>=${NODE_VERSION_MIN}` },
    main: "client.cjs",
    types: "client.d.ts",
    exports: {
      ...Object.fromEntries(
        Object.keys(CLIENT_ENTRIES).flatMap((name) => [
          [name === "client" ? "." : `./${name}`, {
            ...webConditions(name),
            ...conditionsOf(name),
          }],
          [`./${webName(name)}`, conditionsOf(webName(name))],
        ]),
      ),
      // Only for the package dkv.
      "./errors": conditionsOf("errors"),
      "./package.json": "./package.json",
    },
    sideEffects: false,
    ...optionalPeers(PEERS),
  };
}

/** The files of an entry point for the runtimes that have only `fetch`. */
function webConditions(name: string): object {
  const web = { types: `./${name}.d.ts`, default: `./${webName(name)}.js` };
  return {
    workerd: web,
    "edge-light": web,
    // Jest with jsdom also has this condition, but neither `fetch` nor ECMAScript modules, so its
    // `require` gets the build for Node. Bundlers have the condition `module`, also for `require`.
    browser: {
      module: web,
      require: { types: `./${name}.d.cts`, default: `./${name}.cjs` },
      default: web.default,
    },
  };
}

/** The files of an entry point for `import` and for `require`. */
function conditionsOf(name: string): object {
  return {
    // Where `require` can load it, a program then has one copy of each class, whichever way it
    // imports it.
    "module-sync": `./${name}.js`,
    require: { types: `./${name}.d.cts`, default: `./${name}.cjs` },
    default: { types: `./${name}.d.ts`, default: `./${name}.js` },
  };
}

/** The `package.json` of `dkv`. */
export function dkvManifest(): object {
  return {
    ...dkvFields(""),
    type: "module",
    dependencies: serverDependencies(),
    // `dkv` needs the client, which users install from its file. Package managers look up
    // dependencies and required peers in the registry, where anyone could register that name.
    ...optionalPeers({ "@dkv/client": RELEASE }),
  };
}

/** The `package.json` of the branch with the built files. */
export function builtManifest(): object {
  return {
    ...dkvFields(`${CLIENT}/${NESTED}/`),
    private: true,
    dependencies: serverDependencies(),
    optionalDependencies: { "@dkv/client": `file:${CLIENT}` },
    ...optionalPeers(PEERS),
  };
}

/** The `package.json` of the checkout. */
export function checkoutManifest(): object {
  const folder = `dist/${UNPACKED}/${CLIENT}`;
  return {
    ...dkvFields(`${folder}/${NESTED}/`),
    private: true,
    files: [folder],
    scripts: { prepare: "deno task -q pack --unpacked" },
    // Deno would lock and download `dependencies` for every task, but ignores this field.
    optionalDependencies: {
      "@dkv/client": `file:${folder}`,
      ...serverDependencies(),
    },
    ...optionalPeers(PEERS),
  };
}

/** The fields of each package named `dkv`. `folder` has its files: "", or a path with a final /. */
function dkvFields(folder: string): object {
  return {
    name: "dkv",
    version: RELEASE,
    description: "A distributed key-value store: its nodes and command line",
    keywords: ["dkv", "key-value", "database", "raft", "etcd", "deno-kv"],
    license: project.license,
    engines: { node: `>=${NODE_VERSION_MIN}` },
    bin: { dkv: `${folder}bin/dkv.js` },
    main: `${folder}index.cjs`,
    types: `${folder}index.d.ts`,
    exports: {
      ".": {
        deno: {
          types: `./${folder}index.d.ts`,
          default: `./${folder}lib/mod.js`,
        },
        ...conditionsOf(`${folder}index`),
      },
      ...Object.fromEntries(
        CLIENT_SUBPATHS.map((
          name,
        ) => [`./${name}`, conditionsOf(folder + name)]),
      ),
      "./package.json": "./package.json",
    },
  };
}

/** Deno, and the packages that the server imports, with their exact versions. */
function serverDependencies(): Record<string, string> {
  const imports: Readonly<Record<string, string>> = importMap.imports;
  const versions = SERVER_PACKAGES.map((name) => {
    const [, pinned] = imports[name]?.match(/^npm:.+@([\d.]+)$/) ?? [];
    assert(
      pinned !== undefined,
      `imports.json doesn't pin a version of ${name}`,
    );
    return [name, pinned];
  });
  return { deno: DENO_VERSION, ...Object.fromEntries(versions) };
}

/** The fields that declare peers which no package manager installs by itself. */
function optionalPeers(ranges: Readonly<Record<string, string>>): object {
  return {
    peerDependencies: ranges,
    peerDependenciesMeta: Object.fromEntries(
      Object.keys(ranges).map((name) => [name, { optional: true }]),
    ),
  };
}

/** What the single binary must hold: every file that the program opens beside its own modules. */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { Buffer } from "node:buffer";
import { READABLE_VARIABLES } from "../../cli/launch/launcher.ts";
import { NODE_V8_FLAGS } from "../../cli/launch/node_flags.ts";
import { protoFile, readableFolders } from "../../cli/installation.ts";
import manifest from "../../deno.json" with { type: "json" };
import importMap from "../../imports.json" with { type: "json" };
import { importsOf, resolved } from "../harness/imports.ts";
import { needs, ROOT, tempDir } from "../harness/needs.ts";
import { outcomeOf } from "../harness/outcome.ts";

const WORKERS = manifest.compile.include.filter((path) =>
  path.endsWith("_worker.ts")
);
const FILE_REGEXP =
  /\$\{import\.meta\.dirname\}\/([\w./-]+)|new URL\(\s*"([\w./-]+)",\s*import\.meta\.url/g;
/** An import outside a comment. The group is the name of the package. */
const PACKAGE_IMPORT_REGEXP =
  /^(?! *\*).*(?:from |import\(?) ?"((?:@[\w-]+\/)?\w[\w.-]*)/gm;

/** The program's modules: what is imported from `entry`, and from there on. */
function modulesFrom(entry: string): Map<string, string> {
  const found = new Map<string, string>();
  const open = [entry];
  for (const path of open) {
    if (found.has(path)) continue;
    const text = Deno.readTextFileSync(`${ROOT}${path}`);
    found.set(path, text);
    open.push(...importsOf(path, text));
  }
  return found;
}

/** The npm packages of `imports.json`, and the packages that the program imports. */
function packagesByUse() {
  const code = ["cli/main.ts", ...WORKERS]
    .flatMap((entry) => [...modulesFrom(entry).values()]).join("\n");
  const imported = Array.from(
    code.matchAll(PACKAGE_IMPORT_REGEXP),
    ([, name]) => name,
  );
  const names = Object.entries(importMap.imports)
    .filter(([name, target]) => target.startsWith(`npm:${name}@`))
    .map(([name]) => name);
  return {
    used: names.filter((name) => imported.includes(name)),
    all: names,
  };
}

needs(
  ["read", "write", "run"],
  "compile: on a stand-in for the base, the binary has the program's files and only its packages",
  async () => {
    await using dir = await tempDir();
    const binary = `${dir.path}/dkv`;
    const { command } = manifest.tasks.compile;
    assertStringIncludes(command, "--output dist/dkv ");
    // `deno check` covers the same modules.
    const changed = command.replace("dist/dkv", `'${binary}' --no-check`);
    const args = ["task", "-q", "--eval", changed];
    // The real one is downloaded, and differs from release to release.
    const env = { DENORT_BIN: "/bin/true", NO_COLOR: "1" };
    const { code, stderr } = await outcomeOf(args, { env });
    assertEquals({ code, stderr }, { code: 0, stderr: "" });
    // The program and its packages lie behind the base binary.
    const bytes = Buffer.from(Deno.readFileSync(binary).buffer);
    assert(bytes.length > 1_000_000, `${bytes.length} bytes`);
    const flags = JSON.stringify(NODE_V8_FLAGS.split(",")).slice(1, -1);
    assert(bytes.includes(flags), "The binary lacks the flags of a node");
    for (const path of [protoFile(), `${ROOT}config/nodes.json`]) {
      assert(
        bytes.includes(Deno.readTextFileSync(path)),
        `The binary lacks ${path}`,
      );
    }
    const { all, used } = packagesByUse();
    assert(used.includes("zod") && !used.includes("fast-check"));
    // The binary has the `package.json` of each package that it holds.
    assertEquals(
      all.filter((name) => bytes.includes(`"name": "${name}"`)),
      used,
    );
  },
);

needs(["read"], "compile: the binary holds every file that it opens", () => {
  const included = manifest.compile.include;
  const modules = modulesFrom("cli/main.ts");
  assert(modules.has("node.ts"), "the node is not part of the program");
  const opened = [...modules].flatMap(([module, text]) =>
    Array.from(
      text.matchAll(FILE_REGEXP),
      ([, file, url]) => ({
        module,
        path: resolved(module, file ?? url ?? ""),
      }),
    )
  );
  assert(opened.length >= 2, `only ${opened.length} files are opened`);
  const missing = opened.filter(({ path }) =>
    !included.some((root) => path === root || path.startsWith(`${root}/`))
  );
  assertEquals(missing, []);
  for (const { path } of opened) Deno.statSync(`${ROOT}${path}`);
  for (const path of included) Deno.statSync(`${ROOT}${path}`);
});

needs(
  ["read"],
  "compile: the binary is granted what the command line is, no more",
  () => {
    assertStringIncludes(manifest.tasks.compile.command, " -P=dkv ");
    // Its addresses and directories are not known when it is built; what a command does not need,
    // `cli/main.ts` gives up before it begins.
    assertEquals(manifest.permissions.dkv, {
      read: true,
      write: true,
      run: true,
      net: true,
      env: [
        ...READABLE_VARIABLES,
        ...["DKV_*", "HOME", "TERM", "TMPDIR"],
      ],
      sys: ["hostname", "statfs", "systemMemoryInfo"],
    });
  },
);

needs(
  ["read", "run"],
  "workers: a node may read every module of its workers",
  () => {
    const folders = readableFolders();
    const unreadable = WORKERS.flatMap((path) => [...modulesFrom(path).keys()])
      .filter((path) =>
        !folders.some((folder) => `${ROOT}${path}`.startsWith(`${folder}/`))
      );
    assertEquals(unreadable, []);
  },
);

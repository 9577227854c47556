/** `deno task compile`: the files, permissions and arguments that are built into a binary. */

import { assert, assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { relative } from "node:path";
import { readConfig } from "../../base/config.ts";
import { EXIT } from "../../cli/exit.ts";
import { quoteForShell } from "../../cli/launch/exec.ts";
import { nodeFlags, READABLE_VARIABLES } from "../../cli/launch/launcher.ts";
import { permittedPaths } from "../../cli/launch/path_permission.ts";
import { NODE_V8_FLAGS } from "../../cli/launch/node_flags.ts";
import {
  installedProgram,
  protoFile,
  readableFolders,
} from "../../cli/installation.ts";
import manifest from "../../deno.json" with { type: "json" };
import importMap from "../../imports.json" with { type: "json" };
import { freeNodes } from "../harness/cluster_task.ts";
import { importsOf, resolved } from "../harness/imports.ts";
import { CLUSTER_NEEDS, needs, ROOT, tempDir } from "../harness/needs.ts";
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

/** Runs the task on a stand-in for the base binary, which Deno would have to download. */
function runTask(output: string, args: readonly string[]) {
  // `deno check` covers the same modules.
  const task = ["task", "-q", "compile", "--", "--no-check"];
  return outcomeOf([...task, "--output", output, ...args], {
    env: { DENORT_BIN: "/bin/true", NO_COLOR: "1" },
  });
}

async function compile(output: string, args: readonly string[] = []) {
  const { code, stderr } = await runTask(output, args);
  assertEquals({ code, stderr }, { code: 0, stderr: "" });
}

/** How a binary runs its program. */
interface BuiltIn {
  readonly main: string;
  readonly args: readonly string[];
  /** Its permissions, as flags in alphabetical order. */
  readonly flags: readonly string[];
}

/** Reads the JSON that Deno 2.9.3 stores in a binary, behind its length in eight bytes. */
function builtInto(binary: string): BuiltIn {
  const bytes = Buffer.from(Deno.readFileSync(binary).buffer);
  const start = bytes.indexOf('{"argv":');
  const end = start + bytes.readUInt32LE(start - 8);
  const json = JSON.parse(bytes.toString("utf8", start, end));
  // Deno always stores its default for imports, which needs no flag.
  const { allow_import: _, prompt, ...permissions } = json.permissions;
  assertEquals(prompt, false);
  const flags = Object.entries<string[] | null>(permissions)
    .flatMap(([name, list]) => {
      const flag = `--${name.replace("_", "-")}`;
      if (list === null) return [];
      return list.length === 0 ? [flag] : [`${flag}=${permittedPaths(list)}`];
    });
  return { main: json.entrypoint_key, args: json.argv, flags: flags.sort() };
}

/** The stand-in runs nothing. So this script runs the same program from its source. */
function replaceWithScript(binary: string, { main, args, flags }: BuiltIn) {
  const command = [
    ...[Deno.execPath(), "run", "-q", "--no-prompt"],
    ...[...installedProgram().flags, ...flags, ROOT + main, ...args],
  ].map(quoteForShell).join(" ");
  Deno.writeTextFileSync(binary, `#!/bin/sh\nexec ${command} "$@"\n`, {
    mode: 0o755,
  });
}

needs(
  ["read", "write", "run"],
  "compile: on a stand-in for the base, the binary has the program's files and only its packages",
  async () => {
    await using dir = await tempDir();
    const binary = `${dir.path}/dkv`;
    await compile(binary);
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
    // Its addresses and directories are not known when it is built; what a command does not need,
    // `cli/main.ts` gives up before it begins.
    assertEquals(builtInto(binary), {
      args: [],
      main: "cli/main.ts",
      flags: [
        `--allow-env=${READABLE_VARIABLES},DKV_*,HOME,TERM,TMPDIR`,
        ...["--allow-net", "--allow-read", "--allow-run"],
        ...["--allow-sys=hostname,statfs,systemMemoryInfo", "--allow-write"],
        "--ignore-env",
      ],
    });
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
  CLUSTER_NEEDS,
  "compile: the binary of a node has the launcher's permissions, and starts as that node",
  async () => {
    await using dir = await tempDir();
    const nodes = freeNodes();
    const path = `${dir.path}/nodes.json`;
    Deno.writeTextFileSync(path, JSON.stringify({ cluster: "dkv", nodes }));
    // The launcher gets the path as the user gives it, which is relative to the checkout.
    const config = readConfig(relative(ROOT, path));
    for (const { id } of nodes) {
      const binary = `${dir.path}/dist/dkv-${id}`;
      const dataDir = `${dir.path}/data/${id}`;
      await compile(binary, [
        ...["--id", id, "--config", config.path, "--data", dataDir],
      ]);
      const built = builtInto(binary);
      assertEquals(built.flags, nodeFlags({ config, id, dataDir }).sort());
      assert(built.flags.includes(`--allow-write=${dataDir}`));
      assert(built.flags.join().includes(`,${dir.path}/data/certs/${id},`));
      replaceWithScript(binary, built);
    }
    const general = { args: [], main: "cli/main.ts", flags: ["-P=dkv"] };
    replaceWithScript(`${dir.path}/dist/dkv`, general);
    const [, step] = Deno.readTextFileSync(`${ROOT}.github/workflows/ci.yml`)
      .match(/and write a key\n +run: \|\n((?: {10}.*\n)+)/)!;
    const { code, stderr } = await outcomeOf(["-ec", step!], {
      command: "bash",
      cwd: dir.path,
      env: {
        DKV_ENDPOINTS: nodes.map(({ address }) => address).join(),
        // A node that read these variables would refuse to start.
        DKV_SETTINGS: "unknown=1",
        DKV_TLS_CA: "missing.crt",
      },
    });
    assertEquals(code, 0, stderr);
  },
);

needs(
  ["read", "write", "run"],
  "compile: builds nothing unless the options name one node, or none",
  async () => {
    await using dir = await tempDir();
    for (
      const [expected, ...args] of [
        [EXIT.error, "--id", "node4"],
        [EXIT.error, "--id", "node1", "--config", "missing.json"],
        [EXIT.usage, "--id", ""],
        [EXIT.usage, "--id"],
        [EXIT.usage, "node1"],
        [EXIT.usage, "--config", "config/nodes.json"],
      ] as const
    ) {
      const { code } = await runTask(`${dir.path}/dkv`, args);
      assertEquals(code, expected, args.join(" "));
    }
    assertEquals([...Deno.readDirSync(dir.path)], []);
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

/** What the single binary must hold: every file that the program opens beside its own modules. */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { READABLE_VARIABLES } from "../../cli/launch/launcher.ts";
import { NODE_V8_FLAGS } from "../../cli/launch/node_flags.ts";
import { readableFolders } from "../../cli/installation.ts";
import { importsOf, resolved } from "../harness/imports.ts";
import { needs, ROOT, tempDir } from "../harness/needs.ts";
import { outcomeOf } from "../harness/outcome.ts";

const FILE_REGEXP =
  /\$\{import\.meta\.dirname\}\/([\w./-]+)|new URL\(\s*"([\w./-]+)",\s*import\.meta\.url/g;

interface Tasks {
  readonly tasks: { readonly compile: { readonly command: string } };
  readonly permissions: {
    readonly compile: Readonly<Record<string, unknown>>;
    readonly dkv: Readonly<Record<string, unknown>>;
  };
}

function settings(): Tasks {
  return JSON.parse(Deno.readTextFileSync(`${ROOT}deno.json`));
}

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

needs(
  ["read", "write", "run"],
  "compile: the task runs to its end with a stand-in for the base binary",
  async () => {
    await using dir = await tempDir();
    const binary = `${dir.path}/dkv`;
    const [program, ...args] = settings().tasks.compile.command.split(" ");
    assertEquals(program, "deno");
    const output = args.indexOf("dist/dkv");
    assert(output > 0, "the task writes dist/dkv");
    args[output] = binary;
    args.splice(1, 0, "--no-check"); // `deno check` covers the same modules.
    // The real one is downloaded, and differs from release to release.
    const env = { DENORT_BIN: "/bin/true", NO_COLOR: "1" };
    const { code, stderr } = await outcomeOf(args, { env });
    assertEquals({ code, stderr }, { code: 0, stderr: "" });
    // The program and its packages lie behind the base binary.
    const { size } = Deno.statSync(binary);
    assert(size > 1_000_000, `${size} bytes`);
  },
);

needs(["read"], "compile: the binary has the flags of a node", () => {
  assertStringIncludes(
    settings().tasks.compile.command,
    ` --v8-flags=${NODE_V8_FLAGS} `,
  );
});

needs(["read"], "compile: the binary holds every file that it opens", () => {
  const { command } = settings().tasks.compile;
  const included = Array.from(
    command.matchAll(/--include[ =](\S+)/g),
    ([, path]) => path ?? "",
  );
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
    const { compile, dkv } = settings().permissions;
    // Its addresses and directories are not known when it is built; what a command does not need,
    // `cli/main.ts` gives up before it begins.
    assertEquals(compile, {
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
    assertEquals(dkv, compile);
  },
);

needs(
  ["read", "run"],
  "workers: a node may read every module of its workers",
  () => {
    const workers = settings().tasks.compile.command.match(/\S+_worker\.ts/g)!;
    const folders = readableFolders();
    const unreadable = workers.flatMap((path) => [...modulesFrom(path).keys()])
      .filter((path) =>
        !folders.some((folder) => `${ROOT}${path}`.startsWith(`${folder}/`))
      );
    assertEquals(unreadable, []);
  },
);

/**
 * Registers tests that need permissions. Plain `deno test` grants none. These tests are then
 * ignored and have the missing permissions in their names, instead of prompting for them.
 *
 * Some modules, such as grpc-js, need permissions when they are imported. Import them inside the
 * function of the test:
 *
 *     needs(["env"], "grpc: maps a code", async () => {
 *       const grpc = await import("@grpc/grpc-js");
 *
 * @module
 */

import { fileURLToPath } from "node:url";

/** One of the variables that grpc-js reads. The tasks grant all of them together. */
const GRPC_VARIABLE = "GRPC_NODE_VERBOSITY";

/** The absolute path of the checkout, with a slash at the end. */
export const ROOT = fileURLToPath(new URL("../..", import.meta.url));

/** The directory for temporary files, relative to the checkout. Git ignores it. */
const TEMP_ROOT = ".tmp";

const running = (...commands: string[]) =>
  commands.map((command) => ({ name: "run", command } as const));

/** The permissions that `deno task test` grants. */
const NEEDS = {
  read: [{ name: "read", path: ROOT }],
  /** See {@linkcode tempDir}. */
  write: [{ name: "write", path: `${ROOT}${TEMP_ROOT}` }],
  net: [{ name: "net", host: "127.0.0.1" }],
  env: [{ name: "env", variable: GRPC_VARIABLE }],
  run: [{ name: "run" }],
  statfs: [{ name: "sys", kind: "statfs" }],
  /** For tests with small file systems. */
  mount: running("mount", "umount"),
  /** For tests with the clients of Node.js. */
  node: running("node"),
  /** For tests of the packages. */
  npm: running("npm", "npx"),
  /** For tests with a terminal. */
  script: running("script"),
} as const;

export type Need = keyof typeof NEEDS;

/** The permissions for tests that run nodes as processes. */
export const CLUSTER_NEEDS: readonly Need[] = [
  "read",
  "write",
  "net",
  "env",
  "run",
];

/** The permissions for tests with a node, a server or a client in the process of the test. */
export const NODE_NEEDS: readonly Need[] = ["read", "write", "net", "env"];

export type NeedsOptions = Omit<Deno.TestDefinition, "name" | "fn">;

/** Registers a test that is ignored if a permission or a program is missing. */
export function needs(
  wanted: readonly Need[],
  name: string,
  fn: Deno.TestDefinition["fn"],
  options: NeedsOptions = {},
): void {
  const missing = wanted.flatMap(missingFor);
  if (missing.length === 0) return Deno.test({ ...options, name, fn });
  const reason = [...new Set(missing)].join(", ");
  Deno.test.ignore(`${name} (ignored: needs ${reason})`, fn);
}

/** Returns true if all permissions are granted, and their programs installed. Never prompts. */
export function has(wanted: readonly Need[]): boolean {
  return wanted.flatMap(missingFor).length === 0;
}

/**
 * Imports a module that reads the environment when it is imported, such as any module that uses
 * grpc-js. Returns an empty object without that permission, so register the tests that use it with
 * {@linkcode needs} and `env`.
 */
export async function imported<Module>(
  load: () => Promise<Module>,
): Promise<Module> {
  return has(["env"]) ? await load() : {} as Module;
}

/** A temporary directory that is removed when it is disposed of. */
export interface TempDir extends AsyncDisposable {
  /** An absolute path. */
  readonly path: string;
}

/**
 * Creates a temporary directory: `await using dir = await tempDir();`. Needs `read` and `write`.
 */
export async function tempDir(): Promise<TempDir> {
  const root = `${ROOT}${TEMP_ROOT}`;
  await Deno.mkdir(root, { recursive: true });
  const path = await Deno.makeTempDir({ dir: root });
  return {
    path,
    async [Symbol.asyncDispose]() {
      await Deno.remove(path, { recursive: true });
    },
  };
}

/** Registers a test that gets the path of a temporary directory. */
export function directoryTest(
  name: string,
  fn: (directory: string) => void | Promise<void>,
): void {
  needs(["read", "write"], name, async () => {
    await using dir = await tempDir();
    await fn(dir.path);
  });
}

/** The flags and the programs that a need lacks. */
function missingFor(need: Need): string[] {
  return NEEDS[need].flatMap((descriptor) => {
    if (!isGranted(descriptor)) return `--allow-${descriptor.name}`;
    const isMissing = "command" in descriptor && !mayRun(descriptor.command);
    return isMissing ? descriptor.command : [];
  });
}

/** Returns true if this process may run programs, and the program is on the PATH. */
export function mayRun(program: string): boolean {
  const args = ["-c", 'command -v "$0"', program];
  return isGranted({ name: "run" }) &&
    new Deno.Command("/bin/sh", { args }).outputSync().success;
}

function isGranted(descriptor: Deno.PermissionDescriptor): boolean {
  // A copy, because Deno adds the missing fields to its argument.
  return Deno.permissions.querySync({ ...descriptor }).state === "granted";
}

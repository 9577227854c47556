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
import { unreachable } from "../../base/errors.ts";

/** One of the variables that grpc-js reads. The tasks grant all of them together. */
const GRPC_VARIABLE = "GRPC_NODE_VERBOSITY";

/** The absolute path of the checkout, with a slash at the end. */
export const ROOT = fileURLToPath(new URL("../..", import.meta.url));

/** The directory for temporary files, relative to the checkout. Git ignores it. */
const TEMP_ROOT = ".tmp";

/**
 * A permission, as granted by `deno task test`:
 * - `read`: read the checkout
 * - `write`: write to the directory for temporary files, see {@linkcode tempDir}
 * - `net`: use any port of 127.0.0.1
 * - `env`: read the environment variables that grpc-js reads
 * - `run`: run `deno`
 * - `mount`: run `mount` and `umount`, for tests with small file systems
 * - `script`: run `script`, for tests with a terminal
 * - `node`: run Node.js, for tests with its clients
 * - `npm`: run `npm` and `npx`, for tests of the packages
 */
export type Need =
  | "read"
  | "write"
  | "net"
  | "env"
  | "run"
  | "mount"
  | "node"
  | "npm"
  | "script";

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

/** Registers a test that is ignored if a permission is missing. */
export function needs(
  wanted: readonly Need[],
  name: string,
  fn: Deno.TestDefinition["fn"],
  options: NeedsOptions = {},
): void {
  const missing = wanted.filter((need) => !granted(need));
  if (missing.length === 0) {
    Deno.test({ ...options, name, fn });
    return;
  }
  const flags = missing.map((need) =>
    `--allow-${
      ["mount", "node", "npm", "script"].includes(need) ? "run" : need
    }`
  );
  const reason = [...new Set(flags)].join(", ");
  Deno.test({
    ...options,
    name: `${name} (ignored: needs ${reason})`,
    fn,
    ignore: true,
  });
}

/** Returns true if all permissions are granted. Never prompts. */
export function has(wanted: readonly Need[]): boolean {
  return wanted.every(granted);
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

function granted(need: Need): boolean {
  return descriptors(need).every((descriptor) =>
    Deno.permissions.querySync(descriptor).state === "granted"
  );
}

function descriptors(need: Need): Deno.PermissionDescriptor[] {
  switch (need) {
    case "read":
      return [{ name: "read", path: ROOT }];
    case "write":
      return [{ name: "write", path: `${ROOT}${TEMP_ROOT}` }];
    case "net":
      return [{ name: "net", host: "127.0.0.1" }];
    case "env":
      return [{ name: "env", variable: GRPC_VARIABLE }];
    case "run":
      return [{ name: "run", command: "deno" }];
    case "node":
      return [{ name: "run", command: "node" }];
    case "npm":
      return [{ name: "run", command: "npm" }, { name: "run", command: "npx" }];
    case "script":
      return [{ name: "run", command: "script" }];
    case "mount":
      return [{ name: "run", command: "mount" }, {
        name: "run",
        command: "umount",
      }];
    default:
      unreachable(need);
  }
}

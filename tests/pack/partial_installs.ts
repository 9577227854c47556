/**
 * What a project can do after an install with the flags of build servers.
 *
 * @module
 */

import { assertEquals, assertStringIncludes } from "@std/assert";
import { outcomeOf } from "../harness/outcome.ts";

const COMMAND = "node_modules/.bin/dkv";
const IMPORTS = [
  'import { connect } from "@dkv/client"',
  'import { Admin } from "@dkv/client/admin"',
  'import { connect } from "dkv"',
  'import { Admin } from "dkv/admin"',
  'require("@dkv/client")',
  'require("dkv")',
];

/** Runs Node, and checks that it fails with a message. */
async function assertAdvice(
  args: readonly string[],
  { cwd, advice }: { cwd: string; advice: string },
): Promise<void> {
  const { code, stderr } = await outcomeOf(args, { command: "node", cwd });
  assertStringIncludes(stderr, advice);
  assertEquals(code, 1);
}

/** After `--omit=optional`, each import works, and the nodes say what they lack. */
export async function assertOnlyClient(
  { path: cwd }: { path: string },
): Promise<void> {
  for (const line of IMPORTS) {
    const { stderr } = await outcomeOf(["-e", line], { command: "node", cwd });
    assertEquals(stderr, "");
  }
  const advice = "Install dkv without --omit=optional";
  await assertAdvice([COMMAND, "cluster"], { cwd, advice });
  await assertAdvice(["-e", 'require("dkv").startNode()'], { cwd, advice });
}

/**
 * After an install of the checkout without its build, each import and the command name the cure.
 */
export async function assertUnbuilt(
  { path: cwd }: { path: string },
): Promise<void> {
  for (const args of [[COMMAND], ...IMPORTS.map((line) => ["-e", line])]) {
    await assertAdvice(args, { cwd, advice: "Install git+URL#built" });
  }
}

/**
 * The script for `npm ci` with flags. A mirror of the registry may lack Deno's packages for other
 * systems, and `npm ci` refuses a lock file that names them without having them. So the script
 * removes the names.
 */
export function npmCi(flags: string): string {
  return `node -e '
    const lock = require("./package-lock.json");
    const { optionalDependencies: systems } = lock.packages["node_modules/deno"];
    for (const name in systems) if (!lock.packages["node_modules/" + name]) delete systems[name];
    fs.writeFileSync("package-lock.json", JSON.stringify(lock));'
    npm ci ${flags}`;
}

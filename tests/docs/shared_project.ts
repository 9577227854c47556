/**
 * Turns the tutorial's shop into a project with a web server, a worker and a test, and clones that
 * project as a colleague does.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { blocksOf } from "../harness/markdown.ts";
import { ROOT } from "../harness/needs.ts";
import { outputOf } from "../harness/outcome.ts";

/** The machine may have no Git user, or one whose settings sign commits or ignore files. */
const GIT_ENV = {
  GIT_CONFIG_GLOBAL: "/dev/null",
  GIT_AUTHOR_NAME: "Ann",
  GIT_AUTHOR_EMAIL: "ann@example.com",
  GIT_COMMITTER_NAME: "Ann",
  GIT_COMMITTER_EMAIL: "ann@example.com",
};

/** The checkout from which a project gets dkv. It lies beside the project. */
export const CHECKOUT = "../checkout";

/** Runs a script in a folder, and returns its output. The script may name `CHECKOUT`. */
export function runIn(cwd: string, script: string): Promise<string> {
  const args = ["-ec", script.replaceAll("CHECKOUT", CHECKOUT)];
  const env = { ...GIT_ENV, NO_COLOR: "1" };
  return outputOf(args, { command: "bash", cwd, env });
}

/** Makes a checkout for a project. Its commit also has the changes that aren't committed here. */
export async function createCheckout(project: string): Promise<void> {
  await runIn(
    project,
    `git init -q CHECKOUT
    git -C ${ROOT} ls-files -z --cached --others --exclude-standard |
      tar -c -C ${ROOT} --null --ignore-failed-read -T - | tar -x -C CHECKOUT
    git -C CHECKOUT add .
    git -C CHECKOUT commit -qm dkv`,
  );
}

/**
 * Adds the shop to a project, and commits the project as the tutorial says. Then it replaces
 * the project by its clone in another place, and returns the path of the clone.
 */
export async function cloneWithShop(project: string): Promise<string> {
  const tutorial = Deno.readTextFileSync(`${ROOT}docs/tutorial.md`);
  const [untilWorker = ""] = tutorial.split("## Wait for a change");
  const shop = blocksOf(untilWorker, "ts").join("\n");
  Deno.writeTextFileSync(
    `${project}/shop.mts`,
    `${shop}export { buy, kv, listener, purchases };\n`,
  );
  for (const name of ["server.js", "shop.test.js"]) {
    Deno.copyFileSync(
      `${ROOT}tests/projects/shop/${name}`,
      `${project}/${name}`,
    );
  }
  await runIn(project, blocksOf(tutorial, "sh")[0]!);
  assert(Deno.statSync(`${project}/data/node1/default.db`).isFile);
  assertEquals(await runIn(project, "git ls-files data"), "");

  const clone = project.replace(/[^/]+$/, "colleague/shop");
  await runIn(project, `git clone -q . ${clone}; rm -rf ${project}`);
  return clone;
}

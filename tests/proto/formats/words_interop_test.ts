/**
 * Clients divide and fold texts, too: for a transaction's own writes, for live views, and for the
 * records that a node leaves to them. So every runtime must agree with the nodes, whichever version
 * of Unicode it has.
 */

import { assertEquals } from "@std/assert";
import { ROOT, tempDir } from "../../harness/needs.ts";
import { outputOf } from "../../harness/outcome.ts";
import { PackedProject } from "../../harness/packed.ts";
import { programTest } from "../../harness/programs.ts";

const PROGRAM = `${ROOT}tests/proto/formats/print_folded.ts`;
const COMMANDS = {
  "Node": "node",
  "the oldest Bun": "node_modules/@oven/bun-*/bin/bun",
  "the oldest Deno": "node_modules/.bin/deno run --no-config",
};

/** Installs the versions of Bun and Deno on which the client is tested. */
async function installRuntimes(project: PackedProject): Promise<void> {
  const { dependencies: { deno }, optionalDependencies } = JSON.parse(
    Deno.readTextFileSync(`${ROOT}tests/projects/runtimes/package.json`),
  );
  const manifest = { dependencies: { deno }, optionalDependencies };
  project.write("package.json", JSON.stringify(manifest));
  await project.run("npm", "install", "--ignore-scripts");
}

programTest(
  ["bash", "node"],
  "words: are the same for all code points on Deno, Node and Bun",
  async (t) => {
    await using dir = await tempDir();
    const project = PackedProject.empty(dir);
    await installRuntimes(project);
    const own = await outputOf(["run", "--no-config", PROGRAM]);
    const expected = own.trim().split("\n");
    assertEquals(expected.length, 0x110000 / 256);
    for (const [name, command] of Object.entries(COMMANDS)) {
      await t.step(name, async () => {
        const script = `${command} "$0"`;
        const output = await project.run("bash", "-c", script, PROGRAM);
        const lines = output.split("\n");
        assertEquals(expected.filter((line, at) => line !== lines[at]), []);
      });
    }
  },
);

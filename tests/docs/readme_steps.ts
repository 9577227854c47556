/**
 * The steps of README.md, for the tests that follow them with different package managers.
 *
 * @module
 */

import { assertEquals, assertMatch } from "@std/assert";
import { assertConsoleComplete } from "../harness/console.ts";
import { blocksOf, commandsOf } from "../harness/markdown.ts";
import { ROOT } from "../harness/needs.ts";
import type { PackedProject } from "../harness/packed.ts";
import { missingProgram } from "../harness/programs.ts";

/** The README with the packages and addresses of a project. */
function readmeFor({ nodes, endpoints }: PackedProject): string {
  return Deno.readTextFileSync(`${ROOT}README.md`)
    .replace("connect()", `connect("${endpoints}")`)
    .replaceAll("127.0.0.1:50051", nodes[0]!.address)
    .replaceAll("127.0.0.1:8051", nodes[0]!.http);
}

/** Matches the output of `dkv cluster` with any leader. A line `…` stands for any lines. */
function startPattern(shown: string): RegExp {
  const parts = shown.trimEnd().split(/\n…\n|(?<=node|process )\d+/);
  return new RegExp(parts.map(RegExp.escape).join("[^]+"));
}

/** The README's command that installs the packages, whose files are in the current directory. */
export function installCommandOf(manager: "npm" | "pnpm"): string {
  const regexp = new RegExp(`\\b${manager} (install|add) .*\\.tgz`);
  const [command] = Deno.readTextFileSync(`${ROOT}README.md`).match(regexp)!;
  return command.replace("CHECKOUT/dist/", "./");
}

/** Runs the commands that follow the installation, and compares their output with the README's. */
export async function followReadme(project: PackedProject): Promise<void> {
  const readme = readmeFor(project);
  const [app = "", cities = ""] = blocksOf(readme, "ts");
  project.write("app.mjs", app);
  project.write("cities.ts", cities);
  const [, start, ...commands] = commandsOf(readme);
  assertEquals(start!.line, "npx --no-install dkv cluster");
  await using cluster = project.startCluster();
  await cluster.printed("in another terminal, try");
  assertMatch(cluster.output, startPattern(start!.output));
  await assertConsoleComplete(readme.match(/<(http:.*?)>/)![1]!);
  const [, leader] = cluster.output.match(/leader \(process (\d+)\)/)!;
  // Each command gets a new shell, which repeats the aliases and variables of the terminal.
  let terminal = "shopt -s expand_aliases\n";
  for (const { line, words, output } of commands) {
    if (/^(alias|export) /.test(line)) terminal += `${line}\n`;
    else if (!words.includes("etcdctl") || !missingProgram("etcdctl")) {
      const command = line.replace(/^kill -9 \d+$/, `kill -9 ${leader}`);
      const script = `${terminal}${command} 2>&1`;
      const printed = await project.run("bash", "-c", script);
      assertEquals(printed.trimEnd(), output.trimEnd(), line);
    }
  }
}

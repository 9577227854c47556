/**
 * The first steps of README.md and of the tutorial, in a project that has installed dkv.
 *
 * @module
 */

import { assertEquals, assertMatch } from "@std/assert";
import { pathToFileURL } from "node:url";
import type { ClusterTask } from "../harness/cluster_task.ts";
import { assertConsoleComplete } from "../harness/console.ts";
import {
  blocksOf,
  commandsOf,
  excerptPattern,
  type ShownCommand,
} from "../harness/markdown.ts";
import { ROOT } from "../harness/needs.ts";
import type { PackedProject } from "../harness/packed.ts";
import { CHECKOUT } from "./shared_project.ts";

const TUTORIAL = "docs/tutorial.md";
/** The lines with which README.md and the tutorial install dkv. */
export const INSTALL_LINES = /npm config set .*\n.*npm install git\S+/;

/** A page with the addresses of these nodes. */
function pageFor(path: string, nodes: PackedProject["nodes"]): string {
  return Deno.readTextFileSync(ROOT + path)
    .replaceAll(
      "connect()",
      `connect("${nodes.map(({ address }) => address)}")`,
    )
    .replace(/127\.0\.0\.1:5005(\d)/g, (_, nth) => nodes[nth - 1]!.address)
    .replaceAll("127.0.0.1:8051", nodes[0]!.http);
}

/**
 * The command of a page that matches a pattern. Its `URL` becomes the address of the project's
 * checkout, unless the caller has another one.
 */
export function installCommandOf(
  { path }: PackedProject,
  { page, pattern, url = pathToFileURL(`${path}/${CHECKOUT}`).href }: {
    page: string;
    pattern: RegExp;
    url?: string;
  },
): string {
  const [command] = Deno.readTextFileSync(ROOT + page).match(pattern)!;
  return command.replace(/^\$ /gm, "").replace(/\bURL\b/g, url);
}

/** Runs the commands that follow the installation, and compares their output with the page's. */
export async function followInstallation(
  project: PackedProject,
  path: string = TUTORIAL,
): Promise<void> {
  const page = pageFor(path, project.nodes);
  project.write("app.mjs", blocksOf(page, "js")[0]!);
  const commands = commandsOf(page)
    .filter(({ line }) => !/^npm (install|config)/.test(line));
  assertEquals(commands[0]!.line, "npx --no-install dkv cluster");
  await using cluster = project.startCluster();
  await follow(commands, {
    cluster,
    shell: (script) => project.run("bash", "-c", script),
  });
  await assertConsoleComplete(page.match(/<(http:.*?)>/)![1]!);
}

/** Deletes the folder that the tutorial names for a fresh start. The cluster must have stopped. */
export function startAfresh({ path }: PackedProject): void {
  const [, folder] = Deno.readTextFileSync(ROOT + TUTORIAL).replace(/\s+/g, " ")
    .match(/To start afresh, stop the cluster and delete `(\w+)\/`/)!;
  Deno.removeSync(`${path}/${folder}`, { recursive: true });
}

/** Compares the output of commands with a page's. The first command has started `cluster`. */
async function follow(
  [start, ...commands]: readonly ShownCommand[],
  { cluster, shell }: {
    cluster: ClusterTask;
    shell: (script: string) => Promise<string>;
  },
): Promise<void> {
  await cluster.printed("in another terminal, try");
  assertMatch(cluster.output, excerptPattern(start!.output));
  // Each command gets a new shell, which repeats the aliases of the terminal.
  let terminal = "shopt -s expand_aliases\n";
  for (const { line, output } of commands) {
    if (line.startsWith("alias ")) terminal += `${line}\n`;
    else {
      const printed = await shell(`${terminal}${line} 2>&1`);
      assertEquals(printed.trimEnd(), output.trimEnd(), line);
    }
  }
}

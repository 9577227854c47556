/**
 * Follows README.md in an empty project, command by command, and compares the output. The nodes
 * listen on free ports instead of the default ports. Also installs the packages for systemd, as
 * docs/deployment.md says.
 */

import { assertEquals, assertMatch } from "@std/assert";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { assertConsoleComplete } from "../harness/console.ts";
import { blocksOf, commandsOf } from "../harness/markdown.ts";
import { CLUSTER_NEEDS, needs, ROOT, tempDir } from "../harness/needs.ts";
import { PackedProject } from "../harness/packed.ts";
import { missingProgram } from "../harness/programs.ts";

/** The README with the packages and addresses of a project. */
function readmeFor({ nodes, endpoints }: PackedProject): string {
  return Deno.readTextFileSync(`${ROOT}README.md`)
    .replace("CHECKOUT/dist/", "./")
    .replace("connect()", `connect("${endpoints}")`)
    .replaceAll("127.0.0.1:50051", nodes[0]!.address)
    .replaceAll("127.0.0.1:8051", nodes[0]!.http);
}

/** Matches the output of `dkv cluster` with any leader. A line `…` stands for any lines. */
function startPattern(shown: string): RegExp {
  const parts = shown.trimEnd().split(/\n…\n|(?<=node|process )\d+/);
  return new RegExp(parts.map(RegExp.escape).join("[^]+"));
}

needs(
  [...CLUSTER_NEEDS, "node", "npm"],
  "readme: its commands and programs work in an empty project",
  async (t) => {
    await using dir = await tempDir();
    const project = await PackedProject.create(t, dir);
    if (project === null) return;
    const readme = readmeFor(project);
    const [app = "", cities = ""] = blocksOf(readme, "ts");
    project.write("app.mjs", app);
    project.write("cities.ts", cities);
    const [install, start, ...commands] = commandsOf(readme);
    await project.run("bash", "-c", install!.line);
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
  },
);

needs(
  [...CLUSTER_NEEDS, "node", "npm"],
  "systemd: the command of the unit runs a node of the npm package",
  async (t) => {
    await using dir = await tempDir();
    const project = await PackedProject.create(t, dir);
    if (project === null) return;
    const read = (path: string) =>
      Deno.readTextFileSync(ROOT + path)
        .replace(/\/opt\/dkv|\/usr\/local\/bin/g, (to) => dir.path + to);
    const install = blocksOf(read("docs/deployment.md"), "sh")
      .find((block) => block.startsWith("npm install"));
    Deno.mkdirSync(`${dir.path}/usr/local/bin`, { recursive: true });
    await project.run("bash", "-ec", install!);
    const [, command] = read("config/deploy/dkv.service").match(
      /^ExecStart=(.*)$/m,
    )!;
    await using node = new Subprocess("bash", {
      args: ["-c", `exec ${command}`],
      cwd: dir.path,
      env: {
        DKV_ID: "node1",
        DKV_NODES: `node1=${project.nodes[0]!.address}`,
        DKV_DATA: `${dir.path}/data`,
      },
    });
    await node.waitForLine("node1 ready");
    // Otherwise, systemd would report the unit as failed.
    assertEquals((await node.stop()).code, 0, node.output);
  },
);

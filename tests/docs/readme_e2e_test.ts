/**
 * Follows README.md and the tutorial's installation in an empty project, command by command, and
 * compares the output. The nodes listen on free ports instead of the default ports.
 * Also installs the packages for systemd, as docs/deployment.md says.
 */

import { assertEquals, assertMatch } from "@std/assert";
import { readConfig } from "../../base/config.ts";
import { nodeFlags, Subprocess } from "../../cli/launch/launcher.ts";
import { blocksOf } from "../harness/markdown.ts";
import { CLUSTER_NEEDS, needs, ROOT, tempDir } from "../harness/needs.ts";
import { PackedProject } from "../harness/packed.ts";
import {
  followInstallation,
  INSTALL_LINES,
  installCommandOf,
  startAfresh,
} from "./readme_steps.ts";
import { cloneWithShop, createCheckout, runIn } from "./shared_project.ts";

needs(CLUSTER_NEEDS, "readme: it shows the flags of a node", () => {
  const config = readConfig(`${ROOT}config/nodes.json`);
  const flags = nodeFlags({
    config,
    id: "node1",
    dataDir: `${ROOT}data/node1`,
  });
  const [shown] = blocksOf(Deno.readTextFileSync(`${ROOT}README.md`), "text");
  const pattern = shown!.trimEnd().split(",…").map(RegExp.escape).join(".*");
  assertMatch(
    flags.join("\n").replaceAll(ROOT, ""),
    new RegExp(`^${pattern}$`),
  );
});

needs(
  [...CLUSTER_NEEDS, "node", "npm"],
  "readme and tutorial: the installation works in an empty project, after a fresh start, and in a clone of that project",
  async () => {
    await using dir = await tempDir();
    const project = PackedProject.empty(dir);
    await createCheckout(project.path);
    const [install, ofReadme] = ["docs/tutorial.md", "README.md"].map((page) =>
      installCommandOf(project, { page, pattern: INSTALL_LINES }).replace(
        / +# .*/,
        "",
      )
    );
    assertEquals(ofReadme, install);
    await runIn(project.path, install!);
    await followInstallation(project, "README.md");
    await followInstallation(project);
    startAfresh(project);
    // If any data had survived, the tutorial's program would find its seat taken.
    await followInstallation(project);

    // The shop's own test imports modules of Node, whose types Deno checks.
    await runIn(
      project.path,
      "npm install zod @types/node; npm pkg set type=module",
    );
    const clone = await cloneWithShop(project.path);
    await runIn(clone, "npm install; node shop.test.js; deno test --allow-all");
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

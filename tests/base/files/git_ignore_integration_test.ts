import { assertEquals } from "@std/assert";
import { readConfig } from "../../../base/config.ts";
import { localConfig } from "../../../cli/launch/local_cluster.ts";
import { startNode } from "../../../mod.ts";
import { CLUSTER_NEEDS, needs, ROOT, tempDir } from "../../harness/needs.ts";
import { outputOf } from "../../harness/outcome.ts";
import { freeAddresses } from "../../harness/ports.ts";

needs(
  CLUSTER_NEEDS,
  "git ignore: in a folder that exists already, Git sees only the user's files",
  async () => {
    await using dir = await tempDir();
    const git = (...args: string[]) =>
      outputOf(args, { command: "git", cwd: dir.path });
    await git("init");
    const data = `${dir.path}/data`;
    const own = `${data}/node2/.gitignore`;
    Deno.mkdirSync(`${data}/node2`, { recursive: true });
    Deno.writeTextFileSync(`${data}/fixtures.json`, "[]");
    // A directory with only this file is a new one.
    Deno.writeTextFileSync(own, "# Mine\n*\n");

    const config = readConfig(`${ROOT}config/nodes.json`);
    localConfig(config, { data, count: 2, isFree: () => true });
    for (const id of ["node1", "node2"]) {
      const nodes = [{ id, address: freeAddresses(1)[0]! }];
      await using _ = await startNode({
        id,
        nodes,
        directory: `${data}/${id}`,
      });
    }
    const certs = ["certs", "init", "--certs", `${data}/certs`];
    await outputOf(["task", "-q", "dkv", "--", ...certs]);

    assertEquals(
      await git("status", "--porcelain", "--untracked-files=all"),
      "?? data/fixtures.json\n",
    );
    assertEquals(Deno.readTextFileSync(own), "# Mine\n*\n");
  },
);

needs(
  CLUSTER_NEEDS,
  "git ignore: Git still sees the user's files in a directory that a node shares with them",
  async () => {
    await using dir = await tempDir();
    const git = (...args: string[]) =>
      outputOf(args, { command: "git", cwd: dir.path });
    await git("init");
    Deno.writeTextFileSync(`${dir.path}/app.js`, "");
    const nodes = [{ id: "node1", address: freeAddresses(1)[0]! }];
    await using _ = await startNode({
      id: "node1",
      nodes,
      directory: dir.path,
    });

    assertEquals(await git("status", "--porcelain", "app.js"), "?? app.js\n");
  },
);

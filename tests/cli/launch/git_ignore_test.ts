import { assertEquals } from "@std/assert";
import { existsSync } from "node:fs";
import { readConfig } from "../../../base/config.ts";
import { hideFromGit } from "../../../cli/launch/git_ignore.ts";
import { needs, ROOT, tempDir } from "../../harness/needs.ts";

needs(
  ["read", "write"],
  "git ignore: only a directory that has nothing but dkv's data is hidden",
  async () => {
    await using dir = await tempDir();
    const config = readConfig(`${ROOT}config/nodes.json`);
    const isHidden = (...entries: string[]) => {
      const data = `${dir.path}/data-${entries.join("-")}`;
      for (const entry of entries) {
        Deno.mkdirSync(`${data}/${entry}`, { recursive: true });
      }
      hideFromGit(data, config);
      return existsSync(`${data}/.gitignore`);
    };
    assertEquals(
      [isHidden(), isHidden("certs", "node2"), isHidden("node1", "fixtures")],
      [true, true, false],
    );
  },
);

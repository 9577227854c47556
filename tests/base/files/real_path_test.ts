import { assertEquals } from "@std/assert";
import { realPath } from "../../../base/files/real_path.ts";
import { CLUSTER_NEEDS, needs, tempDir } from "../../harness/needs.ts";
import { outputOf } from "../../harness/outcome.ts";

needs(
  CLUSTER_NEEDS,
  "real path: links are resolved, also above folders that don't exist yet",
  async () => {
    await using dir = await tempDir();
    // Deno creates links only with permission for all files.
    const script = "mkdir disk; touch file; ln -s disk link";
    await outputOf(["-c", script], { command: "bash", cwd: dir.path });
    const root = Deno.realPathSync(dir.path);
    const resolved = {
      "link": "disk",
      "link/a/b": "disk/a/b",
      "link/a/": "disk/a",
      "file/a": "file/a",
    };
    for (const [path, real] of Object.entries(resolved)) {
      assertEquals(realPath(`${root}/${path}`), `${root}/${real}`);
    }
  },
);

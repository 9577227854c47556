import { assertStringIncludes } from "@std/assert";
import { RELEASE } from "../../base/version.ts";
import { needs, ROOT } from "../harness/needs.ts";

needs(
  ["read"],
  "version: the examples and the changelog name the release",
  () => {
    const check = (path: string, text: string) =>
      assertStringIncludes(Deno.readTextFileSync(ROOT + path), text, path);
    check("CHANGELOG.md", `\n## ${RELEASE}\n`);
    for (const { name, isDirectory } of Deno.readDirSync(`${ROOT}examples`)) {
      // The Python example installs no package of dkv.
      if (isDirectory && name !== "python") {
        check(
          `examples/${name}/package.json`,
          `-${RELEASE}.tgz`,
        );
      }
    }
  },
);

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
      if (isDirectory) {
        check(
          `examples/${name}/package.json`,
          `-${RELEASE}.tgz`,
        );
      }
    }
  },
);

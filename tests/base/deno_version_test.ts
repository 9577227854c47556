import { assertEquals } from "@std/assert";
import { DENO_VERSION } from "../../base/version.ts";
import { needs, ROOT } from "../harness/needs.ts";

/** The files with commands that people copy, which can't read the version from anywhere. */
const FILES = [
  "README.md",
  "config/deploy/Dockerfile",
  "docs/deployment.md",
  "docs/runtimes.md",
  "docs/tutorial.md",
];

needs(["read"], "deno: the commands name the version that dkv ships", () => {
  for (const file of FILES) {
    const versions = Deno.readTextFileSync(ROOT + file)
      .match(/(?<=\bdeno[@:])[\d.]*\d/g);
    assertEquals(new Set(versions), new Set([DENO_VERSION]), file);
  }
});
